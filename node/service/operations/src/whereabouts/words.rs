//! The sentences about a recipient. They have spans and no dates, so they fit every time zone.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::{Cause, Content, Fate, State};
use holdfast_mail::Timestamp;
use holdfast_mail::printable::plain;
use holdfast_mail::readable::count;

use super::{Meaning, Reason, Recipient};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Operator,
    /// The customer who has the recipient's domain.
    Customer,
    /// A person in that domain, who has the message in an inbox or has sent it to a colleague.
    Employee,
    /// A customer who has sent the message to another domain. It does not learn what another customer does with mail.
    Sender,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Says {
    /// The state and its reason.
    pub sentence: String,
    /// The sentence without its reason.
    pub state: String,
    /// The sentence without its time, after "this mail". Rows of a list can share it. Empty: there is no reason.
    pub cause: String,
    /// What happens next, or can still be done. It may be empty.
    pub next: String,
    /// Empty, unless the sender expects a bounce and would get none.
    pub warning: String,
}

impl Says {
    /// A sentence without a reason.
    pub fn only(state: impl Into<String>) -> Self {
        let state = state.into();
        Self {
            sentence: format!("{state}."),
            state,
            ..Self::default()
        }
    }

    fn with_reason(state: String, timeless: &str, reason: &str) -> Self {
        Self {
            sentence: format!("{state}, {reason}."),
            state,
            cause: format!("{timeless}, {reason}"),
            ..Self::default()
        }
    }
}

/// The most frequent [`Says::cause`] of a list, if several rows have it. A page says it once, above the rows.
pub fn common_cause<'a>(causes: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let mut rows = BTreeMap::<&str, usize>::new();
    for cause in causes.into_iter().filter(|it| !it.is_empty()) {
        *rows.entry(cause).or_default() += 1;
    }
    let (cause, rows) = rows.into_iter().max_by_key(|(_, rows)| *rows)?;
    (rows > 1).then_some(cause)
}

struct Wording<'a> {
    to: &'a Recipient,
    reader: Reader,
    now: Timestamp,
}

impl Recipient {
    pub fn says(&self, reader: Reader, now: Timestamp) -> Says {
        let wording = Wording {
            to: self,
            reader,
            now,
        };
        if let Some(says) = wording.discreet_sentence() {
            return says;
        }
        let mut next = vec![
            wording.late_transfer(),
            wording.next_step(),
            wording.expiry(),
        ];
        let mut warning = String::new();
        if reader != Reader::Sender {
            next.extend([wording.notification(), wording.copy()]);
        }
        if matches!(reader, Reader::Operator | Reader::Customer)
            && let Some(why) = self.schedule.silence.filter(|why| why.is_unexpected())
        {
            warning = format!("If it is not delivered, the sender will not be notified: {why}.");
        }
        Says {
            next: Vec::from_iter(next.into_iter().flatten()).join(" "),
            warning,
            ..wording.sentence()
        }
    }
}

