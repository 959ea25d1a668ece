//! Finds the refusals that may be about the forwarding host, although no known phrase or status code says so.
//!
//! A server can accept most mail from a node, and refuse some only because it is forwarded. Every node gets the same
//! refusal, so trying another node does not reveal the cause. Therefore any mention of relaying, of authentication or
//! of the connecting host keeps the mail queued, unless the answer also blames the mailbox or the message.

use std::net::IpAddr;

use super::mailbox::{CLOSED, FULL, UNKNOWN};
use super::phrases::{has_any, prose};
use super::tables::{LISTED_CONTENT, NO_MAILBOX, SIZE_OR_QUOTA, SPAM};
use super::{Demand, Stage, by_status};
use crate::Status;

const OTHER_REASONS: &[&str] = &[
    " sender address ",
    " sender verif",
    " header",
    " content",
    " attachment",
    " loop",
    " hops ",
    " members",
    " group ",
];

const RELAYING: &[&str] = &[
    " relaying ",
    " relay access ",
    " to relay ",
    " a relay ",
    " no relay ",
];

/// These phrases mean the recipient's domain, unless the answer mentions the sender.
const FOREIGN_DOMAIN: &[&str] = &[
    " no domain ",
    " no such domain ",
    " unknown domain ",
    " domain unknown ",
    " not hosted ",
    " local domain",
    " accepted domain",
    " recipient domain ",
    " mail for this domain ",
    " mail for that domain ",
    " not our domain ",
];

const AUTHENTICATION: &[&str] = &[
    " authenticat",
    " unauthenticat",
    " designate",
    " permitted sender",
    " to send mail from ",
    " to send mail for ",
    " to send for ",
    " on behalf of ",
];

const HOST: &[&str] = &[
    " ip ",
    " ips ",
    " ipv4 ",
    " ipv6 ",
    " client ",
    " host ",
    " hosts ",
    " hostname ",
    " helo ",
    " ehlo ",
    " mta ",
    " your server",
    " your mail server",
    " sending server",
    " network",
    " connect",
    " country ",
    " relay",
    " forward",
    " backup mx ",
    " secondary mx ",
    // Trend Micro's Email Reputation Services.
    " ers ",
    // GMX and web.de.
    " policy restrictions ",
];

/// What a `5xx` with this text may demand of the forwarder.
pub(super) fn demand(stage: Stage, status: Option<Status>, text: &str) -> Option<Demand> {
    let prose = prose(text);
    let has = |phrases: &[&str]| has_any(&prose, phrases);
    let detail = status.map(|status| (status.subject, status.detail));
    // Servers give the codes of an unknown mailbox also for a domain that is not theirs.
    let is_unknown = matches!(detail, Some((1 | 4, 1)));
    let has_clear_status = status.and_then(by_status).is_some();
    if has_clear_status && !is_unknown || has(UNKNOWN) {
        return None;
    }
    let is_of_sender = stage == Stage::Mail || has(&[" sender", " sending ", " from "]);
    if has(FOREIGN_DOMAIN) && !is_of_sender {
        return Some(Demand::OwnDomain);
    }
    let reasons = [
        CLOSED,
        FULL,
        SPAM,
        NO_MAILBOX,
        SIZE_OR_QUOTA,
        LISTED_CONTENT,
        OTHER_REASONS,
    ];
    if reasons.into_iter().any(has) || text.contains("RESOLVER.") {
        None
    } else if has(RELAYING) {
        Some(Demand::OwnDomain)
    } else if matches!(detail, Some((1 | 2, 1))) {
        None
    } else if has(AUTHENTICATION) {
        Some(Demand::SenderPolicy)
    } else {
        (has(HOST) || names_an_ip_address(text)).then_some(Demand::Unclear)
    }
}

fn names_an_ip_address(text: &str) -> bool {
    let tokens = text.split_whitespace().filter(|token| !token.contains('@'));
    let mut parts =
        tokens.flat_map(|token| token.split(['[', ']', '(', ')', '<', '>', '=', ',', ';']));
    parts.any(|part| part.trim_end_matches(['.', ':']).parse::<IpAddr>().is_ok())
}
