//! Finds out whether the sender of a message is forged: SPF (RFC 7208), DKIM (RFC 6376) and DMARC (RFC 9989).
//!
//! The check is made here, because only this node sees the client's address. The results go with the envelope. The
//! proof (`evidence.rs`) decides who is notified (`node/ledger/src/fate.rs`), and the primary gets the results as an
//! `Authentication-Results` field.
//!
//! Nothing is refused because of a DNS that does not answer. Such a sender is checked again before it is notified.

mod evidence;
mod own_server;
mod signatures;

use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::canonical_body::{CanonicalBody, Form};
use holdfast_mail::{Authentication, Domain, Envelope, Proof, ReversePath};
use holdfast_net::dns::Resolver;
use holdfast_system::compute::{Busy, Pool};
use mail_auth::common::cache::NoCache;
use mail_auth::common::crypto::{HashAlgorithm, HashContext, HashImpl, Sha256};
use mail_auth::common::headers::Writer;
use mail_auth::common::verify::{DomainKey, VerifySignature};
use mail_auth::dkim::Canonicalization;
use mail_auth::dmarc::Policy;
use mail_auth::dmarc::verify::DmarcParameters;
use mail_auth::spf::verify::SpfParameters;
use mail_auth::{
    AuthenticatedMessage, DkimOutput, DkimResult, DmarcResult, DnsError, Error,
    MessageAuthenticator, Parameters, SpfOutput, SpfResult, Txt,
};
use tokio::time::{Instant, timeout_at};

use evidence::{Evidence, NOT_VERIFIED, Says, answers_for};
use signatures::parse;

/// How long the DNS may take for one message.
const TIME_MAX: Duration = Duration::from_secs(5);

/// A header up to this length is checked by the session's own task, octets. Nearly all mail has such a header, and its
/// check costs less than the change to another thread and back.
const SHORT_HEADER_OCTETS_MAX: usize = 32 << 10;

/// Checks longer headers. The queue is short, because the wait in it counts for [`TIME_MAX`].
static LONG_HEADERS: Pool = Pool::new(2, 32);

/// RFC 8301 section 3.2: signatures with a shorter key are not valid.
const RSA_BITS_MIN: usize = 1024;

/// A message whose content is complete.
pub(super) struct Arrived {
    /// The name of this host, under which the results stand.
    pub(super) host: String,
    pub(super) client: IpAddr,
    pub(super) helo: String,
    pub(super) reverse_path: ReversePath,
    /// The complete header section.
    pub(super) header: Vec<u8>,
    pub(super) body: BodyHashes,
}

pub(super) struct Checked {
    pub(super) authentication: Authentication,
    pub(super) rejection: Option<Rejection>,
    /// The result of each method, for the metrics.
    pub(super) results: [(&'static str, &'static str); 3],
}

/// The owner of the domain in the From field asks to reject mail that is not proven, and this message is not.
pub(super) enum Rejection {
    Forged(Domain),
    /// A signature that was left out may prove it.
    Unverified(Domain),
}

/// The hashes of a body that the signatures of its message need. They are computed while the body arrives, so that
/// it is never in memory.
#[derive(Default)]
pub(super) struct BodyHashes(Vec<BodyHash>);

struct BodyHash {
    form: Canonicalization,
    body: CanonicalBody,
    hash: <Sha256 as HashImpl>::Context,
}

impl BodyHashes {
    pub(super) fn for_signatures_in(header: &[u8]) -> Self {
        let forms = [
            (Canonicalization::Simple, Form::Simple),
            (Canonicalization::Relaxed, Form::Relaxed),
        ];
        let (message, _) = parse(header);
        let is_needed = |form: Canonicalization| {
            let mut signatures = message.dkim_headers.iter();
            signatures.any(|signature| signature.header.cb == form)
        };
        let needed = forms.into_iter().filter(|(form, _)| is_needed(*form));
        let hash = |(form, body)| BodyHash {
            form,
            body: CanonicalBody::new(body),
            hash: Sha256::hasher(),
        };
        Self(needed.map(hash).collect())
    }

    /// Reads the next piece of the body.
    pub(super) fn read(&mut self, piece: &[u8]) {
        for BodyHash { body, hash, .. } in &mut self.0 {
            body.read(piece, |part| hash.write(part));
        }
    }

    /// Gives the hashes to a message that was parsed without its body.
    fn give_to(self, message: &mut AuthenticatedMessage<'_>) {
        for BodyHash {
            form,
            body,
            mut hash,
        } in self.0
        {
            body.finish(|part| hash.write(part));
            let hash = hash.complete();
            for (of, algorithm, _, known) in &mut message.body_hashes {
                if *of == form && *algorithm == HashAlgorithm::Sha256 {
                    *known = hash.as_ref().to_vec();
                }
            }
        }
    }
}

