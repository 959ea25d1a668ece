//! Decides whether a sender is authenticated, unknown or forged. `evidence.txt` has the cases.
//!
//! SPF and signatures are read from the results that the envelope keeps. So a later check, which has only the envelope,
//! weighs them as the first one did.

use holdfast_mail::{Domain, Proof};

use super::name;

/// The result for signatures that may be of the sender's domain, and that this node does not verify.
pub(super) const NOT_VERIFIED: &str = "dkim=policy";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MethodResult {
    Yes,
    No,
    Nothing,
    DnsFailed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence {
    /// Whether the domain's SPF record allows the client.
    pub(super) spf: MethodResult,
    /// Whether a signature of the domain verifies.
    pub(super) signature: MethodResult,
    /// Whether the client is a mail exchanger of the domain, or has its address.
    pub(super) own_server: MethodResult,
}

impl Evidence {
    /// What the value of an `Authentication-Results` field of this cluster says about `sender`.
    pub(super) fn in_results(results: &str, sender: Option<&Domain>) -> Self {
        let results: Vec<_> = results.split("; ").filter_map(Outcome::parse).collect();
        let spf = results.iter().find(|it| it.method == "spf");
        Self {
            spf: spf.map_or(MethodResult::Nothing, |it| MethodResult::of_spf(it.word)),
            signature: sender.map_or(MethodResult::No, |sender| signature(&results, sender)),
            own_server: MethodResult::Nothing,
        }
    }

    pub(super) fn proof(self) -> Proof {
        let all = [self.spf, self.signature, self.own_server];
        if all.contains(&MethodResult::Yes) {
            Proof::Authenticated
        } else if all.contains(&MethodResult::DnsFailed) {
            Proof::DnsFailed
        } else if self.spf == MethodResult::No && self.signature == MethodResult::No {
            Proof::Forged
        } else {
            Proof::Unknown
        }
    }
}

impl MethodResult {
    /// `word` is a result of RFC 7208 section 2.6.
    pub(super) fn of_spf(word: &str) -> Self {
        match word {
            "pass" => Self::Yes,
            "fail" => Self::No,
            "temperror" => Self::DnsFailed,
            _ => Self::Nothing,
        }
    }
}

/// One result: `dkim=pass header.d=a.example`.
struct Outcome<'a> {
    method: &'a str,
    word: &'a str,
    domain: Option<Domain>,
}

impl<'a> Outcome<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (result, property) = text.split_once(' ').unwrap_or((text, ""));
        let (method, word) = result.split_once('=')?;
        let domain = property.split_once('=').and_then(|(_, value)| name(value));
        Some(Self {
            method,
            word,
            domain,
        })
    }
}

fn signature(results: &[Outcome<'_>], sender: &Domain) -> MethodResult {
    let has = |method: &str, word: &str, fits: &dyn Fn(Option<&Domain>) -> bool| {
        let mut all = results.iter();
        all.any(|it| (it.method, it.word) == (method, word) && fits(it.domain.as_ref()))
    };
    let any = |_: Option<&Domain>| true;
    let own = |signer: Option<&Domain>| signer.is_some_and(|it| is_same_or_parent(it, sender));
    let below = |signer: Option<&Domain>| signer.is_some_and(|it| is_same_or_parent(sender, it));
    // The domain's DMARC record says whether signatures of related domains count.
    if has("dkim", "pass", &own) || has("dmarc", "pass", &|from| from == Some(sender)) {
        MethodResult::Yes
    } else if has("dkim", "policy", &any) {
        MethodResult::Nothing
    } else if has("dkim", "temperror", &own)
        || has("dkim", "temperror", &below)
        || has("dkim", "pass", &below) && has("dmarc", "temperror", &any)
    {
        MethodResult::DnsFailed
    } else {
        MethodResult::No
    }
}

/// Whether a signature of `signer` proves that mail comes from `domain`: for the domain itself and those below it.
pub(super) fn is_same_or_parent(signer: &Domain, domain: &Domain) -> bool {
    let below = domain.as_str().strip_suffix(signer.as_str());
    signer.as_str().contains('.') && below.is_some_and(|it| it.is_empty() || it.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_case_has_the_proof_that_it_is_labelled_with() {
        let lines = include_str!("evidence.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let columns: Vec<&str> = line.split('|').map(str::trim).collect();
            let [expected, sender, client, results] = columns[..] else {
                panic!("{line}");
            };
            let evidence = Evidence {
                own_server: match client {
                    "own" => MethodResult::Yes,
                    "other" => MethodResult::No,
                    "no answer" => MethodResult::DnsFailed,
                    _ => panic!("{line}"),
                },
                ..Evidence::in_results(&format!("mx.example; {results}"), name(sender).as_ref())
            };
            assert_eq!(format!("{:?}", evidence.proof()), expected, "{line}");
        }
    }
}
