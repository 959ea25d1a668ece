//! What a reader may see of a row. A search compares a row only afterwards, so it reveals nothing more.

use std::collections::BTreeSet;

use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::inbox::Inbox;
use holdfast_ledger::{KvError, KvRead, Refusal, Role, Seq, State, query};
use holdfast_mail::{Address, Domain, Envelope, MessageId, Summary};

use super::MailRow;

/// An inbox shows no mail on hold and no deleted mail, because it may be harmful.
const INBOX_STATES: [State; 5] = [
    State::Queued,
    State::Refused,
    State::Delivered,
    State::Bounced,
    State::Dropped,
];

#[derive(Clone, Debug)]
pub struct Rights(Reader);

#[derive(Clone, Debug)]
enum Reader {
    Operator {
        sees_subjects: bool,
    },
    Account {
        domain: Domain,
        /// Blind copies are hidden in the mail that these domains have sent. `None`: the account may read, or could
        /// turn reading on itself.
        own_senders: Option<Vec<Domain>>,
    },
    Inbox {
        domain: Domain,
        inbox: Box<Inbox>,
    },
}

impl Rights {
    /// The envelopes of all domains, with From and To but without Subject.
    pub fn operator() -> Self {
        Self(Reader::Operator {
            sees_subjects: false,
        })
    }

    /// What an operator sees, and the subjects.
    pub(super) fn admin() -> Self {
        Self(Reader::Operator {
            sees_subjects: true,
        })
    }

    /// Whether an operator with this role sees subjects, and finds mail by them.
    pub fn shows_subjects_to(role: Role) -> bool {
        role >= Role::Admin
    }

    /// The recipients in one domain. The caller has checked that the account has the domain.
    pub fn account(view: &dyn KvRead, domain: &Domain, account: &Account) -> Result<Self, KvError> {
        let own_senders = match query::reading_refusal(view, domain, account)? {
            // The account can turn inboxes on itself.
            None | Some(Refusal::ReadingOff) => None,
            Some(_) => Some(account.domains.clone()),
        };
        Ok(Self(Reader::Account {
            domain: domain.clone(),
            own_senders,
        }))
    }

    #[cfg(test)]
    pub(super) fn reading_account(domain: &Domain) -> Self {
        Self(Reader::Account {
            domain: domain.clone(),
            own_senders: None,
        })
    }

    /// One row of each message for this inbox, with only its own addresses.
    pub fn inbox(domain: &Domain, inbox: &Inbox) -> Self {
        Self(Reader::Inbox {
            domain: domain.clone(),
            inbox: Box::new(inbox.clone()),
        })
    }

    /// Whether the reader sees the blind copies of the mail that its company has sent.
    pub fn shows_blind_copies(&self) -> bool {
        match &self.0 {
            Reader::Operator { .. } => true,
            Reader::Account { own_senders, .. } => own_senders.is_none(),
            Reader::Inbox { .. } => false,
        }
    }

    /// Whether the reader can read To and Cc in the content. They may name other customers' people, so no other reader
    /// searches more of them than a row has.
    pub fn reads_to_and_cc(&self) -> bool {
        match &self.0 {
            Reader::Operator { .. } => false,
            Reader::Account { own_senders, .. } => own_senders.is_none(),
            Reader::Inbox { .. } => true,
        }
    }

    /// The recipients of a message in all domains that the reader may follow, by index. `None`: all.
    pub(crate) fn visible_recipients(
        &self,
        view: &dyn KvRead,
        id: MessageId,
        seq: Seq,
    ) -> Result<Option<BTreeSet<u32>>, KvError> {
        Ok(match &self.0 {
            Reader::Operator { .. } => None,
            Reader::Account {
                domain,
                own_senders,
            } => match query::sent_mail(view, domain, seq)? {
                Some(_) if own_senders.is_none() => None,
                sent => Some(sent.into_iter().flat_map(|it| it.disclosed).collect()),
            },
            Reader::Inbox { .. } => {
                match query::envelope(view, id)?.filter(|it| it.account.is_some()) {
                    Some(envelope) if self.has_written(&envelope) => None,
                    Some(envelope) => {
                        let all = (0..).take(envelope.recipients.len());
                        Some(
                            all.filter(|at| query::is_disclosed(&envelope, *at as usize))
                                .collect(),
                        )
                    }
                    None => Some(BTreeSet::new()),
                }
            }
        })
    }

    /// A server's reply can name a blind copy.
    pub(crate) fn shows_replies_to_sent(
        &self,
        view: &dyn KvRead,
        id: MessageId,
    ) -> Result<bool, KvError> {
        Ok(self.shows_blind_copies()
            || query::envelope(view, id)?.is_some_and(|it| self.has_written(&it)))
    }

