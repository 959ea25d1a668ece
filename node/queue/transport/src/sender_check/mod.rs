//! Finds out whether the sender of a message is forged: SPF (RFC 7208), DKIM (RFC 6376) and DMARC (RFC 9989).
//!
//! The check is made here, because only this node sees the client's address. The results go with the envelope. The
//! proof (`evidence.rs`) decides who is notified (`node/queue/ledger/src/mail/fate.rs`), and the primary gets the
//! results as an `Authentication-Results` field.
//!
//! A DNS failure rejects no mail. Such a sender is checked again before it is notified.

mod authors;
mod body_hashes;
mod evidence;
mod key;
mod own_server;
mod signatures;

use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_mail::auth::spf::{self, Verdict};
use holdfast_mail::{Authentication, Domain, Envelope, Proof, ReversePath};
use holdfast_net::dns::Resolver;
use holdfast_system::compute::{Busy, Pool};
use tokio::time::{Instant, timeout};

use authors::{Authors, Proofs};
pub use body_hashes::BodyHashes;
use evidence::{Evidence, MethodResult, NOT_VERIFIED, is_same_or_parent};
use signatures::{Signature, Signatures};

/// How long the DNS may take for SPF, for the key of one signature, and for one DMARC policy. All are asked at once.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The look-up of the domain's own servers comes last. It gets this much time even if [`TIME_MAX`] is used up.
const OWN_SERVER_TIME_MIN: Duration = Duration::from_secs(1);

/// A header up to this length is checked by the session's own task, bytes. Nearly all mail has such a header, and its
/// check costs less than a switch to another thread.
const SHORT_HEADER_BYTES_MAX: usize = 32 << 10;

/// Checks longer headers. The queue is short, because the wait in it counts for [`TIME_MAX`].
static LONG_HEADERS: Pool = Pool::new(2, 32);

/// A message whose content is complete.
pub struct Arrived {
    /// This node's name, the `authserv-id` of the results.
    pub host: String,
    pub client: IpAddr,
    pub helo: String,
    pub reverse_path: ReversePath,
    /// The complete header section.
    pub header: Vec<u8>,
    pub body: BodyHashes,
    /// This node has changed the content, and so broken its signatures.
    pub is_repaired: bool,
}

pub struct SenderVerdict {
    pub authentication: Authentication,
    pub rejection: Option<Rejection>,
    /// The message does not pass a DMARC policy of `reject` or `quarantine`.
    pub fails_enforcing_dmarc: bool,
    /// What SPF and DKIM alone say about the envelope's sender, without the look-up of its domain's own servers.
    pub by_spf_or_dkim: Proof,
    /// The result of each method, for the metrics.
    pub results: [(&'static str, &'static str); 3],
}

/// The From domain's DMARC policy is `reject`, and the message does not pass.
pub enum Rejection {
    Forged(Domain),
    /// A signature that this node could not verify may authenticate the sender.
    Unverified(Domain),
}

pub fn check(resolver: &Resolver, arrived: Arrived) -> BoxFuture<'_, Result<SenderVerdict, Busy>> {
    Box::pin(async move {
        if arrived.header.len() <= SHORT_HEADER_BYTES_MAX {
            return Ok(examine(resolver, arrived).await);
        }
        let resolver = resolver.clone();
        let examined = async move { examine(&resolver, arrived).await };
        LONG_HEADERS.drive(examined).await
    })
}

