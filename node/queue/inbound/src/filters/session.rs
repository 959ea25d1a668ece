//! The filters in one SMTP session: what they are asked, and what becomes of suspected spam.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::future::join_all;
use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::Reach;
use holdfast_ledger::{Filter, ListedSender, Policy, SenderEntry, WhileUp, query};
use holdfast_mail::content::spam_status::{self, SpamStatus};
use holdfast_mail::ip::blocklist::Blocklist;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{
    Address, Authentication, Domain, MessageId, Proof, Recipient, ReversePath, Timestamp,
};
use holdfast_smtp::reply::Reply;
use holdfast_transport::primary::health;

use super::Filters;
use super::content_copy::ContentCopy;
use super::rspamd::{Answer, Suspicion};
use crate::{Shared, metrics};

/// A message whose content is complete.
pub struct Message<'a> {
    pub id: MessageId,
    pub client: IpAddr,
    pub(crate) helo: &'a str,
    pub reverse_path: &'a ReversePath,
    pub recipients: &'a [Recipient],
    pub header: &'a [u8],
    /// What SPF and DKIM say about the envelope's sender.
    pub(crate) sender_proof: Proof,
}

/// What becomes of suspected spam for a domain, the mildest first. A message for several domains gets the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Treatment {
    /// No filter is asked.
    Unfiltered,
    /// The message is accepted, and the primary gets the result in a header field.
    Marked,
    /// The sender is asked to deliver to the primary, which is up.
    Deferred,
    Rejected,
}

impl Treatment {
    fn choose(policy: &Policy, reach: Option<&Reach>, now: Timestamp) -> Self {
        let is_up = reach.is_some_and(|reach| health::is_surely_up(policy, reach, now));
        let is_down = reach.is_some_and(|reach| reach.down.is_some());
        match policy.filter {
            Filter::Off => Self::Unfiltered,
            // The primary judges the message in the sender's own session.
            _ if is_up && policy.while_up == WhileUp::Pass => Self::Unfiltered,
            _ if is_up => Self::Deferred,
            Filter::Refuse if is_down || policy.signed_in_only => Self::Rejected,
            // The primary has just come back, or was not checked for long. It gets the message soon, and judges.
            Filter::Refuse | Filter::Mark => Self::Marked,
        }
    }
}

/// What becomes of one message for one of its domains.
struct DomainTreatment {
    domain: Domain,
    treatment: Treatment,
    /// The entry of the sender list that spares the message the filters.
    allowed_by: Option<SenderEntry>,
    /// The list allows the sender, who is not authenticated. So RCPT has not applied the blocklists.
    has_unproven_claim: bool,
}

/// The filters, and what they know of the client.
pub(crate) struct SessionFilters<'a> {
    shared: &'a Shared,
    filters: &'a Filters,
    client: IpAddr,
    /// The blocklists that have the client. `None`: they were not asked yet.
    listed_on: Option<Vec<&'a Blocklist>>,
}

impl<'a> SessionFilters<'a> {
    pub(crate) fn new(shared: &'a Shared, filters: &'a Filters, client: IpAddr) -> Self {
        Self {
            shared,
            filters,
            client: client.to_canonical(),
            listed_on: None,
        }
    }

    /// The rejection of a recipient, if a blocklist has the client and the domain does not take such mail now.
    pub(crate) async fn reject_recipient(
        &mut self,
        from: &ReversePath,
        to: &Address,
        domain: &Domain,
    ) -> Option<Reply> {
        let treatment = self.treatment(domain);
        // Only the content shows whether an allowed sender is authenticated, so its client is judged then.
        if treatment == Treatment::Unfiltered || self.allowing_entry(from, domain).is_some() {
            return None;
        }
        let why = self.listing().await?;
        self.rejection(treatment, domain, from, to, &why)
    }

    /// Whether an entry allows this sender for a recipient's domain, provided that the sender is authenticated.
    pub(crate) fn allows_sender(&self, from: &ReversePath, recipients: &[Recipient]) -> bool {
        (self.domains(recipients).iter())
            .filter_map(|domain| self.allowing_entry(from, domain))
            .any(|entry| needs_proof(&entry))
    }

