//! The operations behind all interfaces (command line, console, portal, API), and their work in the background.
//!
//! An operation is a plain function. It takes the cluster, the [`Person`] who acts, and plain arguments. Each command
//! waits [`audit::COMMAND_TIME_MAX`] for a quorum. An operation fails with an [`Error`], whose reason names no flag and
//! no route. Each interface words the [`Fix`] in its own terms.
//!
//! | folder | |
//! |---|---|
//! | `domains/` | a domain from its order to its removal: settings, recipients and their sources, state, DNS checks |
//! | `provider/`, `erasure/` | what a provider sells, bills and shows; the end of a customer |
//! | `accounts/`, `audit.rs` | passwords, codes, sessions and tokens; who changed what |
//! | `self_service/` | what customers do alone: pause or start delivery, change their server, invite colleagues |
//! | `people/` | a domain's people, from a file, a form or its source |
//! | `inbox_links/` | links to inboxes, and their mail: by a button, on request, or automatically in an outage |
//! | `mail_search/`, `mail_action/` | the one row of mail, its lists and searches; actions on mail |
//! | `whereabouts/` | why a message waits or how it ended, in one sentence for each recipient |
//! | `pickup/` | customers ask for their mail or fetch it: finger, ATRN, the portal |
//! | `watch/`, `notices/` | reads the zones, surveys all states, and announces events; their targets, texts and forms |
//! | `signing/` | DKIM keys, and the check of SPF and DMARC |
//! | `acme/`, `drill/` | one certificate for all nodes; simulated failures |
//! | `maintenance/` | draining a node; the settings that all nodes share; the rehearsal of a restore |
//! | `readiness/` | tries whether the cluster is ready for customers, on request and daily |
//!
//! | question | file |
//! |---|---|
//! | Which nodes should a zone name, and with which number? | `domains/mx_coverage.rs`, `mail/src/checkup/zone.rs` |
//! | When does a new DKIM key begin to sign? | `signing/publication.rs` |
//! | Is a domain green, and if not, why? | `domains/state/mod.rs`, in words `problem.rs` there |
//! | What are customers told about their zones after a restore? | `domains/setup/restored.rs` |
//! | What makes an event? | `watch/changes.rs`, `news.rs` there |
//! | When does an order become a domain? | `domains/contract/proof.rs`, `ledger/src/customers/order/apply.rs` |
//! | How often is a record looked for that a customer was asked to publish? | `domains/awaited.rs` |
//! | When does a fetched list count? | `domains/recipient_source/mod.rs`, `ledger/src/customers/source/mod.rs` |
//! | How is a domain's setting typed, and what do programs read? | `domains/settings/mod.rs` |
//! | Where is a changed setting committed? | `domains/settings/commit.rs`, called by `domains/change.rs` |
//! | What may a reader see in a list of mail? | `mail_search/rights.rs` |
//! | Which recipients does an action on mail change? | `mail_action/plan.rs`, `ledger/src/mail/queue/dispose.rs` |

pub mod accounts;
pub mod acme;
pub mod audit;
pub mod domains;
pub mod drill;
pub mod erasure;
mod error;
pub mod inbox_links;
pub mod mail_action;
pub mod mail_search;
pub mod maintenance;
pub mod notices;
mod operator_advice;
pub mod people;
pub mod pickup;
pub mod provider;
pub mod readiness;
pub mod self_service;
pub mod signing;
pub mod watch;
pub mod whereabouts;

pub use audit::Person;
pub use error::{Error, Fix, Kind};
pub use maintenance::rehearsal::is_no_rehearsal;
