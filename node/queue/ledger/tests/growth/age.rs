//! A month of mail of all kinds, after which every table is as small as before.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::customers::notice::{Target, TargetKind};
use holdfast_ledger::members::drill::DRILLS_KEPT;
use holdfast_ledger::{
    AttemptStatus, Command, Disposal, Origin, Reply, ReportFate, ReportOutcome, Route,
    SWEEP_ANSWERS_MAX, level, query,
};
use holdfast_mail::Timestamp;

use crate::{DAY, HOME, HOUR, NODE, World, domain};

/// Why a table does not grow with the age of a cluster.
#[derive(Clone, Copy)]
enum Bound {
    /// Only a person's command, or a new member, adds a row.
    ByPeople,
    /// The month has to use the table, and its rows are gone twenty days later.
    Empties,
    /// At most so many rows. For some tables, that is for each domain or account with a record.
    AtMost(usize),
    /// The month has to use the table, and after two years it has at most so many rows.
    AfterYears(usize),
}

use Bound::{AfterYears, AtMost, ByPeople, Empties};

/// Every table of `src/tables/mod.rs`.
const BOUNDS: &[(Bound, &[&str])] = &[
    (
        Empties,
        &[
            "TOKENS",
            "COUNTS",
            "SUBDOMAIN_COUNTS",
            "STAGED",
            "MESSAGES",
            "QUEUED",
            "REFUSED",
            "ON_HOLD",
            "DELETED",
            "TOMBSTONES",
            "PENDING_DSNS",
            "REPORTS",
            "NOTICES",
            "NOTIFIED",
            "WAITING_OUTSIDE",
            "SENT_MAIL",
            "SENT_LISTS",
            "FINISHED",
            "FINISHED_BY_TIME",
            "FINISHED_COUNTS",
            "FINISHED_OF",
            "FINISHED_TOTAL",
        ],
    ),
    (AfterYears(1), &["USAGE", "VERIFY_CACHE"]),
    (
        AtMost(1),
        &[
            "CLOCK",
            "CLUSTER",
            "RESTORED",
            "TOTAL",
            "SWEPT",
            "BOUNCE_SENDER",
            "BOUNCE_ANSWERS",
            "AUDIT_COUNT",
            "SIGN_IN_COUNT",
            "MAIL_ACTION_COUNT",
            "EXPORT_COUNT",
            "FATES",
            "FINISHED_SWEPT",
            "LEVEL",
            "REWRITING",
            "LEASES",
            "HEALTH",
            "ROUNDS",
            "REACH",
            "ALLOWANCES",
            "ZONES",
            "OUTAGES",
            "OUTAGE_MAILS",
            "ANNOUNCED",
            "NOTICE_COUNT",
            "SENT_NOTICES",
            "LISTED_COUNTS",
            "RECEIVE_SESSIONS",
            "SENT",
            "ROTATION",
            "READINESS",
            "ALARMS",
            "SHARED_SETTINGS",
            "SKIPPED_DOMAINS",
            "FED_LISTS",
            "ISSUERS",
            "ACME",
            "ACME_ISSUED",
        ],
    ),
    (
        AtMost(10_000),
        &["AUDIT", "SIGN_INS", "MAIL_ACTIONS", "EXPORTS"],
    ),
    (AtMost(1_500), &["AUDIT_OF"]),
    (AtMost(1 << 16), &["FINGERPRINTS"]),
    (AtMost(holdfast_ledger::OUTAGES_KEPT), &["OUTAGE_CURVES"]),
    (AtMost(DRILLS_KEPT), &["DRILLS"]),
    (
        ByPeople,
        &[
            "MEMBERS",
            "REMOVED",
            "FORMER_NAMES",
            "FEEDS",
            "LAST_ERASURE",
            "ERASING",
            "ERASED",
            "WIPED",
            "DRAINED",
            "TRUSTING",
            "GRANTS",
            "DOMAINS",
            "POLICIES",
            "ROUTES",
            "PICKUP_ACL",
            "SENDER_LIST",
            "LISTED",
            "LOST",
            // A damaged message waits for a person, and its row is deleted with it.
            "DAMAGED",
            "PLANS",
            "TARGETS",
            "ORDERS",
            "CANCELLED",
            // They go with the finished mail of a cancelled domain.
            "RETIRED",
            "SET_ASIDE",
            "FORMER_OWNERS",
            "SOURCES",
            "INBOXES",
            "MARKS",
            "PEOPLE",
            // One upload for a domain. `people.rs` shows that Sweep empties these two.
            "STAGED_PEOPLE",
            "UNSETTLED_PEOPLE",
            // At most one for an inbox.
            "BOUND_PEOPLE",
            // At most one for a key.
            "LINK_MAILS",
            "FORMER_MAILBOXES",
            // At most 100,000 for a domain, and only while it has mail of their time.
            "LEAVERS",
            "LEAVERS_SWEPT",
            // Only the rows of the last day on which the domain has mailed a link.
            "MAILED",
            "SIGNING_KEYS",
            "WAITING_KEYS",
            "SERVER_CHANGES",
            "COLLEAGUES",
            "OPERATOR_TOKENS",
            "BRAND",
            "LOGO",
            "ACCOUNTS",
            "TOKEN_IDS",
            // At most one for each domain of an account.
            "LINKED_ACCOUNTS",
            "SCHEDULES",
            "ACME_ANSWERS",
        ],
    ),
];