pub(super) async fn check(resolver: &Resolver, arrived: Arrived) -> Result<Checked, Busy> {
    if arrived.header.len() <= SHORT_HEADER_OCTETS_MAX {
        return Ok(examine(resolver, arrived).await);
    }
    let resolver = resolver.clone();
    let examined = async move { examine(&resolver, arrived).await };
    LONG_HEADERS.drive(examined).await
}

async fn examine(resolver: &Resolver, arrived: Arrived) -> Checked {
    let Arrived {
        ref host,
        client,
        ref helo,
        ref reverse_path,
        ref header,
        body,
    } = arrived;
    let deadline = Instant::now() + TIME_MAX;
    let authenticator = MessageAuthenticator(resolver.client());
    let (mut message, left_out) = parse(header);
    body.give_to(&mut message);
    let message = message;

    let helo = name(helo);
    // Notifications have no sender, so the host that sends them counts (RFC 7208 section 2.4).
    let (property, sender) = match reverse_path {
        ReversePath::Null => ("smtp.helo", helo.as_ref()),
        ReversePath::Mailbox(address) => ("smtp.mailfrom", address.domain()),
    };
    let sender = sender.filter(|domain| !domain.is_literal());
    let sender_text = sender.map_or("", Domain::as_str);
    let asked = spf_question(client, sender, helo.as_ref(), host, reverse_path);
    let (spf, dkim) = tokio::join!(
        timeout_at(deadline, authenticator.check_host(Parameters::new(asked))),
        timeout_at(deadline, verify(&authenticator, &message)),
    );
    let spf = spf.unwrap_or_else(|_| {
        SpfOutput::new(sender_text.to_owned()).with_result(SpfResult::TempError)
    });
    let dkim = dkim.unwrap_or_else(|_| not_verified(&message));
    let asked = DmarcParameters::new(&message, &dkim, sender_text, &spf);
    let dmarc = timeout_at(deadline, authenticator.verify_dmarc(asked)).await;
    let dmarc = dmarc.ok();
    let dmarc_result = dmarc.as_ref().map(|dmarc| dmarc.result());
    let from = dmarc.as_ref().and_then(|dmarc| name(dmarc.domain()));
    let published = dmarc.as_ref().map_or(Policy::None, |dmarc| dmarc.policy());

    let left_out: Vec<Domain> = left_out.iter().filter_map(|signer| name(signer)).collect();
    let is_own = |signer| sender.is_some_and(|sender| answers_for(signer, sender));
    let is_authors = |signer| from.as_ref().is_some_and(|from| may_align(signer, from));
    let has_failed = matches!(dmarc_result, Some(DmarcResult::Fail(_)));
    let is_undecided = has_failed && left_out.iter().any(is_authors);
    let is_incomplete = is_undecided || left_out.iter().any(is_own);
    let (dmarc, rejection): (_, fn(Domain) -> Rejection) = match is_undecided {
        true => ("permerror", Rejection::Unverified),
        false => (dmarc_word(dmarc_result.as_ref()), Rejection::Forged),
    };
    let is_rejected = has_failed && published == Policy::Reject;

    let spf = spf_word(spf.result());
    let results = [
        host.to_owned(),
        result("spf", spf, property, sender),
        signatures(&dkim, is_incomplete),
        result("dmarc", dmarc, "header.from", from.as_ref()),
    ]
    .join("; ");
    let mut evidence = Evidence::in_results(&results, sender);
    // The null sender is never notified, so its proof is not worth more questions.
    let domain = sender.filter(|_| *reverse_path != ReversePath::Null);
    if let Some(domain) = domain.filter(|_| evidence.proof() != Proof::Proven) {
        evidence.own_server = own_server::ask(resolver, domain, client, deadline).await;
    }
    let words = dkim.iter().map(|output| dkim_word(output.result()));
    // One good signature is enough.
    let dkim = words.min_by_key(|word| *word != "pass").unwrap_or("none");
    Checked {
        authentication: Authentication {
            proof: evidence.proof(),
            results,
            spam_status: None,
        },
        rejection: from.filter(|_| is_rejected).map(rejection),
        results: [("spf", spf), ("dkim", dkim), ("dmarc", dmarc)],
    }
}

