//! The jobs that read or write a message. Those that read take the whole message as their input.

use std::borrow::Cow;

use holdfast_mail::Timestamp;
use holdfast_message::{
    Answer, Draft, Header, Invitation, Link, Mailbox, Message, Prefill, Sealed, answer, first_line,
    has_one_author, links, mailboxes, search,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::JobResult;
use crate::pool::{MESSAGES, Pool};
use crate::work::Work;

/// Why a message is too complex to be shown.
pub type TooComplex = String;

/// An attachment without its content.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct File {
    pub name: String,
    pub media_type: String,
    pub charset: String,
    pub method: String,
    pub id: String,
    pub bytes: usize,
    /// Whether the content has the signature of a picture. If so, `media_type` comes from that signature.
    pub is_picture: bool,
    pub is_message: bool,
}

impl File {
    fn from_attachment(it: &holdfast_message::Attachment<'_>) -> Self {
        let picture = it.picture_type();
        Self {
            name: it.name.clone(),
            is_picture: picture.is_some(),
            is_message: it.is_message(),
            media_type: picture.unwrap_or_else(|| it.media_type.clone()),
            charset: it.charset.clone(),
            method: it.method.clone(),
            id: it.id.clone(),
            bytes: it.content.len(),
        }
    }
}

/// Extracts one thing from a decoded message.
pub trait Take: Serialize + DeserializeOwned + Send + Sync {
    type Taken: Serialize + DeserializeOwned + Send + 'static;
    const NAME: &'static str;

    /// Only this crate can construct a [`Decoded`], so no other crate can call this outside a decoder.
    fn take(self, message: &Decoded<'_, '_>, output: &mut Vec<u8>) -> Self::Taken;
}

pub struct Decoded<'m, 'a>(&'m Message<'a>);

/// Takes something from a message, or from one that is attached to it.
#[derive(Serialize, Deserialize)]
pub struct Read<T> {
    /// The path to an attached message: one attachment's index for each level. Empty: the outer message.
    pub inside: Vec<usize>,
    pub what: T,
}

impl<T: Take> Work for Read<T> {
    type Answer = Result<T::Taken, TooComplex>;
    const NAME: &'static str = T::NAME;

    fn pool() -> &'static Pool {
        &MESSAGES
    }

    fn work(self, input: &[u8]) -> JobResult<Self::Answer> {
        let mut output = Vec::new();
        JobResult {
            answer: self.read(Cow::Borrowed(input), &mut output),
            output,
        }
    }
}

impl<T: Take> Read<T> {
    fn read(self, mut bytes: Cow<'_, [u8]>, output: &mut Vec<u8>) -> Result<T::Taken, TooComplex> {
        for index in self.inside {
            let attached = Message::read(&bytes)
                .map_err(|why| why.to_string())?
                .attachments()
                .into_iter()
                .nth(index);
            let attached = attached
                .filter(|it| it.is_message())
                .ok_or("it has no such attached message")?;
            bytes = attached.content.into_owned().into();
        }
        let message = Message::read(&bytes).map_err(|why| why.to_string())?;
        Ok(self.what.take(&Decoded(&message), output))
    }
}

/// Extracts all that the page of a message shows. With `with_html`, the output is the HTML document.
#[derive(Serialize, Deserialize)]
pub struct Show {
    pub with_html: bool,
}

#[derive(Serialize, Deserialize)]
pub struct MessageView {
    pub header: Header,
    pub text: String,
    pub has_html: bool,
    pub has_remote_pictures: bool,
    /// The links in `text`.
    pub links: Vec<Link>,
    pub attachments: Vec<File>,
    pub invitation: Option<Invitation>,
    pub sealed: Option<Sealed>,
}

impl Take for Show {
    type Taken = MessageView;
    const NAME: &'static str = "show";

    fn take(self, Decoded(message): &Decoded<'_, '_>, output: &mut Vec<u8>) -> MessageView {
        let html = message.html();
        let text = message.text();
        let shown = MessageView {
            header: message.header().clone(),
            links: links(&text),
            text,
            has_html: html.is_some(),
            has_remote_pictures: html.as_ref().is_some_and(|it| it.has_remote_pictures),
            attachments: message
                .attachments()
                .iter()
                .map(File::from_attachment)
                .collect(),
            invitation: message.invitation(),
            sealed: message.sealed(),
        };
        if let Some(html) = html.filter(|_| self.with_html) {
            *output = html.document.into_bytes();
        }
        shown
    }
}

/// Extracts the HTML document into the output. The answer says whether the message has one.
#[derive(Serialize, Deserialize)]
pub struct Html;

impl Take for Html {
    type Taken = bool;
    const NAME: &'static str = "html";

    fn take(self, Decoded(message): &Decoded<'_, '_>, output: &mut Vec<u8>) -> bool {
        message
            .html()
            .map(|it| *output = it.document.into_bytes())
            .is_some()
    }
}

/// The attachment with this index. The output is its content.
#[derive(Serialize, Deserialize)]
pub struct Attachment(pub usize);

impl Take for Attachment {
    type Taken = Option<File>;
    const NAME: &'static str = "attachment";

