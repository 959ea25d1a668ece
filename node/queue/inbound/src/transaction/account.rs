//! The steps of a customer's submission: AUTH, the check that the login is still valid, and the DKIM signature.

use holdfast_smtp::login::Login;
use holdfast_smtp::reply::Reply;

use super::Transaction;
use crate::submission::Rejected;
use crate::submission::signer::{NotSigned, Signer};

impl Transaction<'_> {
    pub(super) async fn log_in(&mut self, login: Login) -> Reply {
        let Some(logins) = &self.shared.logins else {
            return Reply::new(502, 5, 1, "not here");
        };
        match logins
            .log_in(&self.shared.cluster, &login, self.client)
            .await
        {
            Ok((account, login_check)) => {
                self.account = Some(account);
                self.login_check = Some(login_check);
                Reply::new(235, 7, 0, "welcome")
            }
            Err(reply) => self.reject("login", reply),
        }
    }

    /// The rejection if the login is no longer valid. A session may outlive the change of a stolen password.
    pub(super) fn login_ended(&mut self) -> Option<Reply> {
        let login_check = self.login_check.as_ref()?;
        if let Err(behind) = self.shared.cluster.may_answer_people() {
            let text = format!("{behind}; please try again");
            return Some(self.reject("login", Reply::new(451, 3, 0, text)));
        }
        match login_check(&self.shared.cluster.view()) {
            Ok(Some(account)) => {
                self.account = Some(account);
                None
            }
            Ok(None) => {
                let text = "your password or token is no longer valid; connect and log in again";
                Some(self.reject("login", Reply::new(421, 7, 0, text)))
            }
            Err(error) => {
                tracing::error!("{error}");
                let text = "the accounts cannot be read; please try again";
                Some(self.reject("state", Reply::new(451, 3, 0, text)))
            }
        }
    }

    /// The signature of a complete message. If it cannot be made, the client keeps the message: without the signature,
    /// the recipient's server might reject it permanently.
    pub(super) async fn signature(
        &mut self,
        signer: Result<Option<Signer>, NotSigned>,
    ) -> Result<Option<String>, Reply> {
        let signed = match signer {
            Ok(None) => return Ok(None),
            Ok(Some(signer)) => Box::pin(signer.finish()).await,
            Err(why) => Err(why),
        };
        signed.map(Some).map_err(|why| {
            tracing::warn!(msg = self.message.map(tracing::field::display), "{why}");
            let text = "the message could not be signed; please try again";
            self.reject("signing", Reply::new(451, 3, 0, text))
        })
    }

    pub(super) fn reject_submission(&mut self, why: &Rejected) -> Reply {
        let (reason, reply) = why.to_reply();
        self.reject(reason, reply)
    }
}
