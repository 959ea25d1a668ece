//! Sessions of browsers. The browser keeps the session as a text, and every node can read it.
//!
//! The text has the account's name and epoch, and the time of the sign-in, with a keyed hash. A session ends after a
//! time. It ends at once, on all nodes, when the account's epoch changes: after a sign-out, a new password, or the
//! removal of the account. A session that an issuer has opened also ends with its link, and has only that domain.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::issuer::{IssuerId, Link};
use holdfast_ledger::{KvError, query};
use holdfast_mail::Timestamp;

use super::codes::SECRET_BYTES;
use super::linked::Linked;

/// The lifetime of a session: a working day.
pub const SESSION_TIME: Duration = Duration::from_secs(12 * 3600);

/// The lifetime of a sign-in link. The provider's control panel sends the browser there at once.
pub const LINK_TIME: Duration = Duration::from_secs(5 * 60);

/// The time for the second factor, after an issuer has vouched for the person.
pub const TICKET_TIME: Duration = Duration::from_secs(5 * 60);

/// The purpose of a sealed text is part of its hash, so a text is never valid for another purpose.
const SESSION: &str = "session";
const LINK: &str = "link";
const INBOX: &str = "inbox";
const LINKED_SESSION: &str = "linked session";
const TICKET: &str = "ticket";

const HASH_BYTES: usize = 32;

#[derive(Clone)]
pub struct SessionKey([u8; 32]);

#[derive(Clone)]
pub struct Session {
    pub account: Account,
    /// The text that the browser keeps.
    pub text: String,
    /// The CSRF token. Every form must have it, so that a page of another site cannot submit the form.
    pub form_key: String,
    /// The link through which an issuer has opened the session.
    pub link: Option<Link>,
    /// The account has more domains or orders than `account` shows.
    pub is_narrowed: bool,
}

impl SessionKey {
    /// `ca_key` is the cluster's secret: only its nodes have it.
    pub fn new(ca_key: &[u8]) -> Self {
        Self(blake3::derive_key("holdfast 2026 portal sessions", ca_key))
    }

    /// The console's own key, so that no session of the portal counts there.
    pub fn for_console(ca_key: &[u8]) -> Self {
        Self(blake3::derive_key("holdfast 2026 console sessions", ca_key))
    }

    /// Returns the value of the cookie for a new session.
    pub fn begin(&self, account: &Account, now: Timestamp) -> String {
        self.seal(SESSION, account, now)
    }

    pub(super) fn begin_linked(
        &self,
        account: &Account,
        issuer: &IssuerId,
        now: Timestamp,
    ) -> String {
        self.seal_linked(LINKED_SESSION, account, issuer, now)
    }

    /// Shows that only the second factor is missing. It counts in one browser.
    pub(super) fn ticket(
        &self,
        account: &Account,
        issuer: &IssuerId,
        browser: &str,
        now: Timestamp,
    ) -> String {
        self.seal_linked(&ticket_purpose(browser), account, issuer, now)
    }

    pub(super) fn read_ticket(
        &self,
        cluster: &Cluster,
        ticket: &str,
        browser: &str,
        now: Timestamp,
    ) -> Result<Option<Linked>, KvError> {
        let opened = self.open_linked(&ticket_purpose(browser), ticket, TICKET_TIME, now);
        opened.map_or(Ok(None), |it| still_linked(cluster, it))
    }

    /// The issuer's id stands before the sealed text, and is part of its purpose.
    fn seal_linked(
        &self,
        purpose: &str,
        account: &Account,
        issuer: &IssuerId,
        now: Timestamp,
    ) -> String {
        let issuer = URL_SAFE_NO_PAD.encode(issuer);
        let sealed = self.seal(&format!("{purpose} {issuer}"), account, now);
        format!("{issuer}.{sealed}")
    }

    /// The issuer, and the account's epoch and name.
    fn open_linked(
        &self,
        purpose: &str,
        text: &str,
        life: Duration,
        now: Timestamp,
    ) -> Option<(IssuerId, u64, String)> {
        let (issuer, sealed) = text.split_once('.')?;
        let id = IssuerId::try_from(URL_SAFE_NO_PAD.decode(issuer).ok()?).ok()?;
        let (begun_at, epoch, name) = self.open(&format!("{purpose} {issuer}"), sealed)?;
        (now < begun_at.plus(life)).then_some((id, epoch, name))
    }

