//! Lists mail, page by page: open mail here, finished mail in `finished.rs`. `rejected.rs` finds mail that is in no list.

mod candidates;
pub mod finished;
pub mod rejected;
mod tally;
pub(crate) mod walk;

use std::sync::Arc;

pub use holdfast_ledger::State;
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, Metered, Policy, Seq, Silence};
use holdfast_mail::address::has_part;
use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};

pub use tally::{Tally, tally};
pub use walk::{Found, Walk};

const PAGE: usize = 256;

/// Rows read for one page. A search with few results reads a long queue in several pages.
const LOOKED_AT_MAX: usize = 8 * PAGE;

/// What to search for. An empty text, `None` and zero are no condition.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Empty: the open states. Finished mail is listed only on request.
    pub states: Vec<State>,
    /// Part of the reverse-path, case-insensitive.
    pub from: String,
    /// Part of a recipient's address, case-insensitive.
    pub to: String,
    /// Part of the reverse-path or of a recipient's address.
    pub text: String,
    pub received_before: Option<Timestamp>,
    pub received_after: Option<Timestamp>,
    /// A size in bytes.
    pub larger_than: u64,
    /// A size in bytes.
    pub smaller_than: Option<u64>,
    /// Part of the primary's last reply, case-insensitive.
    pub reply: String,
    /// For finished mail: it got its fate at this time or later.
    pub ended_after: Option<Timestamp>,
    /// For finished mail: it got its fate before this time.
    pub ended_before: Option<Timestamp>,
    /// For finished mail: it expired without a notification, and is not dismissed.
    pub only_missed: bool,
}

#[derive(Clone, Debug)]
pub struct Listed {
    pub state: State,
    pub row: QueueEntry,
    /// The rows of a message in all its domains share it.
    pub envelope: Arc<Envelope>,
    /// The recipients whose sender will not be notified if they expire or their refusal counts, and why.
    pub unnotified: Vec<(String, Silence)>,
}

impl Listed {
    fn new(
        view: &dyn KvRead,
        domain: &Domain,
        (state, row): (State, QueueEntry),
        envelope: Arc<Envelope>,
    ) -> Result<Self, KvError> {
        let unnotified = query::unnotified(view, domain, (state, row.seq), &envelope)?.into_iter();
        let address = |at: u32| Some(envelope.recipients.get(at as usize)?.address.to_string());
        let unnotified = unnotified.filter_map(|(at, why)| Some((address(at)?, why)));
        Ok(Self {
            unnotified: unnotified.collect(),
            state,
            row,
            envelope,
        })
    }

    /// `None`: the lifetime is unlimited, or mail in this state does not expire.
    #[must_use]
    pub fn expires_at(&self, policy: &Policy) -> Option<Timestamp> {
        let end = self.row.expires_at(policy, self.envelope.received_at);
        end.filter(|_| matches!(self.state, State::Queued | State::Refused))
    }

    /// The recipients whose delivery is not decided.
    pub fn recipients(&self) -> impl Iterator<Item = String> {
        addresses(&self.row, &self.envelope)
    }
}

fn addresses(row: &QueueEntry, envelope: &Envelope) -> impl Iterator<Item = String> {
    let recipients = row.pending.iter();
    recipients
        .filter_map(|at| envelope.recipients.get(*at as usize))
        .map(|recipient| recipient.address.to_string())
}

/// A page of mail in the order of acceptance.
#[derive(Debug, Default)]
pub struct Page {
    pub mail: Vec<Listed>,
    /// Where the next page begins. `None`: this is the last page. Other pages may be short or empty too.
    pub next: Option<Seq>,
    /// The rows that were compared with the search.
    pub looked_at: usize,
}

