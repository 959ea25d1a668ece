//! Chooses the signatures of a message that are verified. The sender chooses their number and their size.
//!
//! For each name in a signature's `h=`, the library searches all fields of the header. Both are limited here, so that a
//! message costs 16 million comparisons of octets at most.

use holdfast_mail::mutant;
use mail_auth::AuthenticatedMessage;
use mail_auth::common::crypto::Algorithm;
use mail_auth::dkim::Signature;

/// Signatures of one message that are verified, the newest ones. Each costs questions to the DNS and computing time.
const SIGNATURES_MAX: usize = 8;

/// The names in `h=` with their colons, octets. Exim's long default has about 450.
const SIGNED_NAMES_OCTETS_MAX: usize = 2048;

/// In a header with more fields, no signature is verified.
const FIELDS_MAX: usize = 1000;

/// The header section, with the signatures that are to be verified. Also returns the signers of those that may be
/// valid, and are left out: those beyond a limit, and those of a part of the body (`l=`).
pub(super) fn parse(header: &[u8]) -> (AuthenticatedMessage<'_>, Vec<String>) {
    let mut message = AuthenticatedMessage::parse(header).unwrap_or_default();
    // Malformed signatures count as none.
    let errors = std::mem::take(&mut message.errors).into_iter();
    let partial = errors.filter_map(|field| Signature::parse(field.value).ok());
    let mut left_out: Vec<String> = partial.map(|signature| signature.d).collect();
    for mut field in std::mem::take(&mut message.dkim_headers) {
        let signature = &mut field.header;
        // RFC 8301 section 3.1: such signatures are not valid.
        if signature.a == Algorithm::RsaSha1 {
            continue;
        }
        let names: usize = signature.h.iter().map(|name| name.len() + 1).sum();
        let is_cheap = names <= SIGNED_NAMES_OCTETS_MAX && message.headers.len() <= FIELDS_MAX;
        if message.dkim_headers.len() < SIGNATURES_MAX && (is_cheap || mutant("dkim-has-no-limit"))
        {
            // Without this, the DNS would be asked where to send reports of failures, and none are sent.
            signature.r = false;
            message.dkim_headers.push(field);
        } else {
            left_out.push(field.header.d);
        }
    }
    (message, left_out)
}
