//! Operations on *targets*: the mailboxes and webhooks that get notices. The command line, the portal and the API all
//! call these.

use std::time::Duration;

use axum::http::Uri;
use futures::future::BoxFuture;
use holdfast_cluster::random_id;
use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::{
    Event, EventKind, TARGET_BYTES_MAX, Target, TargetKind, shown_address,
};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::{Address, Domain, MessageId, Timestamp};
use holdfast_transport::http_client::Scope;
use holdfast_transport::primary::dial::literal;
use tokio::time::{Instant, sleep};

use super::{event_id, event_type, text, webhook};
use crate::{Error, Fix, Person};

const TEST_TIME_MAX: Duration = Duration::from_secs(8);
const TEST_POLL: Duration = Duration::from_millis(100);

/// Queued notices of one target that are listed.
const QUEUED_SHOWN: usize = 10;

/// Letters that cannot be taken for each other. A code has 80 bits.
const CODE_LETTERS: &[u8; 32] = b"23456789ABCDEFGHJKLMNPQRSTUVWXYZ";
const CODE_LEN: usize = 16;

pub struct NewTarget<'a> {
    /// A mailbox or a URL.
    pub address: &'a str,
    /// The format of a webhook. Empty: `json`.
    pub format: &'a str,
    /// Allows a webhook at a private address. Only operators may set it.
    pub is_private: bool,
}

/// A notice in a list.
#[derive(Clone, Debug)]
pub struct Line {
    pub id: String,
    pub event: &'static str,
    pub domain: String,
    pub at: Timestamp,
    pub subject: String,
    pub target: String,
    /// `queued`, `delivered` or `failed`.
    pub state: &'static str,
    /// The target's last answer. For a queued notice, it may be about an earlier one.
    pub reply: String,
    pub next_at: Option<Timestamp>,
}

/// The targets of a domain, or of the operator, as one person changes them.
pub struct Targets<'a> {
    pub cluster: &'a Cluster,
    pub person: &'a Person,
    pub owner: Option<&'a Domain>,
}

pub fn id_of(target: &Target) -> String {
    format!("{:08x}", target.id)
}

pub fn kind_of(target: &Target) -> &'static str {
    match target.kind() {
        TargetKind::Mail => "mail",
        TargetKind::Chat => "chat",
        TargetKind::Teams => "teams",
        TargetKind::Text => "text",
        TargetKind::Json | TargetKind::Unspecified => "json",
    }
}

/// The target with this id or address.
pub fn find(view: &dyn KvRead, owner: Option<&Domain>, name: &str) -> Result<Target, Error> {
    let is_match = |target: &Target| {
        let is_mailbox =
            target.kind() == TargetKind::Mail && target.address.eq_ignore_ascii_case(name);
        id_of(target) == name || target.address == name || is_mailbox
    };
    let found = query::targets(view, owner)?.into_iter().find(is_match);
    Ok(found.ok_or(Refusal::UnknownTarget)?)
}

/// Whether `code` is the mailbox's confirmation code, ignoring case and surrounding spaces.
pub fn has_code(target: &Target, code: &str) -> bool {
    let code = code.trim().to_ascii_uppercase();
    // Hashes are compared in constant time.
    target.kind() == TargetKind::Mail
        && blake3::hash(code.as_bytes()) == blake3::hash(target.secret.as_bytes())
}

