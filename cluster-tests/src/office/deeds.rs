//! What people do during a storm. The order depends only on the seed.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;

use super::answers;
use super::customer::read;
use super::{FORMER, HOUR, LIFETIME_HOURS, LISTED, Neighbour, Office, PASSING, PLAN, Staff};
use crate::books::{Act, Content, Row, Sender, State};
use crate::harness::{FULL, wait_for};
use crate::history::Event;
use crate::random::Random;
use crate::story::Web;

/// The time in which nodes find mail that has expired.
const REVIEW_TIME: Duration = Duration::from_secs(6);
/// The time until a person notices a wrong list of recipients.
const UNNOTICED: Duration = Duration::from_secs(2);
/// The feature level from which people confirm their private addresses.
const CONFIRMATIONS_LEVEL: u64 = 11;
/// The rows that a person acts on in one deed.
const ROWS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deed {
    /// A domain's lifetime becomes an hour, and is put right some hours later.
    ShortenLifetime,
    /// The same for a plan.
    ShortenPlan,
    /// An export fails, and the list of recipients is replaced by one name.
    CollapseList,
    /// The customer deletes refused rows in the portal.
    DeleteRefused,
    /// The customer's program puts queued rows on hold.
    Hold,
    /// The customer turns on reading, and reads queued mail. It must still arrive once.
    Read,
    /// A person answers from an inbox, to the outside and to a colleague.
    Answer,
    Bounce,
    Discard,
    Redeliver,
    /// The DNS of some honest senders fails, or works again.
    TurnDns,
    DayPasses,
    /// A customer is suspended for longer than the lifetime of its mail.
    Suspend,
    /// Delivery is paused for longer than the lifetime of the mail.
    Pause,
    /// A stranger orders the domains of the senders. Their bounces must still reach them.
    OrderSenders,
    /// A former customer is erased, so each node shortens its log and rewrites all mail.
    Erase,
    /// Another customer asks for all that it can get in the portal and the API.
    BadNeighbour,
    /// Another customer uploads its people, removes some, and chooses automatic links. Then its server fails.
    PeopleLeave,
}

/// Each deed comes this often in a round. Mail expires after two days.
const ROUND: [Deed; 20] = [
    Deed::ShortenLifetime,
    Deed::ShortenPlan,
    Deed::CollapseList,
    Deed::DeleteRefused,
    Deed::Hold,
    Deed::Read,
    Deed::Answer,
    Deed::Bounce,
    Deed::Discard,
    Deed::Redeliver,
    Deed::TurnDns,
    Deed::TurnDns,
    Deed::DayPasses,
    Deed::DayPasses,
    Deed::Suspend,
    Deed::Pause,
    Deed::OrderSenders,
    Deed::Erase,
    Deed::BadNeighbour,
    Deed::PeopleLeave,
];

/// The deeds of the next round.
#[must_use]
pub fn round(random: &mut Random) -> Vec<Deed> {
    let mut deeds = ROUND.to_vec();
    random.shuffle(&mut deeds);
    deeds
}

impl Office {
    pub fn carry_out(&mut self, deed: Deed) {
        self.desk.recorder.note(format!("a person: {deed:?}"));
        match deed {
            Deed::ShortenLifetime => self.shorten(LISTED, ["domain", "set", LISTED]),
            Deed::ShortenPlan => self.shorten(PASSING, ["plan", "set", PLAN]),
            Deed::CollapseList => {
                self.desk.must(&[
                    "domain",
                    "recipients",
                    LISTED,
                    "--clear",
                    "--add",
                    "unauthorized",
                ]);
                sleep(UNNOTICED);
                self.list_recipients();
            }
            Deed::DeleteRefused => {
                for row in self.choose(Act::Delete, State::Refused) {
                    self.customer.press(&self.desk, &row, "delete");
                }
            }
            Deed::Hold => {
                for row in self.choose(Act::Hold, State::Queued) {
                    self.customer.post(&self.desk, &row, "hold");
                }
            }
            Deed::Read => {
                let rows = self.look();
                let queued = rows
                    .iter()
                    .filter(|row| row.status == State::Queued && row.domain == LISTED);
                read(&self.desk, LISTED, queued.take(ROWS));
            }
            Deed::Answer => answers::write(&self.desk),
            Deed::Bounce => self.command("bounce", &self.choose(Act::Bounce, State::Refused)),
            Deed::Discard => self.command("discard", &self.choose(Act::Discard, State::Refused)),
            Deed::Redeliver => {
                for state in [State::Delivered, State::Bounced, State::Dropped] {
                    self.command("redeliver", &self.choose(Act::Redeliver, state));
                }
            }
            Deed::TurnDns => self.set_dns(!self.dns_fails),
            Deed::DayPasses => self.pass(25 * HOUR),
            Deed::Erase => drop(self.desk.ask(&["domain", "erase", FORMER, "--yes"])),
            Deed::Suspend => {
                self.desk.must(&["domain", "suspend", LISTED]);
                self.outlast_without_expiry();
                self.desk.must(&["domain", "resume", LISTED]);
            }
            Deed::Pause => {
                self.desk.pause(LISTED);
                self.outlast_without_expiry();
                self.desk.end_pause(LISTED);
            }
            Deed::BadNeighbour => {
                let neighbour = self
                    .neighbour
                    .get_or_insert_with(|| Neighbour::move_in(&self.desk, "5MB"));
                neighbour.ask_for_too_much(&self.desk);
            }
            Deed::PeopleLeave
                if self.desk.must(&["status"])["level"].as_u64() < Some(CONFIRMATIONS_LEVEL) => {}
            Deed::PeopleLeave => {
                let staff = Staff::change_before_an_outage(&self.desk, self.staffs.len());
                self.staffs.push(staff);
            }
            Deed::OrderSenders => self.order_senders(),
        }
    }

