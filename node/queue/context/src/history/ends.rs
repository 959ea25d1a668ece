//! The history's events for finished recipients. They come from the ledger, so every node records the same ones.

use holdfast_cluster_proto::TraceEvent;
use holdfast_ledger::{Cause, Ended, Fate, Finished};
use holdfast_mail::Domain;

/// One event for the recipients that got the same fate at the same time.
pub fn ends(domain: &Domain, mail: &Finished) -> Vec<TraceEvent> {
    let is_alike = |a: &Ended, b: &Ended| (a.at, &a.fate) == (b.at, &b.fate);
    let of = |alike: &[Ended]| {
        let first = alike.first()?;
        Some(TraceEvent {
            at_ms: first.at.0,
            message: mail.message.to_bytes().to_vec().into(),
            from: Some(mail.reverse_path.clone()),
            to: alike.iter().map(|to| to.address.clone()).collect(),
            domain: domain.to_string(),
            ..of_fate(&first.fate)
        })
    };
    mail.recipients.chunk_by(is_alike).filter_map(of).collect()
}

fn of_fate(fate: &Fate) -> TraceEvent {
    // The names of the kinds differ from those of the fates, but they are released, and programs read them.
    let (kind, cause, silence, by) = match fate {
        Fate::Delivered => ("delivered", "", "", ""),
        Fate::Bounced { cause, .. } if *cause == Cause::Expired => {
            ("expired", cause.word(), "", "")
        }
        Fate::Bounced { cause, .. } => ("given_up", cause.word(), "", ""),
        Fate::Dropped { cause, why } => ("dropped", cause.word(), why.word(), ""),
        Fate::Discarded { by } => ("dropped", "", "", by.as_str()),
    };
    TraceEvent {
        text: fate.to_string(),
        fate: fate.state().word().to_owned(),
        cause: cause.to_owned(),
        silence: silence.to_owned(),
        by: by.to_owned(),
        ..super::trace_event(kind)
    }
}
