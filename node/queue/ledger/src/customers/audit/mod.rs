//! The audit: who did what, when and from where.
//!
//! An entry has a sentence for people and an [`Act`], the type of action, for code, so rewording changes no decision.

pub(crate) mod apply;
pub(crate) mod queries;

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::audit_act::Kind;

use crate::account::AccountChange;
use crate::wire::field::Field;
use crate::{Command, Disposal, migration};

/// What an entry of the audit records, as far as any code depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Shows a later erasure that the cluster has accepted mail for the entry's domain.
    PrimarySet,
    /// A later erasure keeps this entry.
    DomainErased,
    Disposed(Disposal),
    /// The entry is erased with this account.
    Account {
        name: String,
        change: AccountAct,
    },
    Other,
}

/// What an entry of the audit says about an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountAct {
    SignedIn,
    SignInFailed,
    /// The account was given exactly this one domain, so it is erased with the domain.
    GotOnlyDomain(String),
    /// The account was given several domains, or none.
    GotDomains,
    Other,
}

impl Act {
    fn from_command(command: &Command) -> Self {
        let got = |domains: &[Domain]| match domains {
            [only] => AccountAct::GotOnlyDomain(only.to_string()),
            _ => AccountAct::GotDomains,
        };
        let (name, change) = match command {
            Command::SetDomain { .. } | Command::SetPrimary { .. } => return Self::PrimarySet,
            Command::EraseDomain { .. } => return Self::DomainErased,
            Command::Dispose { how, .. } => return Self::Disposed(*how),
            Command::OfAccount { name, change } => match change {
                AccountChange::Add { domains, .. } | AccountChange::Domains(domains) => {
                    (name, got(domains))
                }
                AccountChange::SignIn { good: false, .. } | AccountChange::Code { step: 0, .. } => {
                    (name, AccountAct::SignInFailed)
                }
                AccountChange::SignIn { .. } | AccountChange::Code { .. } => {
                    (name, AccountAct::SignedIn)
                }
                _ => (name, AccountAct::Other),
            },
            Command::JoinDomain { domain, name, .. } => (name, got(std::slice::from_ref(domain))),
            Command::UseSignInLink { account, .. } => (account, AccountAct::SignedIn),
            Command::UseAccountSignIn { name, .. } => (name, AccountAct::SignedIn),
            Command::MakeSignInLink { account } => (account, AccountAct::Other),
            Command::AddOperator { name, .. }
            | Command::SetMayAct { name, .. }
            | Command::LinkAccount { name, .. }
            | Command::UnlinkAccount { name, .. }
            | Command::ProposeResetAddress { name, .. }
            | Command::ConfirmResetAddress { name, .. }
            | Command::RemoveResetAddress { name, .. }
            | Command::ResetPassword { name, .. }
            | Command::ChangeOwnPassword { name, .. } => (name, AccountAct::Other),
            _ => return Self::Other,
        };
        let name = name.clone();
        Self::Account { name, change }
    }

    pub(crate) fn of_row(row: &proto::AuditRow) -> Self {
        let Some(act) = &row.act else {
            return migration::customers::audit::act_of_untyped(row);
        };
        let change = match act.kind() {
            Kind::Other => return Self::Other,
            Kind::PrimarySet => return Self::PrimarySet,
            Kind::DomainErased => return Self::DomainErased,
            Kind::Disposed => return Self::of_disposal(act.disposal),
            Kind::AccountChanged => AccountAct::Other,
            Kind::SignedIn => AccountAct::SignedIn,
            Kind::SignInFailed => AccountAct::SignInFailed,
            Kind::GotOnlyDomain => AccountAct::GotOnlyDomain(act.domain.clone()),
            Kind::GotDomains => AccountAct::GotDomains,
        };
        let name = act.account.clone();
        Self::Account { name, change }
    }

    fn of_disposal(number: i32) -> Self {
        Disposal::from_wire("disposal", number).map_or(Self::Other, Self::Disposed)
    }

    pub(crate) fn to_row(&self) -> proto::AuditAct {
        let mut row = proto::AuditAct::default();
        let kind = match self {
            Self::Other => Kind::Other,
            Self::PrimarySet => Kind::PrimarySet,
            Self::DomainErased => Kind::DomainErased,
            Self::Disposed(how) => {
                row.disposal = how.to_wire();
                Kind::Disposed
            }
            Self::Account { name, change } => {
                row.account.clone_from(name);
                match change {
                    AccountAct::Other => Kind::AccountChanged,
                    AccountAct::SignedIn => Kind::SignedIn,
                    AccountAct::SignInFailed => Kind::SignInFailed,
                    AccountAct::GotDomains => Kind::GotDomains,
                    AccountAct::GotOnlyDomain(domain) => {
                        row.domain.clone_from(domain);
                        Kind::GotOnlyDomain
                    }
                }
            }
        };
        row.set_kind(kind);
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_act_decides_whatever_the_sentence_says() {
        let domain = Domain::parse("example.org").unwrap();
        let of_ann = |change| Command::OfAccount {
            name: "ann@example.org".to_owned(),
            change,
        };
        let mut commands = vec![Command::Note, of_ann(AccountChange::Unlock)];
        commands
            .extend((0..3).map(|len| of_ann(AccountChange::Domains(vec![domain.clone(); len]))));
        for good in [true, false] {
            commands.push(of_ann(AccountChange::SignIn {
                good,
                step: 0,
                from: String::new(),
            }));
        }
        commands.push(Command::JoinDomain {
            domain: domain.clone(),
            name: "bob".to_owned(),
            secret_hash: [0; 32],
            password: String::new(),
        });
        commands.push(Command::EraseDomain { domain });
        let disposals = (1..=10).map(|number| Disposal::from_wire("", number).unwrap());
        let acts = commands.iter().map(Act::from_command);
        for act in acts.chain(disposals.map(Act::Disposed)) {
            let reworded = proto::AuditRow {
                what: "account eve: signed in".to_owned(),
                act: Some(act.to_row()),
                ..proto::AuditRow::default()
            };
            assert_eq!(Act::of_row(&reworded), act);
        }
    }
}