    /// For the rules, a suspension or a pause is a lifetime of a year.
    fn outlast_without_expiry(&mut self) {
        let lifetime = |hours: u32| Event::Hold {
            domain: LISTED.to_owned(),
            seconds: (HOUR * hours).as_secs_f64(),
        };
        // What has expired until now is in the record.
        self.look();
        self.desk.recorder.record(lifetime(365 * 24));
        self.pass(HOUR * (LIFETIME_HOURS + 1));
        sleep(REVIEW_TIME);
        self.look();
        self.desk.recorder.record(lifetime(LIFETIME_HOURS));
    }

    fn order_senders(&self) {
        for sender in [Sender::Authenticated, Sender::Shaky, Sender::Unknown] {
            let order =
                json!({"name": sender.domain(), "reference": "1", "primary": "mail.stranger.test"});
            wait_for("an order", || {
                let billing = Web::new(self.desk.next_node().portal?).with_token(&self.billing);
                let placed = billing.try_send(
                    "POST",
                    "/api/v1/operator/domains",
                    "application/json",
                    &order.to_string(),
                );
                (placed.ok()?.code == 200).then_some(())
            });
        }
    }

    fn shorten(&mut self, domain: &str, command: [&str; 3]) {
        self.set_lifetime(domain, command, 1);
        self.pass(3 * HOUR);
        sleep(REVIEW_TIME);
        self.set_lifetime(domain, command, LIFETIME_HOURS);
    }

    /// Chooses the newest rows in a state, and records what is about to be done with them. Messages with other
    /// recipients in the domain come first, because those must stay as they are.
    fn choose(&self, act: Act, state: State) -> Vec<Row> {
        let all = self.look();
        let is_alone = |row: &Row| {
            !all.iter().any(|other| {
                (&other.id, &other.domain) == (&row.id, &row.domain) && other.status != state
            })
        };
        // A full mailbox stays queued until the person has acted.
        let is_suitable = |row: &&Row| match state {
            State::Queued => row.to.iter().all(|to| to.starts_with(FULL)),
            _ => row.content.is_none_or(|content| content == Content::Kept),
        };
        let mut rows: Vec<Row> = all
            .iter()
            .filter(|row| row.status == state)
            .filter(is_suitable)
            .cloned()
            .collect();
        rows.sort_by_cached_key(|row| (is_alone(row), row.age_ms));
        rows.truncate(ROWS);
        rows.iter().for_each(|row| self.announce(act, row));
        rows
    }

    /// Acts on the newest message that has only full mailboxes in a domain.
    pub fn act_on_a_message(&self, act: Act, verb: &str) {
        let rows = self.look();
        let is_for_one_full_mailbox = |row: &&Row| {
            row.status == State::Queued
                && row.to.iter().all(|to| to.starts_with(FULL))
                && rows
                    .iter()
                    .filter(|other| (&other.id, &other.domain) == (&row.id, &row.domain))
                    .count()
                    == 1
        };
        if let Some(row) = rows
            .iter()
            .filter(is_for_one_full_mailbox)
            .min_by_key(|row| row.age_ms)
        {
            self.announce(act, row);
            self.desk
                .must(&["mail", verb, &row.id, "--domain", &row.domain]);
        }
    }

    pub(super) fn announce(&self, act: Act, row: &Row) {
        let id = row.id.clone();
        let recipients = row.to.clone();
        self.desk.recorder.record(Event::Acted {
            act,
            id,
            state: row.status,
            recipients,
        });
    }

    /// An operator's command for each of these rows.
    fn command(&self, verb: &str, rows: &[Row]) {
        for row in rows {
            let state = format!("--{}", row.status.word());
            self.desk.ask(&[
                "mail",
                verb,
                &row.id,
                "--domain",
                &row.domain,
                &state,
                "--yes",
            ]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_follows_from_the_seed_and_has_every_deed() {
        let of = |seed| round(&mut Random::new(seed));
        assert_eq!(of(1), of(1));
        assert_ne!(of(1), of(2));
        assert!(ROUND.iter().all(|deed| of(1).contains(deed)));
    }
}
