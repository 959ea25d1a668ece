//! "Forgot password": an account's recovery address, and the links that are mailed to it.
//!
//! The ledger has only hashes of codes and links, and bounds their number. `mail.rs` sends them.

pub mod effects;
mod mail;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{Account, account_name, is_account_name};
use holdfast_ledger::{Command, KvError, query};
use holdfast_mail::{Address, Network};
use holdfast_net::rate_limit::RateLimit;
use holdfast_system::{random, spawn};
use holdfast_transport::primary::relay::Relay;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{Authenticator, FirstFactor, NotSignedIn};
use crate::{Error, Person, audit, is_no_rehearsal};
use mail::Letter;

/// Requests for a link from one client, for any names.
const REQUESTS_MAX: u32 = 50;
const REQUESTS_PERIOD: Duration = Duration::from_secs(15 * 60);

const CONNECTIONS_MAX: usize = 64;

/// A portal has one, unless the provider has turned resets off.
pub struct Resets {
    cluster: Cluster,
    relay: Option<Arc<Relay>>,
    stop: CancellationToken,
    requests: Mutex<RateLimit<Network>>,
    link_connections: Semaphore,
    /// These are separate, so that codes to a slow server hold up no link.
    other_connections: Semaphore,
}

/// A hashed password from a person who has passed the account's second factor, if there is one.
pub struct NewPassword(String);

impl NewPassword {
    pub async fn checked(
        cluster: &Cluster,
        authenticator: &Authenticator,
        account: &Account,
        password: &str,
        code: &str,
        from: IpAddr,
    ) -> Result<Self, NotSignedIn> {
        if account.second_factor.is_some() {
            authenticator
                .second_factor(cluster, account, FirstFactor::ResetLink, code, from)
                .await?;
        }
        authenticator.hash(password).await.map(Self)
    }
}

impl Resets {
    pub fn new(cluster: Cluster, relay: Option<Arc<Relay>>, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            relay,
            stop,
            requests: Mutex::default(),
            link_connections: Semaphore::new(CONNECTIONS_MAX),
            other_connections: Semaphore::new(CONNECTIONS_MAX),
        })
    }

    fn portal_url(&self) -> String {
        crate::maintenance::shared_settings::portal_url(&self.cluster).unwrap_or_default()
    }

    /// Mails a code to a new address. The caller has checked the password and the second factor.
    ///
    /// The holder types the code while signed in. A link would let the owner of a mistyped address take the account.
    pub async fn propose_address(
        self: &Arc<Self>,
        person: &Person,
        account: &Account,
        address: &Address,
    ) -> Result<(), Error> {
        is_no_rehearsal(&self.cluster)?;
        if !query::is_outside(&self.cluster.view(), account, address)? {
            return Err(Error::wrong(
                "mail to this address can wait at this service, where others may read it; choose one at another domain",
            ));
        }
        let groups = [(); 4].map(|()| format!("{:04X}", u16::from_be_bytes(random())));
        let code = groups.join("-");
        let command = Command::ProposeResetAddress {
            name: account.name.clone(),
            epoch: account.epoch,
            address: address.to_string(),
            hash: code_hash(&code),
        };
        person.execute(&self.cluster, command).await?;
        self.post(account, address.as_str(), Letter::Code(code));
        Ok(())
    }

    pub async fn confirm_address(
        self: &Arc<Self>,
        person: &Person,
        account: &Account,
        code: &str,
    ) -> Result<(), Error> {
        let (name, hash) = (account.name.clone(), code_hash(code));
        person
            .execute(&self.cluster, Command::ConfirmResetAddress { name, hash })
            .await?;
        if account.reset_address != account.unconfirmed_reset_address {
            self.tell_former_address(account);
        }
        Ok(())
    }

    /// The caller has checked the password and the second factor.
    pub async fn remove_address(
        self: &Arc<Self>,
        person: &Person,
        account: &Account,
    ) -> Result<(), Error> {
        let name = account.name.clone();
        person
            .execute(&self.cluster, Command::RemoveResetAddress { name })
            .await?;
        self.tell_former_address(account);
        Ok(())
    }

    fn tell_former_address(self: &Arc<Self>, account: &Account) {
        if let Some(former) = &account.reset_address {
            self.post(account, former, Letter::Replaced);
        }
    }

    /// Whether the account has a confirmed address that can get a link. Its domain may have become a customer's.
    pub fn has_usable_address(&self, account: &Account) -> Result<bool, KvError> {
        match account.reset_address.as_deref().map(Address::from_stored) {
            Some(Ok(address)) => query::is_outside(&self.cluster.view(), account, &address),
            _ => Ok(false),
        }
    }

    /// Mails a link if the account can get one. Another task reads the account, so neither the result nor its time
    /// depends on the name.
    pub fn request(self: &Arc<Self>, name: &str, from: IpAddr) -> Result<(), Error> {
        if !RateLimit::client_within(&self.requests, from, REQUESTS_PERIOD, REQUESTS_MAX) {
            return Err(Error::too_often(
                "there were too many requests from your address; wait 15 minutes",
            ));
        }
        is_no_rehearsal(&self.cluster)?;
        if !self.cluster.has_quorum() {
            return Err(Error::unavailable("no link can be sent at the moment"));
        }
        let (resets, name) = (Arc::clone(self), account_name(name));
        self.spawn(async move {
            if let Err(error) = resets.make_link(&name).await {
                tracing::warn!(account = name, %error, "no link for a new password was made");
            }
        });
        Ok(())
    }

    async fn make_link(self: &Arc<Self>, name: &str) -> Result<(), Error> {
        let Some(account) = self.account(name)? else {
            return Ok(());
        };
        let recipient =
            query::reset_recipient(&self.cluster.view(), &account, self.cluster.time())?;
        let Some(address) = recipient else {
            return Ok(());
        };
        let link = new_link(name);
        let command = Command::RequestReset {
            name: name.to_owned(),
            address: address.clone(),
            hash: hash(&link),
        };
        audit::commit(&self.cluster, command, audit::deadline()).await?;
        let url = format!("{}/reset?link={link}", self.portal_url());
        self.post(&account, &address, Letter::Link(url));
        Ok(())
    }

    /// `None`: the link is unknown, used or expired.
    pub fn account_of(&self, link: &str) -> Result<Option<Account>, KvError> {
        let Some(name) = name_in(link) else {
            return Ok(None);
        };
        if !query::is_reset_link(
            &self.cluster.view(),
            &name,
            &hash(link),
            self.cluster.time(),
        )? {
            return Ok(None);
        }
        self.account(&name)
    }

    /// Uses the link up, and ends the access that the old password gave (`effects.rs`).
    ///
    /// Returns the account for a new session. `None`: its password or factor has changed again meanwhile.
    pub async fn set_password(
        &self,
        account: &Account,
        link: &str,
        NewPassword(password): NewPassword,
        from: IpAddr,
    ) -> Result<Option<Account>, Error> {
        let person = Person {
            who: account.name.clone(),
            from: format!("{from} (link)"),
        };
        let command = Command::ResetPassword {
            name: account.name.clone(),
            hash: hash(link),
            password: password.clone(),
        };
        person.execute(&self.cluster, command).await?;
        let changed = self.account(&account.name)?;
        Ok(changed
            .filter(|it| it.password == password && it.second_factor == account.second_factor))
    }

    fn account(&self, name: &str) -> Result<Option<Account>, KvError> {
        if !is_account_name(name) {
            return Ok(None);
        }
        query::account(&self.cluster.view(), name)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}

