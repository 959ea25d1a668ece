//! The data types and rules of mail: addresses, envelopes, statuses, identifiers, time, answers of mail servers,
//! notifications.
//!
//! Pure: no clock, no randomness, no socket, no storage. Time and identity come in as arguments.
//!
//! | question | file |
//! |---|---|
//! | What do SPF and DMARC say? | `spf/`, `dmarc.rs`, `member/src/sender_check/authors.rs` |
//! | What does a primary's answer mean? | `answer.rs` |
//! | How is a number, a duration or a size written for people? | `readable.rs` |
//! | What does a sender read in a bounce? | `dsn/text.rs`, `merged.rs` there |
//! | Does a zone protect its domain, and when is it read? | `checkup/protection.rs`, `operations/src/watch/zones.rs` |

pub mod address;
pub mod answer;
pub mod authentication_results;
pub mod blocklist;
pub mod canonical_body;
pub mod checkup;
pub mod dkim_record;
pub mod dmarc;
pub mod dns;
pub mod dsn;
pub mod envelope;
pub mod header_fields;
pub mod ids;
pub mod ip_scope;
pub mod mutant;
pub mod network;
pub mod opening;
pub mod quoted_printable;
pub mod readable;
pub mod retry;
pub mod route;
pub mod spam_status;
pub mod spf;
pub mod status;
pub mod sts;
mod summary;
pub mod time;
pub mod trace;

pub use address::{Address, AddressError, Domain, ReversePath};
pub use envelope::{Authentication, BodyRef, BodyType, Envelope, Notify, Proof, Recipient, Ret};
pub use ids::{MessageId, NodeId};
pub use mutant::mutant;
pub use network::Network;
pub use status::Status;
pub use summary::Summary;
pub use time::Timestamp;
