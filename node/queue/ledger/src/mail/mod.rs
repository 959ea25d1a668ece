//! The queue: domains, and their messages from acceptance to the exit.

pub(crate) mod accept;
pub(crate) mod domain;
pub(crate) mod exit;
pub(crate) mod fate;
pub(crate) mod finished;
pub(crate) mod grace;
pub(crate) mod lease;
pub(crate) mod leaving;
pub(crate) mod message;
pub(crate) mod notification;
pub(crate) mod outage;
pub(crate) mod outcome;
pub(crate) mod pause;
pub(crate) mod pickup;
pub(crate) mod probation;
pub(crate) mod queue;
pub(crate) mod recipients;
pub mod round;
pub(crate) mod sender_list;
pub(crate) mod verify_cache;