/// At most `limit` of the domain's open messages after the cursor. Large envelopes end the page earlier.
pub fn page(
    view: &dyn KvRead,
    domain: &Domain,
    wanted: &Wanted,
    mut after: Option<Seq>,
    limit: usize,
) -> Result<Page, KvError> {
    let mut found = Page::default();
    let batch = Metered::new(view);
    while found.looked_at < LOOKED_AT_MAX {
        let (rows, more) = rows(view, domain, &wanted.states, after)?;
        for (state, row) in rows {
            // A message may be in two queues. Both rows are on the same page.
            let is_next = after != Some(row.seq);
            if is_next && (found.mail.len() >= limit || batch.is_full()) {
                found.next = after;
                return Ok(found);
            }
            found.looked_at += 1;
            after = Some(row.seq);
            if !wanted.states.is_empty() && !wanted.states.contains(&state) {
                continue;
            }
            // In one view, each row has its envelope.
            let Some(envelope) = query::envelope(&batch, row.message)? else {
                continue;
            };
            let recipients: Vec<String> = addresses(&row, &envelope).collect();
            if wanted.fits(&envelope, &recipients, &row.last_reply) {
                let listed = Listed::new(view, domain, (state, row), envelope.into())?;
                found.mail.push(listed);
            }
        }
        if !more {
            return Ok(found);
        }
    }
    found.next = after;
    Ok(found)
}

/// The next rows of all queues with a wanted state, in order, and whether there are more.
fn rows(
    view: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    after: Option<Seq>,
) -> Result<(Vec<(State, QueueEntry)>, bool), KvError> {
    let wants = |some: &[State]| states.is_empty() || states.iter().any(|s| some.contains(s));
    let mut rows: Vec<(State, QueueEntry)> = Vec::new();
    // If a page was full, its queue may have more rows behind it.
    let mut known_to: Option<Seq> = None;
    let mut add = |page: Vec<QueueEntry>, state: fn(&QueueEntry) -> State| {
        if let Some(end) = page
            .last()
            .filter(|_| page.len() >= PAGE)
            .map(|row| row.seq)
        {
            known_to = Some(known_to.map_or(end, |known| known.min(end)));
        }
        rows.extend(page.into_iter().map(|row| (state(&row), row)));
    };
    if wants(&[State::Queued]) {
        add(query::queued(view, domain, after, PAGE)?, |_| State::Queued);
    }
    if wants(&[State::Refused]) {
        add(query::refused_after(view, domain, after, PAGE)?, |_| {
            State::Refused
        });
    }
    if wants(&[State::OnHold, State::Deleted]) {
        add(query::on_hold(view, domain, after, PAGE)?, on_hold);
    }
    rows.sort_by_key(|(_, row)| row.seq);
    if let Some(end) = known_to {
        rows.retain(|(_, row)| row.seq <= end);
    }
    Ok((rows, known_to.is_some()))
}

/// The open rows of one message, in all domains and queues.
pub fn places(view: &dyn KvRead, id: MessageId) -> Result<Vec<(Domain, Listed)>, KvError> {
    let Some((seq, envelope)) = query::message(view, id)? else {
        return Ok(Vec::new());
    };
    let envelope = Arc::new(envelope);
    let mut found = Vec::new();
    for domain in envelope.domains() {
        for row in query::open_at(view, &domain, &State::OPEN, seq)? {
            found.push((
                domain.clone(),
                Listed::new(view, &domain, row, envelope.clone())?,
            ));
        }
    }
    Ok(found)
}

/// The domain's open mail at one position, in these states.
pub fn at(
    view: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    seq: Seq,
) -> Result<Vec<Listed>, KvError> {
    let mut found = Vec::new();
    for (state, row) in query::open_at(view, domain, states, seq)? {
        if let Some(envelope) = query::envelope(view, row.message)? {
            found.push(Listed::new(view, domain, (state, row), envelope.into())?);
        }
    }
    Ok(found)
}

fn on_hold(row: &QueueEntry) -> State {
    match row.discard_at {
        None => State::OnHold,
        Some(_) => State::Deleted,
    }
}

fn has(text: &str, part: &str) -> bool {
    part.is_empty() || has_part(text, part)
}

impl Wanted {
    #[must_use]
    pub fn has_finished_states(&self) -> bool {
        self.states.iter().any(|state| state.is_finished())
    }

    fn has_open_states(&self) -> bool {
        self.states.is_empty() || self.states.iter().any(|state| !state.is_finished())
    }

    /// Compares everything except for the state.
    fn fits(&self, envelope: &Envelope, recipients: &[String], reply: &str) -> bool {
        let from = envelope.reverse_path.as_str();
        let at = envelope.received_at;
        has(reply, &self.reply) && self.fits_envelope(from, at, envelope.body.len, recipients)
    }

