//! What an issuer vouches for. `identities.txt` has the cases.
//!
//! Entra's `email` is free text unless `xms_edov` is true, and a tenant also signs in its guests. Google is one issuer
//! for all the world, and also verifies the company address of a private account: only `hd` shows a managed one.

use holdfast_mail::{Address, Domain};
use serde_json::Value;
use url::Url;

use super::failure::shown;
use super::{Failure, TokenFault};

/// Entra's tenant for all private Microsoft accounts.
pub(super) const PERSONAL_TENANT: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

const SUBJECT_BYTES_MAX: usize = 255;

/// The person of a verified token. Only [`Self::member`] and [`Self::mailbox`] may decide what that person opens.
#[derive(Clone, Debug)]
pub struct Identity {
    vendor: Vendor,
    subject: String,
    claims: Value,
    userinfo_failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vendor {
    Entra,
    Google,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unvouched {
    #[error("This is a guest's account. Sign in with an account of the company.")]
    Guest,
    #[error("This is a private account. Sign in with an account of the company.")]
    PrivateAccount,
    #[error("The sign-in service does not say whether this account belongs to the company.")]
    UnknownMembership,
    #[error("The sign-in service names no mail address for this account.")]
    NoAddress,
    #[error("The sign-in service has not verified the mail address of this account.")]
    NotVerified,
    #[error("The sign-in service does not confirm that the address belongs to the company.")]
    DomainNotVerified,
    #[error("This account belongs to another domain.")]
    OtherDomain,
}

impl Vendor {
    pub(super) fn at(issuer: &str) -> Self {
        match Url::parse(issuer).ok().as_ref().and_then(Url::host_str) {
            Some("accounts.google.com") => Self::Google,
            Some(
                "login.microsoftonline.com"
                | "login.microsoftonline.us"
                | "login.partner.microsoftonline.cn"
                | "sts.windows.net",
            ) => Self::Entra,
            _ => Self::Other,
        }
    }
}

impl Identity {
    pub(super) fn new(issuer: &str, claims: Value) -> Result<Self, TokenFault> {
        let subject = claims["sub"]
            .as_str()
            .filter(|it| (1..=SUBJECT_BYTES_MAX).contains(&it.len()));
        let subject = subject.ok_or(TokenFault::Subject)?.to_owned();
        let vendor = match Vendor::at(issuer) {
            // Entra has more hosts than we know.
            Vendor::Other if claims["tid"].is_string() && claims["ver"].is_string() => {
                Vendor::Entra
            }
            vendor => vendor,
        };
        Ok(Self {
            vendor,
            subject,
            claims,
            userinfo_failure: None,
        })
    }

    /// The subject, unless the person is a guest or has a private account.
    pub fn member(&self) -> Result<&str, Unvouched> {
        match self.vendor {
            Vendor::Entra => self.check_tenant()?,
            Vendor::Google if self.text("hd").is_none() => return Err(Unvouched::PrivateAccount),
            Vendor::Google | Vendor::Other => {}
        }
        Ok(&self.subject)
    }

    /// The subject of a member, and the address in `domain` for which the issuer vouches.
    pub fn mailbox(&self, domain: &Domain) -> Result<(&str, Address), Unvouched> {
        let subject = self.member()?;
        let address = self.text("email").filter(|it| !it.contains(imitates_ascii));
        let address = address
            .and_then(|it| Address::parse(it, true).ok())
            .ok_or(Unvouched::NoAddress)?;
        let (proof, lack) = match self.vendor {
            Vendor::Entra => ("xms_edov", Unvouched::DomainNotVerified),
            Vendor::Google | Vendor::Other => ("email_verified", Unvouched::NotVerified),
        };
        if self.flag(proof) != Some(true) {
            return Err(lack);
        }
        let domain = domain.own_name();
        let hosted = self.text("hd").and_then(|it| Domain::parse(it).ok());
        let is_managed_elsewhere =
            self.vendor == Vendor::Google && hosted.as_ref() != Some(&domain);
        if address.domain() != Some(&domain) || is_managed_elsewhere {
            return Err(Unvouched::OtherDomain);
        }
        Ok((subject, address))
    }

    /// What the issuer has said, for the page of a test.
    pub fn claims(&self) -> Vec<(&'static str, String)> {
        let mut all = Vec::new();
        for name in [
            "sub",
            "name",
            "email",
            "email_verified",
            "hd",
            "acct",
            "xms_edov",
            "idp",
        ] {
            match &self.claims[name] {
                Value::Null => {}
                Value::String(text) => all.push((name, shown(text))),
                other => all.push((name, shown(&other.to_string()))),
            }
        }
        all.extend(
            self.userinfo_failure
                .as_ref()
                .map(|it| ("userinfo", it.detail())),
        );
        all
    }

    /// A name to show. It proves nothing.
    pub fn label(&self) -> String {
        shown(
            self.text("email")
                .or(self.text("name"))
                .unwrap_or(&self.subject),
        )
    }

    /// In the code flow, an issuer may keep the address for its userinfo endpoint.
    pub(super) fn needs_userinfo(&self) -> bool {
        self.vendor == Vendor::Other
            && (self.text("email").is_none() || self.claims["email_verified"].is_null())
    }

    /// An address and its proof always come from the same answer. Without an answer, a linked account still opens.
    pub(super) fn add_userinfo(
        &mut self,
        answer: Result<Value, Failure>,
    ) -> Result<(), TokenFault> {
        match answer {
            Ok(userinfo) if userinfo["sub"] != self.subject => return Err(TokenFault::Subject),
            Ok(userinfo) => {
                for name in ["email", "email_verified"] {
                    self.claims[name] = userinfo[name].clone();
                }
            }
            Err(failure) => self.userinfo_failure = Some(failure),
        }
        Ok(())
    }

    fn check_tenant(&self) -> Result<(), Unvouched> {
        let tenant = self.text("tid").ok_or(Unvouched::UnknownMembership)?;
        if tenant.eq_ignore_ascii_case(PERSONAL_TENANT) {
            return Err(Unvouched::PrivateAccount);
        }
        // `idp` names who has checked the password. A guest who was made a member still has a foreign one.
        let idp = &self.claims["idp"];
        let own = format!("https://sts.windows.net/{tenant}/");
        let is_at_home = idp.is_null() || *idp == self.claims["iss"] || *idp == own;
        // `acct` is 1 for a guest.
        match self.flag("acct") {
            Some(false) if is_at_home => Ok(()),
            None if is_at_home => Err(Unvouched::UnknownMembership),
            _ => Err(Unvouched::Guest),
        }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.claims[name].as_str().filter(|it| !it.is_empty())
    }

    /// Issuers write a flag as a boolean, a number or a string.
    fn flag(&self, name: &str) -> Option<bool> {
        match self.claims[name].to_string().trim_matches('"') {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        }
    }
}

/// The Kelvin sign is another letter for an issuer, but its lower case is `k`.
fn imitates_ascii(letter: char) -> bool {
    !letter.is_ascii() && letter.to_lowercase().all(|it| it.is_ascii())
}

impl Unvouched {
    /// What the administrator can do.
    pub fn fix(self) -> &'static str {
        match self {
            Self::Guest | Self::PrivateAccount => "Use an account that your company manages.",
            Self::UnknownMembership => "In Entra, add the optional claim acct to the ID token.",
            Self::NoAddress => {
                "Give the account a mail address, and let the service send the claim email."
            }
            Self::NotVerified => {
                "Mark the address as verified, so that the claim email_verified is true."
            }
            Self::DomainNotVerified => {
                "In Entra, verify the domain, and add the optional claims email and xms_edov to the ID token."
            }
            Self::OtherDomain => "Use an account whose main address is in this domain.",
        }
    }
}
