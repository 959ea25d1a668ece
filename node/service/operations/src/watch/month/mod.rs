//! An ordinary month at a backup MX of three nodes, with default settings.
//!
//! While the primary is up, only spam comes. Real mail comes in outages, with a typo among it. A seed chooses the mail,
//! and the order and the length of the troubles. The ledger, the domain's state and the notices are the product's.
//! `nodes.rs` stands in for the delivery, whose rounds have a simulation of their own
//! (`node/queue/delivery/src/tests/half_well/`).
//!
//! `world.rs` is the server with its senders, and `rules.rs` judges. `HOLDFAST_MONTH_SEEDS=100` plays more seeds.

mod nodes;
mod rules;
mod world;

use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::{Command, level};

use super::news::News;
use crate::domains::state::tests::state_of;
use crate::notices::event_type;
use nodes::Nodes;
use rules::Rules;
use world::{Dice, Server, TROUBLES, Trouble};

const NAME: &str = "example.org";

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const STEP: Duration = Duration::from_secs(5 * 60);

/// Each trouble has six days. So mail that is kept until it expires is gone before the next one.
const STEPS_PER_TROUBLE: u32 = 6 * 24 * 12;

/// The steps between two spams at a quiet domain, and at a busy one.
const SPAM_EVERY: [u64; 2] = [150, 6];

struct Month {
    dice: Dice,
    ledger: TestState,
    nodes: Nodes,
    server: Server,
    news: News,
    rules: Rules,
    spam_every: u64,
}

impl Month {
    /// Returns the rules that were broken.
    fn play(seed: u64, level: u32) -> Vec<String> {
        let mut ledger = TestState::at_level(level);
        ledger.add(NAME);
        ledger.observe(NAME, true);
        let mut month = Self {
            dice: Dice(seed),
            nodes: Nodes::join(&mut ledger, level),
            ledger,
            server: Server::new(seed),
            news: News::default(),
            rules: Rules::default(),
            spam_every: SPAM_EVERY[seed as usize % 2],
        };
        let mut troubles = TROUBLES.to_vec();
        while !troubles.is_empty() {
            let trouble = troubles.swap_remove(month.dice.below(troubles.len() as u64) as usize);
            month.meet(trouble);
        }
        month.rules.end(&month.ledger)
    }

    fn meet(&mut self, trouble: Trouble) {
        let begins = 24 + self.dice.below(24) as u32;
        let returns = begins + 12 + self.dice.below(60) as u32;
        let mended = returns + trouble.aftermath(&mut self.dice);
        for step in 0..STEPS_PER_TROUBLE {
            self.ledger.pass(STEP);
            if step % 288 == 0 {
                self.ledger.read_zone(NAME, Ok(""));
            }
            if step == begins {
                self.rules.trouble_begins(trouble);
            }
            let is_away = (begins..returns).contains(&step);
            self.server
                .set(trouble, is_away, (returns..mended).contains(&step));
            if is_away || step == returns {
                self.ledger.observe(NAME, !self.server.is_down);
                self.ledger.pass(Duration::from_secs(1));
            }
            self.receive(trouble, is_away, step == begins + 1);
            self.nodes.review(&mut self.ledger);
            self.nodes
                .deliver(&mut self.ledger, &self.server, &mut self.rules);
            self.survey();
            if step >= mended {
                self.rules.trouble_is_over(&self.ledger);
            }
        }
    }

    fn receive(&mut self, trouble: Trouble, is_away: bool, has_typo: bool) {
        let has_real_mail = is_away && trouble != Trouble::OnlySpamWaits;
        let mut letters = Vec::new();
        if self.dice.below(self.spam_every) == 0 || is_away && self.dice.below(2) == 0 {
            letters.push(self.dice.spam(has_real_mail || !is_away));
        }
        if has_real_mail {
            letters.push(self.dice.real());
            letters.extend(has_typo.then(|| self.dice.typo()));
        }
        for letter in letters {
            let envelope = letter.envelope(self.ledger.now, self.dice.below(u64::MAX));
            self.rules.received(envelope.id, letter, is_away);
            self.ledger.accept_envelope(envelope);
        }
    }

    /// What the leader does every few seconds.
    fn survey(&mut self) {
        let state = state_of(&self.ledger, NAME);
        self.news
            .look_at(&self.ledger.kv, &domain(NAME), &state, self.ledger.now)
            .unwrap();
        let announcements = self.news.take();
        let events = announcements.iter().flat_map(|it| &it.events);
        self.rules
            .surveyed(&self.ledger, &state, events.map(event_type));
        if !announcements.is_empty() {
            self.ledger.enter(Command::Announce { announcements });
        }
        for command in std::mem::take(&mut self.news.due) {
            self.ledger.enter(command);
        }
    }
}

#[test]
fn an_ordinary_month_has_no_alarm_without_a_cause_and_no_cause_without_an_alarm() {
    let seeds = std::env::var("HOLDFAST_MONTH_SEEDS").map_or(4, |it| it.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(Month::play(seed, level::NEWEST), [""; 0], "seed {seed}");
    }
}

#[test]
fn the_ledger_of_level_8_fails_the_month() {
    let broken = Month::play(0, level::TIMED_REFUSALS - 1).join("\n");
    for rule in [
        "no alarm without a cause",
        "no cause without an alarm",
        "spam costs little",
    ] {
        assert!(broken.contains(rule), "{rule} is not in:\n{broken}");
    }
}
