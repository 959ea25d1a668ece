//! Serde helpers for settings with several notations: addresses, sizes, durations, numbers and keywords.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use holdfast_mail::Network;
use serde::de::{Error, IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serializer};

use crate::notation;

/// An address, or a list of them. An address without a port gets `PORT`.
pub(super) fn addresses<'de, const PORT: u16, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<SocketAddr>, D::Error> {
    deserializer.deserialize_any(Addresses::<PORT>)
}

/// The wildcard addresses of IPv4 and IPv6. A node without IPv6 skips the second when it opens its ports.
pub(super) fn everywhere(port: u16) -> Vec<SocketAddr> {
    vec![
        (Ipv4Addr::UNSPECIFIED, port).into(),
        (Ipv6Addr::UNSPECIFIED, port).into(),
    ]
}

/// A network or an address, or a list of them.
pub(super) fn networks<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Network>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a network, or a list of them")]
    enum Texts {
        One(String),
        List(Vec<String>),
    }
    let texts = match Texts::deserialize(deserializer)? {
        Texts::One(text) => vec![text],
        Texts::List(texts) => texts,
    };
    let network = |text: &String| {
        let parsed = Network::parse(text.trim());
        parsed.map_err(|why| D::Error::custom(format_args!("`{text}` is not a network: {why}")))
    };
    texts.iter().map(network).collect()
}

pub(super) fn texts<S: Serializer>(all: &[Network], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(all.iter().map(Network::to_string))
}

struct Addresses<const PORT: u16>;

impl<const PORT: u16> Addresses<PORT> {
    fn one<E: Error>(text: &str) -> Result<SocketAddr, E> {
        let address = notation::address(text, PORT);
        address.ok_or_else(|| E::custom(format_args!("`{text}` is not an IP address")))
    }
}

impl<'de, const PORT: u16> Visitor<'de> for Addresses<PORT> {
    type Value = Vec<SocketAddr>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an address, or a list of them")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(vec![Self::one::<E>(text)?])
    }

    /// A bare number is a port on every address.
    fn visit_i64<E: Error>(self, port: i64) -> Result<Self::Value, E> {
        let port = u16::try_from(port);
        let port = port.map_err(|_| E::custom("a port is at most 65535"))?;
        Ok(everywhere(port))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut all = Vec::new();
        while let Some(text) = list.next_element::<String>()? {
            all.push(Self::one::<A::Error>(&text)?);
        }
        Ok(all)
    }
}

/// `52428800`, `"50MB"`.
pub(super) fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    deserializer.deserialize_any(Number {
        name: "size",
        read: notation::bytes,
    })
}

/// `"30d"`, `"2 weeks"`. Parts of a second do not count.
pub(super) fn span<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    // A bare number gets the error for a wrong time. An error about its type would suggest quotes, which do not help.
    let text = match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    let wrong =
        |why: notation::NoSpan| D::Error::custom(why.or(&format!("`{text}` is not a time")));
    Ok(Duration::from_secs(
        notation::span(&text).map_err(wrong)?.as_secs(),
    ))
}

/// Writes a duration in the largest unit that is exact.
pub(super) fn span_text<S: Serializer>(span: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    let seconds = span.as_secs();
    let units = [(86_400, "d"), (3600, "h"), (60, "m")];
    let unit = units
        .into_iter()
        .find(|(size, _)| seconds.is_multiple_of(*size));
    let (size, name) = unit.unwrap_or((1, "s"));
    serializer.collect_str(&format_args!("{}{name}", seconds / size))
}

/// `500`, `"500"`.
pub(super) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let number = deserializer.deserialize_any(Number {
        name: "number",
        read: |text| text.trim().replace(['_', ' '], "").parse().ok(),
    })?;
    u32::try_from(number).map_err(|_| D::Error::custom(format_args!("{number} is too large")))
}

pub(super) fn some_count<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u32>, D::Error> {
    count(deserializer).map(Some)
}

struct Number {
    name: &'static str,
    read: fn(&str) -> Option<u64>,
}

impl Visitor<'_> for Number {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a {}", self.name)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::custom(format_args!("{number} is negative")))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        let read = (self.read)(text);
        read.ok_or_else(|| E::custom(format_args!("`{text}` is not a {}", self.name)))
    }
}

/// One of several words, in upper or lower case.
pub(super) fn word<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    T::deserialize(text.trim().to_lowercase().into_deserializer())
}

pub(super) fn some_word<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    word(deserializer).map(Some)
}
