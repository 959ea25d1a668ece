//! Tests with real nodes, real mail and real kills. A run records what happens, and rules are checked against the
//! record.
//!
//! - [`history`] is the record of what was seen from outside, in order;
//! - [`books`] has what the cluster itself says about its mail, as a part of that record;
//! - [`invariants`] has the rules, one file each, which use only a history;
//! - [`faults`] plans kills, partitions and storms from a seed;
//! - [`office`] has the operators and customers who change settings, make mistakes and read the books;
//! - [`figures`] has the numbers of a run, for the report;
//! - [`story`] has a mailbox, a sender and a browser for the customers' stories;
//! - [`harness`] starts the `holdfast` binary, sends mail to it, and receives what it delivers.
//!
//! This crate does not link the product. It tests only what comes out of its sockets.
//!
//! A function here panics if it cannot do what its name says, and so fails the test.

pub mod books;
pub mod faults;
pub mod figures;
pub mod harness;
pub mod history;
pub mod invariants;
pub mod office;
pub mod random;
pub mod story;
