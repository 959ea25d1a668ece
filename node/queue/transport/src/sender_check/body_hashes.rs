//! The hashes of a body that the signatures of its message need. They are computed while the body arrives, so that it
//! is never in memory.

use holdfast_mail::auth::canonical_body::{CanonicalBody, Form};
use mail_auth::common::crypto::{HashAlgorithm, HashContext, HashImpl, Sha1, Sha256};
use mail_auth::common::headers::Writer;
use mail_auth::dkim::{Canonicalization, Signature};

use super::signatures::Signatures;

/// What a signature says about its body hash: canonicalization, the algorithm, and `l=`, which is 0 for the whole body.
pub(super) type Kind = (Canonicalization, HashAlgorithm, u64);

pub(super) fn kind(signature: &Signature) -> Kind {
    (signature.cb, signature.a.into(), signature.l)
}

#[derive(Default)]
pub struct BodyHashes(Vec<(CanonicalBody, Hashing)>);

struct Hashing {
    kind: Kind,
    context: <Sha256 as HashImpl>::Context,
    /// Bytes of the canonical body so far.
    len: u64,
}

pub(super) struct BodyHash {
    pub(super) kind: Kind,
    pub(super) hash: Vec<u8>,
    /// The body is longer than the signed length (`l=`).
    pub(super) is_partial: bool,
}

impl BodyHashes {
    pub fn for_signatures_in(header: &[u8]) -> Self {
        let mut all: Vec<(CanonicalBody, Hashing)> = Vec::new();
        for kind @ (form, algorithm, _) in Signatures::parse(header).hashes() {
            if all.iter().any(|(_, known)| known.kind == kind) {
                continue;
            }
            let body = CanonicalBody::new(match form {
                Canonicalization::Simple => Form::Simple,
                Canonicalization::Relaxed => Form::Relaxed,
            });
            let context = match algorithm {
                HashAlgorithm::Sha1 => Sha1::hasher(),
                HashAlgorithm::Sha256 => Sha256::hasher(),
            };
            all.push((
                body,
                Hashing {
                    kind,
                    context,
                    len: 0,
                },
            ));
        }
        Self(all)
    }

    pub fn read(&mut self, piece: &[u8]) {
        for (body, hashing) in &mut self.0 {
            body.read(piece, |part| hashing.write(part));
        }
    }

    pub(super) fn finish(self) -> Vec<BodyHash> {
        let finish = |(body, mut hashing): (CanonicalBody, Hashing)| {
            body.finish(|part| hashing.write(part));
            BodyHash {
                kind: hashing.kind,
                is_partial: hashing.len > hashing.signed_len(),
                hash: hashing.context.complete().as_ref().to_vec(),
            }
        };
        self.0.into_iter().map(finish).collect()
    }
}

impl Hashing {
    fn signed_len(&self) -> u64 {
        match self.kind {
            (_, _, 0) => u64::MAX,
            (_, _, len) => len,
        }
    }

    fn write(&mut self, part: &[u8]) {
        let left = self.signed_len().saturating_sub(self.len);
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        self.context.write(&part[..part.len().min(left)]);
        self.len += part.len() as u64;
    }
}
