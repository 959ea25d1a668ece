//! The way to an issuer and back, for portal and console. A node keeps nothing in between: the browser has a secret in
//! a cookie, and the sealed `state` has the [`Intent`].

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_context::Cluster;
use holdfast_ledger::issuer::IssuerId;
use holdfast_mail::Domain;
use holdfast_operations::accounts::linked::{self, Admitted, Arrival, CodeAttempt};
use holdfast_operations::accounts::oidc::{
    self, Answer, Failure, Identity, Pending, Prompt, Registration, RelyingParty, SIGN_IN_TIME,
};
use holdfast_operations::accounts::{Authenticator, NotSignedIn, Session, SessionKey, TICKET_TIME};
use serde::{Deserialize, Serialize};

use super::step::{Content, Halt, Step};
use crate::web::{Client, Fields, Problem, cookie};

const COOKIE: &str = "__Host-holdfast-sign-in";

/// Why a person goes to the issuer.
#[derive(Deserialize, Serialize)]
pub(crate) enum Intent {
    Account,
    Inbox,
    Link(Beginner),
    Test(Beginner, IssuerId),
}

/// A hash of the session that has begun a sign-in. No other session can end it.
#[derive(Deserialize, Serialize, PartialEq, Eq)]
pub(crate) struct Beginner(String);

impl Beginner {
    pub(crate) fn from_session(session: &Session) -> Self {
        Self(blake3::hash(session.text.as_bytes()).to_string())
    }

    pub(crate) fn check(&self, session: &Session) -> Result<(), Failure> {
        (*self == Self::from_session(session))
            .then_some(())
            .ok_or(Failure::ForeignState)
    }
}

/// The query with which an issuer sends the browser back.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Callback {
    state: String,
    code: String,
    iss: Option<String>,
    error: String,
    error_description: String,
}

/// One request of a sign-in.
pub(crate) struct Flow<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) party: &'a RelyingParty,
    pub(crate) authenticator: &'a Authenticator,
    pub(crate) key: SessionKey,
    pub(crate) headers: &'a HeaderMap,
}

/// A sign-in that has begun.
pub(crate) struct Departure {
    url: String,
    browser: String,
}

impl Flow<'_> {
    pub(crate) async fn begin(
        &self,
        at: &Registration,
        intent: &Intent,
        hint: &str,
    ) -> Result<Departure, Failure> {
        let prompt = match intent {
            Intent::Account | Intent::Inbox if hint.is_empty() => Prompt::Usual,
            // The browser may be signed in at the issuer as another person.
            _ => Prompt::Again { hint },
        };
        let browser = oidc::browser_secret(cookie(self.headers, COOKIE))?;
        let intent = serde_json::to_string(intent).map_err(|_| Failure::Internal)?;
        let url = self
            .party
            .begin(self.cluster, at, &browser, &intent, prompt)
            .await?;
        Ok(Departure { url, browser })
    }

    /// `domain` is that of the redirect URI.
    pub(crate) fn resume(
        &self,
        domain: Option<&Domain>,
        callback: &Callback,
    ) -> Result<(Intent, Pending), Failure> {
        let pending = self
            .party
            .resume(self.cluster, domain, self.browser()?, &callback.state)?;
        let intent = serde_json::from_str(&pending.intent).map_err(|_| Failure::ForeignState)?;
        Ok((intent, pending))
    }

    pub(crate) async fn finish(
        &self,
        at: &Registration,
        pending: &Pending,
        callback: Callback,
        from: IpAddr,
    ) -> Result<Identity, Failure> {
        let answer = Answer {
            code: callback.code,
            iss: callback.iss,
            error: callback.error,
            error_description: callback.error_description,
        };
        let redemption = self.party.finish(self.cluster, at, pending, &answer);
        self.authenticator.limit_codes(from, redemption).await
    }

    pub(crate) async fn link(
        &self,
        beginner: &Beginner,
        session: &Session,
        arrival: Result<Arrival, Failure>,
    ) -> Result<(), Halt> {
        beginner.check(session)?;
        let arrival = arrival?;
        Ok(arrival.link(self.cluster, &session.account).await?)
    }

    /// Returns the value of the session's cookie, or halts at the question for the second factor.
    pub(crate) async fn open_account(&self, arrival: &Arrival) -> Result<String, Halt> {
        let browser = self.browser()?;
        match arrival.sign_in(self.cluster, &self.key, browser).await? {
            Admitted::Session(text) => Ok(text),
            Admitted::NeedsCode(ticket) => Err(Halt::At(Step::from_content(Content::Code(ticket)))),
        }
    }

    /// Takes the answer to that question.
    pub(crate) async fn check_code(&self, client: Client, fields: &Fields) -> Result<String, Halt> {
        let attempt = CodeAttempt {
            ticket: fields.get("ticket"),
            browser: self.browser()?,
            code: fields.get("code"),
            from: client.0,
        };
        match linked::with_code(self.cluster, self.authenticator, &self.key, &attempt).await {
            Ok(Some(text)) => Ok(text),
            Ok(None) => Err(Failure::Late.into()),
            Err(NotSignedIn::Wrong) => {
                let problem = "The code is wrong or was used already. After too many attempts, wait 15 minutes.";
                let again = Step::from_content(Content::Code(attempt.ticket.to_owned()));
                Err(Halt::At(
                    again.with_problem(StatusCode::UNAUTHORIZED, problem),
                ))
            }
            Err(error) => Err(Halt::Problem(error.into())),
        }
    }

    fn browser(&self) -> Result<&str, Failure> {
        cookie(self.headers, COOKIE).ok_or(Failure::ForeignState)
    }
}

impl Departure {
    /// The answer to a link.
    pub(crate) fn redirect(&self) -> Result<Response, Problem> {
        self.with_cookie(Redirect::to(&self.url).into_response())
    }

    /// The answer to a form. `show` has the site's frame.
    pub(crate) fn forward(
        &self,
        show: fn(&Step) -> Result<Response, Problem>,
    ) -> Result<Response, Problem> {
        self.with_cookie(show(&Step::from_content(Content::Forward(
            self.url.clone(),
        )))?)
    }

    /// With `SameSite=Strict`, the browser would come back from the issuer without the cookie.
    fn with_cookie(&self, mut response: Response) -> Result<Response, Problem> {
        let (browser, seconds) = (&self.browser, (SIGN_IN_TIME + TICKET_TIME).as_secs());
        let cookie = format!(
            "{COOKIE}={browser}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}"
        );
        let cookie = HeaderValue::from_str(&cookie).map_err(Problem::unable)?;
        response.headers_mut().append(header::SET_COOKIE, cookie);
        Ok(response)
    }
}
