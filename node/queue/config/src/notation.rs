//! Parses sizes, durations and addresses, in files and on command lines.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// A size in bytes: `500MB`, `10 GB`, `1.5GB`, `64 MiB`. The unit may be left out.
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = number_and_unit(text)?;
    number.times(match unit.to_ascii_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return None,
    })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoSpan {
    /// The text has the unit `M`, which may mean minutes or months. The value is the number before it.
    Ambiguous(String),
    /// The text has months or years, whose length varies.
    Calendar,
    Other,
}

impl NoSpan {
    /// What to write instead. `otherwise` is the caller's text for [`Self::Other`].
    pub fn or(&self, otherwise: &str) -> String {
        match self {
            Self::Ambiguous(number) => format!(
                "`M` can mean minutes or months, so {number}M is ambiguous; write {number}m or {number}min for \
                 minutes, or 30d for a month"
            ),
            Self::Calendar => {
                "months and years differ in length; write days: 30d for a month, 365d for a year"
                    .to_owned()
            }
            Self::Other => otherwise.to_owned(),
        }
    }
}

/// A duration: `30s`, `1h30m`, `1.5h`, `7 days`, `1w`. A day always has 24 hours.
///
/// # Errors
/// The text is no duration, or is ambiguous.
pub fn span(text: &str) -> Result<Duration, NoSpan> {
    const MINUTE: u64 = 60_000;
    let terms = terms(text).ok_or(NoSpan::Other)?;
    let mut all: u64 = 0;
    for (at, (number, unit)) in terms.iter().enumerate() {
        // In `1H30M` and `1M30S`, the order of the units shows what is meant.
        let before = at.checked_sub(1).and_then(|at| terms.get(at));
        let is_clear = before.is_some_and(|(_, unit)| unit_ms(unit).is_ok_and(|ms| ms > MINUTE))
            || (terms.get(at + 1))
                .is_some_and(|(_, unit)| unit_ms(unit).is_ok_and(|ms| ms < MINUTE));
        let (value, _) = number_and_unit(number).ok_or(NoSpan::Other)?;
        if *unit == "M" && !is_clear {
            return Err(NoSpan::Ambiguous(number.trim().to_owned()));
        }
        let ms = value.times(unit_ms(unit)?);
        all = ms.and_then(|ms| all.checked_add(ms)).ok_or(NoSpan::Other)?;
    }
    Ok(Duration::from_millis(all))
}

fn terms(text: &str) -> Option<Vec<(&str, &str)>> {
    let mut rest = text.trim();
    let mut terms = Vec::new();
    while terms.is_empty() || !rest.is_empty() {
        let (number, unit) = rest.split_at(rest.find(char::is_alphabetic)?);
        let end = unit.find(|c: char| !c.is_alphabetic());
        let (unit, next) = unit.split_at(end.unwrap_or(unit.len()));
        terms.push((number, unit));
        rest = next.trim_start_matches([' ', ',']);
    }
    Some(terms)
}

fn unit_ms(unit: &str) -> Result<u64, NoSpan> {
    match unit.to_ascii_lowercase().as_str() {
        "ms" => Ok(1),
        "s" | "sec" | "secs" | "second" | "seconds" => Ok(1_000),
        "m" | "min" | "mins" | "minute" | "minutes" => Ok(60_000),
        "h" | "hr" | "hrs" | "hour" | "hours" => Ok(3_600_000),
        "d" | "day" | "days" => Ok(86_400_000),
        "w" | "week" | "weeks" => Ok(604_800_000),
        "mo" | "mon" | "mos" | "month" | "months" | "y" | "yr" | "yrs" | "year" | "years" => {
            Err(NoSpan::Calendar)
        }
        _ => Err(NoSpan::Other),
    }
}

/// An address with a port. One of the two may be left out: `0.0.0.0`, `[::]:25`, `:25`, `localhost`.
pub fn address(text: &str, port: u16) -> Option<SocketAddr> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    if let Some(ip) = ip(text) {
        return Some((ip, port).into());
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, port),
    };
    match host {
        "*" => Some((Ipv4Addr::UNSPECIFIED, port).into()),
        "" if text.len() > 1 => Some((Ipv4Addr::UNSPECIFIED, port).into()),
        "localhost" => Some((Ipv4Addr::LOCALHOST, port).into()),
        _ => None,
    }
}

/// `host:port`. Adds `port` if the text has none.
pub fn with_port(text: &str, port: u16) -> String {
    let text = text.trim();
    if let Some(ip) = ip(text) {
        return SocketAddr::from((ip, port)).to_string();
    }
    if text.contains(':') {
        text.to_owned()
    } else {
        format!("{text}:{port}")
    }
}

