//! Acme: the certificate that is ordered for all nodes.

use holdfast_proto::ledger as proto;

use super::{ACME_NAMES_MAX, AcmeChange};
use crate::{Kv, KvError, Refusal, Reply, Tx, refuse, row, tables};

pub(crate) fn change(tx: &mut Tx<'_>, change: &AcmeChange) -> Result<Reply, KvError> {
    if !change.is_sound() {
        return refuse(Refusal::Malformed);
    }
    let known: Option<proto::AcmeRow> = row::get(tx.kv, tables::ACME)?;
    if let AcmeChange::Use(directory) = change {
        forget_challenges(tx.kv)?;

        let next_key = known.as_ref().and_then(|known| known.next_key.clone());
        let portal_names = known.as_ref().map(|known| known.portal_names.clone());
        let credentials = known
            .filter(|known| {
                known.directory.as_ref().is_some_and(|before| {
                    before.url == directory.url && before.contacts == directory.contacts
                })
            })
            .map_or_else(Default::default, |known| known.credentials);
        let row = proto::AcmeRow {
            directory: Some(directory.clone()),
            credentials,
            since_ms: tx.now.0,
            next_key,
            portal_names: portal_names.unwrap_or_default(),
            ..proto::AcmeRow::default()
        };
        row::put(tx.kv, tables::ACME, &row);
        return Ok(Reply::Done);
    }
    let Some(mut known) = known else {
        return refuse(Refusal::NoAcme);
    };
    let url = known.directory.as_ref().map(|it| it.url.as_str());
    match change {
        // Handled above, because there may be no row yet.
        AcmeChange::Use(_) => {}
        AcmeChange::Stop => forget_all(tx.kv)?,
        AcmeChange::Try { tries } => {
            if known.tries != *tries {
                return refuse(Refusal::TryAgain);
            }
            forget_challenges(tx.kv)?;
            known.tries = known.tries.saturating_add(1);
            known.tried_at_ms = tx.now.0;
            known.why = String::new();
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::Failed { why } => {
            forget_challenges(tx.kv)?;
            known.why.clone_from(why);
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::Account {
            directory,
            credentials,
        } => {
            if url != Some(directory) {
                return refuse(Refusal::NoAcme);
            }
            known.credentials = credentials.clone().into();
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::Answer {
            token,
            key_authorization,
        } => {
            let key = tables::acme_answer(token);
            let full =
                tx.kv.scan(tables::ACME_ANSWERS, &[], ACME_NAMES_MAX)?.len() == ACME_NAMES_MAX;
            if full && !row::exists(tx.kv, &key)? {
                return refuse(Refusal::Malformed);
            }
            let row = proto::AcmeAnswerRow {
                key_authorization: key_authorization.clone(),
            };
            row::put(tx.kv, &key, &row);
        }
        AcmeChange::Issued(issued) => {
            // Another directory was chosen in the meantime.
            if url != Some(&issued.directory) {
                return refuse(Refusal::NoAcme);
            }
            forget_challenges(tx.kv)?;
            let row = proto::AcmeIssuedRow {
                directory: issued.directory.clone(),
                chain: issued.chain.clone(),
                key: issued.key.clone(),
                names: issued.names.clone(),
                issued_at_ms: tx.now.0,
            };
            row::put(tx.kv, tables::ACME_ISSUED, &row);
            let mx_names = known.directory.iter().flat_map(|it| &it.mx_names);
            let mut optional = known.portal_names.iter().chain(mx_names);
            if optional.all(|it| issued.names.contains(it)) {
                known.left_out = None;
            }
            known.tries = 0;
            known.why = String::new();
            known.next_key = known.next_key.filter(|next| next.key != issued.key);
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::PortalNames(names) => {
            known.portal_names.clone_from(names);
            known.left_out = None;
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::LeftOut { why } => {
            forget_challenges(tx.kv)?;
            known.tries = 0;
            known.why = String::new();
            known.left_out = Some(proto::AcmeLeftOut {
                why: why.clone(),
                since_ms: known.left_out.map_or(tx.now.0, |it| it.since_ms),
            });
            row::put(tx.kv, tables::ACME, &known);
        }
        AcmeChange::NextKey(next) => {
            let announced = known.next_key.unwrap_or_else(|| next.to_proto());
            known.next_key = Some(proto::AcmeNextKey {
                use_at_ms: next.use_at.0,
                ..announced
            });
            row::put(tx.kv, tables::ACME, &known);
        }
    }
    Ok(Reply::Done)
}

/// Deletes the account, and the certificate with its key.
pub(crate) fn forget_all(kv: &mut dyn Kv) -> Result<(), KvError> {
    forget_challenges(kv)?;
    kv.delete(tables::ACME);
    kv.delete(tables::ACME_ISSUED);
    Ok(())
}

/// Forgets running and failed attempts, so that an order that is due begins at once.
pub(crate) fn forget_attempts(kv: &mut dyn Kv) -> Result<(), KvError> {
    if let Some(mut known) = row::get::<proto::AcmeRow>(kv, tables::ACME)? {
        known.tries = 0;
        known.why = String::new();
        row::put(kv, tables::ACME, &known);
    }
    forget_challenges(kv)
}

fn forget_challenges(kv: &mut dyn Kv) -> Result<(), KvError> {
    row::delete_all(kv, tables::ACME_ANSWERS)
}
