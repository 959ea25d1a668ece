//! How customers ask for their queued mail, or fetch it: ETRN, finger, ATRN, and *Receive mail here* in the
//! portal.
//!
//! For a customer whose address changes, mail is delivered only during a *receive session*. That is in the ledger
//! (`RenewReceiveSession`), and is renewed every three seconds. When the page is closed or its node dies, the session
//! ends within ten seconds by the cluster's time (the time of the log and what has passed since, so no node's clock
//! decides), and no further message goes out. With `signed-in-host` the session decides only whether mail goes, and the
//! mail goes to the configured primary.
//!
//! ATRN works the same way, with a connection that only one node has. `RenewReceiveSession` names that node, and the
//! other nodes leave the domain's lease to it. The delivery there takes the connection from `primary/reversed.rs`, and
//! returns it when it is done.

pub mod atrn;
pub mod finger;
pub mod receive_session;

pub use holdfast_transport::pickup as request;
