//! The start of special scenarios: three healthy nodes, a domain whose mail is not delivered, and no senders.

use holdfast_ledger::{Reply, query};
use holdfast_mail::{Address, BodyRef, Envelope, Recipient};

use super::Simulation;
use super::deliver::in_a_loop;
use super::senders::propose;
use super::template::{Template, set_domain};
use crate::Replica;
use crate::acceptor::{Outcome, Sender};

pub(super) const DOMAIN: &str = "undelivered.example";

/// Offers a message of this size. Returns its body if that worked.
pub(super) async fn undelivered(replica: Replica, bytes: usize) -> Option<BodyRef> {
    const PIECE: usize = 256 << 10;
    let to = Address::parse(&format!("a@{DOMAIN}"), false).unwrap();
    let mut draft = replica.acceptor().begin();
    for at in (0..bytes).step_by(PIECE) {
        let piece = vec![b'x'; PIECE.min(bytes - at)];
        draft.write(piece.into()).ok()?;
    }
    let envelope = |body| Envelope::new(body, vec![Recipient::new(to)]);
    let message = draft.finish(Sender::default(), envelope).await.ok()?;
    let body = message.envelope().body;
    matches!(message.commit().await, Outcome::Accepted(_)).then_some(body)
}

impl Simulation {
    pub(crate) fn quiet(template: &Template, seed: u64) -> Self {
        Self::begin(template, seed, in_a_loop).settle()
    }

    /// Waits until the nodes are healthy, and adds the domain.
    pub(crate) fn settle(mut self) -> Self {
        self.history.lock().calm = true;
        let well = |simulation: &Self| {
            let well = |it: Replica| it.has_quorum() && it.is_current();
            (0..simulation.hosts.len()).all(|host| simulation.replica(host).is_some_and(well))
        };
        assert!(self.until(30_000, well));
        let done = self.on(0, 30_000, move |replica| async move {
            propose(&replica, set_domain(DOMAIN)).await
        });
        assert!(matches!(done, Some(Ok(Reply::Done))), "{done:?}");
        self
    }

    /// Offers a message of this size to a host. Returns its body if it was accepted.
    pub(crate) fn offer(&mut self, host: usize, bytes: usize) -> Option<BodyRef> {
        let offered = self.on(host, 90_000, move |replica| undelivered(replica, bytes));
        offered.flatten()
    }

    pub(crate) fn has(&self, host: usize, body: &BodyRef) -> bool {
        let replica = self.replica(host).unwrap();
        let known = query::envelope(&replica.view(), body.id).unwrap();
        known.is_some() && replica.bodies().present(body.id).unwrap()
    }
}
