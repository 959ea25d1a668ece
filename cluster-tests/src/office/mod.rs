//! The people around a cluster: an operator at the command line, and a customer in the portal. They set the domains
//! up, make mistakes, let days pass, and read the books. The office also has the DNS of the senders.
//!
//! It needs a run that [`Run::in_public`] has started.

mod answers;
mod company;
mod customer;
mod deeds;
mod desk;
mod neighbour;
mod staff;
mod stops;
mod views;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub use company::{Company, SetOnDrop};
use customer::Customer;
pub use deeds::{Deed, round};
pub use desk::Desk;
pub use neighbour::{NOISY, Neighbour};
use staff::Staff;

use crate::books::{Act, Books, Content, Row, Sender, State};
use crate::harness::{
    DNS, DOMAINS, Letter, Node, Run, SENDERS_ADDRESS, wait_for, wait_while_moving,
    wait_without_failing,
};
use crate::history::{Event, Fault};
use crate::invariants::Verdict;
use crate::invariants::reporting::books_do_not_balance;
use crate::story::{Web, Zone};

pub const HOUR: Duration = Duration::from_secs(3600);

/// A node reads the file for its clock several times a second. In a storm, not all nodes can be asked whether they have.
const CLOCK_NOTICED: Duration = Duration::from_secs(1);
/// The queue lifetime of both domains.
pub const LIFETIME_HOURS: u32 = 48;

/// The domain that is on the plan. Its primary's refusals count at once.
pub const PASSING: &str = DOMAINS[0];
/// The domain with a list of recipients. Its refused mail is kept.
pub const LISTED: &str = DOMAINS[1];
/// A customer who has left.
const FORMER: &str = "former.test";
const PLAN: &str = "basic";

/// Beyond its bound, a domain sends 100 bounces an hour to unauthenticated senders.
const BOUNCE_TURN: Duration = Duration::from_secs(36);

pub struct Office {
    pub desk: Desk,
    customer: Customer,
    neighbour: Option<Neighbour>,
    staffs: Vec<Staff>,
    /// The token of a billing system.
    billing: String,
    zone: Zone,
    mx_records: String,
    dns_fails: bool,
    /// How far all clocks are ahead.
    ahead: Duration,
    /// The months that the cluster has seen.
    months: BTreeSet<String>,
}

impl Office {
    /// The customer's browser at this node.
    pub fn browser(&self, node: &Node) -> Web {
        customer::sign_in_at(node)
    }

    /// Sets the domains up. From now on the senders are varied, and the primaries picky.
    pub fn open(run: &Run) -> Self {
        let desk = Desk::new(run.sandbox.nodes().to_vec(), &run.recorder);
        // The next command must not ask a node that has yet to apply this one.
        run.sandbox
            .set_up("n1", &["plan", "add", PLAN, "--price", "5.00 EUR"]);
        run.sandbox.set_up(
            "n1",
            &[
                "domain",
                "set",
                PASSING,
                "--plan",
                PLAN,
                "--probation",
                "none",
            ],
        );
        run.sandbox.set_up(
            "n1",
            &["domain", "add", FORMER, "--primary", "192.0.2.25:25"],
        );
        run.sandbox.set_up("n1", &["domain", "remove", FORMER]);
        let billing = run
            .sandbox
            .operator_token("n1", "billing", &["--scope", "domains"]);
        let mut office = Self {
            billing,
            customer: Customer::sign_up(&desk),
            neighbour: None,
            staffs: Vec::new(),
            desk,
            zone: Zone::at(DNS, Duration::from_secs(1)),
            mx_records: run.mx_records(),
            dns_fails: false,
            ahead: Duration::ZERO,
            months: BTreeSet::new(),
        };
        office.set_dns(false);
        office.set_lifetime(PASSING, ["plan", "set", PLAN], LIFETIME_HOURS);
        office.set_lifetime(LISTED, ["domain", "set", LISTED], LIFETIME_HOURS);
        office.list_recipients();
        office.desk.must(&[
            "domain",
            "set",
            LISTED,
            "--recipients",
            "listed",
            "--probation",
            "endless",
        ]);
        run.load.vary();
        run.primaries_are_picky(true);
        office
    }

    /// From now on one domain passes sessions through, and keeps delivered mail.
    pub fn pass_sessions_through(&self) {
        self.desk.recorder.record(Event::PassThrough {
            domain: PASSING.to_owned(),
        });
        self.desk.must(&[
            "domain",
            "set",
            PASSING,
            "--while-up",
            "pass",
            "--probe",
            "10s",
        ]);
        self.desk
            .must(&["domain", "set", PASSING, "--keep-delivered", "1d"]);
    }

    fn list_recipients(&self) {
        let names = Letter::mailboxes().join(",");
        self.desk
            .must(&["domain", "recipients", LISTED, "--clear", "--add", &names]);
    }

    fn set_lifetime(&self, domain: &str, command: [&str; 3], hours: u32) {
        let seconds = (HOUR * hours).as_secs_f64();
        self.desk.recorder.record(Event::Hold {
            domain: domain.to_owned(),
            seconds,
        });
        self.desk
            .must(&[&command[..], &["--lifetime", &format!("{hours}h")]].concat());
    }

