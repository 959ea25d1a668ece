//! What senders and primaries get while nodes fail.

mod bounces;
mod order;
mod primaries;
mod quotas;
mod repeats;
mod verdicts;
