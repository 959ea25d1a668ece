//! Counts a session and writes it to the history, unless it is another node's check of this port.
//!
//! A node is known by the name in its EHLO, because NAT or a load balancer may hide its address. Any client can give
//! that name. It gains nothing: its session is recorded as soon as it asks for anything, or gets a rejection.

use std::net::IpAddr;

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history::trace_event;
use holdfast_ledger::Member;
use holdfast_net::dns::ascii;

use crate::Shared;

pub(super) struct SessionArrival<'a> {
    shared: &'a Shared,
    client: IpAddr,
    state: ArrivalState,
    /// The members as they were read at EHLO, until the first message needs them.
    members: Option<Vec<Member>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ArrivalState {
    BeforeHelo,
    GreetedAsMember,
    Recorded,
}

impl<'a> SessionArrival<'a> {
    pub(super) fn new(shared: &'a Shared, client: IpAddr) -> Self {
        let state = ArrivalState::BeforeHelo;
        Self {
            shared,
            client,
            state,
            members: None,
        }
    }

    pub(super) fn note_helo(&mut self, helo: Option<&str>) {
        let (ArrivalState::BeforeHelo, Some(helo)) = (self.state, helo) else {
            return;
        };
        let members = self.shared.cluster.members();
        if members
            .iter()
            .any(|it| ascii(&it.smtp_name).eq_ignore_ascii_case(helo))
        {
            self.state = ArrivalState::GreetedAsMember;
        } else {
            self.record();
        }
        self.members = Some(members);
    }

    /// The members for a new message. Most sessions have one message, and so read them only once.
    pub(super) fn take_members(&mut self) -> Vec<Member> {
        (self.members.take()).unwrap_or_else(|| self.shared.cluster.members())
    }

    pub(super) fn record(&mut self) {
        if std::mem::replace(&mut self.state, ArrivalState::Recorded) != ArrivalState::Recorded {
            self.shared.counters.connections.inc();
            self.shared.cluster.note(TraceEvent {
                client: self.client.to_string(),
                ..trace_event("connected")
            });
        }
    }
}

impl Drop for SessionArrival<'_> {
    fn drop(&mut self) {
        if self.state == ArrivalState::BeforeHelo {
            self.record();
        }
    }
}
