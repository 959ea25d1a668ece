//! Applies DMARC to the domains in the From fields. A message with several gets the worst of their results, because a
//! mail program may show any of them (RFC 7489 section 6.6.1).

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_mail::Domain;
use holdfast_mail::auth::dmarc::{Method, Policy};
use holdfast_mail::auth::dns::DnsFailed;
use holdfast_mail::auth::spf::Verdict;
use holdfast_mail::content::header_fields;
use holdfast_net::dns::Resolver;
use tokio::time::timeout;

use super::signatures::{Signature, WEAK};
use super::{Rejection, TIME_MAX, name};

/// Domains whose policies are looked up. Further ones are undecided, and are treated as `p=reject`.
const AUTHORS_MAX: usize = 8;

pub(super) struct Authors {
    policies: Vec<(Domain, Result<Option<Policy>, DnsFailed>)>,
    beyond_limit: Option<Domain>,
}

/// What SPF and DKIM have found.
pub(super) struct Proofs<'a> {
    pub(super) spf: Option<(&'a Domain, Verdict)>,
    pub(super) signatures: &'a [Signature],
    /// The signers of signatures that may be valid, and that this node could not verify.
    pub(super) unverified: &'a [Domain],
}

/// Sorted from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Pass,
    NoPolicy,
    /// A signature verifies, but is too weak for this node. Other servers accept it.
    Weak,
    DnsFailed,
    Undecided,
    Fail,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Judged {
    is_rejected: bool,
    /// The message does not pass a policy of `reject` or `quarantine`.
    pub(super) fails_enforcement: bool,
    outcome: Outcome,
    /// The message passes such a policy, but not without SPF.
    pub(super) relies_on_spf: bool,
    pub(super) author: Option<Domain>,
}

impl Authors {
    /// `addresses` are those that the parser has found in `header`.
    pub(super) async fn discover(resolver: &Resolver, addresses: &[String], header: &[u8]) -> Self {
        let mut domains = domains(addresses, header).into_iter();
        let each = domains.by_ref().take(AUTHORS_MAX).map(async |domain| {
            let policy = timeout(TIME_MAX, Policy::discover(resolver, &domain)).await;
            (domain, policy.unwrap_or(Err(DnsFailed)))
        });
        let policies = join_all(each);
        Self {
            policies: policies.await,
            beyond_limit: domains.next(),
        }
    }

    pub(super) fn judge(self, proofs: &Proofs<'_>) -> Judged {
        let judged = self.policies.into_iter().map(|(author, policy)| {
            let outcome = match &policy {
                Ok(Some(policy)) => proofs.outcome(policy),
                Ok(None) => Outcome::NoPolicy,
                Err(DnsFailed) => Outcome::DnsFailed,
            };
            let policy = policy.ok().flatten();
            let forwarded = Proofs {
                spf: None,
                ..*proofs
            };
            let fails_forwarded = |policy: &Policy| {
                policy.is_enforcing() && forwarded.outcome(policy) == Outcome::Fail
            };
            let relies_on_spf =
                outcome == Outcome::Pass && policy.as_ref().is_some_and(fails_forwarded);
            let failed = policy.filter(|_| outcome >= Outcome::Undecided);
            Judged {
                is_rejected: failed.as_ref().is_some_and(|policy| policy.rejects),
                fails_enforcement: failed.as_ref().is_some_and(Policy::is_enforcing),
                outcome,
                relies_on_spf,
                author: Some(author),
            }
        });
        let beyond_limit = self.beyond_limit.map(|author| Judged {
            is_rejected: true,
            fails_enforcement: true,
            outcome: Outcome::Undecided,
            relies_on_spf: false,
            author: Some(author),
        });
        judged.chain(beyond_limit).max().unwrap_or(Judged {
            is_rejected: false,
            fails_enforcement: false,
            outcome: Outcome::NoPolicy,
            relies_on_spf: false,
            author: None,
        })
    }
}

impl Proofs<'_> {
    fn outcome(&self, policy: &Policy) -> Outcome {
        let spf = |wanted| {
            let aligns =
                |(domain, verdict)| verdict == wanted && policy.aligns(Method::Spf, domain);
            self.spf.is_some_and(aligns)
        };
        let aligns = |signer: &Domain| policy.aligns(Method::Dkim, signer);
        let dkim = |wanted| {
            let mut all = self.signatures.iter();
            all.any(|it| it.word == wanted && it.signer.as_ref().is_some_and(aligns))
        };
        if spf(Verdict::Pass) || dkim("pass") {
            Outcome::Pass
        } else if dkim(WEAK) {
            Outcome::Weak
        } else if spf(Verdict::TempError) || dkim("temperror") {
            Outcome::DnsFailed
        } else if self.unverified.iter().any(aligns) {
            Outcome::Undecided
        } else {
            Outcome::Fail
        }
    }
}

impl Judged {
    /// The result's name in an `Authentication-Results` field.
    pub(super) fn word(&self) -> &'static str {
        match self.outcome {
            Outcome::Pass => "pass",
            Outcome::NoPolicy => "none",
            Outcome::Weak | Outcome::Undecided => "permerror",
            Outcome::DnsFailed => "temperror",
            Outcome::Fail => "fail",
        }
    }

    pub(super) fn is_undecided(&self) -> bool {
        self.outcome == Outcome::Undecided
    }

    pub(super) fn rejection(self) -> Option<Rejection> {
        let author = self.author.filter(|_| self.is_rejected)?;
        Some(match self.outcome {
            Outcome::Undecided => Rejection::Unverified(author),
            _ => Rejection::Forged(author),
        })
    }
}

/// The domains of the addresses. If a broken field has no address, a person still reads one in its text.
fn domains(addresses: &[String], header: &[u8]) -> BTreeSet<Domain> {
    let ends = addresses
        .iter()
        .filter_map(|it| Some(it.rsplit_once('@')?.1));
    let mut domains: BTreeSet<Domain> = ends.filter_map(leading_name).collect();
    if domains.is_empty() {
        for field in header_fields::named(header, "From") {
            let text = String::from_utf8_lossy(field);
            domains.extend(text.split('@').skip(1).filter_map(leading_name));
        }
    }
    domains
}

fn leading_name(text: &str) -> Option<Domain> {
    let is_of_a_name = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    let text = text.trim_start();
    let whole = name(text.trim_end_matches('.'));
    whole.or_else(|| {
        name(
            text.split(|c| !is_of_a_name(c))
                .next()?
                .trim_end_matches('.'),
        )
    })
}
