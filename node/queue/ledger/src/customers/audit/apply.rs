//! Audited: applies a command of an operator or a customer, and adds an entry to the audit.
//!
//! Sign-ins, actions on mail and exports each have their own part, because one command can add thousands of entries.
//! Each customer has a limited share of each part, with all its colleagues. So if a customer's program signs in every
//! minute or makes many changes, it does not push out the entries of others.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::customers::account::AccountChange;
use crate::customers::allowance;
use crate::{
    Act, Command, FETCHER, Kv, KvError, KvRead, Refusal, Reply, Seq, Tx, level, query, refuse, row,
    tables,
};

/// Entries in each part. This is enough for years of manual changes, in a few MiB.
const ENTRIES_MAX: u64 = 10_000;

/// The audit's names for a person who follows a confirmation link, and for automatic actions. They are part of the
/// stored format, and no account can have them.
pub const MAILBOX_OWNER: &str = "the owner of the mailbox";
pub const CLUSTER: &str = "the cluster";

/// Entries of one customer, and of all fetched lists, in each part. Operators are few, and their entries must stay
/// longest.
const KEPT_OF_ACCOUNT: usize = 500;

/// Bytes of each text: who, from and says.
const TEXT_BYTES_MAX: usize = 1_000;

pub(crate) struct Person<'a> {
    pub(crate) who: &'a str,
    pub(crate) from: &'a str,
    /// What the command does, in words.
    pub(crate) says: &'a str,
}

pub(crate) fn audited(
    tx: &mut Tx<'_>,
    person: &Person<'_>,
    command: &Command,
) -> Result<Reply, KvError> {
    let texts = [person.who, person.from, person.says];
    let fits = texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX);
    // The gate looks for bodies only in commands that bring mail, not inside an Audited. So `about` allows none of
    // these.
    let Some(about) = command.about().filter(|_| fits) else {
        return refuse(Refusal::Malformed);
    };
    // The command may remove the account.
    let customer = query::customer(tx.kv, person.who)?;
    let reply = tx.apply(command)?;
    if matches!(reply, Reply::Refused(_)) {
        return Ok(reply);
    }
    let part = part_of(tx.kv, command)?;
    let key = tables::audited(part.table, tx.seq);
    // Dispose has already added an entry for each message.
    if let Some(noted) = row::get::<proto::AuditRow>(tx.kv, &key)? {
        let from = person.from.to_owned();
        row::put(tx.kv, &key, &proto::AuditRow { from, ..noted });
        return Ok(reply);
    }
    let entry = proto::AuditRow {
        by: person.who.to_owned(),
        from: person.from.to_owned(),
        what: person.says.to_owned(),
        domain: about.map_or(String::new(), Domain::to_string),
        share: customer.unwrap_or_default(),
        ..proto::AuditRow::default()
    };
    note(tx, part, &Act::from_command(command), entry)?;
    Ok(reply)
}

/// One of the audit's tables, with the row that counts its entries.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    table: &'static [u8],
    count: &'static [u8],
}

const DECISIONS: Part = Part {
    table: tables::AUDIT,
    count: tables::AUDIT_COUNT,
};

const SIGN_INS: Part = Part {
    table: tables::SIGN_INS,
    count: tables::SIGN_IN_COUNT,
};

const MAIL_ACTIONS: Part = Part {
    table: tables::MAIL_ACTIONS,
    count: tables::MAIL_ACTION_COUNT,
};

const EXPORTS: Part = Part {
    table: tables::EXPORTS,
    count: tables::EXPORT_COUNT,
};

pub(crate) fn part_of_mail_actions(kv: &dyn KvRead) -> Result<Part, KvError> {
    Ok(if query::level(kv)? >= level::AUDIT_OF_MAIL {
        MAIL_ACTIONS
    } else {
        DECISIONS
    })
}

fn part_of(kv: &dyn KvRead, command: &Command) -> Result<Part, KvError> {
    Ok(match command {
        Command::Dispose { .. } | Command::Flush { .. } => part_of_mail_actions(kv)?,
        // Only exports use this command, and it has the same level as their part.
        Command::NoteAboutDomain { .. } => EXPORTS,
        Command::OfAccount {
            change: AccountChange::SignIn { .. } | AccountChange::Code { .. },
            ..
        }
        | Command::MakeSignInLink { .. }
        | Command::UseAccountSignIn { .. }
        | Command::UseSignInLink { .. } => SIGN_INS,
        _ => DECISIONS,
    })
}

