use holdfast_fixtures::ledger::{TestState, bootstrap, envelope};
use holdfast_ledger::{
    Batch, Command, Disposal, MemoryKv, NOTIFICATIONS_PER_HOUR, Reply, apply_batch, level,
};
use holdfast_mail::{Authentication, Envelope};

use super::*;

/// The beginning of an hour.
const START: Timestamp = Timestamp(1_800_000_000_000);
const NEXT_HOUR: Timestamp = Timestamp(START.0 + 3_600_000);
const SINGLE: usize = NOTIFICATIONS_PER_HOUR as usize;

struct Ledger {
    kv: MemoryKv,
    index: u64,
}

impl Ledger {
    fn new() -> Self {
        let mut ledger = Self {
            kv: MemoryKv::new(),
            index: 0,
        };
        ledger.enter(bootstrap(level::NEWEST));
        ledger.enter(TestState::new_domain("example.org"));
        ledger
    }

    fn enter(&mut self, command: Command) {
        self.index += 1;
        let batch = Batch {
            at: START,
            commands: vec![command],
        };
        let replies = apply_batch(&mut self.kv, self.index, &batch, &mut Vec::new()).unwrap();
        assert!(!matches!(replies[0], Reply::Refused(_)), "{replies:?}");
    }

    /// Accepts a message with this result of SPF, and bounces it.
    fn bounce(&mut self, sender: &str, spf: &str) -> MessageId {
        let id = MessageId::new(START, u128::from(self.index));
        let envelope = Envelope {
            reverse_path: ReversePath::Mailbox(Address::parse(sender, false).unwrap()),
            authentication: Some(Authentication {
                proof: match spf {
                    "pass" => Proof::Authenticated,
                    "temperror" => Proof::DnsFailed,
                    _ => Proof::Unknown,
                },
                results: format!("mx.holdfast.example; spf={spf}"),
                spam_status: None,
                relies_on_spf: false,
            }),
            ..envelope(id, "joe@example.org")
        };
        self.enter(Command::Accept { envelope });
        self.enter(Command::Dispose {
            domain: Domain::parse("example.org").unwrap(),
            how: Disposal::Bounce,
            messages: vec![id],
            queued: true,
            states: Vec::new(),
            by: String::new(),
        });
        id
    }

    /// For each notification with more than one message, their number.
    fn merged(&self, now: Timestamp) -> Vec<usize> {
        let found = Finder::default().search(&self.kv, now).unwrap();
        let sizes = found.ready.iter().map(|it| it.about.len());
        sizes.filter(|size| *size > 1).collect()
    }
}

#[test]
fn what_is_over_the_limit_of_an_address_is_merged_at_the_end_of_the_hour() {
    let mut ledger = Ledger::new();
    for number in 0..SINGLE + MERGED_MAX + 5 {
        ledger.bounce("ann@a.example", "none");
        if number < SINGLE + 3 {
            ledger.bounce("bob@a.example", "none");
            ledger.bounce("proven@a.example", "pass");
        }
    }
    let now = Finder::default().search(&ledger.kv, START).unwrap();
    assert_eq!(now.ready.len(), 3 * SINGLE + 3);
    assert_eq!(ledger.merged(NEXT_HOUR), [MERGED_MAX, 3, 5]);
}

#[test]
fn a_merged_notification_waits_until_all_its_senders_are_checked() {
    let mut ledger = Ledger::new();
    for _ in 0..SINGLE + 2 {
        ledger.bounce("ann@a.example", "none");
    }
    let message = ledger.bounce("ann@a.example", "temperror");
    ledger.bounce("ann@a.example", "none");
    assert!(ledger.merged(NEXT_HOUR).is_empty());
    let proof = Proof::Unknown;
    ledger.enter(Command::Recheck { message, proof });
    assert_eq!(ledger.merged(NEXT_HOUR), [4]);
}

#[test]
fn senders_that_wait_for_the_dns_keep_no_other_from_its_notification() {
    let mut ledger = Ledger::new();
    for number in 0..ROWS_MAX + 1 {
        ledger.bounce(&format!("s{number}@silent.example"), "temperror");
    }
    let last = ledger.bounce("ann@a.example", "pass");
    let mut finder = Finder::default();
    let first = finder.search(&ledger.kv, START).unwrap();
    let waiting: Vec<usize> = first.unchecked.values().map(BTreeMap::len).collect();
    assert_eq!((first.ready.len(), waiting), (0, vec![ROWS_MAX]));
    assert!(finder.has_work());
    let second = finder.search(&ledger.kv, START).unwrap();
    let kind = Kind::Failed;
    let about = vec![last];
    assert_eq!(second.ready, [Notification { kind, about }]);
}
