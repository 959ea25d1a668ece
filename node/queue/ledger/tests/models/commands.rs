//! The commands that several models give. The cluster has one node.

use holdfast_ledger::{
    AttemptResult, AttemptStatus, Command, Disposal, PlanChange, Primary, ReportFate,
    ReportOutcome, Seq, State, level,
};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, NodeId, Recipient};

use crate::{Who, bootstrap};

pub(crate) const NODE: NodeId = NodeId(1);
const LEASE_MS: u64 = 60_000;

pub(crate) fn bootstrap() -> Command {
    bootstrap::at_level(level::NEWEST)
}

pub(crate) fn set_domain(domain: Domain, must_be_new: bool) -> Command {
    Command::SetDomain {
        domain,
        primary: Primary {
            host: "mx.example".to_owned(),
            port: 25,
        },
        must_be_new,
        must_exist: false,
    }
}

pub(crate) fn set_plan(name: &str, lifetime_ms: Option<u64>, must_be_new: bool) -> Command {
    Command::SetPlan {
        name: name.to_owned(),
        change: PlanChange {
            currency: Some("EUR".to_owned()),
            lifetime_ms,
            ..PlanChange::default()
        },
        must_be_new,
        must_exist: false,
    }
}

pub(crate) fn acquire_lease(domain: Domain) -> Command {
    Command::AcquireLease {
        domain,
        node: NODE,
        ttl_ms: LEASE_MS,
    }
}

pub(crate) fn lease_bounce_sender() -> Command {
    Command::LeaseBounceSender {
        node: NODE,
        ttl_ms: LEASE_MS,
        epoch: 0,
    }
}

/// `reply` is the primary's answer for each recipient.
pub(crate) fn settle(
    domain: Domain,
    epoch: u64,
    verdicts: &[(Who, AttemptStatus)],
    reply: &str,
) -> Command {
    let outcome = |&((message, recipient), verdict): &(Who, AttemptStatus)| AttemptResult {
        message,
        recipient,
        verdict,
        reply: reply.to_owned(),
        is_by_filter: false,
        is_client_named: false,
    };
    Command::Settle {
        domain,
        node: NODE,
        epoch,
        outcomes: verdicts.iter().map(outcome).collect(),
    }
}

pub(crate) fn settle_reports(
    epoch: u64,
    fates: impl Iterator<Item = (Seq, ReportFate)>,
) -> Command {
    let outcome = |(seq, fate)| ReportOutcome {
        seq,
        fate,
        reply: String::new(),
    };
    Command::SettleReports {
        node: NODE,
        epoch,
        outcomes: fates.map(outcome).collect(),
    }
}

pub(crate) fn dispose(
    domain: Domain,
    how: Disposal,
    messages: &[MessageId],
    queued: bool,
    states: &[State],
) -> Command {
    Command::Dispose {
        domain,
        how,
        messages: messages.to_vec(),
        queued,
        by: "ann".to_owned(),
        states: states.to_vec(),
    }
}

pub(crate) fn envelope(id: MessageId, len: u64, to: Vec<Address>) -> Envelope {
    let digest = [0; 32];
    let recipients = to.into_iter().map(Recipient::new).collect();
    Envelope::new(BodyRef { id, len, digest }, recipients)
}

pub(crate) fn address(text: &str) -> Address {
    Address::parse(text, false).unwrap()
}
