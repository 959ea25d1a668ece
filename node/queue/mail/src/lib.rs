//! The data types and rules of mail: addresses, envelopes, statuses, identifiers, time, answers of mail servers,
//! notifications.
//!
//! Pure: no clock, no randomness, no socket, no storage. Time and identity come in as arguments.
//!
//! | question | file |
//! |---|---|
//! | What do SPF and DMARC say? | `auth/spf/`, `auth/dmarc.rs`, `member/src/sender_check/authors.rs` |
//! | What does a primary's answer mean? | `answer/mod.rs` |
//! | How is a number, a duration or a size written for people? | `readable.rs` |
//! | What does a sender read in a bounce? | `dsn/explanation.rs`, `merged.rs` there |
//! | Does a zone protect its domain, and when is it read? | `checkup/protection.rs`, `operations/src/watch/zones.rs` |

pub mod address;
pub mod answer;
pub mod auth;
pub mod checkup;
pub mod content;
pub mod dsn;
pub mod envelope;
pub mod ids;
pub mod ip;
pub mod mutant;
pub mod readable;
pub mod routing;
pub mod status;
pub mod time;

pub use address::{Address, AddressError, Domain, ReversePath};
pub use content::summary::Summary;
pub use envelope::{Authentication, BodyRef, BodyType, Envelope, Notify, Proof, Recipient, Ret};
pub use ids::{MessageId, NodeId};
pub use ip::network::Network;
pub use mutant::mutant;
pub use status::Status;
pub use time::Timestamp;
