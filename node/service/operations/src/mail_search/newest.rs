//! Reads a domain's mail as a mail program shows it: the newest first.

use holdfast_ledger::{KvError, KvRead, Metered, Seq, query};
use holdfast_mail::Domain;

use super::index::{Entry, Index};
use super::{MailPage, Search};

/// Positions that are read at a time.
const BATCH: usize = 128;

impl Search {
    /// At most about `limit` rows from one batch of positions before `before`.
    pub(super) fn newest(
        &self,
        view: &dyn KvRead,
        index: &Index,
        domain: &Domain,
        before: Option<Seq>,
        limit: usize,
    ) -> Result<MailPage, KvError> {
        let mut page = MailPage::default();
        let mut before = before.unwrap_or(Seq(u64::MAX));
        let states = self.filter.selected_states();
        let positions = query::positions(view, domain, states, before, BATCH)?;
        let Some(&newest) = positions.first() else {
            return Ok(page);
        };
        // With a direct route, mail for the domain's hosts joins the finished list at old positions, which a cached
        // block would skip.
        let is_selective = (!self.filter.description.is_empty()
            || self.rights.only_inbox().is_some())
            && !query::route(view, domain)?.direct;
        let block = is_selective
            .then(|| index.block(view, domain, newest))
            .transpose()?;
        let matches = |entry: &Entry| self.may_match(entry);
        let batch = Metered::new(view);
        for &seq in &positions {
            let is_full = page.rows.len() >= limit || batch.is_full();
            if is_full || block.as_ref().is_some_and(|it| seq < it.first) {
                page.next = Some(before);
                return Ok(page);
            }
            before = seq;
            if block.as_ref().is_none_or(|it| it.may_match(seq, matches)) {
                page.rows.extend(self.rows_at(&batch, domain, seq)?);
            }
        }
        let next = block.map_or(before, |it| it.skip(before, matches));
        page.next = (positions.len() == BATCH).then_some(next);
        Ok(page)
    }

    fn may_match(&self, entry: &Entry) -> bool {
        let inbox = self.rights.only_inbox();
        inbox.is_none_or(|it| it.names().any(|name| entry.may_be_for(name)))
            && entry.may_have(&self.filter.description.words)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::bootstrap;
    use holdfast_ledger::customers::inbox::Inbox;
    use holdfast_ledger::{Batch, Command, Disposal, MemoryKv, Primary, State, apply_batch, level};
    use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient, Summary, Timestamp};

    use super::super::{MailFilter, Rights, all_states};
    use super::*;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    fn inbox(name: &str, aliases: Vec<String>) -> Search {
        Search::all(Rights::inbox(&domain(), &Inbox::new(name, aliases)))
    }

    /// The sizes of all messages that the search finds, and the bytes that each step has read.
    fn all(kv: &MemoryKv, index: &Index, search: &Search) -> (Vec<u64>, Vec<usize>) {
        let (mut sizes, mut read) = (Vec::new(), Vec::new());
        let mut next = Some(Seq(u64::MAX));
        while next.is_some() {
            let view = Metered::new(kv);
            let page = search.newest(&view, index, &domain(), next, 50).unwrap();
            sizes.extend(page.rows.iter().map(|row| row.bytes));
            read.push(view.bytes());
            next = page.next;
        }
        (sizes, read)
    }

    fn enter(kv: &mut MemoryKv, index: u64, commands: Vec<Command>) {
        let at = Timestamp(index);
        apply_batch(kv, index, &Batch { at, commands }, &mut Vec::new()).unwrap();
    }

    /// Message n is n bytes long and for `to<n % 700>`. Of 400, one is on hold, one deleted and one discarded.
    fn accept(kv: &mut MemoryKv, numbers: std::ops::Range<u64>) {
        for n in numbers {
            let id = MessageId::new(Timestamp(n), n.into());
            let to = Address::parse(&format!("to{}@example.org", n % 700), false).unwrap();
            let subject = format!("a{}z b{}z", n % 3, n % 1900);
            let envelope = Envelope {
                summary: Some(Box::new(Summary {
                    subject,
                    ..Summary::default()
                })),
                ..Envelope::new(
                    BodyRef {
                        id,
                        len: n,
                        digest: [0; 32],
                    },
                    vec![Recipient::new(to)],
                )
            };
            let how = [Disposal::Hold, Disposal::Delete, Disposal::Discard].get(n as usize % 400);
            let dispose = how.map(|&how| Command::Dispose {
                domain: domain(),
                how,
                messages: vec![id],
                queued: how == Disposal::Discard,
                by: String::new(),
                states: Vec::new(),
            });
            enter(
                kv,
                n,
                [Command::Accept { envelope }]
                    .into_iter()
                    .chain(dispose)
                    .collect(),
            );
        }
    }

