//! SPF (RFC 7208): whether a domain allows a client to send mail in its name. `cases.txt` has examples.
//!
//! Explanations (`exp=`) are not fetched, because no reply quotes them.
//!
//! The evaluator of `mail-auth` is not used. It gave wrong results for common records, and a wrong `fail` costs mail or
//! its bounce. Run `cases.txt` against any library that is to replace this.

mod domain_spec;
mod record;

use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;

use super::dns::{Dns, DnsFailed, is_within};
use crate::Network;
use domain_spec::{DomainSpec, Facts};
use record::{Mechanism, Prefixes, Record};

/// The limits of section 4.6.4: terms with a DNS look-up, void look-ups, and MX or PTR names for one term.
const LOOKUPS_MAX: u32 = 10;
const VOID_LOOKUPS_MAX: u32 = 2;
const NAMES_MAX: usize = 10;

/// The results of RFC 7208 section 2.6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Verdict {
    None,
    Neutral,
    Pass,
    Fail,
    SoftFail,
    TempError,
    PermError,
}

impl Verdict {
    /// The result's name in an `Authentication-Results` field.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    pub client: IpAddr,
    /// Empty for the null sender.
    pub local_part: &'a str,
    /// For the null sender, the name in EHLO (section 2.4).
    pub domain: &'a str,
    pub helo: &'a str,
}

/// Whether the text of a TXT record is an SPF record, valid or not.
pub fn is_record(text: &str) -> bool {
    record::terms(text).is_some()
}

/// The SPF record among a name's TXT records, with `terms` at its beginning. `None`: the name has none, several, or an
/// invalid one.
pub fn amended(texts: &[String], terms: &str) -> Option<String> {
    let mut records = texts.iter().filter_map(|text| record::terms(text));
    let present = records.next().filter(|it| Record::parse(it).is_some())?;
    let first = terms.split_whitespace();
    let is_other = |term: &&str| !first.clone().any(|it| it.eq_ignore_ascii_case(term));
    let all = Vec::from_iter(
        first
            .clone()
            .chain(present.split_whitespace().filter(is_other)),
    );
    records
        .next()
        .is_none()
        .then(|| format!("v=spf1 {}", all.join(" ")))
}

/// The function `check_host` of section 4. The caller limits its time.
pub async fn check(dns: &impl Dns, mut sender: Sender<'_>) -> Verdict {
    sender.client = sender.client.to_canonical();
    if sender.local_part.is_empty() {
        sender.local_part = "postmaster";
    }
    let mut check = Check {
        dns,
        sender,
        lookups: 0,
        void_lookups: 0,
        client_names: None,
    };
    match check.domain(sender.domain).await {
        Ok(verdict) => verdict,
        Err(Error::Temporary) => Verdict::TempError,
        Err(Error::Permanent) => Verdict::PermError,
    }
}

/// Ends the whole check.
#[derive(Debug)]
enum Error {
    Temporary,
    Permanent,
}

impl From<DnsFailed> for Error {
    fn from(_: DnsFailed) -> Self {
        Self::Temporary
    }
}

struct Check<'a, D> {
    dns: &'a D,
    sender: Sender<'a>,
    lookups: u32,
    void_lookups: u32,
    /// The validated names of the client, once they were needed.
    client_names: Option<Vec<String>>,
}

type Checking<'a> = Pin<Box<dyn Future<Output = Result<Verdict, Error>> + Send + 'a>>;

