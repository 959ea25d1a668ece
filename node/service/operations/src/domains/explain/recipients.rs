//! A domain's [`RecipientRule`] in sentences.

use holdfast_ledger::Policy;
use holdfast_ledger::query::OpenList;
use holdfast_transport::primary::recipient_rule::{
    CalloutRule, ListRule, RecipientRule, RefusalWait, UnlistedReply,
};

use super::Units;

/// What port 25 answers for a recipient. `server` is the reader's name for the primary, such as "your server".
pub fn recipient_rule(rule: RecipientRule, policy: &Policy, server: &str, units: Units) -> String {
    let list = list_rule(rule.list, server);
    let refused = refused(policy, server);
    let (first, any) = if rule.list.is_in_force() {
        (format!("{list} "), "any listed")
    } else {
        (String::new(), "any")
    };
    match rule.callouts {
        CalloutRule::Never => list,
        CalloutRule::WhileUp if rule.list.rejects() => list,
        CalloutRule::WhileUp if rule.list.is_in_force() => format!(
            "{list} While {server} is up, it is asked first. If it knows the recipient, the mail is accepted, unless \
             {server} accepts every address (a catch-all). {refused}"
        ),
        CalloutRule::WhileUp => {
            format!("{list} But while {server} answers, it is asked first. {refused}")
        }
        CalloutRule::Verify => {
            let cached_no = if policy.defer_unlisted {
                String::new()
            } else {
                format!(
                    " A 550 is repeated for {}, also in an outage.",
                    units.span(policy.no)
                )
            };
            format!(
                "{first}Each recipient is verified with {server}, and a positive answer is cached for {}. \
                 {refused}{cached_no} While {server} is down, mail for the recipients that it has confirmed is \
                 accepted, and mail for others gets 451.",
                units.span(policy.yes)
            )
        }
        CalloutRule::VerifyCatchAll => format!(
            "{first}Mail for {any} recipient is accepted, because {server} accepts invented names too."
        ),
        CalloutRule::VerifyStopped => format!(
            "{first}Mail for {any} recipient is accepted, because {server} is not asked about recipients until \
             delivery resumes."
        ),
    }
}

fn list_rule(list: ListRule, server: &str) -> String {
    let any = "Mail for any recipient is accepted";
    let unlisted = "Mail for a recipient who is not listed";
    match list {
        ListRule::Off => format!("{any}."),
        ListRule::Open(OpenList::Empty) => {
            format!("{any}, because the list of recipients is empty.")
        }
        ListRule::Open(OpenList::Wildcard) => {
            format!("{any}, because the list of recipients has the entry *.")
        }
        ListRule::Open(OpenList::LostWildcard) => {
            format!("{any}, because the entry * is among the lost names of the list of recipients.")
        }
        ListRule::InForce(UnlistedReply::Deferred) => format!(
            "{unlisted} is deferred with 451. Its sender tries again, until {server} answers."
        ),
        ListRule::InForce(UnlistedReply::DeferredInDoubt) => format!(
            "{unlisted} is deferred with 451, because the list may be incomplete. Its sender tries again."
        ),
        ListRule::InForce(UnlistedReply::Rejected) => format!("{unlisted} is rejected with 550."),
    }
}

fn refused(policy: &Policy, server: &str) -> String {
    let wait = match RefusalWait::from_policy(policy) {
        RefusalWait::None => "",
        RefusalWait::Probation => {
            " During the probation after an outage or a pause, it is deferred with 451 instead."
        }
        RefusalWait::Day => {
            " For one day after an outage, a pause or a change of the server, it is deferred with 451 instead."
        }
    };
    format!("If {server} does not know the recipient, the mail is rejected with 550.{wait}")
}

/// The recipients that validation lets through. `is_deferred`: senders are sent to the first MX, which happens before a
/// list defers a name.
pub(super) fn admitted(rule: RecipientRule, domain: &str, is_deferred: bool) -> String {
    let is_by_list = rule.list.rejects() || rule.list.is_in_force() && !is_deferred;
    match (is_by_list, rule.callouts == CalloutRule::Verify) {
        (false, false) => domain.to_owned(),
        (true, false) => format!("a listed recipient of {domain}"),
        (false, true) => format!("a recipient that the primary of {domain} has confirmed"),
        (true, true) => format!("a listed recipient that the primary of {domain} has confirmed"),
    }
}