/// Adds an entry about an automatic action.
pub(crate) fn note_of_cluster(
    tx: &mut Tx<'_>,
    domain: &Domain,
    act: &Act,
    what: String,
) -> Result<(), KvError> {
    let entry = proto::AuditRow {
        by: CLUSTER.to_owned(),
        what,
        domain: domain.to_string(),
        ..proto::AuditRow::default()
    };
    note(tx, DECISIONS, act, entry)
}

pub(crate) fn note(
    tx: &mut Tx<'_>,
    part: Part,
    act: &Act,
    mut entry: proto::AuditRow,
) -> Result<(), KvError> {
    entry.at_ms = tx.now.0;
    entry.act = Some(act.to_row());
    let has_share = !entry.share.is_empty() || find_share(tx.kv, &mut entry)?;
    if entry.share == entry.by {
        entry.share.clear();
    }
    row::put(tx.kv, &tables::audited(part.table, tx.seq), &entry);
    let counted: proto::AuditCountRow = row::get(tx.kv, part.count)?.unwrap_or_default();
    let mut rows = counted.rows + 1;
    if has_share {
        let of = tables::audit_of(part.table, share_of(&entry));
        row::put(tx.kv, &index_key(&of, tx.seq), &proto::AuditOfRow {});
        let of_share = tx.kv.scan(&of, &[], KEPT_OF_ACCOUNT + 1)?;
        if of_share.len() > KEPT_OF_ACCOUNT {
            let (oldest, _) = &of_share[0];
            evict(tx.kv, part, tables::seq_of(oldest)?)?;
            tx.kv.delete(oldest);
            rows -= 1;
        }
    }
    // A RocksDB scan steps over every deleted row, so the search for the oldest entry begins after them.
    let mut first = counted.first.min(tx.seq.0);
    while rows > ENTRIES_MAX {
        let from = tables::audited(part.table, Seq(first));
        for (oldest, _) in tx.kv.scan(part.table, &from, 1)? {
            first = tables::seq_of(&oldest)?.0;
            evict(tx.kv, part, Seq(first))?;
        }
        rows -= 1;
    }
    row::put(tx.kv, part.count, &proto::AuditCountRow { rows, first });
    Ok(())
}

/// Sets whose limit ([`KEPT_OF_ACCOUNT`]) the entry counts against. Returns false if there is none, as for operators.
fn find_share(kv: &dyn KvRead, entry: &mut proto::AuditRow) -> Result<bool, KvError> {
    let is_indirect = [CLUSTER, MAILBOX_OWNER].contains(&entry.by.as_str());
    entry.share = if is_indirect {
        format!("domain {}", entry.domain)
    } else {
        query::customer(kv, &entry.by)?.unwrap_or_default()
    };
    Ok(!entry.share.is_empty() || entry.by == FETCHER)
}

/// The name under which the entry is indexed, if it is.
pub(crate) fn share_of(entry: &proto::AuditRow) -> &str {
    if entry.share.is_empty() {
        &entry.by
    } else {
        &entry.share
    }
}

/// Deletes an entry. Its domain's audit page then says that entries are missing.
fn evict(kv: &mut dyn Kv, part: Part, seq: Seq) -> Result<(), KvError> {
    let key = tables::audited(part.table, seq);
    let gone: proto::AuditRow = row::get(kv, &key)?.unwrap_or_default();
    kv.delete(&index_key(
        &tables::audit_of(part.table, share_of(&gone)),
        seq,
    ));
    kv.delete(&key);
    let domains = match allowance::apply::domain_in(&gone.domain) {
        Some(domain) => vec![domain],
        None => query::account(kv, &gone.by)?.map_or(Vec::new(), |it| it.domains),
    };
    for domain in &domains {
        allowance::apply::change(kv, domain, |row| {
            row.audit_lost_ms = row.audit_lost_ms.max(gone.at_ms)
        })?;
    }
    Ok(())
}

pub(crate) fn rename_domain(kv: &mut dyn Kv, from: &Domain, into: &Domain) -> Result<(), KvError> {
    for table in tables::AUDIT_PARTS {
        for (key, value) in kv.scan(table, &[], usize::MAX)? {
            let row: proto::AuditRow = row::decode(&key, &value)?;
            if row.domain == from.as_str() {
                let domain = into.to_string();
                row::put(kv, &key, &proto::AuditRow { domain, ..row });
            }
        }
    }
    Ok(())
}

fn index_key(of: &[u8], seq: Seq) -> Vec<u8> {
    [of, &seq.0.to_be_bytes()].concat()
}