/// An address without a port, perhaps in brackets. `2001:db8::1:25` is not accepted, because the end may be a port.
fn ip(text: &str) -> Option<IpAddr> {
    if let Some(rest) = text.strip_prefix('[') {
        return rest.strip_suffix(']')?.parse().ok();
    }
    let is_ambiguous = text.rsplit_once(':').is_some_and(|(host, port)| {
        port.len() > 1
            && port.bytes().all(|digit| digit.is_ascii_digit())
            && host.parse::<IpAddr>().is_ok()
    });
    text.parse().ok().filter(|_| !is_ambiguous)
}

/// A decimal number, without rounding.
struct Number {
    digits: u128,
    decimals: u32,
}

impl Number {
    fn times(&self, unit: u64) -> Option<u64> {
        let all = self.digits.checked_mul(unit.into())?;
        let parts = 10_u128.checked_pow(self.decimals)?;
        u64::try_from(all / parts).ok()
    }
}

/// The number and the unit behind it. Digits may be grouped by `_`.
fn number_and_unit(text: &str) -> Option<(Number, &str)> {
    let text = text.trim();
    let end = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let number = number.trim_end().replace('_', "");
    let (whole, part) = number.split_once(['.', ',']).unwrap_or((&number, ""));
    // A comma before three digits may separate thousands.
    if number.contains(',') && part.len() > 2 {
        return None;
    }
    let digits = format!("{whole}{part}");
    let is_plain = !whole.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let decimals = u32::try_from(part.len()).ok()?;
    let digits = digits.parse().ok().filter(|_| is_plain)?;
    Some((Number { digits, decimals }, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, size) in [
            ("500", 500),
            ("50MB", 50_000_000),
            ("50 mb", 50_000_000),
            ("10 GB", 10_000_000_000),
            ("1.5GB", 1_500_000_000),
            ("1,5 GB", 1_500_000_000),
            ("10G", 10_000_000_000),
            ("64MiB", 64 << 20),
            ("52_428_800", 52_428_800),
            ("0.5k", 500),
        ] {
            assert_eq!(bytes(text), Some(size), "{text}");
        }
        for text in [
            "",
            "MB",
            "1x",
            "-1",
            "1,500MB",
            "1.2.3GB",
            "99999999999TB",
            "many",
        ] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        const HOUR: u64 = 3600;
        for (text, seconds) in [
            ("30s", 30),
            ("90 min", 90 * 60),
            ("1h30m", 5400),
            ("1h 30m", 5400),
            ("1.5h", 5400),
            ("5d", 120 * HOUR),
            ("7 days", 168 * HOUR),
            ("1 day, 2 hours", 26 * HOUR),
            ("1w", 168 * HOUR),
            ("2 weeks", 336 * HOUR),
            ("5D", 120 * HOUR),
            ("1m", 60),
            ("1 MIN", 60),
            ("1H30M", 5400),
            ("1M30S", 90),
        ] {
            assert_eq!(span(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "5", "d", "soon", "-5d", "M", "5d 3"] {
            assert_eq!(span(text), Err(NoSpan::Other), "{text}");
        }
    }

    #[test]
    fn what_may_be_a_month_is_never_read_as_a_minute() {
        for (text, number) in [
            ("1M", "1"),
            (" 3 M", "3"),
            ("1.5M", "1.5"),
            ("1M15d", "1"),
            ("1M 12h", "1"),
        ] {
            assert_eq!(
                span(text),
                Err(NoSpan::Ambiguous(number.to_owned())),
                "{text}"
            );
        }
        for text in ["1 month", "2 Months", "1mo", "1y", "1Y6M"] {
            assert_eq!(span(text), Err(NoSpan::Calendar), "{text}");
        }
    }

    #[test]
    fn a_port_that_is_known_may_be_left_out() {
        for (text, full) in [
            ("0.0.0.0:25", "0.0.0.0:25"),
            ("0.0.0.0", "0.0.0.0:7"),
            ("[::]", "[::]:7"),
            ("::1", "[::1]:7"),
            ("[::1]:25", "[::1]:25"),
            ("2620:fe::fe:9", "[2620:fe::fe:9]:7"),
            ("2001:4860:4860::8888", "[2001:4860:4860::8888]:7"),
            (":25", "0.0.0.0:25"),
            ("*:25", "0.0.0.0:25"),
            ("localhost", "127.0.0.1:7"),
        ] {
            assert_eq!(address(text, 7), full.parse().ok(), "{text}");
        }
        for text in [
            "",
            ":",
            "mx1.example",
            "0.0.0.0:x",
            "256.0.0.1",
            "[::1:25",
            "::1]",
            "2001:db8::1:25",
        ] {
            assert_eq!(address(text, 7), None, "{text}");
        }
        assert_eq!(with_port("mx1.example", 25), "mx1.example:25");
        assert_eq!(with_port("mx1.example:26", 25), "mx1.example:26");
        assert_eq!(with_port("2001:db8::1", 25), "[2001:db8::1]:25");
    }
}
