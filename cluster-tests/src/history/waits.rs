//! When mail was queued, as far as senders and primaries can tell. The times are those of the record.

use std::collections::{HashMap, HashSet};

use super::{Event, History, Stage, domain_of};

/// One recipient of a message, from the 250 to its first delivery.
#[derive(Clone, Copy, Debug)]
pub struct Wait<'a> {
    pub domain: &'a str,
    pub id: Option<&'a str>,
    pub from: f64,
    pub until: f64,
    /// A primary has refused it, or a person has acted on it.
    pub is_set_aside: bool,
}

impl History {
    /// The waits of all acknowledged recipients, but not of those that have failed.
    pub fn waits(&self) -> Vec<Wait<'_>> {
        let (mut acknowledged, mut delivered) = (HashMap::new(), HashMap::new());
        let mut ids = HashMap::new();
        let mut set_aside = HashSet::new();
        for (at, event) in self.timed() {
            match event {
                Event::Named { attempt, id } => drop(ids.insert(*attempt, id.as_str())),
                Event::Acted { id, .. } => drop(set_aside.insert(id.as_str())),
                Event::Refused { recipient, .. } => drop(set_aside.insert(recipient.as_str())),
                Event::Replied {
                    attempt,
                    stage: Stage::AfterTheDot,
                    code: 0..400,
                } => drop(acknowledged.insert(*attempt, at)),
                Event::Delivered {
                    attempt: Some(attempt),
                    recipients,
                    ..
                } => {
                    for to in recipients {
                        delivered.entry((*attempt, to.as_str())).or_insert(at);
                    }
                }
                _ => {}
            }
        }
        let failed = self.failed();
        let mut waits = Vec::new();
        for a_try in self.tries() {
            let Some(&from) = acknowledged.get(&a_try.attempt) else {
                continue;
            };
            let id = ids.get(&a_try.attempt).copied();
            for to in a_try.recipients {
                let key = (a_try.attempt, to.as_str());
                waits.extend((!failed.contains(&key)).then(|| {
                    Wait {
                        domain: domain_of(to),
                        id,
                        from,
                        until: delivered.get(&key).copied().unwrap_or(f64::INFINITY),
                        is_set_aside: id
                            .into_iter()
                            .chain([key.1])
                            .any(|it| set_aside.contains(it)),
                    }
                }));
            }
        }
        waits
    }
}
