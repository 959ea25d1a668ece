//! Changes of a domain that may be slips. The ledger keeps them from costing mail until a person has had time to look.

use std::time::Duration;

use holdfast_ledger::Grace;
use holdfast_ledger::query::{Loss, Shortened};
use holdfast_mail::Timestamp;
use holdfast_mail::readable::span;

use super::{Events, Fault, messages};
use crate::domains::backlog::COUNTED_MAX;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Slips {
    pub(super) shorter: Option<Shorter>,
    pub(super) loss: Option<Loss>,
}

/// The queue lifetime became shorter while mail was waiting.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Shorter {
    pub(super) grace: Grace,
    pub(super) lifetime: Duration,
    pub(super) mail: Shortened,
}

impl Shorter {
    fn says(&self, name: &str, now: Timestamp) -> String {
        let Shortened {
            messages: all,
            in_grace,
        } = self.mail;
        let or_more = if all >= COUNTED_MAX { " or more" } else { "" };
        let ends = match in_grace {
            0 => "none of them expires before its new lifetime is over".to_owned(),
            _ => format!(
                "{in_grace}{or_more} of them will expire in {} at the latest, when the grace ends",
                span(self.grace.until().since(now))
            ),
        };
        let before = self.grace.hold.map_or_else(|| "never".to_owned(), span);
        format!(
            "the queue lifetime of {name} was shortened to {}, with {}{or_more} waiting: {ends}. To undo it: `holdfast \
             domain set {name} --lifetime {before}`, or the same for its plan. To end the grace now: `holdfast domain set \
             {name} --expire-now`",
            span(self.lifetime),
            messages(all)
        )
    }
}

impl Events {
    pub(super) fn of_slips(&mut self, name: &str, was: &Slips, is: &Slips) {
        // A second slip is news while the first one lasts.
        let since = |slips: &Slips| slips.shorter.as_ref().map(|it| it.grace.since);
        let says = is.shorter.as_ref().map(|it| it.says(name, self.at));
        self.of_fault(Fault {
            was: was.shorter.is_some() && since(was) >= since(is),
            is: is.shorter.is_some(),
            begins: (
                "lifetime_shortened",
                "HoldfastLifetimeShortened",
                says.unwrap_or_default(),
            ),
            ends: (
                "lifetime_grace_over",
                format!("no mail of {name} is in the grace of a shorter queue lifetime any more"),
            ),
        });
        let at = |slips: &Slips| slips.loss.map(|loss| loss.at);
        self.of_fault(Fault {
            was: was.loss.is_some() && at(was) >= at(is),
            is: is.loss.is_some(),
            begins: (
                "recipients_lost",
                "HoldfastRecipientsLost",
                format!(
                    "the list of recipients of {name} has lost most of its names at once. Mail for the {} lost names is \
                     still accepted: `holdfast domain recipients {name} --lost`. If that is a mistake, load the whole \
                     list again. If not: `holdfast domain recipients {name} --confirm-removal`",
                    is.loss.map_or(0, |loss| loss.names)
                ),
            ),
            ends: (
                "recipients_lost_no_more",
                format!("the lost recipients of {name} are back on its list, or their removal is confirmed"),
            ),
        });
    }
}