async fn examine(resolver: &Resolver, arrived: Arrived) -> SenderVerdict {
    let Arrived {
        ref host,
        client,
        ref helo,
        ref reverse_path,
        ref header,
        body,
        is_repaired,
    } = arrived;
    let deadline = Instant::now() + TIME_MAX;
    let signatures = Signatures::parse(header);
    let helo = name(helo);
    // With the null sender, SPF checks the HELO name (RFC 7208 section 2.4).
    let (property, sender) = match reverse_path {
        ReversePath::Null => ("smtp.helo", helo.as_ref()),
        ReversePath::Mailbox(address) => ("smtp.mailfrom", address.domain()),
    };
    let sender = sender.filter(|domain| !domain.is_literal());
    let (spf, dkim, authors) = tokio::join!(
        check_spf(resolver, client, sender, helo.as_ref(), reverse_path),
        signatures.verify(resolver, body),
        Authors::discover(resolver, signatures.authors(), header),
    );
    let broken = dkim.iter().filter(|it| is_repaired && it.word != "pass");
    let broken = broken.filter_map(|it| it.signer.clone());
    let unverified: Vec<Domain> = signatures.left_out().chain(broken).collect();
    let dmarc = authors.judge(&Proofs {
        spf: sender.map(|sender| (sender, spf)),
        signatures: &dkim,
        unverified: &unverified,
    });
    let is_own = |signer| sender.is_some_and(|sender| is_same_or_parent(signer, sender));
    let is_incomplete = dmarc.is_undecided() || unverified.iter().any(is_own);
    let results = [
        host.to_owned(),
        result("spf", spf.word(), property, sender),
        dkim_results(&dkim, is_incomplete),
        result("dmarc", dmarc.word(), "header.from", dmarc.author.as_ref()),
    ]
    .join("; ");
    let mut evidence = Evidence::in_results(&results, sender);
    let by_spf_or_dkim = evidence.proof();
    // The null sender is never notified, so its proof is not worth more DNS queries.
    let domain = sender.filter(|_| *reverse_path != ReversePath::Null);
    if let Some(domain) = domain.filter(|_| evidence.proof() != Proof::Authenticated) {
        let deadline = deadline.max(Instant::now() + OWN_SERVER_TIME_MIN);
        evidence.own_server = own_server::ask(resolver, domain, client, deadline).await;
    }
    let words = dkim.iter().map(|signature| signature.word);
    // One good signature is enough.
    let dkim = words.min_by_key(|word| *word != "pass").unwrap_or("none");
    SenderVerdict {
        authentication: Authentication {
            proof: evidence.proof(),
            results,
            spam_status: None,
            relies_on_spf: dmarc.relies_on_spf,
        },
        results: [("spf", spf.word()), ("dkim", dkim), ("dmarc", dmarc.word())],
        fails_enforcing_dmarc: dmarc.fails_enforcement,
        by_spf_or_dkim,
        rejection: dmarc.rejection(),
    }
}

/// Checks the sender of an accepted message again. The DNS failed when the message came.
///
/// Signatures are not verified again. A signature whose key look-up failed counts neither for nor against.
pub fn check_again<'a>(resolver: &'a Resolver, envelope: &'a Envelope) -> BoxFuture<'a, Proof> {
    Box::pin(async move {
        let domain = match &envelope.reverse_path {
            ReversePath::Null => None,
            ReversePath::Mailbox(address) => address.domain().filter(|it| !it.is_literal()),
        };
        let client = envelope.client.parse().map(|it: IpAddr| it.to_canonical());
        let (Some(domain), Ok(client), Some(first)) = (domain, client, &envelope.authentication)
        else {
            return Proof::Unknown;
        };
        let mut evidence = Evidence::in_results(&first.results, Some(domain));
        if evidence.signature == MethodResult::DnsFailed {
            evidence.signature = MethodResult::Nothing;
        }
        // An answer from the day of the message is better than one from today.
        if evidence.spf == MethodResult::DnsFailed {
            let helo = name(&envelope.helo);
            let path = &envelope.reverse_path;
            let spf = check_spf(resolver, client, Some(domain), helo.as_ref(), path).await;
            evidence.spf = MethodResult::of_spf(spf.word());
        }
        if evidence.proof() != Proof::Authenticated {
            let deadline = Instant::now() + TIME_MAX;
            evidence.own_server = own_server::ask(resolver, domain, client, deadline).await;
        }
        evidence.proof()
    })
}

async fn check_spf(
    resolver: &Resolver,
    client: IpAddr,
    domain: Option<&Domain>,
    helo: Option<&Domain>,
    reverse_path: &ReversePath,
) -> Verdict {
    let sender = spf::Sender {
        client,
        local_part: match reverse_path {
            ReversePath::Null => "",
            ReversePath::Mailbox(address) => address.local(),
        },
        domain: domain.map_or("", Domain::as_str),
        helo: helo.map_or("unknown", Domain::as_str),
    };
    let checked = timeout(TIME_MAX, spf::check(resolver, sender)).await;
    checked.unwrap_or(Verdict::TempError)
}

/// The text as a domain name, which is safe in a header field.
fn name(text: &str) -> Option<Domain> {
    let domain = Domain::parse(text).ok()?;
    (!domain.is_literal()).then_some(domain)
}

/// The results of all signatures. `is_incomplete`: others may be of the sender's domain, and were not verified.
fn dkim_results(dkim: &[Signature], is_incomplete: bool) -> String {
    let of = |it: &Signature| result("dkim", it.word, "header.d", it.signer.as_ref());
    let mut all: Vec<String> = dkim.iter().map(of).collect();
    all.extend(is_incomplete.then(|| NOT_VERIFIED.to_owned()));
    if all.is_empty() {
        return "dkim=none".to_owned();
    }
    all.join("; ")
}

/// One result, as RFC 8601 section 2.2 writes it.
fn result(method: &str, word: &str, property: &str, value: Option<&Domain>) -> String {
    match value {
        Some(value) => format!("{method}={word} {property}={value}"),
        None => format!("{method}={word}"),
    }
}