    fn has_envelope_condition(&self) -> bool {
        [&self.from, &self.to, &self.text]
            .iter()
            .any(|part| !part.is_empty())
            || self.received_before.or(self.received_after).is_some()
            || self.larger_than > 0
            || self.smaller_than.is_some()
    }

    fn fits_envelope(&self, from: &str, at: Timestamp, len: u64, recipients: &[String]) -> bool {
        let to = |part: &str| recipients.iter().any(|address| has(address, part));
        has(from, &self.from)
            && to(&self.to)
            && (has(from, &self.text) || to(&self.text))
            && self.received_before.is_none_or(|before| at < before)
            && self.received_after.is_none_or(|after| at >= after)
            && len >= self.larger_than
            && self.smaller_than.is_none_or(|most| len < most)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::account::AccountChange;
    use holdfast_ledger::{Batch, Command, Disposal, MemoryKv, Primary, apply_batch};
    use holdfast_mail::{Address, BodyRef, MessageId, Recipient, ReversePath};

    use super::*;

    /// More than the rows read at once.
    const MESSAGES: u64 = 3 * PAGE as u64 + 7;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    fn id(n: u64) -> MessageId {
        MessageId::new(Timestamp(n), u128::from(n))
    }

    fn envelope(n: u64) -> Envelope {
        let address = |text: String| Address::parse(&text, false).unwrap();
        let body = BodyRef {
            id: id(n),
            len: n,
            digest: [0; 32],
        };
        let to = address(format!("to{}@example.org", n % 2));
        Envelope {
            reverse_path: ReversePath::Mailbox(address(format!("From{n}@sender.example"))),
            ..Envelope::new(body, vec![Recipient::new(to)])
        }
    }

    /// Message n was received at n and is n bytes long; of ten, one is on hold and one deleted.
    fn ledger() -> MemoryKv {
        let dispose = |how, n| Command::Dispose {
            domain: domain(),
            how,
            messages: vec![id(n)],
            queued: false,
            by: String::new(),
            states: Vec::new(),
        };
        let mut commands = vec![
            holdfast_fixtures::ledger::bootstrap(holdfast_ledger::level::NEWEST),
            Command::SetDomain {
                domain: domain(),
                primary: Primary {
                    host: "mx.example".to_owned(),
                    port: 25,
                },
                must_be_new: true,
                must_exist: false,
            },
        ];
        for n in 1..=MESSAGES {
            commands.push(Command::Accept {
                envelope: envelope(n),
            });
            match n % 10 {
                3 => commands.push(dispose(Disposal::Hold, n)),
                7 => commands.push(dispose(Disposal::Delete, n)),
                _ => {}
            }
        }
        let mut kv = MemoryKv::new();
        for (index, command) in (1..).zip(commands) {
            let batch = Batch {
                at: Timestamp(MESSAGES + index),
                commands: vec![command],
            };
            apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
        }
        kv
    }

    /// The lengths, page by page, which are the messages' numbers.
    fn all(kv: &MemoryKv, wanted: &Wanted, limit: usize) -> Vec<(State, u64)> {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = page(kv, &domain(), wanted, after, limit).unwrap();
            assert!(page.mail.len() <= limit);
            let of = |mail: &Listed| (mail.state, mail.envelope.body.len);
            found.extend(page.mail.iter().map(of));
            after = page.next;
            if after.is_none() {
                return found;
            }
        }
    }

    fn state_of(n: u64) -> State {
        match n % 10 {
            3 => State::OnHold,
            7 => State::Deleted,
            _ => State::Queued,
        }
    }

    #[test]
    fn pages_of_any_size_show_every_message_once_and_in_order() {
        let kv = ledger();
        let expected: Vec<_> = (1..=MESSAGES).map(|n| (state_of(n), n)).collect();
        for limit in [1, 10, PAGE - 1, PAGE, PAGE + 1, 5000] {
            assert_eq!(
                all(&kv, &Wanted::default(), limit),
                expected,
                "{limit} a page"
            );
        }
    }

