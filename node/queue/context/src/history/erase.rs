//! Deletes the data of erased customers from the history's files.
//!
//! An event is deleted if all its recipients are erased, or if an erased customer sent the message to no other
//! customer. If no event with a recipient of a message remains, all other events of the message are deleted too, and so
//! are those of the notifications about it.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;

use holdfast_cluster_proto::TraceEvent;
use holdfast_ledger::query::domains_in;
use holdfast_mail::{Domain, MessageId, Timestamp};

use super::files;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    Erased,
    /// A customer who is not erased.
    Customer,
    External,
}

/// Says who owned a domain at a given time.
pub type Owners<'a> = &'a dyn Fn(&Domain, Timestamp) -> io::Result<Whose>;

/// The files must be closed for writing.
pub(super) fn rewrite(paths: &[PathBuf], owners: Owners<'_>) -> io::Result<()> {
    let sent = sent_messages(paths, owners)?;
    let erased = erased_messages(paths, owners, &sent)?;
    let is_erased = |id: &[u8]| MessageId::from_bytes(id).is_some_and(|id| erased.contains(&id));
    paths.iter().try_for_each(|path| {
        files::rewrite(path, |trace_event| {
            if is_erased(&trace_event.message) {
                Ok(None)
            } else {
                without_erased(trace_event, owners, &sent)
            }
        })
    })
}

/// The messages of erased customers' accounts. With the null sender, only the event of their arrival says so.
fn sent_messages(paths: &[PathBuf], owners: Owners<'_>) -> io::Result<HashSet<MessageId>> {
    let mut sent = HashSet::new();
    for path in paths {
        for trace_event in files::trace_events(path)? {
            if is_sent_by_erased(&trace_event, owners)? {
                sent.extend(MessageId::from_bytes(&trace_event.message));
            }
        }
    }
    Ok(sent)
}

fn is_sent_by_erased(trace_event: &TraceEvent, owners: Owners<'_>) -> io::Result<bool> {
    Ok(match Domain::from_stored(&trace_event.sent_by) {
        Ok(name) => owners(&name.own_name(), Timestamp(trace_event.at_ms))? == Whose::Erased,
        Err(_) => false,
    })
}

fn erased_messages(
    paths: &[PathBuf],
    owners: Owners<'_>,
    sent: &HashSet<MessageId>,
) -> io::Result<HashSet<MessageId>> {
    let (mut erased, mut kept) = (HashSet::new(), HashSet::new());
    let mut notifications = HashMap::new();
    for path in paths {
        for trace_event in files::trace_events(path)? {
            let Some(id) = MessageId::from_bytes(&trace_event.message) else {
                continue;
            };
            if let Some(about) = MessageId::from_bytes(&trace_event.other) {
                notifications.insert(id, about);
            }
            match without_erased(trace_event, owners, sent)? {
                None => erased.insert(id),
                // Without a sender, the recipients may be those of a message that the customer has sent.
                Some(left) => left.from.is_some() && !left.to.is_empty() && kept.insert(id),
            };
        }
    }
    erased.retain(|id| !kept.contains(id));
    notifications.retain(|_, about| erased.contains(about));
    erased.extend(notifications.into_keys());
    Ok(erased)
}

/// The event without the data of erased customers. `None`: the whole event is deleted.
fn without_erased(
    mut trace_event: TraceEvent,
    owners: Owners<'_>,
    sent: &HashSet<MessageId>,
) -> io::Result<Option<TraceEvent>> {
    let at = Timestamp(trace_event.at_ms);
    let whose = |name: &Domain| owners(&name.own_name(), at);
    let owner_of = |text: &str| {
        let name = Domain::from_stored(text.rsplit('@').next().unwrap_or_default());
        name.map_or(Ok(Whose::External), |name| whose(&name))
    };
    let is_sent = owner_of(trace_event.from.as_deref().unwrap_or_default())? == Whose::Erased
        || is_sent_by_erased(&trace_event, owners)?
        || MessageId::from_bytes(&trace_event.message).is_some_and(|id| sent.contains(&id));
    if is_sent {
        trace_event.sent_by.clear();
    }
    let had_recipients = !trace_event.to.is_empty();
    for to in std::mem::take(&mut trace_event.to) {
        match owner_of(&to)? {
            Whose::Erased => {}
            Whose::External if is_sent => {}
            Whose::External | Whose::Customer => trace_event.to.push(to),
        }
    }
    if trace_event.to.is_empty() && (had_recipients || is_sent)
        || owner_of(&trace_event.domain)? == Whose::Erased
    {
        return Ok(None);
    }
    let mut names_erased_domain = false;
    for name in domains_in(&trace_event.text) {
        names_erased_domain |= whose(&name)? == Whose::Erased;
    }
    if names_erased_domain {
        "(erased)".clone_into(&mut trace_event.text);
    }
    Ok(Some(trace_event))
}

#[cfg(test)]
mod tests {
    use holdfast_config::HISTORY_KEEP_DEFAULT;

    use super::super::about;
    use super::*;

    #[test]
    fn only_what_is_the_erased_customers_goes() {
        let dir = tempfile::tempdir().unwrap();
        let mut written = files::Files::new(dir.path(), HISTORY_KEEP_DEFAULT);
        let stranger = "ann@far.test";
        for (id, other, from, to, text) in [
            (1, 0, stranger, "a@gone.test", ""),
            (1, 0, "", "", "its sender is checked"),
            (2, 1, "", stranger, "a notification about it"),
            (3, 0, stranger, "b@Gone.Test,b@stays.test", "shared"),
            (3, 0, "", "b@gone.test", "delivered"),
            (3, 0, "", "", "completed"),
            (4, 0, "c@gone.test", stranger, "submitted"),
            (5, 0, "c@gone.test", "c@stays.test", "to a customer"),
            (6, 0, stranger, "d@stays.test", "550 <d@gone.test>: no"),
        ] {
            let other = (other != 0).then(|| MessageId(other).to_bytes().to_vec());
            let trace_event = TraceEvent {
                other: other.unwrap_or_default().into(),
                from: Some(from.to_owned()),
                to: to.split_terminator(',').map(str::to_owned).collect(),
                text: text.to_owned(),
                ..about("accepted", MessageId(id))
            };
            written.add(&trace_event).unwrap();
        }
        let paths = written.finish().unwrap();
        let owners = |name: &Domain, _| {
            Ok(match name.as_str() {
                "gone.test" => Whose::Erased,
                "stays.test" => Whose::Customer,
                _ => Whose::External,
            })
        };
        rewrite(&paths, &owners).unwrap();
        let left = files::trace_events(&paths[0]).unwrap();
        let left: Vec<_> = left.map(|it| format!("{} {:?}", it.text, it.to)).collect();
        let expected = [
            r#"shared ["b@stays.test"]"#,
            "completed []",
            r#"to a customer ["c@stays.test"]"#,
            r#"(erased) ["d@stays.test"]"#,
        ];
        assert_eq!(left, expected);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
