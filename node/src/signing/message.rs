//! Signs a message of an account, if its one author is in a domain of that account (RFC 6376, relaxed/relaxed).

use bytes::Bytes;
use holdfast_ledger::account::Account;
use holdfast_ledger::signing::PrivateKey;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_mail::header_fields::{self, DECODED_OCTETS_MAX};
use holdfast_system::compute::{Busy, Pool};
use mail_auth::common::crypto::{Algorithm, RsaKey, Sha256, SigningKey};
use mail_auth::common::headers::{HeaderWriter as _, Writable};
use mail_auth::dkim::{Canonicalization, DkimSigner, DkimSigningStream, Done};
use mail_parser::{Address, MessageParser};
use rustls_pki_types::PrivateKeyDer;
use self_cell::self_cell;

use crate::cluster::Cluster;

/// A signature takes about two milliseconds.
static SIGNING: Pool = Pool::new(2, 1_000);

/// The fields that are signed if the message has them (section 5.4.1), beside From.
const FIELDS: [&str; 14] = [
    "Sender",
    "Reply-To",
    "To",
    "Cc",
    "Subject",
    "Date",
    "Message-ID",
    "In-Reply-To",
    "References",
    "MIME-Version",
    "Content-Type",
    "Content-Transfer-Encoding",
    "List-Unsubscribe",
    "List-Unsubscribe-Post",
];

/// A field that a message has more often is not signed. The signature names each one, and is a part of the envelope.
const REPEATS_MAX: usize = 3;

