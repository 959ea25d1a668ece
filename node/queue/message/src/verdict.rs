//! Tells a person whether a message comes from the domain in its From field.

use holdfast_mail::auth::dmarc::registered;
use holdfast_mail::{Domain, Envelope, Proof, ReversePath, Summary};

use crate::{Header, Mailbox};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The domain in From is authenticated. That says nothing about the name, or about the sender's honesty.
    Good,
    Unknown,
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub level: Level,
    pub text: String,
}

/// The verdict in short, for a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    Authenticated,
    Unauthenticated,
    Forged,
    Spam,
}

const CARE: &str =
    "Be careful with its links and attachments, and with requests for money or passwords.";

/// Trusts only the results in the envelope: an Authentication-Results field in the message can be forged.
pub fn verdict(envelope: &Envelope, header: &Header) -> Verdict {
    let (level, text) = judge(envelope, &header.from);
    let text = match level {
        Level::Warning => format!("{text} {CARE}"),
        _ => text,
    };
    Verdict { level, text }
}

/// Judges the first address in From, which is the one that a summary has. See also [`has_one_author`].
pub fn trust(envelope: &Envelope, summary: &Summary) -> Trust {
    let from = Mailbox {
        name: String::new(),
        address: summary.from_address.clone(),
    };
    match judge(envelope, &[from]).0 {
        Level::Good => Trust::Authenticated,
        Level::Unknown => Trust::Unauthenticated,
        Level::Warning if is_spam(envelope) => Trust::Spam,
        Level::Warning => Trust::Forged,
    }
}

/// Whether From names exactly one domain. Otherwise the verdict is a warning.
pub fn has_one_author(header: &Header) -> bool {
    author(&header.from).is_ok()
}

fn is_spam(envelope: &Envelope) -> bool {
    let checked = envelope.authentication.as_ref();
    let status = checked.and_then(|it| it.spam_status.as_deref());
    status.is_some_and(|it| it.starts_with("Yes"))
}

/// Domains are named in A-labels, in which a look-alike stands out.
fn judge(envelope: &Envelope, from: &[Mailbox]) -> (Level, String) {
    let checked = envelope.authentication.as_ref();
    if is_spam(envelope) {
        return (Level::Warning, "This message looks like spam.".into());
    }
    if envelope.is_from_a_node() {
        return (
            Level::Good,
            "This notice comes from this mail service.".into(),
        );
    }
    let results = Results(checked.map_or("", |it| &it.results));
    let author = match author(from) {
        Ok(author) => author,
        Err(text) => return (Level::Warning, text.into()),
    };
    let is_of_author = matches!(&envelope.reverse_path,
        ReversePath::Mailbox(sender) if sender.domain() == Some(&author));
    if envelope.account.is_some() && is_of_author {
        let text = format!("The sender signed in to send this message from {author}.");
        (Level::Good, text)
    } else if results.0.is_empty() {
        let text = "The sender was not checked. The name and the address may be false.";
        (Level::Unknown, text.into())
    } else if results.prove(&author) {
        (Level::Good, format!("This message comes from {author}."))
    } else if results.fail_dmarc() || envelope.proof() == Proof::Forged {
        let text =
            format!("This message may be forged: it failed the check that it comes from {author}.");
        (Level::Warning, text)
    } else {
        let text = format!(
            "Nothing proves that this message comes from {author}. If it asks for something unusual, call the sender."
        );
        (Level::Unknown, text)
    }
}

/// The one domain in From.
fn author(from: &[Mailbox]) -> Result<Domain, &'static str> {
    let addresses = from.iter().filter(|it| !it.address.is_empty());
    let mut domains = addresses.map(|it| Domain::parse(it.address.rsplit_once('@')?.1).ok());
    let first = domains.next().flatten();
    let first = first.ok_or("This message has no valid address of its sender.")?;
    // A list shows the first entry, so that must be the one that is judged.
    let is_one = !from[0].address.is_empty() && domains.all(|it| it.as_ref() == Some(&first));
    is_one
        .then_some(first)
        .ok_or("This message names several senders.")
}

/// The Authentication-Results that a node has stored in the envelope: `host; method=word property=domain; …`.
struct Results<'a>(&'a str);

impl Results<'_> {
    /// The domains with this result, such as `dkim=pass`.
    fn domains(&self, wanted: &str) -> impl Iterator<Item = &str> {
        self.0.split("; ").skip(1).filter_map(move |result| {
            let (outcome, property) = result.split_once(' ')?;
            (outcome == wanted).then_some(property.split_once('=')?.1)
        })
    }

    fn fail_dmarc(&self) -> bool {
        self.domains("dmarc=fail").next().is_some()
    }

    /// Whether the author's domain is authenticated: by DMARC, or else by SPF or DKIM with relaxed alignment.
    fn prove(&self, author: &Domain) -> bool {
        let author = author.as_str();
        let aligns = |it: &str| registered(it) == registered(author);
        let mut passed = self.domains("spf=pass").chain(self.domains("dkim=pass"));
        self.domains("dmarc=pass").any(|it| it == author)
            || (!self.fail_dmarc() && passed.any(aligns))
    }
}
