//! Lists finished mail. A message has one entry for each state that it has recipients in.

use holdfast_ledger::{Ended, Finished, KvError, KvRead, Metered, Seq, query};
use holdfast_mail::{Domain, MessageId};

use super::{LOOKED_AT_MAX, PAGE, State, Wanted};

#[derive(Clone, Debug)]
pub struct Listed {
    pub state: State,
    /// The message, with only the recipients that are in `state`.
    pub mail: Finished,
}

impl Listed {
    /// A recipient expired without a notification, and is not dismissed.
    #[must_use]
    pub fn is_missed(&self) -> bool {
        self.mail.recipients.iter().any(Ended::is_missed)
    }

    /// Whether a recipient is at exactly this domain or host.
    pub(super) fn is_for(&self, host: &Domain) -> bool {
        let mut all = self.mail.recipients.iter();
        all.any(|to| {
            let domain = to.address.rsplit_once('@').map(|(_, it)| Domain::parse(it));
            domain.is_some_and(|domain| domain.is_ok_and(|domain| domain == *host))
        })
    }
}

/// The domain that lists the finished mail for this name: the parent of a host, or else the domain itself.
pub fn owner(view: &dyn KvRead, name: &Domain) -> Result<Domain, KvError> {
    Ok(query::parent_domain(view, name)?.unwrap_or_else(|| name.clone()))
}

/// The first domains with messages that expired without a notification, each with the number of such messages.
pub fn missed(view: &dyn KvRead, limit: usize) -> Result<Vec<(Domain, u64)>, KvError> {
    let mut found = Vec::new();
    let mut after = None;
    let mut left = query::finished_total(view)?.missed;
    while left > 0 && found.len() < limit {
        let page = query::domains_with_finished_mail(view, after.as_ref(), PAGE)?;
        after = page.get(PAGE - 1).map(|(domain, _)| domain.clone());
        for (domain, counts) in page.into_iter().filter(|(_, it)| it.missed > 0) {
            left = left.saturating_sub(counts.missed);
            found.push((domain, counts.missed));
        }
        if after.is_none() {
            break;
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// A page of mail in the order of acceptance.
#[derive(Debug, Default)]
pub struct Page {
    pub mail: Vec<Listed>,
    /// Where the next page begins. `None`: this is the last page. Other pages may be short or empty too.
    pub next: Option<Seq>,
    /// The rows that were compared with the search.
    pub looked_at: usize,
}

/// About `limit` of the finished messages of the domain and its subdomains, after the cursor.
pub fn page(
    view: &dyn KvRead,
    domain: &Domain,
    wanted: &Wanted,
    mut after: Option<Seq>,
    limit: usize,
) -> Result<Page, KvError> {
    let mut found = Page::default();
    let batch = Metered::new(view);
    while found.looked_at < LOOKED_AT_MAX && !batch.is_full() {
        let rows = query::finished_batch(&batch, domain, after, PAGE)?;
        for mail in &rows {
            if found.mail.len() >= limit {
                found.next = after;
                return Ok(found);
            }
            after = Some(mail.seq);
            found.looked_at += 1;
            let matching = entries(mail).filter(|listed| is_wanted(listed, wanted));
            found.mail.extend(matching);
        }
        if rows.len() < PAGE && !batch.is_full() {
            return Ok(found);
        }
    }
    found.next = after;
    Ok(found)
}

/// The entries of one message, in all domains.
pub fn places(view: &dyn KvRead, id: MessageId) -> Result<Vec<(Domain, Listed)>, KvError> {
    let mut found = Vec::new();
    for (domain, mail) in query::finished_message(view, id)? {
        found.extend(entries(&mail).map(|listed| (domain.clone(), listed)));
    }
    Ok(found)
}

/// The domain's entries at one position, in these states.
pub fn at(
    view: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    seq: Seq,
) -> Result<Vec<Listed>, KvError> {
    if !states.iter().any(|state| state.is_finished()) {
        return Ok(Vec::new());
    }
    let mail = query::finished_at(view, domain, seq)?;
    let all = mail.iter().flat_map(entries);
    Ok(all
        .filter(|listed| states.contains(&listed.state))
        .collect())
}

fn entries(mail: &Finished) -> impl Iterator<Item = Listed> {
    State::FINISHED.into_iter().filter_map(|state| {
        let mail = mail.in_state(state)?;
        Some(Listed { state, mail })
    })
}

fn is_wanted(Listed { state, mail }: &Listed, wanted: &Wanted) -> bool {
    let recipients: Vec<String> = (mail.recipients.iter().map(|to| to.address.clone())).collect();
    let from = mail.reverse_path.as_str();
    wanted.states.contains(state)
        && mail.recipients.iter().any(|to| {
            wanted.ended_after.is_none_or(|after| to.at >= after)
                && wanted.ended_before.is_none_or(|before| to.at < before)
                && (!wanted.only_missed || to.is_missed())
                && super::has(&to.reply, &wanted.reply)
        })
        && wanted.fits_envelope(from, mail.received_at, mail.len, &recipients)
}
