//! Finds what a primary demands of the nodes, in its replies to queued mail.

use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_mail::answer::{Demand, Subject, is_about_the_sender};
use holdfast_transport::primary::real_mail::{RealMail, WaitingMessage};

use crate::domains::state::Audience;

/// Messages whose last reply is read to find out what the primary demands.
const REPLIES_READ_MAX: usize = 64;

/// What the primary demands of the nodes before it takes queued mail, and its reply. The oldest mail counts first.
pub fn demand(view: &dyn KvRead, domain: &Domain) -> Result<Option<(Demand, String)>, KvError> {
    demand_in(
        &RealMail::read(view, domain, query::now(view)?)?,
        view,
        domain,
    )
}

pub(crate) fn demand_in(
    real_mail: &RealMail<'_>,
    view: &dyn KvRead,
    domain: &Domain,
) -> Result<Option<(Demand, String)>, KvError> {
    let has_login = query::route(view, domain)?.login.is_some();
    let mut guess = None;
    for mail in real_mail.at_risk().take(REPLIES_READ_MAX) {
        let WaitingMessage { row, envelope, .. } = mail?;
        let last_reply = row.last_reply;
        let demand = match Subject::of_recorded(&last_reply, has_login) {
            Some(Subject::Us(demand)) => demand,
            Some(_)
                if last_reply.starts_with('5')
                    && is_about_the_sender(&last_reply)
                    && envelope.is_submitted() =>
            {
                Demand::OwnSender
            }
            _ => continue,
        };
        if is_firm(demand, &last_reply) {
            return Ok(Some((demand, last_reply)));
        }
        guess.get_or_insert((demand, last_reply));
    }
    Ok(guess)
}

/// What the server's owner does about a demand, and with which command or page.
pub fn demand_fix(demand: Demand, domain: &str, audience: Audience) -> String {
    let fix = demand.fix();
    match (demand, audience) {
        (Demand::Login | Demand::AnySender, Audience::Operator) => {
            format!("{fix} with `domain route`")
        }
        (Demand::Login | Demand::AnySender, Audience::Customer) => {
            format!("{fix} through your provider")
        }
        (Demand::SenderPolicy | Demand::OwnSender | Demand::Unclear, Audience::Operator) => {
            format!("{fix}, as `holdfast domain setup {domain}` shows")
        }
        (Demand::SenderPolicy | Demand::OwnSender | Demand::Unclear, Audience::Customer) => {
            format!("{fix}, as the page Your server shows")
        }
        _ => fix.to_owned(),
    }
}

/// Whether the reply shows that the primary's owner must act. Otherwise the reply can be about just one message.
pub(crate) fn is_firm(demand: Demand, reply: &str) -> bool {
    match demand {
        Demand::Unclear => false,
        // A server defers a sender whose DNS does not answer.
        Demand::SenderPolicy => reply.starts_with('5'),
        _ => true,
    }
}
