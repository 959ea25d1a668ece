//! The stored form of [`Unreached`].

use holdfast_mail::Unreached;
use holdfast_proto::ledger as proto;

const STORED: [(Unreached, proto::Unreached); 13] = [
    (Unreached::Refused, proto::Unreached::Refused),
    (Unreached::Silent, proto::Unreached::Silent),
    (Unreached::NoRoute, proto::Unreached::NoRoute),
    (Unreached::NotInDns, proto::Unreached::NotInDns),
    (Unreached::Tls, proto::Unreached::Tls),
    (Unreached::Login, proto::Unreached::Login),
    (Unreached::Closed, proto::Unreached::Closed),
    (Unreached::CutOff, proto::Unreached::CutOff),
    (Unreached::NotSmtp, proto::Unreached::NotSmtp),
    (Unreached::WrongAddress, proto::Unreached::WrongAddress),
    (Unreached::Drill, proto::Unreached::Drill),
    (Unreached::Stalled, proto::Unreached::Stalled),
    (Unreached::Other, proto::Unreached::Other),
];

pub(crate) fn to_proto(how: Option<Unreached>) -> i32 {
    let found = STORED.iter().find(|(known, _)| Some(*known) == how);
    found.map_or(0, |(_, stored)| (*stored).into())
}

pub(crate) fn from_proto(stored: i32) -> Option<Unreached> {
    let found = STORED.iter().find(|(_, known)| i32::from(*known) == stored);
    found.map(|(how, _)| *how)
}