    /// Where the content of the next message is copied to, if a domain of its recipients wants filters.
    pub(crate) fn begin_content(&self, recipients: &[Recipient]) -> Option<ContentCopy> {
        if self.filters.is_empty() {
            return None;
        }
        let domains = self.domains(recipients);
        let mut treatments = domains.iter().map(|domain| self.treatment(domain));
        let is_filtered = treatments.any(|treatment| treatment != Treatment::Unfiltered);
        is_filtered.then(|| ContentCopy::new(self.filters.rspamd.is_some()))
    }

    /// Adds the results of the filters to what is known of the message, or returns its rejection.
    pub(crate) async fn check(
        &mut self,
        message: &Message<'_>,
        copy: ContentCopy,
        authentication: Option<Authentication>,
    ) -> Result<Option<Authentication>, Reply> {
        let treatments = self.treatments(message);
        if (treatments.iter()).all(|it| it.treatment == Treatment::Unfiltered) {
            self.note_allowed(message.id, &treatments);
            return Ok(authentication);
        }
        if treatments.iter().any(|it| it.has_unproven_claim)
            && let Some(why) = self.listing().await
            && let Some(rejection) = self.reject_message(message, &treatments, &why, true)
        {
            return Err(rejection);
        }
        let listed_on = self.listed_on().await.iter();
        let mut tests: Vec<String> = listed_on.map(|list| list.name().to_owned()).collect();
        let is_truncated = copy.is_truncated();
        let answer = self.ask_rspamd(message, copy).await;
        if tests.is_empty() && answer.is_none() {
            return Ok(authentication);
        }
        let suspicion = answer.as_ref().map_or(Suspicion::None, |it| it.suspicion);
        let is_spam = !tests.is_empty() || suspicion >= Suspicion::Marked;
        let score = answer.as_ref().map(|it| it.score);
        tests.extend(answer.into_iter().flat_map(|it| it.tests));
        let status = SpamStatus {
            is_spam,
            score,
            tests,
        };
        let status = status.to_string();
        self.shared.cluster.note(TraceEvent {
            text: format!("X-Spam-Status: {status}"),
            ..history::about("checked", message.id)
        });
        // A truncated message has broken signatures and parts. So its score is no reason for a 5xx.
        let suspicion = match suspicion {
            Suspicion::Spam if is_truncated => Suspicion::Marked,
            other => other,
        };
        // Blocklists were applied before, so only rspamd's result can reject here.
        let (why, is_certain) = ("the message looks like spam", suspicion >= Suspicion::Spam);
        if suspicion != Suspicion::None
            && let Some(rejection) = self.reject_message(message, &treatments, why, is_certain)
        {
            return Err(rejection);
        }
        if !is_spam && spam_status::breaks_signature(message.header) {
            return Ok(authentication);
        }
        let unchecked = Authentication {
            proof: Proof::Authenticated,
            results: String::new(),
            spam_status: None,
            relies_on_spf: false,
        };
        Ok(Some(Authentication {
            spam_status: Some(status),
            ..authentication.unwrap_or(unchecked)
        }))
    }

    fn treatments(&self, message: &Message<'_>) -> Vec<DomainTreatment> {
        let is_proven = message.sender_proof == Proof::Authenticated;
        let of_domain = |domain| {
            let entry = self.allowing_entry(message.reverse_path, &domain);
            let has_unproven_claim = !is_proven && entry.as_ref().is_some_and(needs_proof);
            let allowed_by = entry.filter(|_| !has_unproven_claim);
            DomainTreatment {
                treatment: match allowed_by {
                    Some(_) => Treatment::Unfiltered,
                    None => self.treatment(&domain),
                },
                domain,
                allowed_by,
                has_unproven_claim,
            }
        };
        let domains = self.domains(message.recipients);
        domains.into_iter().map(of_domain).collect()
    }

    /// The entry that allows the client or the sender. If the state cannot be read, RCPT has reported that.
    fn allowing_entry(&self, from: &ReversePath, domain: &Domain) -> Option<SenderEntry> {
        let cluster = &self.shared.cluster;
        let (view, now) = (cluster.view(), cluster.ledger_now());
        let record = query::accepting_domain(&view, domain).ok()??;
        let entry = query::deciding_sender_entry(&view, &record.name, self.client, from, now);
        entry.ok()?.filter(|entry| entry.is_allowed)
    }

