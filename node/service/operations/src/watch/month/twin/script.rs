//! What happens in the month, whether or not the nodes are in the zone.

use std::ops::Range;

use super::super::{Dice, NAME, STEPS_PER_DAY};

const HOUR: u32 = 12;

/// New mail comes for 30 days. The days after them let the queues empty.
const MAIL_STEPS: u32 = 30 * STEPS_PER_DAY;
pub(super) const STEPS: u32 = MAIL_STEPS + 3 * STEPS_PER_DAY;

/// Senders give up after five days.
const SENDERS_LIFETIME: u32 = 5 * STEPS_PER_DAY;

/// The mailboxes of the first day.
const FIRST_MAILBOXES: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    /// An honest sender whose SPF record ends with `-all`.
    Firm,
    /// The same, without a route to the primary.
    CutOff,
    /// A mail server that sends a notification, with the null sender.
    Daemon,
    /// It invents recipients, uses the addresses of strangers, and tries once.
    Spammer,
    /// It writes in the name of the customer's boss, which fails DMARC.
    Forger { retries: bool },
}

#[derive(Clone, Debug)]
pub(super) struct Post {
    pub(super) step: u32,
    pub(super) author: Author,
    /// Empty: the null sender.
    pub(super) from: String,
    pub(super) local: String,
}

pub(super) struct Script {
    /// The customer has exempted the nodes from SPF and greylisting from the beginning.
    pub(super) trusts_nodes: bool,
    /// The nodes get a list of recipients each night.
    pub(super) has_list: bool,
    /// When the first MX is down.
    outages: Vec<Range<u32>>,
    /// When the MX record changes to a new server. The old one keeps running, and nobody reads its mail.
    pub(super) move_step: u32,
    pub(super) posts: Vec<Post>,
}

impl Post {
    /// Postfix's default: after 5 minutes, then at doubling intervals up to about an hour.
    pub(super) fn retry_after(&self, step: u32) -> Option<u32> {
        let retries = !matches!(
            self.author,
            Author::Spammer | Author::Forger { retries: false }
        );
        let age = step - self.step;
        (retries && age < SENDERS_LIFETIME).then(|| step + age.clamp(1, HOUR))
    }
}

impl Script {
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed << 32 | 1 << 31);
        let mut draw = |end: u32| dice.below(end.into()) as u32;
        let day = |day: u32| day * STEPS_PER_DAY;
        let move_step = day(24) + draw(12 * HOUR);
        // Two short outages, one that outlasts the queue lifetime, and one of the new server on its first day.
        let outages = [
            (day(3) + HOUR + draw(6 * HOUR), HOUR + draw(8 * HOUR)),
            (day(7) + draw(day(2)), 1 + draw(3 * HOUR)),
            (day(12) + draw(day(2)), day(6)),
            (move_step + 1 + draw(HOUR), 4 * HOUR),
        ];
        let mut script = Self {
            trusts_nodes: seed & 1 == 0,
            has_list: seed & 2 != 0,
            outages: outages.map(|(first, steps)| first..first + steps).into(),
            move_step,
            posts: Vec::new(),
        };
        for step in 0..MAIL_STEPS {
            let is_short_outage =
                (script.outages.iter()).any(|it| it.contains(&step) && it.len() < day(1) as usize);
            if draw(if is_short_outage { 2 } else { 16 }) != 0 {
                continue;
            }
            let newest = Self::mailboxes(step).end - 1;
            let stranger = draw(1_000_000);
            let mailbox = format!(
                "u{}",
                if draw(2) == 0 {
                    newest
                } else {
                    draw(FIRST_MAILBOXES - 1)
                }
            );
            let firm = format!("info@firm{stranger}.example");
            let (author, from, local) = match draw(12) {
                0..5 => (Author::Firm, firm, mailbox),
                5 => (Author::Daemon, String::new(), mailbox),
                // A typing error, or the mailbox that is closed in the first week.
                6 => (
                    Author::CutOff,
                    firm,
                    ["typo", "u4"][draw(2) as usize].to_owned(),
                ),
                7 => (Author::CutOff, firm, mailbox),
                8..10 => (
                    Author::Spammer,
                    format!("victim@stranger{stranger}.example"),
                    format!("x{stranger}"),
                ),
                _ => (
                    Author::Forger {
                        retries: draw(8) == 0,
                    },
                    format!("boss@{NAME}"),
                    mailbox,
                ),
            };
            script.posts.push(Post {
                step,
                author,
                from,
                local,
            });
        }
        script
    }

    /// A new mailbox is added each morning.
    fn mailboxes(step: u32) -> Range<u32> {
        0..FIRST_MAILBOXES + (step + STEPS_PER_DAY - HOUR) / STEPS_PER_DAY
    }

    /// `u4` is closed after five days.
    pub(super) fn names(step: u32) -> Vec<String> {
        let open =
            Self::mailboxes(step).filter(|it| *it != 4 || step < 5 * STEPS_PER_DAY + 6 * HOUR);
        open.map(|number| format!("u{number}")).collect()
    }

    pub(super) fn is_down(&self, step: u32) -> bool {
        self.outages.iter().any(|outage| outage.contains(&step))
    }

    pub(super) fn steps_of_outages(&self) -> impl Iterator<Item = u32> {
        self.outages.iter().cloned().flatten()
    }
}