    /// Whether the reader is the inbox that has written this message. If the envelope names no writer, the sender's own
    /// mailbox counts as the writer. It gets the bounces anyway.
    pub fn has_written(&self, envelope: &Envelope) -> bool {
        let Reader::Inbox { domain, inbox } = &self.0 else {
            return false;
        };
        let writer = envelope.writer.as_ref();
        let writer = writer.map_or(envelope.reverse_path.as_str(), |it| it.inbox.as_str());
        // Earlier mail is from another person who had the same name.
        inbox.joined_at <= Some(envelope.received_at)
            && writer.eq_ignore_ascii_case(&format!("{}@{}", inbox.name, domain.own_name()))
    }

    pub(super) fn is_operator(&self) -> bool {
        matches!(self.0, Reader::Operator { .. })
    }

    pub(super) fn only_inbox(&self) -> Option<&Inbox> {
        match &self.0 {
            Reader::Inbox { inbox, .. } => Some(inbox),
            Reader::Operator { .. } | Reader::Account { .. } => None,
        }
    }

    pub(super) fn has_domain(&self, name: &Domain) -> bool {
        match &self.0 {
            Reader::Operator { .. } => true,
            Reader::Account { domain, .. } | Reader::Inbox { domain, .. } => domain == name,
        }
    }

    pub(super) fn hide_subject(&self, summary: &mut Summary) {
        if let Reader::Operator {
            sees_subjects: false,
        } = self.0
        {
            summary.subject.clear();
        }
    }

    /// Removes from the row what the reader may not see. `None`: that is the whole row.
    pub(crate) fn apply(
        &self,
        view: &dyn KvRead,
        mut row: MailRow,
    ) -> Result<Option<MailRow>, KvError> {
        if !self.has_domain(&row.domain) {
            return Ok(None);
        }
        match &self.0 {
            // Without a summary, the row would match any words, and an action would change it.
            Reader::Operator { .. } => self.hide_subject(row.summary.get_or_insert_default()),
            Reader::Account { own_senders, .. } => {
                hide_blind_copies(view, own_senders.as_deref().unwrap_or_default(), &mut row)?;
            }
            Reader::Inbox { inbox, .. } => return for_inbox(view, inbox, row),
        }
        Ok(Some(row))
    }
}

fn for_inbox(
    view: &dyn KvRead,
    inbox: &Inbox,
    mut row: MailRow,
) -> Result<Option<MailRow>, KvError> {
    if !INBOX_STATES.contains(&row.state) {
        return Ok(None);
    }
    let domain = row.domain.own_name();
    let mut own = Vec::new();
    for to in row.recipients {
        // A domain's finished mail includes mail for the hosts below it, which belongs to no inbox.
        if let Ok(address) = Address::from_stored(&to.address)
            && address.domain().is_some_and(|it| it.own_name() == domain)
            && query::is_in_inbox(view, &row.domain, inbox, address.local())?
            && query::address_held_since(view, &row.domain, inbox, address.local())? <= row.id.at()
        {
            own.push(to);
        }
    }
    row.recipients = own;
    row.hide_replies();
    Ok((!row.recipients.is_empty()).then_some(row))
}

/// Mail to a colleague is also received mail, and its rows name each recipient.
fn hide_blind_copies(
    view: &dyn KvRead,
    senders: &[Domain],
    row: &mut MailRow,
) -> Result<(), KvError> {
    let blind = blind_copies(view, senders, row)?;
    if !blind.is_empty() {
        row.hide_replies();
    }
    for to in &mut row.recipients {
        if blind.contains(&to.index) {
            to.hide();
        }
    }
    Ok(())
}

/// The row's recipients that are not known to be in To or Cc. Also empty if none of `senders` has sent it.
fn blind_copies(view: &dyn KvRead, senders: &[Domain], row: &MailRow) -> Result<Vec<u32>, KvError> {
    let from = Address::from_stored(&row.sender).ok();
    let from = from
        .as_ref()
        .and_then(Address::domain)
        .map(Domain::own_name);
    let Some(sender) = senders.iter().find(|it| Some(it.own_name()) == from) else {
        return Ok(Vec::new());
    };
    let others = row.recipients.iter().filter(|to| to.address != row.sender);
    let others = others.map(|to| to.index);
    if let Some(sent) = query::sent_mail(view, sender, row.seq)? {
        return Ok(others
            .filter(|at| sent.disclosed.binary_search(at).is_err())
            .collect());
    }
    Ok(match query::envelope(view, row.id)? {
        Some(envelope) if envelope.account.is_some() => others
            .filter(|at| !query::is_disclosed(&envelope, *at as usize))
            .collect(),
        Some(_) => Vec::new(),
        // It is no longer known whether the company has sent it.
        None => others.collect(),
    })
}