/// Checks the sender of an accepted message again. The DNS failed when the message came. `host` is this node's name.
///
/// Signatures are not verified again. One whose key did not come proves nothing either way.
pub(crate) async fn check_again(resolver: &Resolver, host: &str, envelope: &Envelope) -> Proof {
    let domain = match &envelope.reverse_path {
        ReversePath::Null => None,
        ReversePath::Mailbox(address) => address.domain().filter(|it| !it.is_literal()),
    };
    let client = envelope.client.parse().map(|it: IpAddr| it.to_canonical());
    let (Some(domain), Ok(client), Some(first)) = (domain, client, &envelope.authentication) else {
        return Proof::Unknown;
    };
    let mut evidence = Evidence::in_results(&first.results, Some(domain));
    if evidence.signature == Says::DnsFailed {
        evidence.signature = Says::Nothing;
    }
    // An answer from the day of the message is better than one from today.
    if evidence.spf == Says::DnsFailed {
        let (helo, path) = (name(&envelope.helo), &envelope.reverse_path);
        let asked = spf_question(client, Some(domain), helo.as_ref(), host, path);
        let authenticator = MessageAuthenticator(resolver.client());
        let asked = authenticator.check_host(Parameters::new(asked));
        if let Ok(spf) = timeout_at(Instant::now() + TIME_MAX, asked).await {
            evidence.spf = Says::of_spf(spf_word(spf.result()));
        }
    }
    if evidence.proof() != Proof::Proven {
        let deadline = Instant::now() + TIME_MAX;
        evidence.own_server = own_server::ask(resolver, domain, client, deadline).await;
    }
    evidence.proof()
}

fn spf_question<'x>(
    client: IpAddr,
    sender: Option<&'x Domain>,
    helo: Option<&'x Domain>,
    host: &'x str,
    reverse_path: &'x ReversePath,
) -> SpfParameters<'x> {
    let sender = sender.map_or("", Domain::as_str);
    let helo = helo.map_or("unknown", Domain::as_str);
    SpfParameters::new(client, sender, helo, host, reverse_path.as_str())
}

async fn verify<'x>(
    authenticator: &MessageAuthenticator,
    message: &'x AuthenticatedMessage<'x>,
) -> Vec<DkimOutput<'x>> {
    let mut verified = Vec::new();
    for output in authenticator.verify_dkim(message).await {
        if !has_weak_key(authenticator, &output).await {
            verified.push(output);
        }
    }
    verified
}

/// Whether the key of a failed signature is too short. No signature passes with such a key, so it counts as none.
async fn has_weak_key(authenticator: &MessageAuthenticator, output: &DkimOutput<'_>) -> bool {
    let (DkimResult::Fail(_), Some(signature)) = (output.result(), output.signature()) else {
        return false;
    };
    // From the cache: it has just been used.
    let no_cache = None::<&NoCache<Box<str>, Txt>>;
    let key = authenticator.txt_lookup::<DomainKey>(signature.domain_key(), no_cache);
    // A key that cannot be read has no bits.
    key.await
        .is_ok_and(|key| (1..RSA_BITS_MIN).contains(&key.p.public_key_bits()))
}

/// For signatures whose keys did not come in time.
fn not_verified<'x>(message: &'x AuthenticatedMessage<'x>) -> Vec<DkimOutput<'x>> {
    let signatures = message.dkim_headers.iter();
    signatures
        .map(|signature| {
            let error = Error::Dns(DnsError::Resolver("no answer in time".to_owned()));
            DkimOutput::temp_err(error).with_signature(&signature.header)
        })
        .collect()
}

/// Whether DMARC may take a signature of `signer` for one of `from`. Such names have their last two labels in common.
fn may_align(signer: &Domain, from: &Domain) -> bool {
    let [signer, from] = [signer, from].map(|name| name.as_str().rsplit('.').take(2));
    signer.eq(from)
}

/// A name that may stand in a header field.
fn name(text: &str) -> Option<Domain> {
    let domain = Domain::parse(text).ok()?;
    (!domain.is_literal()).then_some(domain)
}

/// The results of all signatures. `is_incomplete`: others may be of the sender's domain, and were not verified.
fn signatures(dkim: &[DkimOutput<'_>], is_incomplete: bool) -> String {
    let of = |output: &DkimOutput<'_>| {
        let signer = output.signature().and_then(|signature| name(&signature.d));
        let word = dkim_word(output.result());
        result("dkim", word, "header.d", signer.as_ref())
    };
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

fn spf_word(result: SpfResult) -> &'static str {
    match result {
        SpfResult::Pass => "pass",
        SpfResult::Fail => "fail",
        SpfResult::SoftFail => "softfail",
        SpfResult::Neutral => "neutral",
        SpfResult::TempError => "temperror",
        SpfResult::PermError => "permerror",
        SpfResult::None => "none",
    }
}

fn dkim_word(result: &DkimResult) -> &'static str {
    match result {
        DkimResult::Pass => "pass",
        DkimResult::Neutral(_) => "neutral",
        DkimResult::Fail(_) => "fail",
        DkimResult::PermError(_) => "permerror",
        DkimResult::TempError(_) => "temperror",
        DkimResult::None => "none",
    }
}

/// `None`: the DNS did not answer in time.
fn dmarc_word(result: Option<&DmarcResult>) -> &'static str {
    match result {
        Some(DmarcResult::Pass) => "pass",
        Some(DmarcResult::Fail(_)) => "fail",
        Some(DmarcResult::PermError(_)) => "permerror",
        Some(DmarcResult::None) => "none",
        Some(DmarcResult::TempError(_)) | None => "temperror",
    }
}