impl<D: Dns> Check<'_, D> {
    /// Evaluates the record of `domain`. The future is boxed, because `include` and `redirect` recurse.
    fn domain<'a>(&'a mut self, domain: &'a str) -> Checking<'a> {
        Box::pin(async move {
            let Some(record) = self.record(domain).await? else {
                return Ok(Verdict::None);
            };
            for (verdict, mechanism) in &record.directives {
                if self.matches(mechanism, domain).await? {
                    return Ok(*verdict);
                }
            }
            match &record.redirect {
                Some(other) => self.other_record(other, domain).await,
                None => Ok(Verdict::Neutral),
            }
        })
    }

    /// Looks up and parses the SPF record (sections 4.3 to 4.6).
    async fn record(&self, domain: &str) -> Result<Option<Record>, Error> {
        if !domain.contains('.') || domain.starts_with('[') {
            return Ok(None);
        }
        let texts = self.dns.texts(domain).await?;
        let mut records = texts.iter().filter_map(|text| record::terms(text));
        match (records.next(), records.next()) {
            (None, _) => Ok(None),
            (Some(terms), None) => Record::parse(terms).map(Some).ok_or(Error::Permanent),
            (Some(_), Some(_)) => Err(Error::Permanent),
        }
    }

    /// The verdict of a record that `include` or `redirect` names. It must exist.
    async fn other_record(&mut self, name: &DomainSpec, domain: &str) -> Result<Verdict, Error> {
        let target = self.target(Some(name), domain).await?;
        match self.domain(&target).await? {
            Verdict::None => Err(Error::Permanent),
            verdict => Ok(verdict),
        }
    }

    /// Section 5.
    async fn matches(&mut self, mechanism: &Mechanism, domain: &str) -> Result<bool, Error> {
        let dns = self.dns;
        let client = self.sender.client;
        match mechanism {
            Mechanism::All => Ok(true),
            Mechanism::Ip(network) => Ok(network.contains(client)),
            Mechanism::Include(name) => Ok(self.other_record(name, domain).await? == Verdict::Pass),
            Mechanism::A(name, prefixes) => {
                let target = self.target(name.as_ref(), domain).await?;
                let addresses = self.count_void(dns.addresses(&target, client).await?)?;
                Ok(is_in_networks(client, &addresses, *prefixes))
            }
            Mechanism::Mx(name, prefixes) => {
                let target = self.target(name.as_ref(), domain).await?;
                let hosts = self.count_void(dns.exchangers(&target).await?)?;
                if hosts.len() > NAMES_MAX {
                    return Err(Error::Permanent);
                }
                for host in &hosts {
                    if is_in_networks(client, &dns.addresses(host, client).await?, *prefixes) {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Mechanism::Ptr(name) => {
                let target = self.target(name.as_ref(), domain).await?;
                let names = self.client_names().await;
                Ok(names.iter().any(|name| is_within(name, &target)))
            }
            Mechanism::Exists(name) => {
                let target = self.target(Some(name), domain).await?;
                let any_ipv4 = Ipv4Addr::UNSPECIFIED.into();
                let addresses = self.count_void(dns.addresses(&target, any_ipv4).await?)?;
                Ok(!addresses.is_empty())
            }
        }
    }

    /// The name that a term asks the DNS about. The term counts against [`LOOKUPS_MAX`].
    async fn target(&mut self, name: Option<&DomainSpec>, domain: &str) -> Result<String, Error> {
        self.lookups += 1;
        if self.lookups > LOOKUPS_MAX {
            return Err(Error::Permanent);
        }
        let Some(name) = name else {
            return Ok(domain.to_owned());
        };
        let sender = self.sender;
        let names = if name.needs_client_name() {
            self.client_names().await
        } else {
            &[]
        };
        // Section 7.3: the domain itself is best, then a name below it.
        let rank = |name: &&String| (!name.eq_ignore_ascii_case(domain), !is_within(name, domain));
        let client_name = names.iter().min_by_key(rank);
        Ok(name.expand(&Facts {
            sender,
            domain,
            client_name: client_name.map_or("unknown", String::as_str),
        }))
    }

    fn count_void<T>(&mut self, found: Vec<T>) -> Result<Vec<T>, Error> {
        self.void_lookups += u32::from(found.is_empty());
        if self.void_lookups > VOID_LOOKUPS_MAX {
            return Err(Error::Permanent);
        }
        Ok(found)
    }

    /// The client's forward-confirmed PTR names. A name whose look-up fails is left out (section 5.5).
    async fn client_names(&mut self) -> &[String] {
        if self.client_names.is_none() {
            let dns = self.dns;
            let client = self.sender.client;
            let mut validated = Vec::new();
            let names = dns.pointers(client).await.unwrap_or_default();
            for name in names.into_iter().take(NAMES_MAX) {
                let addresses = dns.addresses(&name, client).await;
                if addresses.is_ok_and(|addresses| addresses.contains(&client)) {
                    validated.push(name);
                }
            }
            self.client_names = Some(validated);
        }
        self.client_names.as_deref().unwrap_or_default()
    }
}

/// Whether the client is in the network of one of the addresses.
fn is_in_networks(client: IpAddr, addresses: &[IpAddr], prefixes: Prefixes) -> bool {
    addresses.iter().any(|address| {
        let prefix = if address.is_ipv4() {
            prefixes.v4
        } else {
            prefixes.v6
        };
        Network::around(*address, prefix).is_some_and(|network| network.contains(client))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::dns::cases::{finish, for_each};

    #[test]
    fn each_case_has_the_verdict_that_it_is_labelled_with() {
        for_each(include_str!("cases.txt"), |zone, case| {
            let [verdict, client, from] = case[..] else {
                panic!("{case:?}");
            };
            let (local_part, domain) = from.rsplit_once('@').unwrap();
            let sender = Sender {
                client: client.parse().unwrap(),
                local_part,
                domain,
                helo: "out.client.example",
            };
            let found = finish(check(zone, sender)).word();
            assert_eq!(found, verdict, "{case:?} in {:#?}", zone.0);
        });
    }
}
