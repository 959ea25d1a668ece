//! An error in the words for operators, at the command line and in the console.

use holdfast_ledger::Refusal;
use holdfast_mail::Advised;

use crate::{Error, Fix};

impl Error {
    /// What has happened, and what to run.
    pub fn for_operators(&self) -> Advised {
        let why = &self.why;
        let fix = match (&self.fix, self.reason) {
            (None, None) | (Some(Fix::NotNeeded), _) => return why.clone().into(),
            (None, Some(refusal)) => return self.refused(refusal),
            (Some(Fix::TryAgain), _) => {
                return format!("{why}; nothing was changed, try again").into();
            }
            (Some(Fix::LookFirst), _) => {
                return format!("{why}; it may still happen: check before trying again").into();
            }
            (Some(Fix::AllowPrivate), _) => {
                return format!("{why}; an operator can allow that with --private-addresses allow")
                    .into();
            }
            (Some(Fix::Advice(fix) | Fix::Operator(fix)), _) => fix,
            (Some(Fix::AwaitStart), _) => "check whether it has continued: holdfast status",
            (Some(Fix::AwaitConversion), _) => {
                "install this release on all nodes, and start them; the upgrade guide has more under \"From older releases\""
            }
            (Some(Fix::RepeatToFinish), _) => "run the same command again",
            (Some(Fix::ExpireNow), _) => "if that mail should expire, add --expire-now",
            (Some(Fix::CancelOrder(name)), _) => &format!(
                "if that is not the domain's owner, cancel the order: holdfast domain remove {name}"
            ),
        };
        Advised::new(why, fix)
    }

    /// If a name does not exist: the noun of the command that lists the names that do.
    pub fn missing_noun(&self) -> Option<&'static str> {
        match self.reason.filter(|_| self.fix.is_none())? {
            Refusal::UnknownDomain => Some("domain"),
            Refusal::UnknownAccount => Some("account"),
            Refusal::UnknownPlan => Some("plan"),
            Refusal::NotGranted => Some("access"),
            Refusal::UnknownToken => Some("access token"),
            _ => None,
        }
    }

    fn refused(&self, refusal: Refusal) -> Advised {
        match (self.missing_noun(), refusal) {
            (Some(noun), _) => format!("No such {noun}. See: holdfast {noun} list").into(),
            (_, Refusal::UnknownTarget) => {
                "No such address or webhook receives notices. See: holdfast notify list, with the same --domain".into()
            }
            (_, Refusal::NotProven) => Advised::new(
                refusal.to_string(),
                "`domain show` has the record that its DNS needs, and with --json the reference. `domain prove` looks for \
                 that record, and `domain remove` cancels the order",
            ),
            _ => refusal.to_string().into(),
        }
    }
}