    fn note_allowed(&self, id: MessageId, treatments: &[DomainTreatment]) {
        if let Some(entry) = treatments.iter().find_map(|it| it.allowed_by.as_ref()) {
            let (sender, scope) = (&entry.sender, entry.scope());
            self.shared.cluster.note(TraceEvent {
                text: format!("not filtered: the sender list allows {sender} for {scope}"),
                ..history::about("checked", id)
            });
        }
    }

    /// `is_certain`: the suspicion is strong enough for a 5xx.
    fn reject_message(
        &self,
        message: &Message<'_>,
        treatments: &[DomainTreatment],
        why: &str,
        is_certain: bool,
    ) -> Option<Reply> {
        let mildest = treatments.iter().min_by_key(|it| it.treatment)?;
        if mildest.treatment == Treatment::Rejected {
            if !is_certain {
                return None;
            }
            // A failed look-up must not bounce the mail of an allowed sender.
            if message.sender_proof == Proof::DnsFailed
                && treatments.iter().any(|it| it.has_unproven_claim)
            {
                let text = format!("{why}, and the sender cannot be checked now; please try again");
                return Some(Reply::new(451, 7, 1, text));
            }
        }
        let (from, to) = (message.reverse_path, &message.recipients.first()?.address);
        self.rejection(mildest.treatment, &mildest.domain, from, to, why)
    }

    fn rejection(
        &self,
        treatment: Treatment,
        domain: &Domain,
        from: &ReversePath,
        to: &Address,
        why: &str,
    ) -> Option<Reply> {
        match treatment {
            Treatment::Unfiltered | Treatment::Marked => None,
            Treatment::Deferred => {
                let text = format!(
                    "{why}; the first mail exchanger of {domain} is up and decides, please deliver there"
                );
                let reply = Reply::new(451, 7, 1, text);
                (!self.has_tried_enough(from, to, domain)).then_some(reply)
            }
            Treatment::Rejected => {
                let text = format!("{why}, and {domain} refuses such mail");
                Some(Reply::new(554, 7, 1, text))
            }
        }
    }

    /// Whether the sender has retried so often that it seems cut off from the primary. Bounces are never deferred,
    /// because they are retried less often.
    fn has_tried_enough(&self, from: &ReversePath, to: &Address, domain: &Domain) -> bool {
        if *from == ReversePath::Null {
            return true;
        }
        let mut senders = self.shared.deferred_senders.lock();
        senders.count_try(self.client, from, to, domain, now())
    }

    /// What becomes of suspected spam for a domain now. A state that cannot be read rejects no mail.
    fn treatment(&self, domain: &Domain) -> Treatment {
        if self.filters.is_empty() {
            return Treatment::Unfiltered;
        }
        let view = self.shared.cluster.view();
        let Ok(policy) = query::policy(&view, domain) else {
            return Treatment::Unfiltered;
        };
        // Hosts below a domain have no record, and senders are never deferred for them.
        let reach = match query::domain(&view, domain) {
            Ok(Some(_)) => query::reach(&view, domain).ok().flatten(),
            _ => None,
        };
        Treatment::choose(&policy, reach.as_ref(), (self.shared.clock)())
    }

    /// The recipients' domains, under the names by which the cluster knows them.
    fn domains(&self, recipients: &[Recipient]) -> BTreeSet<Domain> {
        let view = self.shared.cluster.view();
        let stored =
            |domain: &Domain| names::stored(&view, domain).unwrap_or_else(|_| domain.clone());
        let domains = recipients.iter().filter_map(|to| to.address.domain());
        domains.map(stored).collect()
    }

    /// The first blocklist that has the client, in the words of a reply.
    async fn listing(&mut self) -> Option<String> {
        let list = self.listed_on().await.first().copied()?;
        let (provider, client) = (list.provider(), self.client);
        Some(format!("the blocklist {provider} has {client}"))
    }

    /// The blocklists that have the client. They are asked once in a session.
    async fn listed_on(&mut self) -> &[&'a Blocklist] {
        if self.listed_on.is_none() {
            self.listed_on = Some(Box::pin(self.ask_blocklists()).await);
        }
        self.listed_on.as_deref().unwrap_or_default()
    }

