//! The commands. Every fact enters the cluster as one of them.
//!
//! A file for each topic declares its commands, and `define.rs` makes one enum of them.
//! Each command also has a message with the same name and fields in `proto/ledger.proto`, and a line in
//! `level/commands.rs`. A rule of more than a few lines goes into the folder of its noun.

mod customers;
mod define;
mod inboxes;
mod mail;
mod members;
mod sign_on;
pub(crate) mod values;

use std::fmt;
use std::net::SocketAddr;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{BodyRef, Domain, Envelope, MessageId, NodeId, Proof, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::command::Verb;

use crate::apply::sweep;
use crate::customers::account::{AccountChange, SIGNED_IN, reset};
use crate::customers::cancellation::retirement;
use crate::customers::inbox::Entry;
use crate::customers::issuer::apply::Chooser;
use crate::customers::issuer::{self, IssuerId, SignIn, Subject};
use crate::customers::notice::{Announcement, Target, announce, shown_address, target};
use crate::customers::{
    account, audit, brand, cancellation, colleague, erasure, feed, inbox, notice, order,
    outage_mail, plan, server_change, signing, source, suspension, zone,
};
use crate::mail::accept::{cancel, repeated_message};
use crate::mail::finished::Rank;
use crate::mail::lease::bounce_sender;
use crate::mail::message::damage;
use crate::mail::notification::{receivers, recheck, report};
use crate::mail::outage::observe;
use crate::mail::pickup::{flush, receive_session};
use crate::mail::probation::health;
use crate::mail::queue::{dispose, review};
use crate::mail::recipients::{import, lost_names};
use crate::mail::{
    accept, domain, finished, grace, lease, outage, outcome, pause, recipients, sender_list,
    verify_cache,
};
use crate::members::acme::AcmeChange;
use crate::members::alarm::{self, Alarm};
use crate::members::drill::{DrillEvent, DrillPlan, DrillReport, DrillSchedule, kind_name};
use crate::members::readiness::{self, Remark};
use crate::members::{access, acme, apply as membership, authority, drill, duty, shared_settings};
use crate::migration::mail::merge;
use crate::migration::mail::retired::retired_verbs;
use crate::wire::custom;
use crate::wire::field::Field;
use crate::{
    AttemptResult, Brand, Disposal, KvError, Member, Observation, OperatorToken, Order, Origin,
    PickupAcl, PlanChange, PolicyChange, Primary, Refusal, Reply, ReportOutcome, Role, Route, Seq,
    Source, State, Terms, Tx, Undecodable, ZoneCheck, query, refuse, tables,
};
use customers::with_customer_commands;
use define::define_commands;
use inboxes::with_inbox_commands;
use mail::with_mail_commands;
use members::with_member_commands;
use sign_on::with_sign_on_commands;
use values::{FromValues, Values};

/// Whether a command may be proposed again while it is unknown whether an earlier proposal is committed.
///
/// The variants are ordered: a later one is stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repeat {
    /// A second `apply` does no harm.
    Safe,
    /// A second `apply` does no harm, but its refusal proves nothing: the earlier proposal may still be committed, and
    /// accept the message.
    SafeIfAccepted,
    /// A second `apply` has another effect.
    Never,
}

// Each list appends its commands and calls the next one. The last one calls `define_commands`.
with_mail_commands! {}

impl Command {
    /// Describes the command for the audit, which shows the domain separately. The proposer may append details.
    pub fn sentence(&self) -> String {
        self.says().unwrap_or_else(|| self.verb().to_owned())
    }
}

/// The verb only: the rest is people's addresses and, in Bootstrap, the cluster's private key,
/// neither of which belongs in a log file.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}>", self.verb())
    }
}

fn recipients_changed(clear: bool, added: u64, removed: u64) -> String {
    let cleared = if clear { "list emptied, " } else { "" };
    format!("recipients: {cleared}{added} added, {removed} removed")
}

fn terms_of_order(terms: &Terms) -> String {
    let Primary { host, port } = &terms.primary;
    match terms.plan.as_str() {
        "" => format!("primary {host}, port {port}"),
        plan => format!("primary {host}, port {port}, on the plan {plan}"),
    }
}

fn subscribed(plan: Option<&str>, extra_steps: Option<u32>, follow: bool) -> String {
    let plan = plan.map(|plan| match plan {
        "" => "on no plan any more".to_owned(),
        plan => format!("on the plan {plan}"),
    });
    let steps = extra_steps.map(|steps| format!("extra steps {steps}"));
    let follows = follow.then(|| "follows its plan".to_owned());
    let parts: Vec<_> = [plan, steps, follows].into_iter().flatten().collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    #[test]
    fn the_audit_says_what_was_asked_for() {
        let recipients = Command::SetRecipients {
            domain: domain(),
            add: vec!["joe".to_owned()],
            remove: Vec::new(),
            clear: true,
        };
        let subscription = Command::Subscribe {
            domain: domain(),
            plan: Some("basic".to_owned()),
            extra_steps: Some(2),
            follow: false,
        };
        let schedule = Command::ScheduleDrill {
            name: "weekly".to_owned(),
            schedule: None,
        };
        for (command, sentence) in [
            (recipients, "recipients: list emptied, 1 added, 0 removed"),
            (subscription, "on the plan basic, extra steps 2"),
            (schedule, "drill schedule weekly removed"),
            (Command::Sweep, "sweep"),
        ] {
            assert_eq!(command.sentence(), sentence);
        }
    }

    #[test]
    fn people_give_only_commands_that_the_audit_has_a_sentence_for() {
        let removed = Command::RemoveDomain { domain: domain() };
        assert_eq!(removed.about(), Some(Some(&domain())));
        assert_eq!(Command::Note.about(), Some(None));
        assert_eq!(Command::Sweep.about(), None);
    }
}
