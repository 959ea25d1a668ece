//! The commands with which a provider sets up customers.

use holdfast_ledger::{Brand, Command, OperatorToken, PolicyChange, Primary, Role, Source, Terms};

use super::command::domain;
use crate::choices::Choices;

pub(super) fn command(choices: &mut Choices<'_>) -> Command {
    match choices.below(9) {
        0..=2 => Command::PlaceOrder {
            domain: domain(choices),
            reference: word(choices),
            code: word(choices),
            terms: terms(choices),
            source: source(choices),
        },
        3 => Command::ChangeOrder {
            domain: domain(choices),
            code: word(choices),
            terms: terms(choices),
        },
        4 => Command::ProveOrder {
            domain: domain(choices),
            code: word(choices),
        },
        5 => Command::SetSource {
            domain: domain(choices),
            source: source(choices),
        },
        6 => Command::AddOperatorToken {
            token: OperatorToken {
                name: word(choices),
                id: vec![choices.below(2) as u8; 16].into(),
                secret_hash: vec![1; 32].into(),
                ..OperatorToken::default()
            },
        },
        7 => Command::AddOperator {
            name: word(choices),
            role: [Role::Viewer, Role::Operator][choices.below(2) as usize],
            password: word(choices),
            second_factor: word(choices).into_bytes(),
        },
        _ => Command::SetBrand {
            brand: Brand {
                name: word(choices),
                ..Brand::default()
            },
            logo: word(choices).into_bytes(),
        },
    }
}

fn word(choices: &mut Choices<'_>) -> String {
    ["ann", "small", ""][choices.below(3) as usize].to_owned()
}

fn terms(choices: &mut Choices<'_>) -> Terms {
    Terms {
        primary: Primary {
            host: "mail.example".to_owned(),
            port: 25,
        },
        by_mx: choices.flag(),
        policy: PolicyChange {
            lifetime_ms: choices.flag().then_some(60_000),
            ..PolicyChange::default()
        },
        plan: word(choices),
        extra_steps: choices.below(2) as u32,
    }
}

fn source(choices: &mut Choices<'_>) -> Option<Source> {
    choices.flag().then(|| Source {
        url: word(choices),
        every_ms: choices.below(3) * 60_000,
        ..Source::default()
    })
}