    #[test]
    fn only_what_is_wanted_is_shown() {
        let kv = ledger();
        let expect = |wanted: Wanted, is: &dyn Fn(u64) -> bool| {
            let expected: Vec<_> = (1..=MESSAGES)
                .filter(|n| is(*n))
                .map(|n| (state_of(n), n))
                .collect();
            assert!(!expected.is_empty());
            assert_eq!(all(&kv, &wanted, 50), expected, "{wanted:?}");
        };
        let any = Wanted::default;
        let states = vec![State::OnHold];
        expect(Wanted { states, ..any() }, &|n| n % 10 == 3);
        let states = vec![State::Deleted, State::Queued];
        expect(Wanted { states, ..any() }, &|n| n % 10 != 3);
        let from = "from77".to_owned();
        expect(Wanted { from, ..any() }, &|n| {
            n.to_string().starts_with("77")
        });
        let to = "TO1@".to_owned();
        expect(Wanted { to, ..any() }, &|n| n % 2 == 1);
        let text = "from500@".to_owned();
        expect(Wanted { text, ..any() }, &|n| n == 500);
        let text = "to0@".to_owned();
        expect(Wanted { text, ..any() }, &|n| n % 2 == 0);
        let larger_than = 700;
        expect(
            Wanted {
                larger_than,
                ..any()
            },
            &|n| n >= 700,
        );
    }

    fn walked(kv: &MemoryKv, wanted: Wanted, only: Option<&str>) -> Vec<(String, u64)> {
        let only = only.map(|name| Domain::parse(name).unwrap());
        let mut walk = Walk::new(wanted, only);
        let mut found = Vec::new();
        while let Some(page) = walk.next(kv, 50).unwrap() {
            assert!(page.len() <= 50);
            found.extend(page.into_iter().map(|found| match found {
                Found::Mail { domain, mail } => (domain.to_string(), mail.envelope.body.len),
                Found::Notification { domain, .. } => (domain.to_string(), 0),
                Found::Finished { domain, mail } => (domain.to_string(), mail.mail.len),
            }));
        }
        found
    }

    #[test]
    fn a_walk_finds_the_mail_of_every_domain_once_also_of_one_without_a_record() {
        let mut kv = ledger();
        let add = Command::OfAccount {
            name: "ann".to_owned(),
            change: AccountChange::Add {
                password: String::new(),
                domains: vec![domain()],
            },
        };
        let mut envelope = envelope(MESSAGES + 1);
        let to = |text: &str| Recipient::new(Address::parse(text, false).unwrap());
        envelope.recipients = vec![to("a@zzz.example"), to("b@example.org")];
        envelope.reverse_path =
            ReversePath::Mailbox(Address::parse("ann@example.org", false).unwrap());
        let both = envelope.id;
        let submit = Command::Submit {
            account: "ann".to_owned(),
            envelope,
        };
        for (index, command) in (MESSAGES * 3..).zip([add, submit]) {
            let batch = Batch {
                at: Timestamp(MESSAGES * 3),
                commands: vec![command],
            };
            apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
        }
        let mut expected: Vec<(String, u64)> = (1..=MESSAGES + 1)
            .map(|n| ("example.org".to_owned(), n))
            .collect();
        expected.push(("zzz.example".to_owned(), MESSAGES + 1));
        assert_eq!(walked(&kv, Wanted::default(), None), expected);
        let of_one = walked(&kv, Wanted::default(), Some("zzz.example"));
        assert_eq!(of_one, expected[expected.len() - 1..]);
        let small = Wanted {
            smaller_than: Some(3),
            ..Wanted::default()
        };
        assert_eq!(walked(&kv, small, None), expected[..2]);
        let new = Wanted {
            received_after: Some(Timestamp(MESSAGES * 3)),
            ..Wanted::default()
        };
        assert_eq!(walked(&kv, new, None), expected[expected.len() - 2..]);

        let places = places(&kv, both).unwrap();
        let of: Vec<&str> = places.iter().map(|(domain, _)| domain.as_str()).collect();
        assert_eq!(of, ["example.org", "zzz.example"]);
        assert!(places.iter().all(|(_, mail)| mail.row.pending.len() == 1));
    }
}