    fn ledger() -> MemoryKv {
        let mut kv = MemoryKv::new();
        let primary = Primary {
            host: "mx.example".to_owned(),
            port: 25,
        };
        let add = Command::SetDomain {
            domain: domain(),
            primary,
            must_be_new: true,
            must_exist: false,
        };
        enter(&mut kv, 1, vec![bootstrap(level::NEWEST), add]);
        kv
    }

    #[test]
    fn an_unchanged_short_list_reads_no_envelope_of_another_inbox() {
        let mut kv = ledger();
        let index = Index::default();
        let search = Search {
            filter: MailFilter::default(),
            ..inbox("to650", Vec::new())
        };
        for numbers in [3..100, 100..101] {
            accept(&mut kv, numbers);
            let [first, again] = [(); 2].map(|()| all(&kv, &index, &search).1[0]);
            assert!(first > 5_000 && again < 200, "{first} {again}");
        }
    }

    #[test]
    fn large_envelopes_are_read_in_small_steps_and_only_once_for_other_inboxes() {
        let mut kv = ledger();
        let to = |local: String| {
            Recipient::new(Address::parse(&format!("{local}@example.org"), false).unwrap())
        };
        let strangers = Vec::from_iter((0..999).map(|n| to(format!("{n:064}"))));
        for n in 2..50 {
            let body = BodyRef {
                id: MessageId::new(Timestamp(n), n.into()),
                len: n,
                digest: [0; 32],
            };
            let mut envelope = Envelope::new(body, strangers.clone());
            envelope.recipients.push(to(format!("To{n}+news")));
            enter(&mut kv, n, vec![Command::Accept { envelope }]);
        }
        let index = Index::default();
        let list = |search: Search| {
            let (sizes, read) = all(&kv, &index, &search);
            assert!(read.iter().all(|bytes| *bytes < 2 << 20), "{read:?}");
            (sizes, read.iter().sum::<usize>())
        };
        let everybody = Search::open_for_operator();
        assert_eq!(list(everybody).0, Vec::from_iter((2..50).rev()));
        assert_eq!(list(inbox("to3", Vec::new())).0, [3]);
        let (sizes, read) = list(inbox("to30", Vec::new()));
        assert!(sizes == [30] && read < 300_000, "{sizes:?} {read}");
    }

    #[test]
    fn a_search_finds_each_message_once_and_the_newest_first_also_after_more_mail_has_come() {
        let mut kv = ledger();
        let index = Index::default();
        let rights = Rights::reading_account(&domain());
        for (from, to) in [(2, 100), (100, 4_500), (4_500, 4_510), (4_510, 5_000)] {
            accept(&mut kv, from..to);
            let expect = |search: Search, is: &dyn Fn(u64) -> bool| {
                let expected = Vec::from_iter((2..to).rev().filter(|n| is(*n)));
                assert_eq!(all(&kv, &index, &search).0, expected, "{search:?} of {to}");
            };
            let search = |states: &[State], typed| {
                let filter = MailFilter::in_states(states.iter().copied());
                Search::new(rights.clone(), filter).with_words(typed)
            };
            let any = Vec::from_iter(all_states());
            expect(search(&any, ""), &|_| true);
            expect(search(&any, "b77z"), &|n| n % 1900 == 77);
            expect(search(&any, "nothing"), &|_| false);
            expect(search(&[State::Queued], "a1z"), &|n| {
                n % 3 == 1 && n % 400 > 2
            });
            expect(search(&[State::OnHold, State::Discarded], "a0z"), &|n| {
                n % 3 == 0 && [0, 2].contains(&(n % 400))
            });
            expect(inbox("to7", vec!["to650".to_owned()]), &|n| {
                [7, 650].contains(&(n % 700))
            });
        }
        assert!(index.has(&domain()));
    }
}
