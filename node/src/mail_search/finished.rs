//! Lists finished mail. A message has one entry for each state that it has recipients in.

use holdfast_ledger::{Finished, KvError, KvRead, Seq, query};
use holdfast_mail::{Domain, MessageId};

use super::{LOOKED_AT_MAX, PAGE, State, Wanted};

#[derive(Clone, Debug)]
pub struct Listed {
    pub state: State,
    /// With only the recipients in that state.
    pub mail: Finished,
}

/// A page of mail in the order of acceptance.
#[derive(Debug, Default)]
pub struct Page {
    pub mail: Vec<Listed>,
    /// Where the next page begins. `None`: this is the last page. Other pages may be short or empty too.
    pub next: Option<Seq>,
}

/// About `limit` of the finished messages of the domain and its hosts, behind `after`.
///
/// # Errors
/// The rows cannot be read.
pub fn page(
    view: &dyn KvRead,
    domain: &Domain,
    wanted: &Wanted,
    mut after: Option<Seq>,
    limit: usize,
) -> Result<Page, KvError> {
    let mut found = Vec::new();
    for _ in 0..LOOKED_AT_MAX / PAGE {
        let rows = query::finished(view, domain, after, PAGE)?;
        for mail in &rows {
            if found.len() >= limit {
                return Ok(Page {
                    mail: found,
                    next: after,
                });
            }
            after = Some(mail.seq);
            found.extend(entries(mail).filter(|listed| is_wanted(listed, wanted)));
        }
        if rows.len() < PAGE {
            after = None;
            break;
        }
    }
    Ok(Page {
        mail: found,
        next: after,
    })
}

/// The entries of one message, in all domains.
///
/// # Errors
/// The rows cannot be read.
pub fn places(view: &dyn KvRead, id: MessageId) -> Result<Vec<(Domain, Listed)>, KvError> {
    let mut found = Vec::new();
    for (domain, mail) in query::finished_message(view, id)? {
        found.extend(entries(&mail).map(|listed| (domain.clone(), listed)));
    }
    Ok(found)
}

fn entries(mail: &Finished) -> impl Iterator<Item = Listed> {
    State::FINISHED.into_iter().filter_map(|state| {
        let mail = mail.in_state(state)?;
        Some(Listed { state, mail })
    })
}

fn is_wanted(Listed { state, mail }: &Listed, wanted: &Wanted) -> bool {
    let recipients: Vec<String> = (mail.recipients.iter().map(|to| to.address.clone())).collect();
    let message = (mail.reverse_path.as_str(), mail.received_at, mail.len);
    wanted.states.contains(state)
        && mail.recipients.iter().any(|to| {
            wanted.ended_after.is_none_or(|after| to.at >= after)
                && (wanted.reply.is_empty() || super::has_part(&to.reply, &wanted.reply))
        })
        && wanted.fits_message(message, &recipients, &wanted.reply)
}