    /// An issuer speaks only for its domain, so the session sees nothing else of the account.
    fn narrowed(&self, Linked { mut account, link }: Linked, text: &str) -> Session {
        let is_narrowed = account.domains.len() > 1 || !account.ordered.is_empty();
        account
            .domains
            .retain(|it| Some(it) == link.domain.as_ref());
        account.links.retain(|it| it.issuer == link.issuer);
        account.ordered.clear();
        account.tokens.clear();
        Session {
            account,
            text: text.to_owned(),
            form_key: self.form_key(text),
            link: Some(link),
            is_narrowed,
        }
    }

    /// The code of a sign-in link. It ends like a session, but after [`LINK_TIME`].
    pub fn link(&self, account: &Account, now: Timestamp) -> String {
        self.seal(LINK, account, now)
    }

    /// The account of a link that has not ended, and when the link was made. Only the ledger knows whether it was used.
    pub fn read_link(
        &self,
        cluster: &Cluster,
        code: &str,
        now: Timestamp,
    ) -> Result<Option<(Account, Timestamp)>, KvError> {
        let Some((made_at, epoch, name)) = self
            .open(LINK, code)
            .filter(|it| now < it.0.plus(LINK_TIME))
        else {
            return Ok(None);
        };
        let account = query::account(&cluster.view(), &name)?;
        Ok(account
            .filter(|it| it.epoch == epoch)
            .map(|it| (it, made_at)))
    }

    fn seal(&self, purpose: &str, account: &Account, now: Timestamp) -> String {
        self.seal_text(
            purpose,
            &format!("{}/{}/{}", now.0, account.epoch, account.name),
        )
    }

    /// The session of a person in an inbox. `text` names the inbox key, whose validity is in the ledger.
    pub fn begin_inbox(&self, text: &str) -> String {
        self.seal_text(INBOX, text)
    }

    /// Returns the text that [`Self::begin_inbox`] has sealed, and the session's CSRF token.
    pub fn read_inbox(&self, session: &str) -> Option<(String, String)> {
        Some((self.open_text(INBOX, session)?, self.form_key(session)))
    }

    /// The secret for an authenticator that this session is offered in the setup with this random id.
    pub fn offered_secret(&self, session: &Session, setup: u128) -> Vec<u8> {
        let hash = self.hash(&format!("second factor {setup}"), session.text.as_bytes());
        hash.as_bytes().iter().copied().take(SECRET_BYTES).collect()
    }

    fn form_key(&self, session: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.hash("form", session.as_bytes()).as_bytes())
    }

    fn seal_text(&self, purpose: &str, text: &str) -> String {
        let mut bytes = self.hash(purpose, text.as_bytes()).as_bytes().to_vec();
        bytes.extend(text.as_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// `None`: the text is no session of this cluster, or the session has ended.
    pub fn read(
        &self,
        cluster: &Cluster,
        text: &str,
        now: Timestamp,
    ) -> Result<Option<Session>, KvError> {
        if let Some(opened) = self.open_linked(LINKED_SESSION, text, SESSION_TIME, now) {
            return Ok(still_linked(cluster, opened)?.map(|it| self.narrowed(it, text)));
        }
        let Some((begun_at, epoch, name)) = self.open(SESSION, text) else {
            return Ok(None);
        };
        if now >= begun_at.plus(SESSION_TIME) {
            return Ok(None);
        }
        let account = query::account(&cluster.view(), &name)?;
        Ok(account
            .filter(|account| account.epoch == epoch)
            .map(|account| Session {
                account,
                text: text.to_owned(),
                form_key: self.form_key(text),
                link: None,
                is_narrowed: false,
            }))
    }

    fn open(&self, purpose: &str, text: &str) -> Option<(Timestamp, u64, String)> {
        let text = self.open_text(purpose, text)?;
        let mut parts = text.splitn(3, '/');
        let begun_at = parts.next()?.parse().ok().map(Timestamp)?;
        let epoch = parts.next()?.parse().ok()?;
        Some((begun_at, epoch, parts.next()?.to_owned()))
    }

    fn open_text(&self, purpose: &str, text: &str) -> Option<String> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (hash, text) = bytes.split_at_checked(HASH_BYTES)?;
        // `blake3::Hash` compares in constant time.
        if self.hash(purpose, text) != <[u8; HASH_BYTES]>::try_from(hash).ok()? {
            return None;
        }
        String::from_utf8(text.to_vec()).ok()
    }

    pub fn is_form_key(session: &Session, given: &str) -> bool {
        blake3::hash(session.form_key.as_bytes()) == blake3::hash(given.as_bytes())
    }

    fn hash(&self, what: &str, bytes: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(what.as_bytes());
        hasher.update(&[0]);
        hasher.update(bytes);
        hasher.finalize()
    }
}

