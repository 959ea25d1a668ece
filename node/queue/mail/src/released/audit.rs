//! Reads the sentences of audit entries that were written below feature level 8.
//!
//! An erasure decides by these results inside `apply`, so they must never change: replicas would differ.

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

/// The name of the account that the sentence is about, and what happened to it.
pub fn account(sentence: &str) -> Option<(String, AccountAct)> {
    let (name, change) = sentence.strip_prefix("account ")?.split_once(": ")?;
    let domains = ["added for [", "domains set to ["]
        .iter()
        .find_map(|start| change.strip_prefix(start)?.strip_suffix(']'));
    let act = match domains {
        Some(list) if list.is_empty() || list.contains(", ") => AccountAct::GotDomains,
        Some(only) => AccountAct::GotOnlyDomain(only.to_owned()),
        None if change == "signed in" => AccountAct::SignedIn,
        None if change == "failed to sign in" => AccountAct::SignInFailed,
        None => AccountAct::Other,
    };
    Some((name.to_owned(), act))
}

pub fn is_primary_set(sentence: &str) -> bool {
    sentence.starts_with("primary set to ")
}

pub fn is_erasure(sentence: &str) -> bool {
    sentence.starts_with("domain erased")
}

/// The number of the `Disposal` in `proto/ledger.proto`, for an entry about a manual change to mail.
pub fn disposal(sentence: &str) -> Option<i32> {
    let words = "requeue discard bounce hold release delete undelete redeliver dismiss purge";
    let mut numbered = (1..).zip(words.split(' '));
    numbered.find_map(|(number, word)| (word == sentence).then_some(number))
}
