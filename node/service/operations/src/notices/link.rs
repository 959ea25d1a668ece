//! Mails the sign-in link of an inbox. It goes to an address that a customer has chosen, so it has no text of the
//! customer. Its body names the domain, and only the links have the name of the mailbox.

use bytes::Bytes;
use holdfast_cluster::acceptor::{NotAccepted, Outcome, Sender};
use holdfast_context::Cluster;
use holdfast_mail::{Address, BodyType, Domain, Envelope, Recipient};

use super::branding::Paragraph;
use crate::Error;
use crate::provider::brand::Branding;

const SUBJECT: &str = "Your inbox for when your mail server is down";

pub struct LinkMail {
    /// The account that is responsible for this message, as for other mail that it sends.
    pub account: String,
    pub domain: Domain,
    pub to: Address,
    pub link: String,
    /// The inbox sign-in page, where the person can ask for another link.
    pub sign_in_url: String,
    pub is_requested: bool,
}

impl LinkMail {
    /// Queues the mail. The ledger counted it against the limits when it stored the link's key.
    ///
    /// # Errors
    /// The cluster has not accepted it, or that is not known.
    pub async fn send(self, cluster: &Cluster) -> Result<(), Error> {
        let host = cluster.me().smtp_name.clone();
        let branding = Branding::read(&cluster.view())?;
        let mut draft = cluster.acceptor().begin();
        let id = draft.id();
        let at = cluster.time();
        let header = format!(
            "Date: {}\r\nFrom: {} <no-reply@{host}>\r\nTo: <{}>\r\nMessage-ID: <{id}@{host}>\r\nSubject: {SUBJECT}\r\n\
             Auto-Submitted: auto-generated\r\n",
            at.rfc5322(),
            branding.sender("Backup mail service"),
            self.to,
        );
        let content = [
            header.into_bytes(),
            branding.body(SUBJECT, &self.paragraphs()),
        ]
        .concat();
        let written = draft.write(Bytes::from(content));
        written.map_err(|error| Error::unavailable(NotAccepted::NotStored(error)))?;
        let is_international = !self.to.as_str().is_ascii();
        let envelope = move |body| Envelope {
            smtputf8: is_international,
            body_type: if is_international {
                BodyType::EightBitMime
            } else {
                BodyType::SevenBit
            },
            helo: host,
            account: Some(self.account),
            ..Envelope::new(body, vec![Recipient::new(self.to)])
        };
        match draft.commit(Sender::default(), envelope).await {
            Outcome::Accepted(_) => Ok(()),
            Outcome::Refused(why) => Err(Error::unavailable(why)),
            Outcome::Unknown(why) => Err(Error::in_doubt(why)),
        }
    }

    fn paragraphs(&self) -> Vec<Paragraph> {
        let linked = |text: &str, link: &str| Paragraph {
            text: text.to_owned(),
            link: Some(link.to_owned()),
        };
        let why = if self.is_requested {
            "Somebody has asked for this link. If that was not you, do nothing: it ends within a day."
        } else {
            "Your administrator has sent you this link."
        };
        vec![
            format!("While your company's mail server is down, you can read and answer your mail at {} here.", self.domain.to_unicode()).into(),
            linked("Open your inbox: ", &self.link),
            format!("{why} It works in one browser, and needs no password. Do not pass it on.").into(),
            linked("For a second device, ask for another link: ", &self.sign_in_url),
        ]
    }
}