fn ticket_purpose(browser: &str) -> String {
    format!("{TICKET} {}", blake3::hash(browser.as_bytes()))
}

fn still_linked(
    cluster: &Cluster,
    (issuer, epoch, name): (IssuerId, u64, String),
) -> Result<Option<Linked>, KvError> {
    let view = cluster.view();
    let Some(account) = query::account(&view, &name)?.filter(|it| it.epoch == epoch) else {
        return Ok(None);
    };
    let Some(link) = account.links.iter().find(|it| it.issuer == issuer).cloned() else {
        return Ok(None);
    };
    let is_linked = query::is_linked(&view, &account, link.domain.as_ref(), &issuer)?;
    Ok(is_linked.then_some(Linked { account, link }))
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::account::SendLimits;

    use super::*;

    fn account() -> Account {
        Account {
            name: "ann/x@example.org".to_owned(),
            password: String::new(),
            second_factor: None,
            domains: vec![],
            ordered: vec![],
            former_references: Vec::new(),
            role: None,
            created_at: Timestamp(1),
            epoch: 7,
            locked_until: None,
            codes_locked_until: None,
            rights_given: Vec::new(),
            places: vec![],
            signed_in_at: None,
            signed_in_from: String::new(),
            tokens: vec![],
            send_limits: SendLimits::default(),
            may_read: true,
            may_act: false,
            links: Vec::new(),
            reset_address: None,
            unconfirmed_reset_address: None,
            reset_at: None,
            ended_tokens: Vec::new(),
        }
    }

    #[test]
    fn only_the_same_key_reads_a_session() {
        let text = SessionKey::new(b"key").begin(&account(), Timestamp(5));
        let read = SessionKey::new(b"key").open(SESSION, &text);
        assert_eq!(
            read,
            Some((Timestamp(5), 7, "ann/x@example.org".to_owned()))
        );
        assert_eq!(SessionKey::new(b"other").open(SESSION, &text), None);
    }

    #[test]
    fn a_ticket_or_a_linked_session_cannot_become_more() {
        let (key, at) = (SessionKey::new(b"key"), Timestamp(5));
        let opens = |purpose: &str, text: &str, now| {
            key.open_linked(purpose, text, TICKET_TIME, now).is_some()
        };
        let ticket = key.ticket(&account(), &[1; 16], "own", at);
        assert!(opens(&ticket_purpose("own"), &ticket, at));
        assert!(!opens(
            &ticket_purpose("own"),
            &ticket,
            at.plus(TICKET_TIME)
        ));
        assert!(!opens(&ticket_purpose("other"), &ticket, at));
        assert!(!opens(LINKED_SESSION, &ticket, at));

        let session = key.begin_linked(&account(), &[1; 16], at);
        assert!(opens(LINKED_SESSION, &session, at));
        let (_, sealed) = session.split_once('.').unwrap();
        assert_eq!(key.open(SESSION, sealed), None);
        let of_other_issuer = format!("{}.{sealed}", URL_SAFE_NO_PAD.encode([2_u8; 16]));
        assert!(!opens(LINKED_SESSION, &of_other_issuer, at));
    }

    #[test]
    fn an_issuer_opens_only_its_own_domain() {
        let domain = |name: &str| holdfast_mail::Domain::parse(name).unwrap();
        let account = Account {
            domains: vec![domain("a.example"), domain("b.example")],
            ordered: vec![domain("c.example")],
            ..account()
        };
        let link = Link {
            domain: Some(domain("b.example")),
            issuer: [1; 16],
            subject: [2; 32],
            since: Timestamp(1),
        };
        let session = SessionKey::new(b"key").narrowed(Linked { account, link }, "");
        assert_eq!(session.account.domains, [domain("b.example")]);
        assert!(session.is_narrowed && session.account.ordered.is_empty());
    }

    #[test]
    fn a_changed_session_is_invalid() {
        let key = SessionKey::new(b"key");
        let text = key.begin(&account(), Timestamp(5));
        for at in 0..text.len() {
            let mut forged = text.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).unwrap();
            assert_eq!(key.open(SESSION, &forged), None, "at {at}");
            assert_eq!(key.open(SESSION, &text[..at]), None, "cut at {at}");
        }
    }
}
