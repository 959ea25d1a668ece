//! What has become of each person's link.

use holdfast_mail::{Domain, Envelope, ReversePath, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Inbox, Key, rows};
use crate::mail::exit::{EndReason, Ending};
use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, query, row, tables};

/// A person has the first of these states that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    Disabled,
    /// A browser has used a link that is still valid.
    InUse,
    Revoked,
    /// Also if the address waits (`private_addresses.rs`).
    NoPrivateAddress,
    /// The mail with the last link was refused, or has expired.
    Bounced,
    /// A mail with a valid link is queued or delivered.
    Mailed,
    /// The mailbox is not on the list of recipients, so the person may have left.
    Unlisted,
    /// The user has not confirmed the private address (`confirmation.rs`).
    Unconfirmed,
    NotMailed,
}

impl LinkState {
    pub const ALL: [Self; 9] = [
        Self::Disabled,
        Self::InUse,
        Self::Revoked,
        Self::NoPrivateAddress,
        Self::Bounced,
        Self::Mailed,
        Self::Unlisted,
        Self::Unconfirmed,
        Self::NotMailed,
    ];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeopleCounts([u64; LinkState::ALL.len()]);

impl PeopleCounts {
    pub fn in_state(&self, state: LinkState) -> u64 {
        self.0[state as usize]
    }

    pub fn all(&self) -> u64 {
        self.0.iter().sum()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeoplePage {
    /// Of the whole domain.
    pub counts: PeopleCounts,
    /// The wanted people on all pages.
    pub matching: usize,
    pub rows: Vec<(Inbox, LinkState)>,
}

pub fn link_state(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<LinkState, KvError> {
    let has_valid_key = |wanted: &dyn Fn(&Key) -> bool| -> Result<bool, KvError> {
        // After single sign-on, a person still needs a link, in case the issuer fails too.
        let links = inbox.keys.iter().filter(|key| key.issuer.is_none());
        for key in links.rev().filter(|key| wanted(key)) {
            if query::key_maker(kv, domain, key, now)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let is_mailed = || -> Result<bool, KvError> {
        let Some(mail) = &inbox.link_mail else {
            return Ok(false);
        };
        // The node may have failed between storing the key and queueing its mail.
        let is_queued = !mail.message.is_empty()
            && row::exists(kv, &[tables::MESSAGES, &mail.message[..]].concat())?;
        has_valid_key(&|key| key.is_delivered || is_queued && key.hash[..] == mail.key[..])
    };
    Ok(if inbox.is_disabled {
        LinkState::Disabled
    } else if has_valid_key(&|key| key.used_at.is_some())? {
        LinkState::InUse
    } else if inbox.is_revoked {
        LinkState::Revoked
    } else if query::link_sender(kv, domain, inbox)?.is_none() {
        LinkState::NoPrivateAddress
    } else if inbox.bounce().is_some() {
        LinkState::Bounced
    } else if is_mailed()? {
        LinkState::Mailed
    } else {
        query::link_reservation(kv, domain, inbox)?.unwrap_or(LinkState::NotMailed)
    })
}

/// Up to `limit` of the wanted people by name, without the first `skip`. Reads all people once.
pub fn people_page(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
    wanted: impl Fn(&Inbox, LinkState) -> bool,
    skip: usize,
    limit: usize,
) -> Result<PeoplePage, KvError> {
    let mut page = PeoplePage::default();
    for inbox in query::each_inbox(kv, domain) {
        let inbox = inbox?;
        let state = link_state(kv, domain, &inbox, now)?;
        page.counts.0[state as usize] += 1;
        if wanted(&inbox, state) {
            page.matching += 1;
            if page.matching > skip && page.rows.len() < limit {
                page.rows.push((inbox, state));
            }
        }
    }
    Ok(page)
}

pub fn people_counts(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<PeopleCounts, KvError> {
    Ok(people_page(kv, domain, now, |_, _| false, 0, 0)?.counts)
}

/// Records how a message has ended, if it has the last link that was mailed to a person.
pub(crate) fn record_if_link(
    kv: &mut dyn Kv,
    envelope: &Envelope,
    ending: &Ending,
) -> Result<(), KvError> {
    // Links have the null sender, so other mail needs no look-up.
    if envelope.reverse_path != ReversePath::Null {
        return Ok(());
    }
    let id = envelope.id.to_bytes();
    let key = tables::link_mail(&id);
    let Some(person) = row::get::<proto::LinkMailRow>(kv, &key)? else {
        return Ok(());
    };
    kv.delete(&key);
    let domain = Domain::from_stored(&person.domain).map_err(|error| unreadable(&key, error))?;
    rows::change(kv, &domain, &person.name, |row| {
        let Some(mail) = row.link_mail.as_mut().filter(|it| it.message[..] == id[..]) else {
            return;
        };
        mail.message.clear();
        match ending.how {
            EndReason::Delivered => {
                for key in row.keys.iter_mut().filter(|key| key.hash == mail.key) {
                    key.is_delivered = true;
                }
            }
            EndReason::Failed { .. } => mail.bounce = Some(ending.answer.reply.clone()),
            EndReason::Discarded { .. } | EndReason::Deleted { .. } | EndReason::Erased => {}
        }
    })
}
