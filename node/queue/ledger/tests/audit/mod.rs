//! Checks that must pass in every state.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::query::{self, Counts, PendingDsn, QueueEntry};
use holdfast_ledger::{Fate, FinishedCounts, KvRead, Month, Seq, State};
use holdfast_mail::{Domain, Envelope, MessageId, ReversePath, dsn};

/// Counts all messages again and compares: for the cluster all that are queued, refused, on hold or deleted, or
/// have a pending or queued notification; for each domain the first four kinds.
pub(crate) fn audit(kv: &dyn KvRead) {
    let all = usize::MAX;
    let envelopes: BTreeMap<MessageId, Envelope> = query::bodies(kv, None, all)
        .unwrap()
        .into_iter()
        .map(|body| (body.id, query::envelope(kv, body.id).unwrap().unwrap()))
        .collect();
    let is_open = |id: &MessageId| query::is_open(kv, *id).unwrap();
    let total = counted(envelopes.values().filter(|it| is_open(&it.id)));
    assert_eq!(query::total(kv), Ok(total), "the total is exact");

    let members = query::members(kv).unwrap();
    let rows = kv.scan(&[0x51], &[], all).unwrap().len();
    let on_duty = query::on_duty(kv).unwrap().len();
    assert_eq!(
        rows + on_duty,
        members.len(),
        "none but members are drained"
    );

    let mut with_something_to_deliver = Vec::new();
    let mut on_plans: BTreeMap<String, u64> = BTreeMap::new();
    let mut queued = BTreeSet::new();
    let mut recipients = BTreeSet::new();
    // External domains have no record.
    let records = query::domains(kv, None, all).unwrap();
    let ours: BTreeSet<Domain> = records.into_iter().map(|record| record.name).collect();
    let mut with_mail: BTreeSet<Domain> = ours.clone();
    with_mail.extend(query::domains_with_mail(kv, None, all).unwrap());
    for order in query::orders(kv, None, all).unwrap() {
        assert!(!ours.contains(&order.name), "an order is no domain");
        if !order.terms.plan.is_empty() {
            *on_plans.entry(order.terms.plan).or_default() += 1;
        }
    }
    for waiting in query::waiting_keys(kv, None, all).unwrap() {
        assert!(ours.contains(&waiting.domain), "a key has its domain");
        let keys = query::signing_keys(kv, &waiting.domain).unwrap();
        assert_eq!(keys.waiting.map(|key| key.selector), Some(waiting.selector));
    }
    for source in query::sources(kv, None, all).unwrap() {
        assert!(ours.contains(&source.domain), "a source has its domain");
    }
    for account in query::accounts(kv, None, all).unwrap() {
        let is_ordered = |name| query::order(kv, name).unwrap().is_some();
        assert!(
            account.domains.iter().all(|it| ours.contains(it)),
            "an order gives no right"
        );
        assert!(
            account.ordered.iter().all(is_ordered),
            "no account waits for a former order"
        );
    }
    for domain in &with_mail {
        if let Some((plan, _)) = query::subscription(kv, domain).unwrap() {
            *on_plans.entry(plan).or_default() += 1;
        }
        let waiting = query::queued(kv, domain, None, all).unwrap();
        let prefix = [&[0x31], domain.as_str().as_bytes(), &[0]].concat();
        let stored = kv.scan(&prefix, &[], all).unwrap().len();
        assert_eq!(
            waiting.len(),
            stored,
            "no row is before the beginning of its queue"
        );
        let refused = query::refused(kv, domain, all).unwrap();
        for row in waiting.iter().chain(&refused) {
            assert_eq!(
                query::is_damaged(kv, row.message),
                Ok(false),
                "it is on hold"
            );
        }
        if !waiting.is_empty() {
            with_something_to_deliver.push(domain.clone());
        }
        let mut here: BTreeMap<Seq, &Envelope> = BTreeMap::new();
        let on_hold = query::on_hold(kv, domain, None, all).unwrap();
        for row in waiting.iter().chain(&refused).chain(&on_hold) {
            let envelope = envelopes
                .get(&row.message)
                .expect("a queued message has an envelope");
            names_only_this_domain(row, envelope, domain);
            for recipient in &row.pending {
                let is_new = recipients.insert((row.message, *recipient));
                assert!(is_new, "a recipient is in one state");
            }
            here.insert(row.seq, envelope);
            queued.insert(row.message);
        }
        let counts = counted(here.into_values());
        assert_eq!(
            query::counts(kv, domain),
            Ok(counts),
            "{domain} is counted exactly"
        );
        let lost = query::lost_names(kv, domain, None, all).unwrap().len() as u64;
        let loss = query::loss(kv, domain).unwrap();
        assert_eq!(
            loss.map_or(0, |loss| loss.names),
            lost,
            "lost names are counted"
        );
        let listed = query::recipients(kv, domain, None, all).unwrap().len() as u64;
        assert_eq!(
            query::recipients_count(kv, domain),
            Ok(listed),
            "the recipients of {domain} are counted exactly"
        );
        let month = Month::containing(query::now(kv).unwrap());
        let usage = query::usage(kv, domain, month).unwrap();
        let peak = usage.last().map_or(0, |usage| usage.peak_bytes);
        let is_counted = query::usage_since(kv).unwrap().is_some();
        assert!(
            peak >= counts.bytes || !is_counted || !ours.contains(domain),
            "{domain} holds more than at its peak"
        );
    }
    assert_eq!(
        query::queued_domains(kv, None, all),
        Ok(with_something_to_deliver)
    );
    let damaged = query::damaged(kv, None, all).unwrap();
    let is_damaged = |id: &&MessageId| query::is_damaged(kv, **id).unwrap();
    assert!(
        damaged
            .iter()
            .map(|(id, _)| id)
            .eq(queued.iter().filter(is_damaged)),
        "a damaged message is listed exactly as long as it has open recipients"
    );
    for pending in query::pending_dsns(kv, None, all).unwrap() {
        assert_due_to_a_sender(
            &pending,
            envelopes.get(&pending.about).expect("it has an envelope"),
        );
        queued.insert(pending.about);
    }
    for report in query::reports(kv, None, all).unwrap() {
        let envelope = envelopes.get(&report.message).expect("it has an envelope");
        assert_eq!(
            envelope.reverse_path,
            ReversePath::Null,
            "no answer to an answer"
        );
        assert!(queued.insert(report.message), "a report is in no queue");
    }
    notices(kv);
    retired(kv);
    for plan in query::plans(kv).unwrap() {
        let domains = on_plans.remove(&plan.name).unwrap_or(0);
        assert_eq!(plan.domains, domains, "those on {} are counted", plan.name);
    }
    assert!(on_plans.is_empty(), "a domain is on a plan that is gone");
    for account in query::accounts(kv, None, all).unwrap() {
        for domain in &account.domains {
            let known = query::domain(kv, domain).unwrap();
            assert!(known.is_some(), "{domain} is gone and still looked after");
        }
        for token in &account.tokens {
            let found = query::access_token(kv, &token.id).unwrap();
            let of = found.map(|(account, _)| account.name);
            assert_eq!(
                of.as_ref(),
                Some(&account.name),
                "a token is found by its id"
            );
        }
    }
    assert!(
        envelopes.keys().filter(|id| is_open(id)).eq(&queued),
        "a message is open exactly as long as something of it is queued or has a pending notification"
    );
    queued.extend(finished(kv, &mut recipients));
    assert!(
        envelopes.keys().eq(&queued),
        "an envelope is kept exactly as long as it is open, or finished with its content"
    );
}