/// A message should have a signature, and has none. Another attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum NotSigned {
    #[error("the message was not signed: {0}")]
    Busy(#[from] Busy),
    #[error("the message was not signed: {0}")]
    Unreadable(#[from] KvError),
    #[error("the message was not signed: the domain's key cannot be used: {0}")]
    Key(String),
}

/// The `DKIM-Signature` field, with its line end, for a whole message whose lines end with CRLF. `None`: the author's
/// domain has no key, or is not the account's.
///
/// # Errors
/// The message should be signed, and cannot be now.
pub async fn sign(
    cluster: &Cluster,
    account: &Account,
    message: Bytes,
) -> Result<Option<String>, NotSigned> {
    let Some(mut signer) = Signer::for_header(&cluster.view(), account, &message)? else {
        return Ok(None);
    };
    let signing = SIGNING.run(move || {
        signer.read(&message);
        signer.field()
    });
    signing.await?.map(Some)
}

/// Reads a message in pieces. Only its header section stays in memory.
pub(crate) struct Signer(Reading);

type Stream<'a> = Option<DkimSigningStream<'a, StoredKey>>;

self_cell!(
    struct Reading {
        owner: DkimSigner<StoredKey, Done>,
        #[not_covariant]
        dependent: Stream,
    }
);

impl Signer {
    /// `content` has at least the header section. The signer has read nothing yet.
    pub(crate) fn for_header(
        view: &dyn KvRead,
        account: &Account,
        content: &[u8],
    ) -> Result<Option<Self>, NotSigned> {
        let Some(author) = author(content) else {
            return Ok(None);
        };
        let Some(domain) = account.domains.iter().find(|it| it.own_name() == author) else {
            return Ok(None);
        };
        Ok(query::private_key(view, domain)?.map(|key| Self::new(&author, key, content)))
    }

    fn new(domain: &Domain, key: PrivateKey, content: &[u8]) -> Self {
        let times = |name| header_fields::named(content, name).count();
        let present = (FIELDS.into_iter()).filter(|name| (1..=REPEATS_MAX).contains(&times(name)));
        let signer = DkimSigner::from_key(StoredKey(key.pkcs8))
            .domain(domain.as_str())
            .selector(key.selector)
            // With From named twice, a second From field breaks the signature (section 8.15).
            .headers(["From", "From"].into_iter().chain(present))
            .header_canonicalization(Canonicalization::Relaxed)
            .body_canonicalization(Canonicalization::Relaxed);
        Self(Reading::new(signer, |it| Some(it.sign_streaming())))
    }

    pub(crate) fn read(&mut self, piece: &[u8]) {
        self.0.with_dependent_mut(|_, stream| {
            if let Some(stream) = stream {
                stream.write(piece);
            }
        });
    }

    /// The `DKIM-Signature` field, with its line end.
    pub(crate) async fn finish(self) -> Result<String, NotSigned> {
        SIGNING.run(move || self.field()).await?
    }

    fn field(mut self) -> Result<String, NotSigned> {
        let signed = self.0.with_dependent_mut(|_, stream| {
            let stream = stream.take().ok_or(mail_auth::Error::NoHeadersFound)?;
            stream.finish()
        });
        let signature = signed.map_err(|error| NotSigned::Key(error.to_string()))?;
        Ok(signature.to_header())
    }
}

/// A key in PKCS #8. AWS-LC checks a key when it reads one, so that is left to the pool too.
struct StoredKey(Vec<u8>);

impl SigningKey for StoredKey {
    type Hasher = Sha256;

    fn sign(&self, input: impl Writable) -> mail_auth::Result<Vec<u8>> {
        let key = PrivateKeyDer::Pkcs8(self.0.as_slice().into());
        RsaKey::<Sha256>::from_key_der(key)?.sign(input)
    }

    fn algorithm(&self) -> Algorithm {
        Algorithm::RsaSha256
    }
}

/// The domain of the only address in the only From field. Mail programs may show any of several.
fn author(content: &[u8]) -> Option<Domain> {
    let mut fields = header_fields::named(content, "From");
    let (field, None) = (fields.next()?, fields.next()) else {
        return None;
    };
    // Verifiers disagree about blanks in the name.
    if field.len() > DECODED_OCTETS_MAX || field.get("From".len()) != Some(&b':') {
        return None;
    }
    let header = [field, b"\r\n"].concat();
    let parsed = MessageParser::default().parse_headers(&header)?;
    let Address::List(list) = parsed.from()? else {
        return None;
    };
    let [only] = &list[..] else {
        return None;
    };
    // The parser joins several addresses in angle brackets. No domain has their second `@`.
    let (_, domain) = only.address()?.split_once('@')?;
    Domain::parse(domain).ok()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use sha2::Digest as _;

    use super::*;
    use crate::signing::keys::generate;

    #[test]
    fn only_a_message_with_one_author_has_a_domain_to_sign_for() {
        let ours = Some("example.org");
        for (header, domain) in [
            ("From: joe@example.org", ours),
            (
                "To: a@b.example\r\nfrom:\r\n \"Doe, Joe\" <joe@Example.ORG>",
                ours,
            ),
            (
                "From: \"joe@example.org\" <eve@other.example>",
                Some("other.example"),
            ),
            (
                "From: <joe@b\u{fc}cher.example>",
                Some("xn--bcher-kva.example"),
            ),
            ("From: joe@example.org, eve@other.example", None),
            ("From: <eve@other.example> <joe@example.org>", None),
            ("From: team: joe@example.org;", None),
            ("From: joe@example.org\r\nFrom: joe@example.org", None),
            ("From: joe@example.org\r\nFrom : eve@other.example", None),
            ("From : joe@example.org", None),
            ("From: Joe", None),
            ("Subject: a\r\n\r\nFrom: joe@example.org", None),
        ] {
            let found = author(format!("{header}\r\n\r\nHello.\r\n").as_bytes());
            assert_eq!(found.as_ref().map(Domain::as_str), domain, "{header}");
        }
    }

    #[test]
    fn the_signature_holds_wherever_the_message_is_cut() {
        let (public_key, pkcs8) = generate().unwrap();
        let public_key = BASE64.decode(public_key).unwrap();
        let public_key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public_key);
        let message = "Subject:  a\r\n\tb \r\nCc: 1\r\nCc: 2\r\nCc: 3\r\nCc: 4\r\nFrom: joe@example.org\r\n\r\n \
                       x \t y \r\n \r\nz\r\n\r\n \r\n"
            .as_bytes();
        let body_hash = BASE64.encode(sha2::Sha256::digest(" x y\r\n\r\nz\r\n"));
        for cut in 0..message.len() {
            let key = PrivateKey {
                selector: "s".to_owned(),
                pkcs8: pkcs8.clone(),
            };
            let mut signer = Signer::new(&Domain::parse("example.org").unwrap(), key, message);
            signer.read(&message[..cut]);
            signer.read(&message[cut..]);
            let field = signer.field().unwrap();
            let value = field.strip_prefix("DKIM-Signature: ").unwrap();
            let value = value.strip_suffix(";\r\n").unwrap();
            let value = Vec::from_iter(value.split_whitespace()).join(" ");
            let (tags, signature) = value.split_once("; b=").unwrap();
            let bare = tags.replace(' ', "");
            assert!(bare.contains(";h=From:Subject:From;"), "{field}");
            assert!(
                bare.ends_with(&format!(";bh={body_hash}")),
                "{cut}: {field}"
            );
            let signed =
                format!("from:joe@example.org\r\nsubject:a b\r\ndkim-signature:{tags}; b=;");
            let signature = BASE64.decode(signature.replace(' ', "")).unwrap();
            public_key.verify(signed.as_bytes(), &signature).unwrap();
        }
    }

    #[test]
    fn a_damaged_key_is_an_error() {
        let message = b"From: joe@example.org\r\n\r\n";
        let key = PrivateKey {
            selector: "s".to_owned(),
            pkcs8: vec![1],
        };
        let mut signer = Signer::new(&Domain::parse("example.org").unwrap(), key, message);
        signer.read(message);
        assert!(matches!(signer.field(), Err(NotSigned::Key(_))));
    }
}