/// Reads a recovery address as a person has typed it.
pub fn address(typed: &str) -> Result<Address, Error> {
    let parsed = Address::parse(typed.trim(), true).ok();
    match parsed.filter(|it| it.domain().is_some()) {
        Some(address) if address.as_str().is_ascii() => Ok(address),
        Some(_) => Err(Error::wrong(
            "the part before the @ must be in ASCII, because many servers accept nothing else",
        )),
        None => Err(Error::wrong("that is not a mail address")),
    }
}

fn new_link(name: &str) -> String {
    let secret = URL_SAFE_NO_PAD.encode(random::<32>());
    format!("{}.{secret}", URL_SAFE_NO_PAD.encode(name))
}

fn name_in(link: &str) -> Option<String> {
    let name = URL_SAFE_NO_PAD.decode(link.split_once('.')?.0).ok()?;
    String::from_utf8(name)
        .ok()
        .filter(|name| is_account_name(name))
}

fn hash(secret: &str) -> [u8; 32] {
    blake3::hash(secret.as_bytes()).into()
}

fn code_hash(typed: &str) -> [u8; 32] {
    let letters = String::from_iter(typed.chars().filter(char::is_ascii_alphanumeric));
    hash(&letters.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_names_its_account_and_is_new_each_time() {
        let name = "ann+it@example.org";
        assert_eq!(name_in(&new_link(name)).as_deref(), Some(name));
        assert_ne!(new_link(name), new_link(name));
        for damaged in ["", ".", "YW5u", "ä.ö", &new_link("ann\0")] {
            assert_eq!(name_in(damaged), None, "{damaged}");
        }
    }

    #[test]
    fn codes_and_addresses_are_read_as_people_type_them() {
        assert_eq!(code_hash(" 12ab 34cd\n"), code_hash("12AB-34CD"));
        assert_ne!(code_hash("12AB-34CE"), code_hash("12AB-34CD"));
        assert_eq!(
            address(" ann@grün.example ").unwrap().as_str(),
            "ann@xn--grn-ioa.example"
        );
        for wrong in [
            "",
            "postmaster",
            "jö@b.example",
            "a@b.example\r\nBcc: c@d.example",
        ] {
            assert!(address(wrong).is_err(), "{wrong}");
        }
    }
}
