//! Keeps the operators' notices about one server few.
//!
//! Each domain notices an outage by its own probe, so the events of one server arrive over several minutes. The first
//! is sent at once. Those that repeat it wait, and then go together. The notices that a server is down or back count all
//! its domains, so the events that they have counted are not sent at all.
//!
//! Only the node that sends knows what it has sent. If another node takes over, operators get one more notice.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_ledger::customers::notice::Event;
use holdfast_ledger::customers::notice::by_server::{ServerNews, ServerTopic};
use holdfast_ledger::query::QueuedNotice;
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Timestamp;

/// How long after a notice its repeats wait. It is twice the usual time between two probes.
const REPEATS_WAIT: Duration = Duration::from_secs(10 * 60);

/// How long a notice is remembered: the longest `notify_after`.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// When each of the operators' targets, by its id, was last told each news.
#[derive(Clone, Debug, Default)]
pub(super) struct SentNews(HashMap<(u32, ServerNews), Timestamp>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Novelty {
    New,
    Repeat,
    /// An earlier notice has counted the event's domain.
    Counted,
}

/// The first notices of a queue, which are settled together.
#[derive(Debug, Default)]
pub(super) struct NoticeBatch {
    pub(super) len: usize,
    /// The events to send. Empty: earlier notices have reported them all.
    pub(super) events: Vec<Event>,
    pub(super) news: Vec<ServerNews>,
}

impl SentNews {
    /// The next batch of a target, which has `len_min` notices unless it begins with repeats. `None`: the queue has
    /// only repeats, which wait.
    pub(super) fn next_batch(
        &self,
        view: &dyn KvRead,
        queued: &[QueuedNotice],
        len_min: usize,
        now: Timestamp,
    ) -> Result<Option<NoticeBatch>, KvError> {
        let mut judged = Vec::new();
        for notice in queued {
            let news = ServerNews::of_event(view, &notice.event)?;
            let novelty = (news.as_ref()).map_or(Novelty::New, |it| self.novelty(notice, it, now));
            judged.push((novelty, news));
        }
        let known = judged.iter().take_while(|it| it.0 != Novelty::New).count();
        // Anything new ends the wait, because a target gets its notices in order. It may be behind a full page.
        let may_wait = known == queued.len() && known < super::notices::PER_TASK_MAX;
        if may_wait && judged.iter().any(|it| it.0 == Novelty::Repeat) {
            return Ok(None);
        }
        let len = match judged.first() {
            _ if known > 0 => known,
            Some((_, first @ Some(_))) => {
                let is_alike = |it: &&(_, _)| it.0 == Novelty::Counted || it.1 == *first;
                judged.iter().take_while(is_alike).count().max(len_min)
            }
            _ => len_min,
        };
        let mut batch = NoticeBatch {
            len,
            ..NoticeBatch::default()
        };
        for (notice, (novelty, news)) in queued.iter().zip(judged).take(len) {
            if novelty != Novelty::Counted {
                batch.events.push(notice.event.clone());
                batch.news.extend(news);
            }
        }
        Ok(Some(batch))
    }

    fn novelty(&self, notice: &QueuedNotice, news: &ServerNews, now: Timestamp) -> Novelty {
        let Some(sent_at) = self.0.get(&(notice.target, news.clone())) else {
            return Novelty::New;
        };
        match news.topic {
            ServerTopic::Down if notice.event.since_ms < sent_at.0 => Novelty::Counted,
            ServerTopic::Back if notice.event.until_ms < sent_at.0 => Novelty::Counted,
            _ if now.since(*sent_at) < REPEATS_WAIT => Novelty::Repeat,
            _ => Novelty::New,
        }
    }

    /// Records a notice that has arrived. `at` is a time before it was written.
    pub(super) fn record(&mut self, target: u32, all_news: Vec<ServerNews>, at: Timestamp) {
        self.0.retain(|_, sent_at| at.since(*sent_at) < REMEMBERED);
        for news in all_news {
            for &topic in outdated_by(news.topic) {
                let primary = news.primary.clone();
                self.0.remove(&(target, ServerNews { primary, topic }));
            }
            self.0.insert((target, news), at);
        }
    }
}

/// The topics that are news again after a notice about this one.
fn outdated_by(topic: ServerTopic) -> &'static [ServerTopic] {
    match topic {
        ServerTopic::Down => &[ServerTopic::Back, ServerTopic::BacklogDelivered],
        ServerTopic::Back => &[ServerTopic::Down],
        ServerTopic::Paused => &[ServerTopic::Resumed],
        ServerTopic::Resumed => &[ServerTopic::Paused],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain, local_primary};
    use holdfast_ledger::customers::notice::EventKind;
    use holdfast_ledger::{Seq, level};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The queue of one target. `d0.example` to `d21.example` share a server, and `other.example` has its own.
    struct OnCall {
        state: TestState,
        sent: SentNews,
        queued: Vec<QueuedNotice>,
        /// The kind and the number of events of each notice.
        got: Vec<(EventKind, usize)>,
    }

    impl OnCall {
        fn new() -> Self {
            let mut state = TestState::at_level(level::NEWEST);
            (0..22).for_each(|number| state.add(&format!("d{number}.example")));
            state.enter(local_primary(domain("other.example"), 25));
            Self {
                state,
                sent: SentNews::default(),
                queued: Vec::new(),
                got: Vec::new(),
            }
        }

        /// Queues an event whose cause the domain has noticed at `seen`.
        fn announce(&mut self, name: &str, kind: EventKind, seen: Timestamp) {
            let event = Event {
                kind: kind.into(),
                domain: format!("{name}.example"),
                since_ms: seen.0,
                until_ms: if kind == EventKind::ServerDown {
                    0
                } else {
                    seen.0
                },
                ..Event::default()
            };
            self.queued.push(QueuedNotice {
                owner: None,
                target: 1,
                number: Seq(0),
                event,
                attempts: 0,
                last_reply: String::new(),
                next_at: self.state.now,
            });
        }

        /// Sends what is due after `time`.
        fn after(&mut self, time: Duration) {
            self.state.pass(time);
            let (view, now) = (&self.state.kv, self.state.now);
            while !self.queued.is_empty()
                && let Some(batch) = self.sent.next_batch(view, &self.queued, 1, now).unwrap()
            {
                let first = batch.events.first();
                self.got
                    .extend(first.map(|it| (it.kind(), batch.events.len())));
                self.queued.drain(..batch.len);
                self.sent.record(1, batch.news, now);
            }
        }

        /// All domains notice a change within five minutes, and each announces it five minutes later.
        fn one_by_one(&mut self, kinds: &[EventKind]) {
            let began = self.state.now;
            self.after(300 * SECOND);
            for number in 0..22 {
                for kind in kinds {
                    let seen = began.plus(13 * number * SECOND);
                    self.announce(&format!("d{number}"), *kind, seen);
                }
                self.after(Duration::ZERO);
                assert!(!self.got.is_empty(), "the first notice does not wait");
                self.after(13 * SECOND);
            }
        }
    }

    #[test]
    fn an_outage_of_22_domains_makes_four_notices() {
        use EventKind::{BacklogDelivered, ServerBack, ServerDown};
        let mut on_call = OnCall::new();
        on_call.one_by_one(&[ServerDown]);
        on_call.one_by_one(&[ServerBack, BacklogDelivered]);
        on_call.after(REPEATS_WAIT);
        let expected = [
            (ServerDown, 1),
            (ServerBack, 1),
            (BacklogDelivered, 1),
            (BacklogDelivered, 21),
        ];
        assert_eq!(on_call.got, expected);
        assert!(on_call.queued.is_empty());
    }

    #[test]
    fn news_never_waits_behind_repeats() {
        use EventKind::{DeliveryPaused, QuotaFull, ServerDown};
        for (name, kind) in [
            ("other", DeliveryPaused),
            ("d0", ServerDown),
            ("d0", QuotaFull),
        ] {
            let mut on_call = OnCall::new();
            on_call.one_by_one(&[DeliveryPaused]);
            on_call.announce(name, kind, on_call.state.now);
            on_call.after(Duration::ZERO);
            let expected = [(DeliveryPaused, 1), (DeliveryPaused, 21), (kind, 1)];
            assert_eq!(on_call.got, expected);
        }
    }

    #[test]
    fn a_second_outage_is_reported_at_once() {
        use EventKind::{ServerBack, ServerDown};
        let mut on_call = OnCall::new();
        let kinds = [ServerDown, ServerBack, ServerDown, ServerBack];
        for kind in kinds {
            on_call.announce("d0", kind, on_call.state.now);
            on_call.after(SECOND);
        }
        assert_eq!(on_call.got, kinds.map(|kind| (kind, 1)));
    }

    #[test]
    fn an_earlier_failure_of_one_domain_does_not_hide_the_outage_of_its_server() {
        let mut on_call = OnCall::new();
        on_call.announce("d0", EventKind::ServerDown, on_call.state.now);
        on_call.after(SECOND);
        on_call.after(REPEATS_WAIT);
        on_call.one_by_one(&[EventKind::ServerDown]);
        assert_eq!(on_call.got, [(EventKind::ServerDown, 1); 2]);
    }
}
