//! Writes and sends the mail to a recovery address.
//!
//! The mail is only in this node's memory, and has the null sender. So no queue, backup or bounce has a link. If the
//! node stops first, the person has to ask again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::random_id;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::account::reset::{CONFIRM_TIME, LINK_TIME};
use holdfast_ledger::query;
use holdfast_mail::readable::span_in_words;
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, Recipient};
use holdfast_smtp::client::{Mail, RcptStatus};
use holdfast_system::spawn;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::{Destination, Purpose};
use tokio::time::{sleep, timeout};

use super::Resets;
use crate::notices::branding::Paragraph;
use crate::provider::brand::Branding;
use crate::{Error, Kind};

/// The wait after each failed attempt. Together they outlast usual greylisting, and end before a link does.
const RETRY_SECONDS: [u64; 5] = [5, 60, 300, 600, 900];

const OPENING_WAIT_MAX: Duration = Duration::from_secs(30);
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) enum Letter {
    Code(String),
    /// The whole URL.
    Link(String),
    /// For the former address.
    Replaced,
}

impl Letter {
    fn subject(&self) -> &'static str {
        match self {
            Self::Code(_) => "Confirm your recovery address",
            Self::Link(_) => "Choose a new password",
            Self::Replaced => "Your recovery address was changed",
        }
    }

    fn paragraphs(&self, account: &str, portal: &str) -> Vec<Paragraph> {
        match self {
            // This address may be a stranger's, so the text has nothing that a customer has chosen.
            Self::Code(code) => vec![
                format!("Your code: {code}").into(),
                format!(
                    "Enter it on the page of {portal} where you entered this address, within {}. If you did not ask \
                     for it, do nothing.",
                    span_in_words(CONFIRM_TIME)
                )
                .into(),
            ],
            Self::Link(url) => vec![
                format!("A new password was requested for your account {account}.").into(),
                Paragraph {
                    text: "To choose it: ".to_owned(),
                    link: Some(url.clone()),
                },
                format!(
                    "The link works once, within {}. If you did not ask for it, do nothing. Your password stays the \
                     same.",
                    span_in_words(LINK_TIME)
                )
                .into(),
            ],
            Self::Replaced => vec![
                format!(
                    "This is no longer the recovery address of your account {account}. If you did not change that, \
                     another person knows your password. Then tell your provider at once."
                )
                .into(),
            ],
        }
    }
}

impl Resets {
    /// Sends in the background, and logs the result.
    pub(super) fn post(self: &Arc<Self>, account: &Account, to: &str, letter: Letter) {
        let (resets, account, to) = (Arc::clone(self), account.name.clone(), to.to_owned());
        self.spawn(async move {
            let subject = letter.subject();
            match resets.send(&account, &to, &letter).await {
                Ok(()) => tracing::info!(account, subject, "mail to a recovery address was delivered"),
                Err(error) => tracing::warn!(account, subject, %error, "mail to a recovery address was not delivered"),
            }
        });
    }

    async fn send(&self, account: &str, to: &str, letter: &Letter) -> Result<(), Error> {
        let to = Address::from_stored(to).map_err(Error::wrong)?;
        let id = MessageId::new(self.cluster.time(), random_id());
        let connections = match letter {
            Letter::Link(_) => &self.link_connections,
            Letter::Code(_) | Letter::Replaced => &self.other_connections,
        };
        let mut waits = RETRY_SECONDS.into_iter();
        let mut tried = Vec::new();
        loop {
            let slot = connections.acquire().await.map_err(Error::broken)?;
            let content = self.write(id, account, &to, letter)?;
            let attempt = Box::pin(self.attempt(account, &to, id, content, &mut tried));
            let result = timeout(ATTEMPT_TIME_MAX, attempt).await;
            drop(slot);
            let result = result
                .unwrap_or_else(|_| Err(Error::unavailable("its server does not answer in time")));
            let is_temporary = result
                .as_ref()
                .is_err_and(|it| it.kind == Kind::Unavailable);
            let Some(seconds) = waits.next().filter(|_| is_temporary) else {
                return result;
            };
            sleep(Duration::from_secs(seconds)).await;
        }
    }

