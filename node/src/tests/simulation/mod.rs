//! Searches for bugs in simulated clusters of whole nodes. A seed chooses the cluster, its faults and its operator's work.
//!
//! A host runs the real [`Node`](crate::node::Node) with its services: port 25, delivery, the monitor of primaries,
//! alarms, readiness, drills and the operators' API. Left out are the portal, TLS and its renewal, the signals
//! and the admin socket.
//! `node/queue/cluster/src/simulation/mod.rs` describes the machines, and the rules about log and mail.
//!
//! | file | |
//! |---|---|
//! | `search.rs`, `seeds.txt` | which seeds run, each in its own process, and how a failure is shrunk |
//! | `plan.rs` | what a seed chooses |
//! | `run.rs` | one run, from `cluster init` to a healthy cluster without mail |
//! | `world.rs`, `process.rs` | the hosts, and what runs on them |
//! | `faults.rs` | faults that end by themselves |
//! | `operator/` | work that a person does: changes of the members, copied disks, upgrades, drills, new domains |
//! | `senders.rs`, `primary.rs` | the mail servers outside |
//! | `reports.rs` | the rules about `status`, `/readyz`, alarms and the state of a domain |
//! | `books/` | a second customer, whose mail is refused, deferred, deleted and redelivered |

mod books;
mod faults;
mod operator;
mod plan;
mod primary;
mod process;
mod reports;
mod run;
mod search;
mod senders;
mod world;