    fn set_dns(&mut self, fails: bool) {
        let [proven, shaky, unknown, forged] = [
            Sender::Authenticated,
            Sender::Shaky,
            Sender::Unknown,
            Sender::Forged,
        ]
        .map(Sender::domain);
        let mut zone = format!(
            "{proven}. TXT v=spf1 ip4:{SENDERS_ADDRESS} -all
             {shaky}. TXT v=spf1 ip4:{SENDERS_ADDRESS} -all
             {unknown}. A 192.0.2.1
             {forged}. TXT v=spf1 ip4:192.0.2.1 -all\n"
        );
        if fails {
            zone = zone
                .lines()
                .filter(|line| !line.contains(shaky))
                .collect::<Vec<_>>()
                .join("\n");
            zone += &format!("\n{shaky}. TXT SERVFAIL\n{unknown}. TXT SERVFAIL");
        }
        self.zone.says(&format!("{zone}\n{}", self.mx_records));
        self.dns_fails = fails;
    }

    /// Sets all clocks forward. Before that it reads the books, so that the record shows what has ended by now.
    pub fn pass(&mut self, time: Duration) {
        self.look();
        self.note_the_month();
        let recorder = &self.desk.recorder;
        let fault = Fault::ClockJump;
        let nodes = Vec::from_iter(self.desk.nodes.iter().map(|node| node.name.clone()));
        recorder.record(Event::FaultBegan {
            fault,
            nodes: nodes.clone(),
        });
        recorder.record(Event::TimePasses {
            seconds: time.as_secs_f64(),
        });
        self.ahead += time;
        for node in &self.desk.nodes {
            node.turn_clock(self.ahead.as_millis() as i64);
        }
        sleep(CLOCK_NOTICED);
        recorder.record(Event::FaultEnded { fault, nodes });
    }

    fn note_the_month(&mut self) {
        let used = self.desk.must(&["usage"]);
        self.months
            .extend(used["month"].as_str().map(str::to_owned));
    }

    /// Reads and records the list of mail.
    pub fn look(&self) -> Vec<Row> {
        let rows = self.desk.rows();
        self.desk.recorder.record(Event::Read(Books {
            rows: rows.clone(),
            ..Books::default()
        }));
        rows
    }

    /// Lets the lifetime of all queued mail end, and waits until it has expired.
    pub fn outlast(&mut self) {
        self.pass(HOUR * (LIFETIME_HOURS + 1));
        self.wait_for_expiry();
    }

    /// A last round may wait for greylisting, or for a node that is away. So if nothing ends, a node's turn passes.
    ///
    /// # Panics
    /// Mail stays beyond its lifetime and two turns for each node: a round of deferrals begins anew at a refusal.
    pub fn wait_for_expiry(&mut self) {
        const TURN: Duration = Duration::from_secs(15 * 60);
        const TWO_REVIEWS: Duration = Duration::from_secs(10);
        let mut turns_left = 2 * self.desk.nodes.len();
        let mut seen = (0, Instant::now());
        let is_overdue = |row: &Row| {
            [State::Queued, State::Refused].contains(&row.status)
                && Duration::from_millis(row.age_ms) > HOUR * LIFETIME_HOURS
        };
        wait_while_moving("the end of old mail", || {
            match self.desk.rows().into_iter().filter(&is_overdue).count() {
                0 => Ok(()),
                overdue => {
                    if overdue == seen.0 && seen.1.elapsed() < TWO_REVIEWS {
                        return Err(overdue);
                    }
                    if overdue == seen.0 && turns_left > 0 {
                        turns_left -= 1;
                        self.pass(TURN);
                    }
                    seen = (overdue, Instant::now());
                    Err(overdue)
                }
            }
        });
    }

    /// Records the books with all views, once they are at rest. No mail may come in any more. If they do not balance
    /// in time, the judgement says why.
    pub fn balance(&mut self) -> Vec<Row> {
        self.set_dns(false);
        // A notice waits ten minutes for a primary's last answer, and longer for a DNS that has failed.
        self.pass(2 * HOUR);
        self.note_the_month();
        let recorder = Arc::clone(&self.desk.recorder);
        let faults = |books: Option<&Books>| {
            let mut history = recorder.history();
            history.times.push(recorder.now());
            history.events.extend(books.cloned().map(Event::Read));
            match books_do_not_balance::check(&history) {
                Verdict::Broken { how } => how.len(),
                _ => 0,
            }
        };
        let balanced = wait_without_failing(|| {
            if DOMAINS.iter().any(|domain| self.desk.bounces_wait(domain)) {
                self.pass(BOUNCE_TURN * self.desk.notices() as u32);
                self.note_the_month();
            }
            let allowed = faults(None);
            let mut books = self.books();
            if faults(Some(&books)) <= allowed {
                books.counts = self.counts(&books.rows);
            }
            match faults(Some(&books)) {
                found if found <= allowed && !books.counts.is_empty() => Ok(books),
                found => Err(found),
            }
        });
        let books = balanced.unwrap_or_else(|| {
            wait_for("all views of the books", || {
                let mut books = self.books();
                books.counts = self.counts(&books.rows);
                (!books.counts.is_empty()).then_some(books)
            })
        });
        self.desk.recorder.record(Event::Read(books.clone()));
        books.rows
    }

    /// The books at rest, without the counts of the other views.
    fn books(&self) -> Books {
        Books {
            rows: self.desk.rows(),
            is_at_rest: true,
            counts: Vec::new(),
        }
    }

    /// The primaries accept everything from now on, and the operator queues all mail again that is not delivered.
    pub fn restore(&self, run: &Run) {
        let is_restorable = |row: &&Row| {
            ![State::Queued, State::Delivered].contains(&row.status)
                && row.content.is_none_or(|it| it == Content::Kept)
        };
        for row in self.look().iter().filter(is_restorable) {
            self.announce(Act::Restore, row);
        }
        run.primaries_are_picky(false);
        for domain in DOMAINS {
            for verb in ["redeliver", "undelete", "release", "requeue"] {
                self.desk.ask(&["mail", verb, "--domain", domain, "--yes"]);
            }
        }
    }
}
