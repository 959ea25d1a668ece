//! Writes and submits mail to people's private addresses. A customer has chosen those, so the mail has no text of the
//! customer. It names the domain, but not the mailbox: a stranger at a mistyped address must not get in with one click.
//!
//! Only the request to confirm a private address goes to the work mailbox.

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use holdfast_cluster::acceptor::{Draft, NotAccepted, Outcome, Sender};
use holdfast_context::Cluster;
use holdfast_context::history::LINK_MADE;
use holdfast_ledger::{Command, query};
use holdfast_mail::{Address, BodyType, Domain, Envelope, MessageId, Recipient};

use super::{Link, company, note_link, sign_in_url};
use crate::audit::{commit, deadline};
use crate::notices::branding::Paragraph;
use crate::notices::message::encoded;
use crate::provider::brand::Branding;
use crate::{Error, Person};

/// How many mails are submitted concurrently, so that they share entries in the Raft log.
const MAILED_AT_ONCE: usize = 32;

/// Why people get mail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Administrator,
    Request,
    ServerDown,
    /// The only mail without a link.
    ServerBack,
    /// Its link confirms the private address, and opens no inbox.
    AddressRequest,
}

pub(super) struct Mailer<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) portal_url: &'a str,
    pub(super) domain: &'a Domain,
    /// The account that is responsible for the mails, as for other mail that it sends.
    pub(super) account: &'a str,
    /// Who the node's history names as the maker of the links.
    pub(super) person: &'a Person,
    pub(super) occasion: Occasion,
}

/// What the ledger learns of mails before they are submitted. All lists have the same order.
#[derive(Default)]
pub(super) struct Prepared {
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<String>,
    pub(super) messages: Vec<MessageId>,
    /// Empty for mails without links.
    pub(super) hashes: Vec<[u8; 32]>,
}

struct Text {
    subject: String,
    paragraphs: Vec<Paragraph>,
}

impl Mailer<'_> {
    /// Commits the command with which the ledger allows the mails, and then queues them. `to` has mailboxes with their
    /// private addresses. Returns the result for each.
    ///
    /// # Errors
    /// No mail was sent.
    pub(super) async fn send(
        &self,
        to: &[(String, Address)],
        command: impl FnOnce(Prepared) -> Command,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let branding = Branding::read(&self.cluster.view())?;
        let mut prepared = Prepared::default();
        let mut submissions = Vec::new();
        for (name, address) in to {
            let (text, link) = self.text(name, address)?;
            let draft = self.cluster.acceptor().begin();
            prepared.names.push(name.clone());
            prepared.addresses.push(address.as_str().to_owned());
            prepared.messages.push(draft.id());
            prepared.hashes.extend(link.as_ref().map(Link::hash));
            let recipient = match self.occasion {
                Occasion::AddressRequest => work_address(self.domain, name)?,
                _ => address.clone(),
            };
            submissions.push(self.submit(draft, recipient, text, &branding).boxed());
        }
        commit(self.cluster, command(prepared), deadline()).await?;
        if !matches!(
            self.occasion,
            Occasion::ServerBack | Occasion::AddressRequest
        ) {
            for (name, _) in to {
                note_link(self.cluster, LINK_MADE, self.domain, name, self.person);
            }
        }
        let results = stream::iter(submissions).buffered(MAILED_AT_ONCE);
        let results = results.collect::<Vec<_>>().boxed();
        Ok(results.await)
    }

    async fn submit(
        &self,
        mut draft: Draft,
        to: Address,
        text: Text,
        branding: &Branding,
    ) -> Result<(), Error> {
        let host = self.cluster.me().smtp_name.clone();
        let header = format!(
            "Date: {}\r\nFrom: {} <no-reply@{host}>\r\nTo: <{to}>\r\nMessage-ID: <{}@{host}>\r\nSubject: {}\r\n\
             Auto-Submitted: auto-generated\r\n",
            self.cluster.time().rfc5322(),
            branding.sender_for(self.domain),
            draft.id(),
            encoded(&text.subject),
        );
        let body = branding.body(&text.subject, &text.paragraphs);
        let written = draft.write(Bytes::from([header.into_bytes(), body].concat()));
        written.map_err(|error| Error::from(NotAccepted::NotStored(error)))?;
        let is_international = !to.as_str().is_ascii();
        let account = Some(self.account.to_owned());
        let envelope = move |body| Envelope {
            smtputf8: is_international,
            body_type: if is_international {
                BodyType::EightBitMime
            } else {
                BodyType::SevenBit
            },
            helo: host,
            account,
            ..Envelope::new(body, vec![Recipient::new(to)])
        };
        match draft.commit(Sender::default(), envelope).await {
            Outcome::Accepted(_) => Ok(()),
            Outcome::Refused(why) => Err(why.into()),
            Outcome::Unknown(why) => Err(Error::in_doubt(why)),
        }
    }

    fn text(&self, name: &str, private: &Address) -> Result<(Text, Option<Link>), Error> {
        let why = match self.occasion {
            Occasion::Administrator => "Your administrator has sent you this sign-in link.",
            Occasion::Request => {
                "This link was requested at the inbox sign-in. If that was not you, do nothing: it expires within a \
                 day."
            }
            Occasion::ServerDown => {
                "We cannot reach the server now. Your administrator has asked us to send you this link in that case."
            }
            Occasion::ServerBack => return Ok((Text::of_return(self.domain), None)),
            Occasion::AddressRequest => {
                let link = Link::new(self.portal_url, self.domain, name)?;
                return Ok((
                    Text::of_request(self.portal_url, &link, private),
                    Some(link),
                ));
            }
        };
        let link = Link::new(self.portal_url, self.domain, name)?;
        let mut text = Text::of_link(self.portal_url, self.domain, &link, why);
        if query::issuer(&self.cluster.view(), self.domain)?.is_some() {
            text.paragraphs.push(Paragraph {
                text: "On any device, you can also sign in with your company: ".to_owned(),
                link: Some(company::url(self.portal_url, self.domain)),
            });
        }
        Ok((text, Some(link)))
    }
}

