//! Uploads of a domain's people, with the version and the names that let them take effect.

use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::inbox::Entry;
use holdfast_ledger::{Command, query};
use holdfast_mail::{MessageId, Timestamp};

use super::command::domain;
use super::{Log, START};
use crate::choices::Choices;

pub(super) const ACCOUNT: &str = "ann";

pub(super) fn command(choices: &mut Choices<'_>, log: &Log) -> Command {
    let kind = choices.below(8);
    let domain = domain(choices);
    let version = query::people_version(&log.kv, &domain).expect("rows");
    let import = MessageId::new(Timestamp(START), version.into());
    match kind {
        0 => Command::OfAccount {
            name: ACCOUNT.to_owned(),
            change: AccountChange::Add {
                password: "hash".to_owned(),
                domains: vec![domain],
            },
        },
        1 => Command::SwitchInboxes { domain, on: true },
        2 | 3 => Command::StagePeople {
            domain,
            import,
            version,
            entries: (0..=choices.below(2)).map(|_| entry(choices)).collect(),
        },
        4..=6 => Command::ImportPeople {
            domain,
            import,
            account: ACCOUNT.to_owned(),
            version,
            source: 0,
            people: choices.below(3),
            clear: choices.flag(),
            added: 0,
            removed: 0,
        },
        _ => Command::SettlePeople {
            domain,
            discard: choices.flag(),
        },
    }
}

fn entry(choices: &mut Choices<'_>) -> Entry {
    let alias = ["info", "joe", "ann@b.example"][choices.below(3) as usize];
    Entry {
        name: ["ann", "joe", "small"][choices.below(3) as usize].to_owned(),
        aliases: Vec::from_iter(choices.flag().then(|| alias.to_owned())),
        private: ["", "ann@home.example"][choices.below(2) as usize].to_owned(),
        is_disabled: choices.below(4) == 1,
        is_removed: choices.below(4) == 1,
        confirms_private: choices.flag(),
        ..Entry::default()
    }
}
