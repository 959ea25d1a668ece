//! Classifies the text of a failed connection, where no type is stored with it. The result only chooses words for people.

use crate::Unreached;

/// The first match counts. The phrases that a server's own words can follow are first.
const PHRASES: &[(&str, Unreached)] = &[
    ("takes no mail now", Unreached::Closed),
    ("the original client of the mail", Unreached::Closed),
    ("refused the login", Unreached::Login),
    ("offers neither auth", Unreached::Login),
    ("does not speak smtp", Unreached::NotSmtp),
    ("a drill simulates", Unreached::Drill),
    ("no address of", Unreached::NotInDns),
    ("there is no domain", Unreached::NotInDns),
    ("cannot be found out now", Unreached::NotInDns),
    ("is private", Unreached::WrongAddress),
    ("is a node of this cluster", Unreached::WrongAddress),
    ("best mail exchanger", Unreached::WrongAddress),
    ("tls handshake", Unreached::Tls),
    ("tls is ", Unreached::Tls),
    ("tlsa records", Unreached::Tls),
    ("mta-sts", Unreached::Tls),
    ("connection refused", Unreached::Refused),
    ("no route to host", Unreached::NoRoute),
    ("network is unreachable", Unreached::NoRoute),
    ("timed out", Unreached::Silent),
    ("no answer", Unreached::Silent),
    ("connection was lost", Unreached::CutOff),
    ("connection reset", Unreached::CutOff),
];

impl Unreached {
    pub fn from_text(stored: &str) -> Self {
        let text = stored.to_ascii_lowercase();
        let found = PHRASES.iter().find(|(phrase, _)| text.contains(*phrase));
        found.map_or(Self::Other, |(_, how)| *how)
    }
}
