//! Generates, lists and deletes a domain's DKIM keys.

use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::KeyPair as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::signing::Key;
use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::auth::dkim_record;
use holdfast_mail::checkup::TxtRecord;
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_net::rate_limit::RateLimit;
use holdfast_system::compute::Pool;
use parking_lot::Mutex;

use super::Error;
use crate::Person;

static KEYGEN: Pool = Pool::new(1, 8);

/// Keys of one domain that this node makes within [`MADE_PERIOD`].
static MADE: LazyLock<Mutex<RateLimit<Domain>>> = LazyLock::new(Mutex::default);
const MADE_MAX: u32 = 5;
const MADE_PERIOD: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum KeyState {
    Waiting,
    Active,
    Retired,
}

impl KeyState {
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// A key as people and programs see it.
#[derive(Clone, Debug)]
pub struct ShownKey {
    pub selector: String,
    pub state: KeyState,
    pub record: TxtRecord,
    pub made_at: Timestamp,
    /// The earliest time at which a waiting key signs, once the DNS has it.
    pub signs_from: Option<Timestamp>,
    /// The time from which the record of a retired key may be removed.
    pub remove_from: Option<Timestamp>,
    /// What the key does, and what to do with its record.
    pub sentence: Sentence,
}

/// Whether mail from the domain gets a signature.
pub fn is_signing(view: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::signing_keys(view, domain)?.active.is_some())
}

/// The domain's keys, the newest first.
pub fn keys(cluster: &Cluster, domain: &Domain) -> Result<Vec<ShownKey>, KvError> {
    let keys = query::signing_keys(&cluster.view(), domain)?;
    let now = cluster.time();
    let shown = |key: &Key, state| {
        let signs_from = keys.ready_at().filter(|_| state == KeyState::Waiting);
        ShownKey {
            selector: key.selector.clone(),
            state,
            record: dkim_record::record(domain, &key.selector, &key.public_key),
            made_at: key.made_at,
            signs_from,
            remove_from: key.needed_until,
            sentence: sentence(state, signs_from.or(key.needed_until), now),
        }
    };
    let waiting = keys.waiting.iter().map(|key| shown(key, KeyState::Waiting));
    let active = keys.active.iter().map(|key| shown(key, KeyState::Active));
    let retired = keys.retired.iter().map(|key| shown(key, KeyState::Retired));
    Ok(waiting.chain(active).chain(retired).collect())
}

fn sentence(state: KeyState, next: Option<Timestamp>, now: Timestamp) -> Sentence {
    match (state, next) {
        (KeyState::Waiting, None) => {
            "Add this record to your DNS. The key signs nothing until the record is found.".into()
        }
        (KeyState::Waiting, Some(at)) => {
            Sentence::from("Your DNS has this record. The key takes over after ")
                + at
                + ", when all name servers know it."
        }
        (KeyState::Active, _) => "This key signs your mail. Keep its record in your DNS.".into(),
        (KeyState::Retired, Some(at)) if at > now => {
            Sentence::from("This key is no longer used for signing. Keep its record until ")
                + at
                + ", for mail that is still on its way."
        }
        (KeyState::Retired, _) => {
            "This key is no longer used for signing. You may remove its record.".into()
        }
    }
}

/// Makes the domain's first key, or the one that will replace its key.
///
/// # Errors
/// A key waits already, too many were made, or the cluster does not take it.
pub fn make_key<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    domain: &'a Domain,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        if query::signing_keys(&cluster.view(), domain)?
            .waiting
            .is_some()
        {
            return Err(Refusal::KeyWaits.into());
        }
        if !RateLimit::within(&MADE, domain.clone(), MADE_PERIOD, MADE_MAX) {
            return Err(Error::too_often(
                "too many keys were made for the domain; try again in an hour",
            ));
        }
        let (public_key, private_key) = KEYGEN
            .run(generate)
            .await?
            .map_err(|_| Error::broken("no key could be made"))?;
        let command = Command::AddSigningKey {
            domain: domain.clone(),
            selector: selector(cluster.time()),
            public_key,
            private_key,
        };
        person.execute(cluster, command).await
    })
}

/// Deletes the domain's private keys. Its mail is not signed any more.
pub async fn stop(cluster: &Cluster, person: &Person, domain: &Domain) -> Result<(), Error> {
    let domain = domain.clone();
    let command = Command::StopSigning { domain };
    person.execute(cluster, command).await
}

/// Generates an RSA key pair: the public key in base64 for the DNS, and the private key as PKCS #8.
pub(super) fn generate() -> Result<(String, Vec<u8>), Unspecified> {
    let pair = KeyPair::generate(KeySize::Rsa2048)?;
    let public: PublicKeyX509Der<'_> = pair.public_key().as_der()?;
    let private: Pkcs8V1Der<'_> = pair.as_der()?;
    Ok((BASE64.encode(public.as_ref()), private.as_ref().to_vec()))
}

/// A new selector. It is random, so that no DNS cache has it and the customer's own server does not use it.
fn selector(now: Timestamp) -> String {
    let day = now.civil().strftime("%Y%m%d");
    let random = u32::from_be_bytes(holdfast_system::random());
    format!("mx{day}-{random:08x}")
}