    fn take(self, Decoded(message): &Decoded<'_, '_>, output: &mut Vec<u8>) -> Option<File> {
        let attachment = message.attachments().into_iter().nth(self.0)?;
        let file = File::from_attachment(&attachment);
        *output = attachment.content.into_owned();
        Some(file)
    }
}

/// Whether each of these normalised words is in the text, in the HTML, or in the name of a file.
#[derive(Serialize, Deserialize)]
pub struct Searched(pub Vec<String>);

impl Take for Searched {
    type Taken = bool;
    const NAME: &'static str = "searched";

    fn take(self, Decoded(message): &Decoded<'_, '_>, _: &mut Vec<u8>) -> bool {
        let text = message.text();
        let html = message.text_of_html_alternative().unwrap_or_default();
        let all = search::lines(message.file_names().chain([text.as_str(), html.as_str()]));
        self.0.iter().all(|word| all.contains(word.as_str()))
    }
}

/// Extracts what a list shows beside the summary. The beginning of the message is enough as input.
#[derive(Serialize, Deserialize)]
pub struct Skim;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Preview {
    pub first_line: String,
    /// From names several domains, or none.
    pub has_unclear_author: bool,
}

impl Take for Skim {
    type Taken = Preview;
    const NAME: &'static str = "skim";

    fn take(self, Decoded(message): &Decoded<'_, '_>, _: &mut Vec<u8>) -> Preview {
        Preview {
            first_line: first_line(&message.text()),
            has_unclear_author: !has_one_author(message.header()),
        }
    }
}

/// What a forward takes along: the HTML, and the attachments with these indices. The output has the contents of the
/// files, one after the other.
#[derive(Serialize, Deserialize)]
pub struct Forward(pub Vec<usize>);

#[derive(Default, Serialize, Deserialize)]
pub struct Forwarded {
    pub html: Option<String>,
    pub html_as_text: String,
    pub files: Vec<File>,
}

impl Take for Forward {
    type Taken = Forwarded;
    const NAME: &'static str = "forward";

    fn take(self, Decoded(message): &Decoded<'_, '_>, output: &mut Vec<u8>) -> Forwarded {
        let (html, files) = message
            .forward()
            .map(|it| (Some(it.html), it.pictures))
            .unwrap_or_default();
        let attachments = message.attachments();
        let selected = (0..)
            .zip(&attachments)
            .filter(|(index, _)| self.0.contains(index));
        let all = Vec::from_iter(files.iter().chain(selected.map(|(_, file)| file)));
        *output = Vec::from_iter(all.iter().map(|it| &*it.content)).concat();
        Forwarded {
            html_as_text: html.as_ref().map(|_| message.text()).unwrap_or_default(),
            html,
            files: all.into_iter().map(File::from_attachment).collect(),
        }
    }
}

/// Extracts the initial values of the form for a reply or a forward.
#[derive(Serialize, Deserialize)]
pub struct Fill(pub Answer);

#[derive(Serialize, Deserialize)]
pub struct Filled {
    pub header: Header,
    pub form: Prefill,
    /// Whether a forward can include the original's HTML.
    pub has_html: bool,
    pub files: Vec<File>,
}

impl Take for Fill {
    type Taken = Filled;
    const NAME: &'static str = "fill";

    fn take(self, Decoded(message): &Decoded<'_, '_>, _: &mut Vec<u8>) -> Filled {
        let is_forward = self.0 == Answer::Forward;
        Filled {
            header: message.header().clone(),
            form: answer(message, self.0),
            has_html: is_forward && message.html().is_some(),
            files: if is_forward {
                message
                    .attachments()
                    .iter()
                    .map(File::from_attachment)
                    .collect()
            } else {
                Vec::new()
            },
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
    /// The parts of a forwarded message. The writer's own attachments are at the end of its `files`.
    pub along: Forwarded,
}

#[derive(Serialize, Deserialize)]
pub struct Recipients {
    /// The addresses in To and Cc.
    pub disclosed: Vec<String>,
    pub blind: Vec<String>,
}

impl Work for Compose {
    type Answer = Result<Recipients, String>;
    const NAME: &'static str = "compose";

    fn pool() -> &'static Pool {
        &MESSAGES
    }

    fn work(self, input: &[u8]) -> JobResult<Self::Answer> {
        let mut output = Vec::new();
        JobResult {
            answer: self.write(input, &mut output),
            output,
        }
    }
}

impl Compose {
    fn write(self, mut contents: &[u8], output: &mut Vec<u8>) -> Result<Recipients, String> {
        let read = |typed: &str| mailboxes(typed).map_err(|why| why.to_string());
        let (to, cc, bcc) = (read(&self.to)?, read(&self.cc)?, read(&self.bcc)?);
        let recipients = Recipients {
            disclosed: to.iter().chain(&cc).map(|it| it.address.clone()).collect(),
            blind: bcc.into_iter().map(|it| it.address).collect(),
        };
        let attachment = |file: File| holdfast_message::Attachment {
            content: Cow::Borrowed(contents.split_off(..file.bytes).unwrap_or_default()),
            name: file.name,
            media_type: file.media_type,
            charset: file.charset,
            method: file.method,
            id: file.id,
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
            html: self.along.html,
            html_as_text: self.along.html_as_text,
            attachments: self.along.files.into_iter().map(attachment).collect(),
        };
        *output = draft.write();
        Ok(recipients)
    }
}