    fn write(
        &self,
        id: MessageId,
        account: &str,
        to: &Address,
        letter: &Letter,
    ) -> Result<Bytes, Error> {
        let branding = Branding::read(&self.cluster.view())?;
        let (node, subject) = (self.cluster.me().smtp_name.clone(), letter.subject());
        let header = format!(
            "From: {} <no-reply@{node}>\r\nTo: <{to}>\r\nSubject: {subject}\r\nDate: {}\r\n\
             Message-ID: <{id}@{node}>\r\nAuto-Submitted: auto-generated\r\n",
            branding.sender("Backup mail service"),
            self.cluster.time().rfc5322(),
        );
        let body = branding.body(subject, &letter.paragraphs(account, &self.portal_url()));
        Ok([header.into_bytes(), body].concat().into())
    }

    /// Checked for each attempt, because the domain may have become a customer's.
    fn outside_domain(&self, account: &str, to: &Address) -> Result<Domain, Error> {
        let account = self
            .account(account)?
            .ok_or_else(|| Error::not_found("the account was removed"))?;
        let is_outside = query::is_outside(&self.cluster.view(), &account, to)?;
        let domain = to.domain().filter(|_| is_outside).cloned();
        domain.ok_or_else(|| Error::conflict("this service may queue mail for the address"))
    }

    /// The next attempt avoids the host in `tried`.
    async fn attempt(
        &self,
        account: &str,
        to: &Address,
        id: MessageId,
        content: Bytes,
        tried: &mut Vec<SocketAddr>,
    ) -> Result<(), Error> {
        let destination = Destination {
            cluster: self.cluster.clone(),
            resolver: Arc::new(self.cluster.resolver().clone()),
            domain: self.outside_domain(account, to)?,
            reversed: ReversedConnections::default(),
            relay: self.relay.clone(),
        };
        let avoided = std::mem::take(tried);
        let purpose = Purpose {
            tried: &avoided,
            ..Purpose::own(OPENING_WAIT_MAX)
        };
        let mut connection = destination
            .open_external(purpose)
            .await
            .map_err(Error::unavailable)?;
        tried.extend(connection.has_others.then(|| connection.address()));
        let clearance = self.cluster.may_leave(&destination.domain)?.clearance();
        let clearance =
            clearance.ok_or_else(|| Error::conflict("no mail goes to its domain now"))?;
        let body = BodyRef {
            id,
            len: content.len() as u64,
            digest: blake3::hash(&content).into(),
        };
        let mail = Mail {
            envelope: Arc::new(Envelope::new(body, vec![Recipient::new(to.clone())])),
            recipients: vec![0],
            only_ask: false,
        };
        let outcome = connection
            .deliver(clearance, mail, &mut Some(content))
            .await;
        spawn(connection.quit());
        let result = outcome.and_then(|it| it.results.into_iter().next());
        let result =
            result.ok_or_else(|| Error::unavailable("its server closed the connection"))?;
        let why = format!("its server has not accepted it: {}", codes(&result.reply));
        match result.fate {
            RcptStatus::Delivered => Ok(()),
            RcptStatus::Refused => Err(Error::conflict(why)),
            RcptStatus::Deferred | RcptStatus::Known => Err(Error::unavailable(why)),
        }
    }
}

/// Only the numbers at the beginning of a reply are logged, because a spam filter may quote the link.
fn codes(reply: &str) -> &str {
    let text = reply.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.' || c == ' ');
    reply[..reply.len() - text.len()].trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_link_is_not_logged() {
        assert_eq!(
            codes("554 5.7.1 https://a.example/reset?link=x is listed"),
            "554 5.7.1"
        );
    }
}
