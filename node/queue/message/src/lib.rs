//! Reads MIME messages for lists, pages, the API and signatures, and writes the messages that users compose.
//!
//! Pure: no runtime, clock or socket. Every message is untrusted, so time and memory are linear in its size, and
//! nothing recurses without a limit.
//!
//! `structure.rs` finds the parts, for [`Summarizer`] and [`Message`] alike. `mail-parser` reads dates, entities and
//! rare charsets, but not the structure: it needs the whole message.
//!
//! `header.rs` and `message.rs` decode what a person reads, with the decoders in `encoding/`. `html/` sanitizes HTML.
//! `draft.rs` writes a message, and `answer.rs` prepares a reply or a forward. `verdict.rs` judges the From field.
//!
//! Other crates handle MIME too. `smtp/src/seven_bit.rs` parses a message while it converts it to 7 bits.
//! `mail/src/dsn/` writes bounces, and `operations/src/notices/branding.rs` writes the mail to customers.

mod answer;
mod blind_copies;
mod draft;
mod encoding;
mod fields;
mod file_name;
mod first_line;
pub mod form;
mod header;
mod html;
pub mod invitation;
mod line;
mod links;
mod mailbox;
mod message;
mod part;
pub mod search;
mod structure;
mod summarizer;
mod verdict;

pub use answer::{Answer, Prefill, ReplyTo, answer, reply_to};
pub use blind_copies::without_blind_copies;
pub use draft::Draft;
pub use encoding::encoded_words::encode as encode_words;
pub use file_name::content_disposition;
pub use first_line::first_line;
pub use header::Header;
pub use html::Html;
pub use invitation::Invitation;
pub use line::shown;
pub use links::{Link, links};
pub use mailbox::{BadRecipients, Mailbox, RECIPIENTS_MAX, bare_names, mailboxes, only_address};
pub use message::{Attachment, Forward, Message, Sealed};
pub use structure::TooComplex;
pub use summarizer::Summarizer;
pub use verdict::{Level, Trust, Verdict, has_one_author, trust, verdict};