impl Wording<'_> {
    /// All that a sender learns, where the reason is the business of the recipient's domain. An employee does not
    /// learn that an administrator has stopped a message.
    fn discreet_sentence(&self) -> Option<Says> {
        match self.to.reason {
            Reason::Discarded if self.reader == Reader::Employee => {
                Some(Says::only("Not delivered"))
            }
            Reason::OnHold | Reason::Damaged | Reason::Deleted { .. }
                if self.reader == Reader::Employee =>
            {
                Some(Says::only("Not delivered yet"))
            }
            _ if self.reader != Reader::Sender => None,
            Reason::Discarded | Reason::Failed(Cause::ByHand, _) => {
                Some(Says::only("Not delivered"))
            }
            _ if self.to.domain.is_some() && !self.to.is_external => {
                Some(self.queued("the recipient's server has not accepted it yet"))
            }
            _ => None,
        }
    }

    fn sentence(&self) -> Says {
        let ago = self.ago();
        let kept = |state: &str, because: &str| {
            let timeless = format!("is {}", state.to_lowercase());
            Says::with_reason(state.to_owned(), &timeless, &format!("because {because}"))
        };
        match self.to.reason {
            _ if self.is_being_delivered() => {
                self.queued_and(&format!("and being transferred to {}", self.server()))
            }
            Reason::Untried => self.queued_and("and waiting for its turn"),
            stopped @ (Reason::Paused { .. }
            | Reason::Moved
            | Reason::Rehearsal
            | Reason::NotSignedIn) => self.queued(stopped.stop().unwrap_or_default()),
            Reason::Down(how) => self.queued(&self.server_does(Meaning::Unreached(how))),
            Reason::Deferred(meaning) => self.queued(&self.server_does(meaning)),
            Reason::InDoubt => self.queued(&format!(
                "the connection broke before {} confirmed the message",
                self.server()
            )),
            Reason::Refused(meaning) => kept("Refused and kept", &self.server_does(meaning)),
            Reason::OnHold => kept("On hold", "a person has stopped its delivery"),
            Reason::Damaged => kept("On hold", "no good copy of its content can be read"),
            Reason::Deleted { .. } => Says {
                cause: "was deleted by a person".to_owned(),
                ..Says::only("Deleted by a person")
            },
            Reason::Delivered => Says::only(format!("Delivered{ago}")),
            Reason::Failed(cause, meaning) => self.failed(cause, meaning),
            Reason::Discarded => Says::only(match &self.to.fate {
                Some(Fate::Discarded { by }) if !by.is_empty() => {
                    format!("Discarded{ago} by {}", plain(by))
                }
                _ => format!("Discarded{ago} by a person"),
            }),
            Reason::Undelivered => Says::only("Not delivered"),
            Reason::Passed => Says::only(format!("Delivered{ago}, directly to {}", self.server())),
            Reason::Rejected { is_final: true } => {
                Says::only(format!("Rejected{ago}, so it was never queued"))
            }
            Reason::Rejected { is_final: false } => Says::only(format!(
                "Rejected temporarily{ago}, so it is still with the sender"
            )),
            Reason::Incomplete => Says::only(format!(
                "Not accepted{ago}, because its transfer was not completed"
            )),
            Reason::Unlisted => Says::only("Not queued, and its outcome is not listed"),
        }
    }

    fn queued(&self, because: &str) -> Says {
        self.queued_and(&format!("because {because}"))
    }

    fn queued_and(&self, reason: &str) -> Says {
        Says::with_reason(format!("Queued for {}", self.age()), "is queued", reason)
    }

    fn failed(&self, cause: Cause, meaning: Option<Meaning>) -> Says {
        let state = self.to.state.filter(|_| self.reader != Reader::Sender);
        let state = state.map_or("Failed", State::title);
        let because = match cause {
            Cause::Refused => self.server_does(meaning.unwrap_or(Meaning::No)),
            Cause::Expired => format!("it expired before {} accepted it", self.server()),
            Cause::ByHand => "a person bounced it".to_owned(),
        };
        let timeless = match state {
            "Failed" => "has failed".to_owned(),
            state => format!("was {}", state.to_lowercase()),
        };
        let state = format!("{state}{}", self.ago());
        Says::with_reason(state, &timeless, &format!("because {because}"))
    }

    fn is_being_delivered(&self) -> bool {
        self.to.schedule.is_in_transfer && self.to.state == Some(State::Queued)
    }

    fn late_transfer(&self) -> Option<String> {
        let is_late = self.to.schedule.is_in_transfer && !self.is_being_delivered();
        is_late.then(|| "Its transfer had already begun, so it may still arrive.".to_owned())
    }

    fn next_step(&self) -> Option<String> {
        if self.is_being_delivered() {
            return None;
        }
        let schedule = &self.to.schedule;
        let retry = match schedule.retry_at.filter(|at| *at > self.now) {
            Some(at) => format!("The next try is in {}.", self.until(at)),
            None => "It is tried again automatically.".to_owned(),
        };
        Some(match self.to.reason {
            Reason::Paused { until } => format!("The pause ends in {}.", self.until(until)),
            Reason::Moved => {
                "It is delivered when the operator has named the right server.".to_owned()
            }
            Reason::NotSignedIn => "It is delivered when one signs in.".to_owned(),
            Reason::Down(_) if schedule.may_be_fetched => {
                "It is delivered when the server is back, or fetches its mail.".to_owned()
            }
            Reason::Down(_) if !self.to.is_external => {
                "It is delivered when the server is back.".to_owned()
            }
            Reason::Deferred(_) if schedule.awaits_other_node => match self.reader {
                Reader::Operator => "Another node tries next.".to_owned(),
                Reader::Customer | Reader::Employee | Reader::Sender => {
                    "Another of our servers tries next.".to_owned()
                }
            },
            Reason::Refused(_) if schedule.retry_at.is_none() => {
                "It is not tried again unless a person asks for that.".to_owned()
            }
            Reason::Down(_) | Reason::Deferred(_) | Reason::Refused(_) => retry,
            Reason::InDoubt => format!("{retry} It may be delivered twice."),
            Reason::OnHold => {
                "It waits until a person releases it, and does not expire.".to_owned()
            }
            Reason::Damaged => "It waits for a good copy, and does not expire.".to_owned(),
            Reason::Deleted { until } => format!("It can be restored for {}.", self.until(until)),
            Reason::Rejected { is_final: false } | Reason::Incomplete => {
                "The sender's server should try again.".to_owned()
            }
            Reason::Untried => "It is tried automatically.".to_owned(),
            Reason::Rehearsal
            | Reason::Delivered
            | Reason::Failed(..)
            | Reason::Discarded
            | Reason::Undelivered
            | Reason::Passed
            | Reason::Rejected { is_final: true }
            | Reason::Unlisted => return None,
        })
    }

    fn expiry(&self) -> Option<String> {
        match self.to.schedule.expires_at? {
            _ if self.to.reason == Reason::Rehearsal => None,
            at if at <= self.now => Some("It is about to expire.".to_owned()),
            at => Some(format!("It expires in {}.", self.until(at))),
        }
    }

    fn notification(&self) -> Option<String> {
        match self.to.fate.as_ref()? {
            Fate::Delivered => None,
            Fate::Bounced {
                is_notified: true, ..
            } => Some("The sender was notified.".to_owned()),
            Fate::Bounced { .. } => Some("The sender is being notified.".to_owned()),
            Fate::Dropped { why, .. } => Some(format!("The sender was not notified: {why}.")),
            Fate::Discarded { .. } => Some("The sender was not notified.".to_owned()),
        }
    }

    fn copy(&self) -> Option<String> {
        Some(match self.to.content? {
            Content::Kept { until } if self.reader == Reader::Employee => {
                if self.to.reason == Reason::Delivered {
                    return None;
                }
                let time = self.until(until);
                format!("For {time}, your administrator can have it delivered again.")
            }
            Content::Kept { until } => {
                format!("It can be delivered again for {}.", self.until(until))
            }
            Content::Removed => "No copy is kept.".to_owned(),
            Content::Evicted => {
                "Its content was removed early, to make room for new mail.".to_owned()
            }
        })
    }

    fn server_does(&self, meaning: Meaning) -> String {
        let server = self.server();
        match (meaning, self.reader) {
            (Meaning::Demand(demand), Reader::Operator) => format!("{server} {}", demand.meaning()),
            (Meaning::Demand(demand), Reader::Customer) => {
                format!("{server} {}", demand.meaning())
            }
            _ => format!("{server} {}", meaning.predicate()),
        }
    }

    fn server(&self) -> &'static str {
        // The history does not say whose server it was.
        let is_from_history = self.to.domain.is_none() && self.to.fate.is_none();
        match self.reader {
            Reader::Sender => "the recipient's server",
            // This may be a relay.
            _ if self.to.is_external || is_from_history => "the receiving server",
            Reader::Operator => "the customer's server",
            Reader::Customer => "your server",
            Reader::Employee => "your company\u{2019}s server",
        }
    }

    fn age(&self) -> String {
        rounded(self.now.since(self.to.schedule.since))
    }

    fn until(&self, at: Timestamp) -> String {
        rounded(at.since(self.now))
    }

    /// Begins with a space. Empty: the time is not known.
    fn ago(&self) -> String {
        let ago = |at| format!(" {} ago", rounded(self.now.since(at)));
        self.to.ended_at.map(ago).unwrap_or_default()
    }
}

/// A span in one unit. The next unit begins where the rounding no longer misleads.
fn rounded(span: Duration) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    let seconds = span.as_secs();
    let (unit, name) = match seconds {
        0..MINUTE => return "less than a minute".to_owned(),
        _ if seconds < 2 * HOUR => (MINUTE, "minute"),
        _ if seconds < 3 * DAY => (HOUR, "hour"),
        _ => (DAY, "day"),
    };
    count((seconds + unit / 2) / unit, name)
}
