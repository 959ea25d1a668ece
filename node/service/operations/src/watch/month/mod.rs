//! An ordinary month at three nodes, with default settings.
//!
//! A backup MX gets only spam while the primary is up, and real mail in outages, with a typo among it. A first MX gets
//! real mail each day. A seed chooses the kind of customer, the mail, and the order and the length of the troubles. The
//! ledger, the domain's state and the notices are the product's. `nodes.rs` stands in for the delivery, whose rounds
//! have a simulation of their own (`node/queue/delivery/src/tests/half_well/`).
//!
//! `twin/` plays a month with and without the nodes in the zone. `rules.rs` judges this one. `HOLDFAST_MONTH_SEEDS=100` plays more seeds.

mod mail;
mod nodes;
mod rules;
mod server;
mod trouble;
mod twin;

use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::{AttemptStatus, Command, PolicyChange, level};
use holdfast_mail::{MessageId, Timestamp};

use super::news::News;
use crate::domains::state::tests::state_of;
use mail::{FULL_MAILBOX, Letter};
use nodes::{Nodes, Receiver};
use rules::Rules;
use server::Server;
use trouble::Trouble;

const NAME: &str = "example.org";

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const STEP: Duration = Duration::from_secs(5 * 60);

const STEPS_PER_DAY: u32 = 24 * 12;

/// Each trouble has six days, which begin in the morning. So mail can expire in it.
const STEPS_PER_TROUBLE: u32 = 6 * STEPS_PER_DAY;

/// A first MX gets real mail in the first ten hours of a day.
const OFFICE_STEPS: u32 = 10 * 12;

/// The step of the day in which the server restarts.
const RESTART_STEP: u32 = 19 * 12;

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = holdfast_system::simulated::mix(self.0.wrapping_add(1));
        self.0 % end
    }
}

struct Customer {
    is_first_mx: bool,
    /// The steps between two spams.
    spam_every: u64,
    greylists: bool,
    /// Its server says "Access denied" for an unknown mailbox.
    is_vague: bool,
    restarts_nightly: bool,
}

impl Customer {
    /// The first four seeds have each property with and without a first MX.
    fn from_seed(seed: u64) -> Self {
        let has = |bit: u64| (seed ^ seed >> 1 ^ seed >> (2 + bit) ^ bit) % 2 == 1;
        Self {
            is_first_mx: seed % 4 >= 2,
            spam_every: if seed.is_multiple_of(2) { 150 } else { 12 },
            greylists: has(0),
            is_vague: has(1),
            restarts_nightly: has(2),
        }
    }
}

struct Month {
    dice: Dice,
    customer: Customer,
    ledger: TestState,
    nodes: Nodes,
    server: Server,
    news: News,
    rules: Rules,
}

impl Month {
    /// Returns the rules that were broken.
    fn play(seed: u64, level: u32) -> Vec<String> {
        let customer = Customer::from_seed(seed);
        let mut ledger = TestState::at_level(level);
        ledger.add(NAME);
        let change = PolicyChange {
            first_mx: Some(customer.is_first_mx),
            ..PolicyChange::default()
        };
        ledger.set(NAME, change);
        ledger.observe(NAME, true);
        let mut troubles = Trouble::later_ones(customer.is_first_mx);
        let mut month = Self {
            dice: Dice(seed << 32),
            nodes: Nodes::join(&mut ledger),
            ledger,
            server: Server::new(customer.is_vague, customer.greylists),
            news: News::default(),
            rules: Rules::new(customer.is_first_mx),
            customer,
        };
        month.meet(Trouble::OneMailboxLeft);
        while !troubles.is_empty() {
            let trouble = troubles.swap_remove(month.dice.below(troubles.len() as u64) as usize);
            month.meet(trouble);
            month.server.has_closed_mailboxes = true;
        }
        month.rules.end(&month.ledger)
    }

    fn meet(&mut self, trouble: Trouble) {
        let begins = 24 + self.dice.below(24) as u32;
        let returns = begins + trouble.outage(&mut self.dice);
        let fixed = returns + trouble.aftermath(self.customer.is_first_mx, &mut self.dice);
        for step in 0..STEPS_PER_TROUBLE {
            self.ledger.pass(STEP);
            if step % STEPS_PER_DAY == 0 {
                self.ledger.read_zone(NAME, Ok(""));
            }
            if step == begins {
                self.rules.trouble_begins(trouble, self.ledger.now);
            }
            if step % STEPS_PER_DAY == RESTART_STEP && self.customer.restarts_nightly {
                self.restart();
            }
            let is_away = (begins..returns).contains(&step);
            let is_down = is_away && trouble != Trouble::DiskFull;
            self.server.fault = (begins..fixed).contains(&step).then_some(trouble);
            if begins < returns && (is_away || step == returns) {
                self.ledger.observe(NAME, !is_down);
                self.ledger.pass(Duration::from_secs(1));
            }
            if step == returns {
                self.rules.server_is_back(self.ledger.now);
            }
            for letter in self.new_mail(step, is_away, step == begins + 1) {
                self.accept(letter, is_away);
            }
            self.nodes.review(&mut self.ledger);
            if !is_down {
                let mut receiver = (&mut self.server, &mut self.rules);
                self.nodes.deliver(&mut self.ledger, &mut receiver);
            }
            // The leader surveys far more often. That matters only around an outage.
            if (begins..returns + 24).contains(&step) || step.is_multiple_of(3) {
                self.survey();
            }
            if step >= fixed {
                self.rules.trouble_is_over(&self.ledger);
            }
        }
    }

