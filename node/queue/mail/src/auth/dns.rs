//! The DNS look-ups that SPF and DMARC need. The caller implements them, because this crate does no I/O.

use std::net::IpAddr;

/// The DNS gives no answer. A missing record is an answer: an empty list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DnsFailed;

/// Names have no final dot, and may have any characters. A name that the DNS cannot have has no records.
pub trait Dns: Sync {
    /// The TXT records, each with its strings concatenated.
    fn texts(&self, name: &str) -> impl Future<Output = Result<Vec<String>, DnsFailed>> + Send;

    /// The A records if `like` is an IPv4 address, otherwise the AAAA records.
    fn addresses(
        &self,
        name: &str,
        like: IpAddr,
    ) -> impl Future<Output = Result<Vec<IpAddr>, DnsFailed>> + Send;

    /// The hosts in the MX records.
    fn exchangers(&self, name: &str)
    -> impl Future<Output = Result<Vec<String>, DnsFailed>> + Send;

    /// The names in the PTR records.
    fn pointers(
        &self,
        address: IpAddr,
    ) -> impl Future<Output = Result<Vec<String>, DnsFailed>> + Send;

    /// Whether the name exists, with records of any type or only with names below it (RFC 8020).
    fn exists(&self, name: &str) -> impl Future<Output = Result<bool, DnsFailed>> + Send;
}

/// Whether `name` is `domain`, or below it.
pub(crate) fn is_within(name: &str, domain: &str) -> bool {
    let (name, domain) = (name.as_bytes(), domain.as_bytes());
    name.len().checked_sub(domain.len()).is_some_and(|at| {
        name[at..].eq_ignore_ascii_case(domain) && (at == 0 || name[at - 1] == b'.')
    })
}

/// Reads test cases and their DNS records from a text file.
#[cfg(test)]
pub(crate) mod cases {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// Lines such as `a.example TXT v=spf1 -all`. The type `SERVFAIL` makes all questions about the name fail.
    pub(crate) struct Zone<'a>(pub(crate) Vec<&'a str>);

    impl Zone<'_> {
        fn data(&self, name: &str, wanted: &str) -> Result<Vec<String>, DnsFailed> {
            let mut found = Vec::new();
            for line in &self.0 {
                let (owner, rest) = line.split_once(' ').expect(line);
                let (kind, data) = rest.split_once(' ').unwrap_or((rest, ""));
                match kind {
                    _ if !owner.eq_ignore_ascii_case(name) => {}
                    "SERVFAIL" => return Err(DnsFailed),
                    _ if kind == wanted || wanted.is_empty() => found.push(data.to_owned()),
                    _ => {}
                }
            }
            Ok(found)
        }
    }

    impl Dns for Zone<'_> {
        async fn texts(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
            self.data(name, "TXT")
        }

        async fn addresses(&self, name: &str, like: IpAddr) -> Result<Vec<IpAddr>, DnsFailed> {
            let found = self.data(name, if like.is_ipv4() { "A" } else { "AAAA" })?;
            Ok(found.iter().map(|it| it.parse().unwrap()).collect())
        }

        async fn exchangers(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
            self.data(name, "MX")
        }

        async fn pointers(&self, address: IpAddr) -> Result<Vec<String>, DnsFailed> {
            self.data(&address.to_string(), "PTR")
        }

        async fn exists(&self, name: &str) -> Result<bool, DnsFailed> {
            Ok(!self.data(name, "")?.is_empty())
        }
    }

    /// Empty lines separate the zones. Calls `check` for each line of a zone that begins with `?`, with its words.
    pub(crate) fn for_each(text: &str, mut check: impl FnMut(&Zone<'_>, &[&str])) {
        for block in text.split("\n\n") {
            let lines = block.lines().filter(|line| !line.starts_with('#'));
            let (cases, records): (Vec<&str>, _) = lines.partition(|line| line.starts_with('?'));
            let zone = Zone(records);
            for case in cases {
                check(&zone, &case.split_whitespace().skip(1).collect::<Vec<_>>());
            }
        }
    }

    /// Runs the check without a runtime, which works because a [`Zone`] answers at once.
    pub(crate) fn finish<T>(check: impl Future<Output = T>) -> T {
        match pin!(check).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => panic!("nothing is to wait for"),
        }
    }
}
