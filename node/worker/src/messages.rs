//! The jobs that read or write a message. Those that read take the whole message as their input.

use std::borrow::Cow;

use holdfast_mail::Timestamp;
use holdfast_message::{Answer, Draft, Header, Mailbox, Message, Prefill, answer, mailboxes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Done;
use crate::team::{MESSAGES, Team};
use crate::work::Work;

/// Why a message is too complex to be shown.
pub type TooComplex = String;

/// An attachment without its content.
#[derive(Clone, Serialize, Deserialize)]
pub struct File {
    pub name: String,
    pub media_type: String,
    pub octets: usize,
}

impl File {
    fn of(it: &holdfast_message::Attachment<'_>) -> Self {
        Self {
            name: it.name.clone(),
            media_type: it.media_type.clone(),
            octets: it.content.len(),
        }
    }
}

/// Makes a job of a function that takes something from a message.
macro_rules! reads {
    ($job:ident, $name:literal, $taken:ty) => {
        impl Work for $job {
            type Answer = Result<$taken, TooComplex>;
            const NAME: &'static str = $name;

            fn team() -> &'static Team {
                &MESSAGES
            }

            fn work(self, input: &[u8]) -> Done<Self::Answer> {
                read(input, |message, output| self.take(message, output))
            }
        }
    };
}

fn read<T: DeserializeOwned>(
    input: &[u8],
    take: impl FnOnce(&Message<'_>, &mut Vec<u8>) -> T,
) -> Done<Result<T, TooComplex>> {
    let mut output = Vec::new();
    let answer = Message::read(input).map(|message| take(&message, &mut output));
    Done {
        answer: answer.map_err(|why| why.to_string()),
        output,
    }
}

/// All that a page shows. `with_html`: the output is the document.
#[derive(Serialize, Deserialize)]
pub struct Show {
    pub with_html: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Shown {
    pub header: Header,
    pub text: String,
    pub has_html: bool,
    pub has_remote_pictures: bool,
    pub attachments: Vec<File>,
}

reads!(Show, "show", Shown);

impl Show {
    fn take(self, message: &Message<'_>, output: &mut Vec<u8>) -> Shown {
        let html = message.html();
        let shown = Shown {
            header: message.header().clone(),
            text: message.text(),
            has_html: html.is_some(),
            has_remote_pictures: html.as_ref().is_some_and(|it| it.has_remote_pictures),
            attachments: message.attachments().iter().map(File::of).collect(),
        };
        if let Some(html) = html.filter(|_| self.with_html) {
            *output = html.document.into_bytes();
        }
        shown
    }
}

/// The output is the document. The answer says whether there is one.
#[derive(Serialize, Deserialize)]
pub struct Html;

reads!(Html, "html", bool);

impl Html {
    fn take(self, message: &Message<'_>, output: &mut Vec<u8>) -> bool {
        message
            .html()
            .map(|it| *output = it.document.into_bytes())
            .is_some()
    }
}

/// The attachment with this index. The output is its content.
#[derive(Serialize, Deserialize)]
pub struct Attachment(pub usize);

reads!(Attachment, "attachment", Option<File>);

impl Attachment {
    fn take(self, message: &Message<'_>, output: &mut Vec<u8>) -> Option<File> {
        let attachment = message.attachments().into_iter().nth(self.0)?;
        let file = File::of(&attachment);
        *output = attachment.content.into_owned();
        Some(file)
    }
}

/// The files that a forward takes along. The output has their contents, one after the other.
#[derive(Serialize, Deserialize)]
pub struct Files;

reads!(Files, "files", Vec<File>);

impl Files {
    fn take(self, message: &Message<'_>, output: &mut Vec<u8>) -> Vec<File> {
        let files = message.files();
        *output = Vec::from_iter(files.iter().map(|it| &*it.content)).concat();
        files.iter().map(File::of).collect()
    }
}

/// What the form for a reply or a forward begins with.
#[derive(Serialize, Deserialize)]
pub struct Fill {
    pub how: Answer,
    /// The addresses of the writer, the main one first.
    pub own: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Filled {
    pub form: Prefill,
    /// What the message calls the writer.
    pub name: String,
    /// The names of the files that go along.
    pub files: Vec<String>,
}

reads!(Fill, "fill", Filled);

impl Fill {
    fn take(self, message: &Message<'_>, _: &mut Vec<u8>) -> Filled {
        let files = if self.how == Answer::Forward {
            message.files()
        } else {
            Vec::new()
        };
        let mut addressed = message.header().to.iter().chain(&message.header().cc);
        let is_writer = |it: &&Mailbox| {
            self.own
                .first()
                .is_some_and(|own| it.address.eq_ignore_ascii_case(own))
        };
        Filled {
            name: addressed
                .find(is_writer)
                .map(|it| it.name.clone())
                .unwrap_or_default(),
            form: answer(message, self.how, &self.own),
            files: files.into_iter().map(|it| it.name).collect(),
        }
    }
}

/// Makes a message of what a person has typed. The input has the contents of the files, and the output is the message.
/// The answer has the addresses of all recipients, or says what is wrong with them.
#[derive(Serialize, Deserialize)]
pub struct Compose {
    pub from: Mailbox,
    pub to: String,
    pub cc: String,
    pub bcc: String,
    pub subject: String,
    pub text: String,
    pub message_id: String,
    pub date: Timestamp,
    /// Message ids, with blanks between them.
    pub references: String,
    pub files: Vec<File>,
}

impl Work for Compose {
    type Answer = Result<Vec<String>, String>;
    const NAME: &'static str = "compose";

    fn team() -> &'static Team {
        &MESSAGES
    }

    fn work(self, input: &[u8]) -> Done<Self::Answer> {
        let mut output = Vec::new();
        Done {
            answer: self.write(input, &mut output),
            output,
        }
    }
}

impl Compose {
    fn write(self, mut contents: &[u8], output: &mut Vec<u8>) -> Result<Vec<String>, String> {
        let read = |typed: &str| mailboxes(typed).map_err(|why| why.to_string());
        let (to, cc, bcc) = (read(&self.to)?, read(&self.cc)?, read(&self.bcc)?);
        let recipients = to
            .iter()
            .chain(&cc)
            .chain(&bcc)
            .map(|it| it.address.clone())
            .collect();
        let attachment = |file: File| holdfast_message::Attachment {
            content: Cow::Borrowed(contents.split_off(..file.octets).unwrap_or_default()),
            name: file.name,
            media_type: file.media_type,
        };
        let draft = Draft {
            from: self.from,
            to,
            cc,
            subject: self.subject,
            text: self.text,
            message_id: self.message_id,
            date: self.date,
            references: self
                .references
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            attachments: self.files.into_iter().map(attachment).collect(),
        };
        *output = draft.write();
        Ok(recipients)
    }
}