    /// The server is down for four minutes, and two spams come.
    fn restart(&mut self) {
        self.ledger.observe(NAME, false);
        for _ in 0..2 {
            let spam = Letter::spam(&mut self.dice);
            self.accept(spam, false);
        }
        self.rules.server_restarts(self.ledger.now);
        self.ledger.pass(MINUTE * 4);
        self.ledger.observe(NAME, true);
        self.ledger.pass(Duration::from_secs(1));
    }

    fn new_mail(&mut self, step: u32, is_away: bool, has_typo: bool) -> Vec<Letter> {
        let dice = &mut self.dice;
        let mut letters = Vec::new();
        if dice.below(self.customer.spam_every) == 0 || is_away && dice.below(2) == 0 {
            letters.push(Letter::spam(dice));
        }
        let has_real_mail = if is_away {
            self.server.fault != Some(Trouble::OnlySpamWaits)
        } else {
            self.customer.is_first_mx && step % STEPS_PER_DAY < OFFICE_STEPS && dice.below(3) == 0
        };
        if has_real_mail {
            letters.push(Letter::real(dice, self.server.has_closed_mailboxes));
            letters.extend((has_typo && is_away).then(|| Letter::typo(dice)));
        }
        // The full mailbox gets its mail in the first hours, so that this can expire.
        if self.server.fault == Some(Trouble::FullMailbox) && step < 72 && step.is_multiple_of(4) {
            let letter = if self.customer.is_first_mx {
                Letter::real(dice, true)
            } else {
                Letter::spam(dice)
            };
            letters.push(Letter {
                mailbox: Some(FULL_MAILBOX),
                ..letter
            });
        }
        letters
    }

    fn accept(&mut self, letter: Letter, is_in_outage: bool) {
        let envelope = letter.envelope(self.ledger.now, self.dice.below(u64::MAX));
        self.rules.received(envelope.id, letter, is_in_outage);
        self.ledger.accept_envelope(envelope);
    }

    /// What the leader does every few seconds.
    fn survey(&mut self) {
        let state = state_of(&self.ledger, NAME);
        self.news
            .look_at(&self.ledger.kv, &domain(NAME), &state, self.ledger.now)
            .unwrap();
        let announcements = self.news.take();
        let events = announcements.iter().flat_map(|it| &it.events);
        self.rules.surveyed(&self.ledger, &state, events);
        if !announcements.is_empty() {
            self.ledger.enter(Command::Announce { announcements });
        }
        for command in std::mem::take(&mut self.news.due) {
            self.ledger.enter(command);
        }
    }
}

impl Receiver for (&mut Server, &mut Rules) {
    fn answer(
        &mut self,
        node: usize,
        id: MessageId,
        now: Timestamp,
    ) -> (AttemptStatus, &'static str) {
        let (server, rules) = self;
        let (status, reply) = server.answer(node, rules.letter(id), now);
        rules.offered(id, status, now);
        (status, reply)
    }

    fn has_answered(&mut self, ledger: &TestState) {
        self.1.seen(ledger, &state_of(ledger, NAME));
    }
}

/// Plays the seeds of one kind of customer.
fn passes(is_first_mx: bool) {
    let seeds = std::env::var("HOLDFAST_MONTH_SEEDS").map_or(4, |it| it.parse().unwrap());
    let seeds = (0..seeds).filter(|seed| Customer::from_seed(*seed).is_first_mx == is_first_mx);
    let broken = seeds.flat_map(|seed| {
        let rules = Month::play(seed, level::NEWEST).into_iter();
        rules.map(move |rule| format!("seed {seed}: {rule}\n"))
    });
    let broken: String = broken.collect();
    assert!(broken.is_empty(), "{broken}");
}

#[test]
fn a_backup_mx_has_no_alarm_without_a_cause_and_no_cause_without_an_alarm() {
    passes(false);
}

#[test]
fn a_first_mx_has_no_alarm_without_a_cause_and_no_cause_without_an_alarm() {
    passes(true);
}
