//! The audit: who did what, when and from where. `Audited` adds the actions of operators and customers.
//!
//! Sign-ins have their own part, and each account has a limited share of each part. So if a customer's program
//! signs in every minute or makes many changes, it does not push out the entries of others.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{Logged, apply, refuse};
use crate::account::AccountChange;
use crate::{
    Command, Effect, FETCHER, Kv, KvError, Refusal, Reply, Seq, level, query, row, tables,
};

/// Entries in each part. This is enough for years of manual changes, in a few MiB.
const KEPT: u64 = 10_000;

/// Entries of one account, and of all fetched lists, in each part. Operators are few, and their entries must stay longest.
const KEPT_OF_ACCOUNT: usize = 500;

/// Octets of each text: who, from and says.
const TEXT_OCTETS_MAX: usize = 1_000;

/// The user who gave a command.
pub(super) struct Person<'a> {
    pub(super) who: &'a str,
    pub(super) from: &'a str,
    /// What the command does, in words.
    pub(super) says: &'a str,
}

pub(super) fn by(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    person: &Person<'_>,
    command: &Command,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let texts = [person.who, person.from, person.says];
    let fits = texts.iter().all(|text| text.len() <= TEXT_OCTETS_MAX);
    // The gate looks for bodies only in commands that bring mail, not inside an Audited. So no such command is for people.
    let Some(about) = command.about().filter(|_| fits) else {
        return refuse(Refusal::Malformed);
    };
    let reply = apply(kv, when, command, effects)?;
    if matches!(reply, Reply::Refused(_)) {
        return Ok(reply);
    }
    let key = tables::audit(seq);
    // Dispose has already added an entry for each message.
    if let Some(noted) = row::get::<proto::AuditRow>(kv, &key)? {
        let from = person.from.to_owned();
        row::put(kv, &key, &proto::AuditRow { from, ..noted });
        return Ok(reply);
    }
    let entry = proto::AuditRow {
        at_ms: when.at.0,
        by: person.who.to_owned(),
        from: person.from.to_owned(),
        what: person.says.to_owned(),
        domain: about.map_or(String::new(), Domain::to_string),
        ..proto::AuditRow::default()
    };
    note(kv, part_of(command), seq, &entry)?;
    Ok(reply)
}

/// A part of the audit.
#[derive(Clone, Copy)]
pub(super) struct Part {
    table: &'static [u8],
    count: &'static [u8],
}

pub(super) const DECISIONS: Part = Part {
    table: tables::AUDIT,
    count: tables::AUDIT_COUNT,
};

const SIGN_INS: Part = Part {
    table: tables::SIGN_INS,
    count: tables::SIGN_IN_COUNT,
};

fn part_of(command: &Command) -> Part {
    match command {
        Command::OfAccount {
            change: AccountChange::SignIn { .. },
            ..
        }
        | Command::MakeSignInLink { .. }
        | Command::UseSignInLink { .. } => SIGN_INS,
        _ => DECISIONS,
    }
}

/// An entry about what no person did. No account can have its name.
pub(super) fn note_of_cluster(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    what: String,
) -> Result<(), KvError> {
    let entry = proto::AuditRow {
        at_ms: when.at.0,
        by: "the cluster".to_owned(),
        what,
        domain: domain.to_string(),
        ..proto::AuditRow::default()
    };
    note(kv, DECISIONS, seq, &entry)
}

pub(super) fn note(
    kv: &mut dyn Kv,
    part: Part,
    seq: Seq,
    entry: &proto::AuditRow,
) -> Result<(), KvError> {
    row::put(kv, &tables::audited(part.table, seq), entry);
    let counted: Option<proto::AuditCountRow> = row::get(kv, part.count)?;
    let mut rows = match counted {
        Some(counted) => counted.rows + 1,
        // The first entry after the counters were introduced.
        None => kv.scan(part.table, &[], usize::MAX)?.len() as u64,
    };
    if entry.by == FETCHER || row::exists(kv, &tables::account(&entry.by))? {
        let of = tables::audit_of(part.table, &entry.by);
        row::put(kv, &of_account(&of, seq), &proto::AuditOfRow {});
        let theirs = kv.scan(&of, &[], KEPT_OF_ACCOUNT + 1)?;
        if theirs.len() > KEPT_OF_ACCOUNT {
            let (oldest, _) = &theirs[0];
            kv.delete(&tables::audited(part.table, tables::seq_of(oldest)?));
            kv.delete(oldest);
            rows -= 1;
        }
    }
    // A store steps over every deleted row, so the search for the oldest entry begins after them.
    let mut first = counted.map_or(0, |counted| counted.first).min(seq.0);
    while rows > KEPT {
        let from = tables::audited(part.table, Seq(first));
        for (oldest, value) in kv.scan(part.table, &from, 1)? {
            if query::level(kv)? >= level::AUDIT_BEGINS {
                first = tables::seq_of(&oldest)?.0;
            }
            let gone: proto::AuditRow = row::decode(&oldest, &value)?;
            let of = tables::audit_of(part.table, &gone.by);
            kv.delete(&of_account(&of, tables::seq_of(&oldest)?));
            kv.delete(&oldest);
        }
        rows -= 1;
    }
    row::put(kv, part.count, &proto::AuditCountRow { rows, first });
    Ok(())
}

/// Moves the entries of a domain to its other name.
pub(super) fn rename_domain(kv: &mut dyn Kv, from: &Domain, into: &Domain) -> Result<(), KvError> {
    for table in [tables::AUDIT, tables::SIGN_INS] {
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

fn of_account(of: &[u8], seq: Seq) -> Vec<u8> {
    [of, &seq.0.to_be_bytes()].concat()
}
