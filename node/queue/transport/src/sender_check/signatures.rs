//! Verifies the DKIM signatures of a message. The sender chooses their number and their size.
//!
//! For each name in a signature's `h=`, the library searches all fields of the header. Both are limited here, so that a
//! message costs 16 million comparisons of bytes at most.

use futures::future::join_all;
use holdfast_mail::{Domain, mutant};
use holdfast_net::dns::Resolver;
use mail_auth::common::crypto::Algorithm;
use mail_auth::common::headers::Header;
use mail_auth::{AuthenticatedMessage, DkimResult, MessageAuthenticator, Parameters, dkim};

use super::body_hashes::{BodyHash, BodyHashes, Kind, kind};
use super::key::Key;
use super::name;

/// Signatures of one message that are verified, the newest ones. Each costs DNS queries and CPU time.
const SIGNATURES_MAX: usize = 8;

/// The names in `h=` with their colons, bytes. Exim's long default has about 450.
const SIGNED_NAMES_BYTES_MAX: usize = 2048;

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
    /// The parsed header. Its signatures are moved to `chosen` and `left_out`.
    message: AuthenticatedMessage<'a>,
    chosen: Vec<Header<'a, dkim::Signature>>,
    /// The signers of the signatures that exceed a limit, and are not verified.
    left_out: Vec<String>,
}

impl<'a> Signatures<'a> {
    pub(super) fn parse(header: &'a [u8]) -> Self {
        // A strict parser drops signatures with `l=`.
        let is_strict = false;
        let mut message =
            AuthenticatedMessage::parse_with_opts(header, None, is_strict).unwrap_or_default();
        // Malformed signatures count as none.
        message.errors.clear();
        message.body_hashes.clear();
        message.dkim2_signatures.clear();
        message.dkim2_instances.clear();
        let (mut chosen, mut left_out) = (Vec::new(), Vec::new());
        for mut field in std::mem::take(&mut message.dkim_headers) {
            let signature = &mut field.header;
            let names: usize = signature.h.iter().map(|name| name.len() + 1).sum();
            let is_cheap = names <= SIGNED_NAMES_BYTES_MAX && message.headers.len() <= FIELDS_MAX;
            if chosen.len() < SIGNATURES_MAX && (is_cheap || mutant("dkim-has-no-limit")) {
                // Without this, the DNS would be asked where to send reports of failures, and none are sent.
                signature.r = false;
                // A signature proves only its own domain. Third-party signatures (RFC 6541) are not looked up.
                signature.atps = None;
                chosen.push(field);
            } else {
                left_out.push(field.header.d);
            }
        }
        Self {
            message,
            chosen,
            left_out,
        }
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = Kind> {
        self.chosen.iter().map(|field| kind(&field.header))
    }

    /// The addresses in the From fields.
    pub(super) fn authors(&self) -> &[String] {
        &self.message.from
    }

    pub(super) fn left_out(&self) -> impl Iterator<Item = Domain> {
        self.left_out.iter().filter_map(|signer| name(signer))
    }

    /// Each signature has its own time limit, so that a slow look-up of one key fails no other signature.
    pub(super) async fn verify(&self, resolver: &Resolver, body: BodyHashes) -> Vec<Signature> {
        let hashes = body.finish();
        let each = self.chosen.iter().map(async |field| {
            let hash = hashes.iter().find(|it| it.kind == kind(&field.header))?;
            Some(Signature {
                signer: name(&field.header.d),
                word: self.verify_one(resolver, field, hash).await?,
            })
        });
        join_all(each).await.into_iter().flatten().collect()
    }

    /// `None`: the key is too short, so the signature is ignored.
    async fn verify_one(
        &self,
        resolver: &Resolver,
        field: &Header<'a, dkim::Signature>,
        body: &BodyHash,
    ) -> Option<&'static str> {
        let signature = &field.header;
        let (form, algorithm, len) = body.kind;
        // With a wrong body hash, the signature fails before its key is needed.
        let key = if signature.bh == body.hash {
            Key::look_up(resolver, signature).await
        } else {
            Key::unknown()
        };
        let message = AuthenticatedMessage {
            dkim_headers: vec![field.clone()],
            body_hashes: vec![(form, algorithm, len, body.hash.clone())],
            ..self.message.clone()
        };
        let authenticator = MessageAuthenticator(resolver.idle_client());
        let with_key = Parameters::new(&message).with_txt_cache(&key);
        let outputs = authenticator.verify_dkim(with_key).await;
        Some(match outputs.first()?.result() {
            DkimResult::Pass if body.is_partial || signature.a == Algorithm::RsaSha1 => WEAK,
            DkimResult::Pass => "pass",
            DkimResult::Fail(_) if key.is_short() => return None,
            DkimResult::Fail(_) => "fail",
            DkimResult::Neutral(_) => "neutral",
            DkimResult::PermError(_) => "permerror",
            DkimResult::TempError(_) => "temperror",
            DkimResult::None => "none",
        })
    }
}