    async fn ask_blocklists(&self) -> Vec<&'a Blocklist> {
        // Private addresses are on no list. 127.0.0.2 is every list's test entry (RFC 5782 section 5).
        if !is_public(self.client) && !self.client.is_loopback() {
            return Vec::new();
        }
        let blocklists = &self.filters.blocklists;
        let resolver = &self.shared.resolver;
        let asked = blocklists
            .iter()
            .map(|list| list.has(resolver, self.client));
        let answers = join_all(asked).await;
        let mut listed_on = Vec::new();
        for (list, answer) in blocklists.iter().map(|it| &it.list).zip(answers) {
            let result = match answer {
                Some(true) => "listed",
                Some(false) => "not_listed",
                None => "failed",
            };
            self.count(list.name(), result);
            if answer == Some(true) {
                listed_on.push(list);
            }
        }
        listed_on
    }

    async fn ask_rspamd(&self, message: &Message<'_>, copy: ContentCopy) -> Option<Answer> {
        let rspamd = self.filters.rspamd.as_ref()?;
        let content = copy.content()?;
        let answer = rspamd.judge(&self.shared.resolver, message, content).await;
        let result = answer.as_ref().map_or("failed", |it| it.action);
        self.count("rspamd", result);
        answer
    }

    fn count(&self, filter: &str, result: &'static str) {
        let label = metrics::FilterCheck {
            filter: filter.to_owned(),
            result,
        };
        let checks = &self.shared.counters.filter_checks;
        checks.get_or_create(&label).inc();
    }
}

/// Any client can name an allowed sender, but none can choose its own address.
fn needs_proof(entry: &SenderEntry) -> bool {
    !matches!(entry.sender, ListedSender::Network(_))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_mail::NodeId;

    use super::*;

    #[test]
    fn doubtful_mail_is_left_to_a_primary_that_is_up() {
        let minute = |minutes: u64| Timestamp(minutes * 60_000);
        let policy = |filter, while_up| Policy {
            filter,
            while_up,
            probe: Duration::from_secs(300),
            ..Policy::default()
        };
        let up = Reach {
            how: holdfast_mail::Unreached::Refused,
            down: None,
            since: minute(100),
            at: minute(110),
            node: NodeId(1),
        };
        let back = Reach {
            since: minute(112),
            at: minute(112),
            ..up.clone()
        };
        let down = Reach {
            down: Some("refused".to_owned()),
            ..up.clone()
        };
        let relay = WhileUp::Relay;
        let pass = WhileUp::Pass;
        for (filter, while_up, reach, expected) in [
            (Filter::Off, relay, Some(&up), Treatment::Unfiltered),
            (Filter::Off, relay, Some(&down), Treatment::Unfiltered),
            (Filter::Mark, relay, Some(&up), Treatment::Deferred),
            (Filter::Refuse, relay, Some(&up), Treatment::Deferred),
            (
                Filter::Refuse,
                WhileUp::Defer,
                Some(&up),
                Treatment::Deferred,
            ),
            (Filter::Refuse, pass, Some(&up), Treatment::Unfiltered),
            (Filter::Mark, relay, Some(&down), Treatment::Marked),
            (Filter::Refuse, relay, Some(&down), Treatment::Rejected),
            (Filter::Refuse, pass, Some(&down), Treatment::Rejected),
            // It is not certain that the primary is down.
            (Filter::Refuse, relay, Some(&back), Treatment::Marked),
            (Filter::Refuse, relay, None, Treatment::Marked),
        ] {
            let policy = policy(filter, while_up);
            let treatment = Treatment::choose(&policy, reach, minute(112));
            assert_eq!(treatment, expected, "{filter:?} {while_up:?} {reach:?}");
        }
        let signed_in_only = Policy {
            signed_in_only: true,
            ..policy(Filter::Refuse, relay)
        };
        let treatment = Treatment::choose(&signed_in_only, Some(&up), minute(112));
        assert_eq!(
            treatment,
            Treatment::Rejected,
            "there is no primary to go to"
        );
    }
}