pub(super) fn work_address(domain: &Domain, name: &str) -> Result<Address, Error> {
    Address::parse(&format!("{name}@{}", domain.own_name()), true).map_err(Error::wrong)
}

impl Text {
    fn of_link(portal_url: &str, domain: &Domain, link: &Link, why: &str) -> Self {
        let linked = |text: &str, link: String| Paragraph {
            text: text.to_owned(),
            link: Some(link),
        };
        let domain = domain.to_unicode();
        let purpose = format!(
            "While your company's mail server is down, you can read and answer your mail at {domain} here."
        );
        let care =
            format!("{why} It works in one browser, and needs no password. Do not forward it.");
        let sign_in_url = sign_in_url(portal_url);
        Self {
            subject: format!("Your inbox at {domain}, for when its mail server is down"),
            paragraphs: vec![
                purpose.into(),
                linked(
                    "Open your inbox, and enter your work address: ",
                    format!("{sign_in_url}?code={}", link.code),
                ),
                care.into(),
                linked("For a second device, ask for another link: ", sign_in_url),
            ],
        }
    }

    fn of_request(portal_url: &str, link: &Link, private: &Address) -> Self {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("address", &link.address)
            .append_pair("code", &link.code)
            .finish();
        let purpose = format!(
            "While your company's mail server is down, you can read and answer your mail in a browser. Your \
             administrator has asked us to send the sign-in link for that to {}.",
            private.to_unicode()
        );
        Self {
            subject: "Please confirm your private address".to_owned(),
            paragraphs: vec![
                purpose.into(),
                Paragraph {
                    text: "If that address is yours, confirm it: ".to_owned(),
                    link: Some(format!("{}/inbox/confirm?{query}", portal_url.trim_end_matches('/'))),
                },
                "If it is not yours, do not confirm it, and tell your administrator. You are never asked for a password."
                    .to_owned()
                    .into(),
            ],
        }
    }

    fn of_return(domain: &Domain) -> Self {
        let domain = domain.to_unicode();
        let paragraphs = [
            format!("The mail server of {domain} is working again. Please use your usual mail program."),
            "We deliver the mail that arrived in the meantime to your usual mailbox, with a copy of what you wrote."
                .to_owned(),
            "Keep the message with your link for a day, in case the server fails again.".to_owned(),
        ];
        Self {
            subject: format!("The mail server of {domain} is back"),
            paragraphs: paragraphs.into_iter().map(Paragraph::from).collect(),
        }
    }
}
