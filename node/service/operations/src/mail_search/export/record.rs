//! Records an export: in the audit, which the customer's log shows, and in this node's log and history.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::{Cluster, history};
use holdfast_ledger::{Command, level};
use holdfast_mail::{Domain, MessageId};

use super::selection::SelectedMessage;
use crate::{Error, Person, audit};

/// So many messages of an export get an event of their own in the history. Many more would evict the record of who
/// else has read a domain's mail.
const TRACED_MESSAGES_MAX: usize = 1_000;

/// The audit cuts a longer sentence. So many ids fit, also after the longest name of a domain.
const IDS_PER_ENTRY: usize = 25;

pub(super) struct ExportRecord {
    person: Person,
    /// The audit names the messages. Otherwise each domain gets one entry for the whole export.
    is_by_id: bool,
    audited: BTreeSet<Domain>,
    is_unaudited: bool,
    traced_messages: usize,
    /// The domains with an event that stands for their messages beyond the limit.
    traced_domains: BTreeSet<Domain>,
}

impl ExportRecord {
    pub(super) fn new(person: Person, is_by_id: bool) -> Self {
        Self {
            person,
            is_by_id,
            audited: BTreeSet::new(),
            is_unaudited: false,
            traced_messages: 0,
            traced_domains: BTreeSet::new(),
        }
    }

    pub(super) fn is_unaudited(&self) -> bool {
        self.is_unaudited
    }

    pub(super) async fn add(
        &mut self,
        cluster: &Cluster,
        messages: &[SelectedMessage],
    ) -> Result<(), Error> {
        let entries = self.new_entries(messages);
        let Person { who, from } = &self.person;
        for (domain, what) in &entries {
            tracing::info!(who, from, %domain, "{what}");
        }
        // After one failure, no later batch waits for the cluster again.
        if !entries.is_empty() && !self.is_unaudited {
            self.is_unaudited = !self.commit(cluster, entries).await?;
        }
        for event in self.new_events(messages) {
            cluster.note(event);
        }
        Ok(())
    }

    /// The new audit entries, each with its domain. An entry names nothing of another domain.
    pub(super) fn new_entries(&mut self, messages: &[SelectedMessage]) -> Vec<(Domain, String)> {
        let mut by_domain = BTreeMap::<&Domain, Vec<MessageId>>::new();
        for message in messages {
            for domain in &message.owners {
                by_domain.entry(domain).or_default().push(message.id);
            }
        }
        let mut entries = Vec::new();
        for (domain, ids) in by_domain {
            if self.is_by_id {
                for ids in ids.chunks(IDS_PER_ENTRY) {
                    let ids = Vec::from_iter(ids.iter().map(MessageId::to_string)).join(", ");
                    entries.push((domain.clone(), format!("mail exported: {ids}")));
                }
            } else if self.audited.insert(domain.clone()) {
                let what = "mail exported: all that matched a search".to_owned();
                entries.push((domain.clone(), what));
            }
        }
        entries
    }

    /// Returns whether the cluster has committed the entries.
    async fn commit(
        &self,
        cluster: &Cluster,
        entries: Vec<(Domain, String)>,
    ) -> Result<bool, Error> {
        if !cluster.has_quorum() {
            return Ok(false);
        }
        let level = cluster.level();
        let notes = (entries.into_iter()).map(|(domain, what)| self.note(level, domain, what));
        let proposed = cluster.propose_together(notes.collect(), audit::deadline());
        match proposed.await {
            Ok(replies) => {
                for reply in replies {
                    audit::done(reply)?;
                }
                Ok(true)
            }
            Err(error) => {
                tracing::warn!("an export of mail may not be in the audit: {error}");
                Ok(false)
            }
        }
    }

    pub(super) fn note(&self, cluster_level: u32, domain: Domain, what: String) -> Command {
        if cluster_level >= level::DOMAIN_NOTES {
            self.person.says(what, Command::NoteAboutDomain { domain })
        } else {
            self.person.says(format!("{domain}: {what}"), Command::Note)
        }
    }

    pub(super) fn new_events(&mut self, messages: &[SelectedMessage]) -> Vec<TraceEvent> {
        let mut events = Vec::new();
        for message in messages {
            self.traced_messages += 1;
            for domain in &message.owners {
                let (event, text) = if self.traced_messages <= TRACED_MESSAGES_MAX {
                    let event = history::about(history::READ, message.id);
                    (event, "the whole message, for an export")
                } else if self.traced_domains.insert(domain.clone()) {
                    let event = history::trace_event(history::READ);
                    (
                        event,
                        "more messages, for an export that is too large to list",
                    )
                } else {
                    continue;
                };
                events.push(TraceEvent {
                    domain: domain.to_string(),
                    // An admin's origin can be a socket, which is no client's address.
                    by: format!("{} from {}", self.person.who, self.person.from),
                    text: text.to_owned(),
                    ..event
                });
            }
        }
        events
    }
}
