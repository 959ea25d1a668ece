//! The encoding of commands whose fields differ from those of their protobuf message.

pub(crate) mod receive {
    use holdfast_proto::ledger as proto;
    use holdfast_proto::ledger::command::Verb;

    use crate::{Command, Origin, Undecodable};

    pub(crate) fn to_wire(origin: &Origin, command: &Command) -> Verb {
        Verb::Receive(origin.to_proto(command.encode()))
    }

    pub(crate) fn from_wire(receive: proto::Receive) -> Result<Command, Undecodable> {
        Ok(Command::Receive {
            origin: Origin::from_proto(&receive)?,
            command: Box::new(Command::decode_plain(&receive.command)?),
        })
    }
}

/// A route that accepts mail for hosts below the domain has a verb of its own.
pub(crate) mod set_route {
    use holdfast_mail::Domain;
    use holdfast_proto::ledger as proto;
    use holdfast_proto::ledger::command::Verb;

    use crate::wire::field::Field;
    use crate::{Command, Route, Undecodable};

    pub(crate) fn to_wire(domain: &Domain, route: &Route) -> Verb {
        let set = proto::SetRoute {
            domain: domain.to_wire(),
            route: route.to_wire(),
        };
        if route.direct {
            Verb::SetRouteDirect(set)
        } else {
            Verb::SetRoute(set)
        }
    }

    pub(crate) fn from_wire(set: proto::SetRoute) -> Result<Command, Undecodable> {
        Ok(Command::SetRoute {
            domain: Field::from_wire("domain", set.domain)?,
            route: Field::from_wire("route", set.route)?,
        })
    }
}

pub(crate) mod receive_session {
    use std::net::SocketAddr;

    use holdfast_mail::{Domain, NodeId};
    use holdfast_proto::ledger as proto;
    use holdfast_proto::ledger::command::Verb;

    use crate::wire::field::Field;
    use crate::wire::socket;
    use crate::{Command, Undecodable};

    pub(crate) fn to_wire(
        domain: &Domain,
        session: &[u8; 16],
        account: &str,
        to: &SocketAddr,
        over: &Option<NodeId>,
        ttl_ms: &u64,
    ) -> Verb {
        Verb::RenewReceiveSession(proto::RenewReceiveSession {
            domain: domain.to_wire(),
            session: session.to_wire(),
            account: account.to_owned(),
            address: to.ip().to_string(),
            port: to.port().into(),
            ttl_ms: *ttl_ms,
            over: over.map_or(0, |node| node.0),
        })
    }

    pub(crate) fn from_wire(wire: proto::RenewReceiveSession) -> Result<Command, Undecodable> {
        Ok(Command::RenewReceiveSession {
            domain: Field::from_wire("domain", wire.domain)?,
            session: Field::from_wire("session", wire.session)?,
            account: wire.account,
            to: socket(&wire.address, wire.port)?,
            over: (wire.over != 0).then_some(NodeId(wire.over)),
            ttl_ms: wire.ttl_ms,
        })
    }
}
