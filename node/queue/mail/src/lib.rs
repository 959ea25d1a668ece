//! The data types and rules of mail. The crate is pure: it has no clock, randomness, socket or storage.
//!
//! | path | |
//! |---|---|
//! | `address.rs`, `envelope.rs`, `ids.rs`, `status.rs`, `time.rs` | the types that all other crates use |
//! | `answer/` | what an SMTP reply is about: the mailbox, the message, the server or this cluster |
//! | `auth/` | SPF, DKIM and DMARC; `transport/src/sender_check/` applies them |
//! | `checkup/` | what is wrong with a domain's DNS records, and which records it should have |
//! | `content/` | header fields, and those that the cluster adds |
//! | `dsn/` | bounces and other notifications to senders |
//! | `ip/`, `routing/` | networks and blocklists; the order of MX hosts, MTA-STS and retry delays |
//! | `advised.rs`, `down_reason.rs`, `readable.rs`, `sentence.rs` | fixes, reasons, numbers and times for people to read |
//! | `typed.rs` | the addresses and Message-IDs that a person types or pastes into a search |
//! | `printable.rs` | which characters of another machine's text are never shown |
//! | `own_sentences/` | the one place that parses Holdfast's own sentences |
//! | `mutant.rs` | deliberate bugs that the tests must find |

pub mod address;
mod advised;
pub mod answer;
pub mod auth;
pub mod checkup;
pub mod content;
mod down_reason;
pub mod dsn;
pub mod envelope;
pub mod ids;
pub mod ip;
pub mod mutant;
pub mod own_sentences;
pub mod printable;
pub mod readable;
pub mod routing;
pub mod sentence;
pub mod status;
pub mod time;
pub mod typed;

pub use address::{Address, AddressError, Domain, ReversePath};
pub use advised::Advised;
pub use content::summary::Summary;
pub use down_reason::{DownReason, Unreached};
pub use envelope::{
    Authentication, BodyRef, BodyType, Envelope, Notify, Proof, Recipient, Ret, Writer,
};
pub use ids::{MessageId, NodeId};
pub use ip::network::Network;
pub use mutant::mutant;
pub use sentence::Sentence;
pub use status::Status;
pub use time::Timestamp;