/// Whether the owner has a target that notices can reach. A webhook at which all attempts have failed does not count.
pub fn has_working_target(view: &dyn KvRead, owner: Option<&Domain>) -> Result<bool, KvError> {
    let sent = query::sent_notices(view, owner)?;
    for target in query::targets(view, owner)? {
        let has_ended = |delivered| {
            let mut own = sent.iter().filter(|it| it.target == target.id);
            own.any(|it| it.delivered == delivered)
        };
        let queued = query::notices(view, owner, target.id, 1)?;
        let has_failed = has_ended(false) || queued.iter().any(|it| it.attempts > 0);
        let is_proven = target.kind() == TargetKind::Mail || has_ended(true);
        if target.confirmed && (is_proven || !has_failed) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first queued notices and the last sent ones, the newest first.
pub fn lines(view: &dyn KvRead, owner: Option<&Domain>) -> Result<Vec<Line>, KvError> {
    let targets = query::targets(view, owner)?;
    let line = |event: &Event, target: u32, state, reply| {
        let target = targets.iter().find(|it| it.id == target);
        Line {
            id: event_id(event),
            event: event_type(event),
            domain: event.domain.clone(),
            at: Timestamp(event.at_ms),
            subject: text::subject(event),
            target: target.map_or_else(|| "a removed target".to_owned(), shown_address),
            state,
            reply,
            next_at: None,
        }
    };
    let mut lines = Vec::new();
    for sent in query::sent_notices(view, owner)? {
        let state = if sent.delivered {
            "delivered"
        } else {
            "failed"
        };
        let event = sent.event.unwrap_or_default();
        lines.push(line(&event, sent.target, state, sent.reply));
    }
    for target in &targets {
        let queued = query::notices(view, owner, target.id, QUEUED_SHOWN)?;
        lines.extend(queued.iter().map(|notice| Line {
            next_at: Some(queued[0].next_at),
            ..line(
                &notice.event,
                target.id,
                "queued",
                queued[0].last_reply.clone(),
            )
        }));
    }
    lines.sort_by_key(|line| line.at);
    lines.reverse();
    Ok(lines)
}

impl Targets<'_> {
    /// Adds a target. A mailbox is asked for confirmation. A webhook's `secret` is shown only now.
    pub async fn add(&self, new: &NewTarget<'_>) -> Result<Target, Error> {
        let target = checked(new, self.owner)?;
        // `find` also matches a mailbox that differs only in case.
        if let Ok(known) = find(&self.cluster.view(), self.owner, &target.address) {
            let error = Error::from(Refusal::TargetExists);
            if known.confirmed {
                return Err(error);
            }
            let why = "this address was added already, and awaits confirmation";
            return Err(error.reworded(why.to_owned()));
        }
        let command = Command::AddTarget {
            domain: self.owner.cloned(),
            target: target.clone(),
            event: self.new_id(),
        };
        self.propose(command).await?;
        Ok(target)
    }

    pub async fn confirm(&self, name: &str, code: &str) -> Result<Target, Error> {
        let target = find(&self.cluster.view(), self.owner, name)?;
        if !has_code(&target, code) {
            return Err(Refusal::WrongCode.into());
        }
        self.propose(Command::ConfirmTarget {
            domain: self.owner.cloned(),
            target: target.id,
            code: target.secret.clone(),
        })
        .await?;
        Ok(Target {
            confirmed: true,
            ..target
        })
    }

    pub async fn remove(&self, name: &str) -> Result<Target, Error> {
        let target = find(&self.cluster.view(), self.owner, name)?;
        let domain = self.owner.cloned();
        self.propose(Command::RemoveTarget {
            domain,
            target: target.id,
        })
        .await?;
        Ok(target)
    }

    /// Sends a test, or the request for confirmation again, and waits a moment for the result.
    pub fn test<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Line, Error>> {
        Box::pin(async move {
            crate::is_no_rehearsal(self.cluster)?;
            let target = find(&self.cluster.view(), self.owner, name)?;
            let event = self.new_id();
            self.propose(Command::TestTarget {
                domain: self.owner.cloned(),
                target: target.id,
                event,
            })
            .await?;
            let id = format!("evt_{event}");
            let until = Instant::now() + TEST_TIME_MAX;
            loop {
                let lines = lines(&self.cluster.view(), self.owner)?;
                let line = lines.into_iter().find(|line| line.id == id);
                // After a failed attempt, the notice stays queued with a later `next_at`.
                let is_tried = |line: &Line| line.next_at.is_none_or(|next| next > line.at);
                match line {
                    Some(line) if is_tried(&line) || Instant::now() >= until => return Ok(line),
                    // The list has only the first notices of a target.
                    None if Instant::now() >= until => return Ok(self.waiting_test(id, &target)),
                    _ => sleep(TEST_POLL).await,
                }
            }
        })
    }

    fn waiting_test(&self, id: String, target: &Target) -> Line {
        let kind = if target.confirmed {
            EventKind::Test
        } else {
            EventKind::Confirm
        };
        let event = Event {
            kind: kind.into(),
            domain: self.owner.map(Domain::to_string).unwrap_or_default(),
            ..Event::default()
        };
        Line {
            id,
            event: event_type(&event),
            at: self.cluster.time(),
            subject: text::subject(&event),
            target: shown_address(target),
            state: "queued",
            reply: "it waits behind earlier notices".to_owned(),
            next_at: None,
            domain: event.domain,
        }
    }

    fn new_id(&self) -> MessageId {
        MessageId::new(self.cluster.time(), random_id())
    }

    async fn propose(&self, command: Command) -> Result<(), Error> {
        self.person.execute(self.cluster, command).await
    }
}

fn checked(new: &NewTarget<'_>, owner: Option<&Domain>) -> Result<Target, Error> {
    let address = new.address.trim();
    if address.len() > TARGET_BYTES_MAX {
        return Err(Error::wrong(format!(
            "the address is longer than {TARGET_BYTES_MAX} characters"
        )));
    }
    let (kind, address, secret) = if address.contains("://") {
        let kind = match new.format {
            "" | "json" => TargetKind::Json,
            "chat" => TargetKind::Chat,
            "teams" => TargetKind::Teams,
            "text" => TargetKind::Text,
            other => {
                return Err(Error::wrong(format!(
                    "{other:?} is not a format; there are json, chat, teams and text"
                )));
            }
        };
        let url: Uri = address.parse().map_err(|_| {
            Error::wrong("the URL is not valid; it must be in ASCII, without blanks")
        })?;
        let host = webhook::checked_origin(&url, new.is_private)
            .map_err(Error::wrong)?
            .host;
        // A name is checked at each attempt, because its address can change.
        if literal(host).is_some_and(|ip| !new.is_private && Scope::Public.check(host, ip).is_err())
        {
            return Err(Error::wrong(format!("{host} is private")).with(Fix::AllowPrivate));
        }
        (kind, address.to_owned(), webhook::new_secret())
    } else {
        let letter = |byte: u8| char::from(CODE_LETTERS[usize::from(byte) % CODE_LETTERS.len()]);
        let code = holdfast_system::random::<CODE_LEN>().map(letter);
        (
            TargetKind::Mail,
            mailbox(address, owner).map_err(Error::wrong)?,
            code.iter().collect(),
        )
    };
    Ok(Target {
        id: u32::from_be_bytes(holdfast_system::random()),
        kind: kind.into(),
        address,
        secret,
        private: new.is_private && kind != TargetKind::Mail,
        confirmed: kind != TargetKind::Mail,
        ..Target::default()
    })
}

fn mailbox(text: &str, owner: Option<&Domain>) -> Result<String, String> {
    let wrong =
        || format!("{text:?} is neither a mail address nor a URL that begins with https://");
    let address = Address::parse(text, true).map_err(|_| wrong())?;
    let domain = address
        .domain()
        .filter(|it| !it.is_literal())
        .ok_or_else(wrong)?;
    if let Some(owner) = owner.map(Domain::own_name)
        && (*domain == owner || domain.as_str().ends_with(&format!(".{owner}")))
    {
        let owner = owner.to_unicode();
        return Err(format!(
            "an address in {owner} gets no mail while its server is down; give one elsewhere"
        ));
    }
    let address = address.to_string();
    if !address.is_ascii() {
        return Err(
            "the part before the @ must be in ASCII, because many servers accept nothing else"
                .to_owned(),
        );
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_outside_the_domain_and_outside_the_operators_network() {
        let owner = Domain::parse("example.org").unwrap();
        let add = |address, is_private| {
            checked(
                &NewTarget {
                    address,
                    format: "",
                    is_private,
                },
                Some(&owner),
            )
        };
        for (address, why) in [
            ("it@Example.org", "elsewhere"),
            ("it@pc.example.org", "elsewhere"),
            ("it@[192.0.2.1]", "neither"),
            ("hooks.example/a", "neither"),
            ("a@b.example\r\nBcc: c@d.example", "neither"),
            ("http://10.0.0.1/", "is private"),
            ("http://[::ffff:127.0.0.1]/", "is private"),
        ] {
            let said = add(address, false).unwrap_err();
            assert!(said.why.contains(why), "{address}: {said}");
        }
        assert!(add("http://10.0.0.1/", true).unwrap().confirmed);
        let mailbox = add(" it@not-example.org ", false).unwrap();
        assert!(!mailbox.confirmed && has_code(&mailbox, &mailbox.secret.to_lowercase()));
        assert!(!has_code(&mailbox, ""));
    }
}