/// The name, the byte and the bound of each table.
fn tables() -> Vec<(&'static str, u8, Bound)> {
    let table = |line: &'static str| {
        let (name, byte) = line.split_once("const ")?.1.split_once(": &[u8] = &[0x")?;
        let bound = BOUNDS.iter().find(|(_, names)| names.contains(&name));
        let (bound, _) = bound
            .unwrap_or_else(|| panic!("say in BOUNDS why the table {name} does not grow for ever"));
        Some((name, u8::from_str_radix(&byte[..2], 16).unwrap(), *bound))
    };
    include_str!("../../src/tables/mod.rs")
        .lines()
        .filter_map(table)
        .collect()
}

#[test]
fn after_a_month_of_mail_every_table_is_as_small_as_before() {
    let mut world = World::at_level(level::NEWEST);
    world.enter(Command::SetRoute {
        domain: domain(HOME),
        route: Route {
            direct: true,
            ..Route::default()
        },
    });
    let change = AccountChange::Add {
        password: String::new(),
        domains: vec![domain(HOME)],
    };
    world.enter(Command::OfAccount {
        name: "ann".into(),
        change,
    });
    world.enter(Command::AddTarget {
        domain: None,
        target: Target {
            kind: TargetKind::Json.into(),
            ..Target::default()
        },
        event: world.new_id(),
    });
    let before = world.rows();
    for day in 0..30 {
        world.mail_of_a_day(day);
        world.other_work_of_a_day(day);
        world.pass(DAY);
    }
    // The last mail expires after five days, its bounce five days later. Mail without a bounce is kept for 30.
    (0..43).for_each(|_| world.pass(DAY));
    let after = world.rows();
    world.pass(25 * 31 * DAY);
    let after_years = world.rows();

    let tables = tables();
    let known: BTreeSet<u8> = tables.iter().map(|(_, byte, _)| *byte).collect();
    assert!(world.used.is_subset(&known), "a table is not in tables.rs");
    for (name, byte, bound) in tables {
        let [before, after, after_years] =
            [&before, &after, &after_years].map(|rows| rows.get(&byte).copied().unwrap_or(0));
        let is_used = world.used.contains(&byte);
        let holds = match bound {
            ByPeople => after == before,
            Empties => is_used && after == 0,
            AtMost(rows) => after <= rows,
            AfterYears(rows) => after > rows && after_years <= rows,
        };
        assert!(
            holds,
            "{name}: {before} rows before, {after} after, {after_years} after years; used: {is_used}"
        );
    }
}

impl World {
    /// The number of rows in each table.
    fn rows(&self) -> BTreeMap<u8, usize> {
        let mut rows = BTreeMap::new();
        for (key, _) in self.kv.rows.rows() {
            *rows.entry(key[0]).or_default() += 1;
        }
        rows
    }

