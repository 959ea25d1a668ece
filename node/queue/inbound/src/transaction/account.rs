//! AUTH: a customer logs in, and may send what the door lets through (`submission.rs`).

use holdfast_cluster::now;
use holdfast_ledger::customers::account::Scopes;
use holdfast_operations::signing::{NotSigned, Signer};
use holdfast_smtp::login::Login;
use holdfast_smtp::reply::Reply;

use super::Transaction;
use crate::submission::Refused;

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

    pub(super) fn refuse_at_door(&mut self, why: &Refused) -> Reply {
        let (reason, reply) = why.to_reply();
        self.refuse(reason, reply)
    }
}
