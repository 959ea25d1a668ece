//! AUTH: a customer logs in, and may send mail from the addresses of its own domains.

use holdfast_cluster::now;
use holdfast_ledger::account::Scopes;
use holdfast_ledger::level;
use holdfast_mail::{Domain, ReversePath};
use holdfast_operations::signing::{NotSigned, Signer};
use holdfast_smtp::login::Login;
use holdfast_smtp::reply::Reply;

use super::Transaction;

impl Transaction<'_> {
    pub(super) async fn log_in(&mut self, login: Login) -> Reply {
        let send = Scopes {
            send: true,
            ..Scopes::default()
        };
        let (authenticator, cluster) = (&self.shared.authenticator, &self.shared.cluster);
        let login = authenticator.program(cluster, &login, self.client, send);
        match login.await {
            Ok((account, credentials)) => {
                (self.account, self.credentials) = (Some(account), Some(credentials));
                Reply::new(235, 7, 0, "welcome")
            }
            Err(why) => self.refuse("login", why.to_reply()),
        }
    }

    /// The refusal if the login is no longer valid. A thief of a password may keep a session open after the password
    /// was changed.
    pub(super) fn login_ended(&mut self) -> Option<Reply> {
        let credentials = self.credentials.as_ref()?;
        if let Err(behind) = self.shared.cluster.may_answer_people() {
            let text = format!("{behind}; please try again");
            return Some(self.refuse("login", Reply::new(451, 3, 0, text)));
        }
        match credentials.account(&self.shared.cluster.view(), now()) {
            Ok(Some(account)) => {
                self.account = Some(account);
                None
            }
            Ok(None) => {
                let text = "your password or token is no longer valid; connect and log in again";
                Some(self.refuse("login", Reply::new(421, 7, 0, text)))
            }
            Err(error) => {
                tracing::error!("{error}");
                let text = "the accounts cannot be read; please try again";
                Some(self.refuse("state", Reply::new(451, 3, 0, text)))
            }
        }
    }

    /// The signature of a complete message. If it cannot be made, the client keeps the message: without the signature,
    /// the recipient's server might reject it for good.
    pub(super) async fn signature(
        &mut self,
        signer: Result<Option<Signer>, NotSigned>,
    ) -> Result<Option<String>, Reply> {
        let signed = match signer {
            Ok(None) => return Ok(None),
            Ok(Some(signer)) => signer.finish().await,
            Err(why) => Err(why),
        };
        signed.map(Some).map_err(|why| {
            tracing::warn!(msg = self.message.map(tracing::field::display), "{why}");
            let text = "the message could not be signed; please try again";
            self.refuse("signing", Reply::new(451, 3, 0, text))
        })
    }

    /// The refusal if the account may not send mail from this address. Notifications and vacation notices have the null
    /// sender (RFC 5321 section 4.5.5), which every account with a domain may use. The ledger checks the address again.
    pub(super) fn not_own_sender(&mut self, from: &ReversePath) -> Option<Reply> {
        let account = self.account.as_ref()?;
        let level = self.shared.cluster.level();
        let domain = match from {
            ReversePath::Mailbox(address) => address.domain(),
            ReversePath::Null if level < level::NULL_SENDERS => {
                return Some(self.refuse("state", upgrading()));
            }
            ReversePath::Null if level < level::PROVIDERS => return None,
            ReversePath::Null => None,
        };
        let is_it = |own: &&Domain| *from == ReversePath::Null || Some(&own.own_name()) == domain;
        let mut own = account.domains.iter().filter(is_it).peekable();
        if own.peek().is_none() {
            return Some(self.refuse("not_theirs", not_own_domain()));
        }
        let text = "your domain is suspended; ask your provider";
        (own.all(|own| self.is_suspended(own)))
            .then(|| self.refuse("suspended", Reply::new(451, 7, 1, text)))
    }
}

pub(super) fn not_own_domain() -> Reply {
    let text = "you may only send from addresses of your own domains";
    Reply::new(553, 7, 1, text)
}

/// For a command that some nodes do not understand yet.
fn upgrading() -> Reply {
    let text =
        "our servers are being upgraded and cannot take this address yet; please try again later";
    Reply::new(451, 3, 0, text)
}
