//! Verifies the DKIM signatures of a message. The sender chooses their number and their size.
//!
//! For each name in a signature's `h=`, the library searches all fields of the header. Both are limited here, so that a
//! message costs 16 million comparisons of bytes at most.

use std::sync::LazyLock;

use futures::future::join_all;
use holdfast_mail::{Domain, mutant};
use holdfast_net::dns::Resolver;
use mail_auth::crypto::Algorithm;
use mail_auth::dkim::{self, Canonicalization, DkimError};
use mail_auth::hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts};
use mail_auth::{AuthenticatedMessage, DkimResult, MessageAuthenticator, Parameters};

use super::body_hashes::{Body, BodyHashes};
use super::key::Key;
use super::name;

/// It has no name servers. Keys come from [`Key`], and nobody is asked for report addresses or third-party signers.
static VERIFIER: LazyLock<MessageAuthenticator> = LazyLock::new(|| {
    let nowhere = ResolverConfig::from_parts(None, Vec::new(), Vec::new());
    let mut options = ResolverOpts::default();
    options.use_hosts_file = ResolveHosts::Never;
    MessageAuthenticator::new(nowhere, options)
        .expect("this client reads no file and opens no socket")
});

/// A strict parser drops signatures with `l=`.
pub(super) const IS_STRICT: bool = false;

/// RFC 8301 section 3.2: signatures with a shorter key are not valid. A signature is as long as its key.
const RSA_BITS_MIN: usize = 1024;

/// Signatures of one message that are verified, the newest ones. Each costs DNS queries and CPU time.
const SIGNATURES_MAX: usize = 8;

/// The names in `h=` with their colons, bytes. Exim's long default has about 450.
const SIGNED_NAMES_BYTES_MAX: usize = 2048;

/// The library's own limit for the names in `h=`.
const SIGNED_NAMES_MAX: usize = 256;

/// In a header with more fields, no signature is verified.
const FIELDS_MAX: usize = 1000;

/// The result for a signature that verifies, but proves too little: it covers a part of the body (`l=`), or uses SHA-1
/// (RFC 8301 section 3.1).
pub(super) const WEAK: &str = "policy";

pub(super) struct Signature {
    pub(super) signer: Option<Domain>,
    /// The result's name in an `Authentication-Results` field.
    pub(super) word: &'static str,
}

pub(super) struct Signatures<'a> {
    message: AuthenticatedMessage<'a>,
    /// Those that are verified, each with its place among the message's signatures.
    chosen: Vec<(usize, dkim::Signature)>,
    /// The signers of the signatures that exceed a limit, and are not verified.
    left_out: Vec<Domain>,
}

impl<'a> Signatures<'a> {
    pub(super) fn parse(header: &'a [u8]) -> Self {
        let message =
            AuthenticatedMessage::parse_with_opts(header, None, IS_STRICT).unwrap_or_default();
        let is_cheap = |signature: &dkim::Signature| {
            let names: usize = signature.h.iter().map(|name| name.len() + 1).sum();
            names <= SIGNED_NAMES_BYTES_MAX && message.headers().len() <= FIELDS_MAX
        };
        let chosen: Vec<_> = (message.dkim_signatures().iter().enumerate())
            .filter(|(_, field)| is_cheap(&field.header) || mutant("dkim-has-no-limit"))
            .take(SIGNATURES_MAX)
            .map(|(place, field)| (place, field.header.clone()))
            .collect();
        // The library lists only the first signatures, and cannot read one with very many names. Other malformed ones
        // count as none.
        let is_left_out = |value: &&[u8]| match dkim::Signature::parse(value) {
            Ok(signature) => chosen.iter().all(|(_, it)| *it != signature),
            Err(_) => value.split(|byte| *byte == b':').count() > SIGNED_NAMES_MAX,
        };
        let left_out = (message.headers().iter())
            .filter(|(name, _)| name.trim_ascii().eq_ignore_ascii_case(b"DKIM-Signature"))
            .map(|(_, value)| *value)
            .filter(is_left_out)
            .filter_map(signer)
            .collect();
        Self {
            message,
            chosen,
            left_out,
        }
    }

    pub(super) fn need(&self, form: Canonicalization) -> bool {
        self.chosen
            .iter()
            .any(|(_, signature)| signature.cb == form)
    }

    /// The addresses in the From fields.
    pub(super) fn authors(&self) -> &[String] {
        self.message.from_addresses()
    }

    pub(super) fn left_out(&self) -> impl Iterator<Item = Domain> {
        self.left_out.iter().cloned()
    }

    /// Each signature has its own time limit, so that a slow look-up of one key fails no other signature.
    pub(super) async fn verify(&self, resolver: &Resolver, body: BodyHashes) -> Vec<Signature> {
        let bodies = body.finish();
        let each = self.chosen.iter().map(async |(place, signature)| {
            let body = bodies.iter().find(|it| it.form == signature.cb)?;
            Some(Signature {
                signer: name(&signature.d),
                word: verify_one(resolver, *place, signature, body).await?,
            })
        });
        join_all(each).await.into_iter().flatten().collect()
    }
}

/// The tag `d=` in the value of a signature's field.
fn signer(value: &[u8]) -> Option<Domain> {
    let text = String::from_utf8_lossy(value);
    let mut tags = text.split(';').filter_map(|tag| tag.split_once('='));
    name(tags.find(|(tag, _)| tag.trim() == "d")?.1.trim())
}

/// `None`: the key is too short, so the signature is ignored.
async fn verify_one(
    resolver: &Resolver,
    place: usize,
    signature: &dkim::Signature,
    body: &Body,
) -> Option<&'static str> {
    let mut message = body.message.message();
    let mut places = 0..;
    // The library wants an error for each signature that it is to skip. Any will do.
    message.retain_dkim_signatures(|_| {
        (places.next() == Some(place)).ok_or(DkimError::UnsupportedVersion)
    });
    // With a wrong body hash, the signature fails before its key is needed.
    let mut result = result_with(&Key::unknown(), &message).await?;
    if matches!(result, DkimResult::TempError(_)) {
        result = result_with(&Key::look_up(resolver, signature).await, &message).await?;
    }
    let is_partial = (1..body.len).contains(&signature.l);
    let is_rsa = matches!(signature.a, Algorithm::RsaSha1 | Algorithm::RsaSha256);
    Some(match result {
        DkimResult::Pass if is_partial || signature.a == Algorithm::RsaSha1 => WEAK,
        DkimResult::Pass => "pass",
        DkimResult::Fail(_) if is_rsa && signature.b.len() * 8 < RSA_BITS_MIN => return None,
        DkimResult::Fail(_) => "fail",
        DkimResult::Neutral(_) => "neutral",
        DkimResult::PermError(_) => "permerror",
        DkimResult::TempError(_) => "temperror",
        DkimResult::None => "none",
    })
}

/// The result of the only signature that is left in `message`.
async fn result_with(key: &Key, message: &AuthenticatedMessage<'_>) -> Option<DkimResult> {
    let outputs = VERIFIER
        .verify_dkim(Parameters::new(message).with_cache(key))
        .await;
    let output = outputs.iter().find(|it| it.signature().is_some())?;
    // A valid signature proves its own domain, even if the look-up for a third party (RFC 6541) has failed.
    Some(if output.is_atps() {
        DkimResult::Pass
    } else {
        output.result().clone()
    })
}