fn retired(kv: &dyn KvRead) {
    let rows = |prefix: &[u8]| kv.scan(prefix, &[], usize::MAX).unwrap().len();
    let mut set_aside = 0;
    for name in query::retired_domains(kv).unwrap() {
        assert_eq!(query::domain(kv, &name), Ok(None), "{name} is retired");
        set_aside += rows(&[&[0x7f], name.as_str().as_bytes(), &[0]].concat());
    }
    assert_eq!(
        rows(&[0x7f]),
        set_aside,
        "rows go with their retired domain"
    );
}

fn notices(kv: &dyn KvRead) {
    let rows = kv.scan(&[0x4a], &[], usize::MAX).unwrap().len() as u64;
    assert_eq!(query::queued_notices(kv), Ok(rows), "notices are counted");
    let mut last = None;
    while let Some(first) = query::next_notice(kv, last.as_ref()).unwrap() {
        let targets = query::targets(kv, first.owner.as_ref()).unwrap();
        let has_target = targets.iter().any(|target| target.id == first.target);
        assert!(has_target, "a notice goes with its target");
        last = Some(first);
    }
}

/// Counts the finished mail again. Returns the messages whose content it keeps.
fn finished(kv: &dyn KvRead, recipients: &mut BTreeSet<(MessageId, u32)>) -> Vec<MessageId> {
    let all = usize::MAX;
    let mut total = FinishedCounts::default();
    let mut rows = 0;
    let mut ids = BTreeSet::new();
    let mut with_content = Vec::new();
    for (domain, stored) in query::domains_with_finished_mail(kv, None, all).unwrap() {
        let mut counts = FinishedCounts::default();
        for mail in query::finished(kv, &domain, None, all).unwrap() {
            let places = query::finished_message(kv, mail.message).unwrap();
            assert!(
                places.contains(&(domain.clone(), mail.clone())),
                "it is found by its id"
            );
            for to in &mail.recipients {
                let is_new = recipients.insert((mail.message, to.recipient));
                assert!(is_new, "a recipient is in one state");
            }
            let pending = query::pending_dsn(kv, mail.message, dsn::Kind::Failed).unwrap();
            for who in pending.iter().flat_map(|it| &it.recipients) {
                let to = mail
                    .recipients
                    .iter()
                    .find(|to| to.recipient == who.recipient);
                let is_bounced = |fate: &Fate| {
                    matches!(
                        fate,
                        Fate::Bounced {
                            is_notified: false,
                            ..
                        }
                    )
                };
                assert!(
                    to.is_none_or(|to| is_bounced(&to.fate)),
                    "only a bounce is reported"
                );
            }
            for counts in [&mut counts, &mut total] {
                let has = |state| u64::from(mail.in_state(state).is_some());
                counts.delivered += has(State::Delivered);
                counts.bounced += has(State::Bounced);
                counts.dropped += has(State::Dropped);
                counts.discarded += has(State::Discarded);
                counts.missed += u64::from(mail.recipients.iter().any(|to| to.is_missed()));
                counts.expired += u64::from(mail.recipients.iter().any(|to| to.is_expired()));
                counts.content_bytes += mail.len * u64::from(mail.has_content());
            }
            with_content.extend(mail.has_content().then_some(mail.message));
            ids.insert(mail.message);
            rows += 1;
        }
        assert_eq!(
            stored, counts,
            "the finished mail of {domain} is counted exactly"
        );
    }
    assert_eq!(query::finished_total(kv), Ok(total));
    let stored = [0x3a, 0x3b, 0x3e].map(|table| kv.scan(&[table], &[], all).unwrap().len());
    assert_eq!(
        stored,
        [rows, rows, ids.len()],
        "the indexes match the rows"
    );
    with_content
}

fn assert_due_to_a_sender(pending: &PendingDsn, envelope: &Envelope) {
    assert!(
        !pending.recipients.is_empty(),
        "a pending notification has recipients"
    );
    for who in &pending.recipients {
        let recipient = &envelope.recipients[who.recipient as usize];
        assert!(dsn::is_due(&envelope.reverse_path, recipient, pending.kind));
    }
}

fn counted<'a>(envelopes: impl Iterator<Item = &'a Envelope>) -> Counts {
    envelopes.fold(Counts::default(), |sum, envelope| Counts {
        messages: sum.messages + 1,
        bytes: sum.bytes + envelope.body.len,
    })
}

fn names_only_this_domain(row: &QueueEntry, envelope: &Envelope, domain: &Domain) {
    assert!(!row.pending.is_empty(), "{} has no recipients", row.message);
    for recipient in &row.pending {
        let address = &envelope.recipients[*recipient as usize].address;
        assert_eq!(address.domain(), Some(domain), "{}", row.message);
    }
}
