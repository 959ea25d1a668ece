//! DKIM: signs an account's message if its only From address is in a domain of the account (RFC 6376, relaxed/relaxed).

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::signing::PrivateKey;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_mail::content::header_fields::{self, DECODED_BYTES_MAX};
use holdfast_system::compute::{Busy, Pool};
use mail_auth::crypto::{RsaKey, Sha256};
use mail_auth::dkim::{DkimSigner, DkimSigningStream};
use mail_auth::headers::HeaderWriter as _;
use mail_auth::signer::Ready;
use rustls_pki_types::PrivateKeyDer;
use self_cell::self_cell;

static SIGNING: Pool = Pool::new(2, 1_000);

/// The fields that are signed if the message has them (section 5.4.1).
const FIELDS: [&str; 15] = [
    "From",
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

/// A field that occurs more often is not signed: `h=` names each occurrence, and the envelope stores the signature.
const REPEATS_MAX: usize = 3;

/// A message should have a signature, and has none. Another attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum NotSigned {
    #[error("the message was not signed: {0}")]
    Busy(#[from] Busy),
    #[error("the message was not signed: {0}")]
    Unreadable(#[from] KvError),
    #[error("the message was not signed: the key of {0} cannot be used")]
    Key(Domain),
}

/// The `DKIM-Signature` field, with its line end, for a whole message whose lines end with CRLF. `None`: the author's
/// domain has no key, or is not the account's.
///
/// # Errors
/// The message should be signed, and cannot be now.
pub fn sign<'a>(
    cluster: &'a Cluster,
    account: &'a Account,
    message: Bytes,
) -> BoxFuture<'a, Result<Option<String>, NotSigned>> {
    Box::pin(async move {
        let Some(mut signer) = Signer::for_header(&cluster.view(), account, &message)? else {
            return Ok(None);
        };
        let signing = SIGNING.run(move || {
            signer.read(&message);
            signer.field()
        });
        signing.await?.map(Some)
    })
}

/// Reads a message in pieces. Only its header stays in memory.
pub struct Signer {
    domain: Domain,
    stream: Stream,
}

/// `None` once it is finished.
type Unfinished<'a> = Option<DkimSigningStream<'a, RsaKey<Sha256>>>;

self_cell!(
    struct Stream {
        owner: DkimSigner<RsaKey<Sha256>, Ready>,
        #[not_covariant]
        dependent: Unfinished,
    }
);

impl Signer {
    /// `content` has at least the header section. The signer has read nothing yet.
    pub fn for_header(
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
        let key = query::private_key(view, domain)?;
        key.map(|key| Self::new(author, key, content)).transpose()
    }

    fn new(domain: Domain, key: PrivateKey, content: &[u8]) -> Result<Self, NotSigned> {
        let Ok(rsa) = RsaKey::from_key_der(PrivateKeyDer::Pkcs8(key.pkcs8.into())) else {
            return Err(NotSigned::Key(domain));
        };
        let is_signed = |name: &&str| values(content, name).is_some_and(|it| !it.is_empty());
        // From is oversigned, so an added From field breaks the signature (section 8.15).
        let names = FIELDS.into_iter().filter(is_signed).chain(["From"]);
        let signer = DkimSigner::from_key(rsa)
            .domain(domain.as_str())
            .selector(key.selector)
            .headers(names);
        let stream = Stream::new(signer, |signer| Some(signer.sign_streaming()));
        Ok(Self { domain, stream })
    }

    pub fn read(&mut self, piece: &[u8]) {
        self.stream
            .with_dependent_mut(|_, stream| stream.as_mut().map(|it| it.write(piece)));
    }

    /// The `DKIM-Signature` field, with its line end.
    pub async fn finish(self) -> Result<String, NotSigned> {
        SIGNING.run(move || self.field()).await?
    }

    fn field(mut self) -> Result<String, NotSigned> {
        let signature = self
            .stream
            .with_dependent_mut(|_, stream| stream.take()?.finish().ok());
        Ok(signature.ok_or(NotSigned::Key(self.domain))?.to_header())
    }
}

/// The values of the fields with this name, without their line ends. `None`: there are too many, or a name has blanks,
/// about which verifiers disagree.
fn values<'a>(content: &'a [u8], name: &'a str) -> Option<Vec<&'a [u8]>> {
    let fields = header_fields::named(content, name).take(REPEATS_MAX + 1);
    let value = |field: &'a [u8]| {
        Some(
            field
                .get(name.len()..)?
                .strip_prefix(b":")?
                .trim_ascii_end(),
        )
    };
    let values: Vec<_> = fields.map(value).collect::<Option<_>>()?;
    (values.len() <= REPEATS_MAX).then_some(values)
}

/// The domain of the only address in the only From field. Mail programs may show any of several.
fn author(content: &[u8]) -> Option<Domain> {
    let [value] = values(content, "From")?[..] else {
        return None;
    };
    if value.len() > DECODED_BYTES_MAX {
        return None;
    }
    holdfast_message::only_address(value)?.domain().cloned()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
    use aws_lc_rs::rsa::{KeyPair, KeySize};
    use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;

    use super::*;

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
            ("From: joe@example.org (Joe)", ours),
            ("From: eve@other.example joe@example.org", None),
            ("From: <joe@example.org> eve@other.example", None),
            ("From: Doe, Joe <joe@example.org>", None),
            ("Subject: a\r\n\r\nFrom: joe@example.org", None),
        ] {
            let found = author(format!("{header}\r\n\r\nHello.\r\n").as_bytes());
            assert_eq!(found.as_ref().map(Domain::as_str), domain, "{header}");
        }
    }

    #[test]
    fn the_signature_is_valid_wherever_the_message_is_cut() {
        let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let pkcs8: Pkcs8V1Der<'_> = pair.as_der().unwrap();
        let public_key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public_key());
        let message = "Subject:  a\r\n\tb \r\nCc: 1\r\nCc: 2\r\nCc: 3\r\nCc: 4\r\nFrom: joe@example.org\r\n\r\n \
                       x \t y \r\n \r\nz\r\n\r\n \r\n"
            .as_bytes();
        let body_hash = BASE64.encode(digest(&SHA256, b" x y\r\n\r\nz\r\n"));
        for cut in 0..message.len() {
            let key = PrivateKey {
                selector: "s".to_owned(),
                pkcs8: pkcs8.as_ref().to_vec(),
            };
            let mut signer =
                Signer::new(Domain::parse("example.org").unwrap(), key, message).unwrap();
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
        let signer = Signer::new(Domain::parse("example.org").unwrap(), key, message);
        assert!(matches!(signer, Err(NotSigned::Key(_))));
    }
}