    fn mail_of_a_day(&mut self, day: u8) {
        for number in 0..100 {
            let envelope = self.envelope("ann@sender.example", &format!("joe@{HOME}"));
            let message = envelope.id;
            let mut fingerprint = [number; 16];
            fingerprint[0] = day;
            let origin = Origin {
                fingerprint,
                node: NODE,
                client_may_be_gone: false,
                besides: None,
                primary_may_have_it: false,
                is_beyond_quota: false,
                wants_confirmation: false,
            };
            let command = Box::new(Command::Accept { envelope });
            self.enter(Command::Receive { origin, command });
            match number {
                0 => self.settle(HOME, message, AttemptStatus::Refused),
                1 => self.settle(HOME, message, AttemptStatus::Deferred),
                2 => self.dispose(HOME, Disposal::Delete, message),
                3 => {
                    self.dispose(HOME, Disposal::Hold, message);
                    self.dispose(HOME, Disposal::Release, message);
                }
                _ => self.settle(HOME, message, AttemptStatus::Delivered),
            }
        }
        let message = self.new_id();
        self.enter(Command::Cancel { message });
        // Strangers choose the names of hosts, and customers those of external domains. The last mail of each expires.
        let host = format!("pc{day}.{HOME}");
        let external = format!("far{day}.example");
        let [delivered, _] = [(); 2].map(|()| self.accept(&host));
        self.settle(&host, delivered, AttemptStatus::Delivered);
        let [delivered, _] = [(); 2].map(|()| {
            let envelope = self.envelope(&format!("ann@{HOME}"), &format!("bob@{external}"));
            let id = envelope.id;
            let account = "ann".into();
            self.enter(Command::Submit { account, envelope });
            id
        });
        self.settle(&external, delivered, AttemptStatus::Delivered);
    }

    fn other_work_of_a_day(&mut self, day: u8) {
        self.enter(Command::Invite {
            token_id: [day; 16],
            secret_hash: [0; 32],
            expires_at: Timestamp(self.now + HOUR),
        });
        self.enter(Command::StageRecipients {
            domain: domain(HOME),
            import: self.new_id(),
            piece: 0,
            add: vec!["joe".into()],
            remove: Vec::new(),
        });
        self.enter(Command::TestTarget {
            domain: None,
            target: 0,
            event: self.new_id(),
        });
        // More in a day than one step of a sweep checks.
        for number in 0..2 * SWEEP_ANSWERS_MAX {
            self.enter(Command::CacheAnswer {
                domain: domain(HOME),
                name: format!("guess{day}-{number}"),
                node: NODE,
                takes: number == 0,
                reply: "an answer".into(),
            });
        }
        for number in 0..400 {
            self.enter(Command::Audited {
                who: if number < 30 { "ann" } else { "root" }.into(),
                from: "here".into(),
                says: "note".into(),
                command: Box::new(Command::Note),
            });
        }
    }

    /// Time passes, and the nodes do their regular work.
    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.review();
        self.now += HOUR;
        self.notify();
        self.sweep();
    }

    fn review(&mut self) {
        for domain in query::domains_with_mail(&self.kv, None, usize::MAX).unwrap() {
            let queues = [query::queued, query::refused_after, query::on_hold];
            let rows = queues.map(|read| read(&self.kv, &domain, None, usize::MAX).unwrap());
            let seqs = rows.iter().flatten().map(|row| row.seq).collect();
            self.enter(Command::Review {
                domain,
                seqs,
                routine: Vec::new(),
            });
        }
    }

    fn notify(&mut self) {
        let node = NODE;
        let ttl_ms = 60_000;
        let epoch = 0;
        let Reply::Lease { epoch, .. } = self.enter(Command::LeaseBounceSender {
            node,
            ttl_ms,
            epoch,
        }) else {
            panic!("no other node has the lease");
        };
        for pending in query::pending_dsns(&self.kv, None, usize::MAX).unwrap() {
            let about = query::envelope(&self.kv, pending.about).unwrap().unwrap();
            self.enter(Command::Report {
                node,
                epoch,
                about: pending.about,
                kind: pending.kind,
                version: pending.version,
                envelope: self.envelope("", about.reverse_path.as_str()),
                merged: Vec::new(),
            });
        }
        let delivered = |seq| ReportOutcome {
            seq,
            fate: ReportFate::Delivered,
            reply: String::new(),
        };
        let reports = query::reports(&self.kv, None, usize::MAX).unwrap();
        self.enter(Command::SettleReports {
            node,
            epoch,
            outcomes: reports.iter().map(|it| delivered(it.seq)).collect(),
        });
        let notices = query::notices(&self.kv, None, 0, usize::MAX).unwrap();
        self.enter(Command::SettleNotices {
            node,
            epoch,
            domain: None,
            target: 0,
            outcomes: notices.iter().map(|it| delivered(it.number)).collect(),
        });
    }
}
