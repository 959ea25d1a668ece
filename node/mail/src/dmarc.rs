//! DMARC (RFC 9989): what the owner of the domain in a From field asks for, and which proofs count for it.
//! `dmarc.txt` has examples.
//!
//! Records of the former standard, RFC 7489, are still common, and so are servers that follow it. Where the two differ,
//! the milder one counts: `pct` is obeyed, and the public suffix list says which names belong together, unless a record
//! has `psd`.

use crate::Domain;
use crate::dns::{Dns, DnsFailed, is_within};

/// Above the domain itself, only names with so many labels are asked for a record (section 4.10).
const LABELS_MAX: usize = 7;

/// The method that proves a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Spf,
    Dkim,
}

/// What the owner wants done with mail that is not proven.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    None,
    Quarantine,
    Reject,
}

/// What holds for mail from one domain.
#[derive(Clone, Debug)]
pub struct Policy {
    from: Domain,
    /// The names that belong to the same owner are below this one.
    organization: String,
    record: Record,
    /// The owner asks to reject all mail that is not proven.
    pub rejects: bool,
    /// What the record says, also if the owner only tries it.
    pub request: Request,
}

/// The tags of a record in lower case. A tag that is unknown or invalid has no effect on the others (section 4.8).
#[derive(Clone, Debug)]
struct Record(String);

impl Record {
    fn parse(text: &str) -> Option<Self> {
        let record = Self(text.to_ascii_lowercase());
        let is_dmarc = record.tags().next() == Some(("v", "dmarc1"));
        is_dmarc.then_some(record)
    }

    fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        let tags = self
            .0
            .split(';')
            .map(|tag| tag.split_once('=').unwrap_or((tag, "")));
        tags.map(|(name, value)| (name.trim(), value.trim()))
    }

    fn tag(&self, wanted: &str) -> Option<&str> {
        let found = self.tags().find(|(name, _)| *name == wanted);
        found.map(|(_, value)| value)
    }

    /// `None`: the tag is missing, or names no policy.
    fn request(&self, tag: &str) -> Option<Request> {
        match self.tag(tag)? {
            "reject" => Some(Request::Reject),
            "quarantine" => Some(Request::Quarantine),
            "none" => Some(Request::None),
            _ => None,
        }
    }

    /// The owner tries the policy, on no mail or on a part of it.
    fn is_on_trial(&self) -> bool {
        let percent = self.tag("pct").and_then(|it| it.parse::<u8>().ok());
        self.tag("t") == Some("y") || percent.is_some_and(|it| it < 100)
    }

    /// Of several records at one name, none counts.
    async fn at(dns: &impl Dns, name: &str) -> Result<Option<Self>, DnsFailed> {
        let texts = dns.texts(&format!("_dmarc.{name}")).await?;
        let mut records = texts.iter().filter_map(|text| Self::parse(text));
        Ok(records.next().filter(|_| records.next().is_none()))
    }
}

impl Policy {
    /// Looks for the policy at the domain and above it (section 4.10.1). `None`: there is none.
    ///
    /// # Errors
    /// The DNS does not answer.
    pub async fn discover(dns: &impl Dns, from: &Domain) -> Result<Option<Self>, DnsFailed> {
        let domain = from.as_str();
        let mut organization = registered(domain);
        let mut found: Option<(&str, Record)> = None;
        for name in names(domain) {
            let is_public = name.len() < organization.len();
            if is_public && found.is_some() {
                break;
            }
            let Some(record) = Record::at(dns, name).await? else {
                continue;
            };
            let boundary = match record.tag("psd") {
                Some("n") => Some(name),
                Some("y") if name != domain => Some(one_below(name, domain)),
                _ => None,
            };
            // The domain's own record comes first, then the highest one of its organization.
            let is_of_suffix = boundary.is_some_and(|it| it != name);
            if found
                .as_ref()
                .is_none_or(|(at, _)| *at != domain && !is_of_suffix)
            {
                found = Some((name, record));
            }
            if let Some(boundary) = boundary {
                organization = boundary;
                break;
            }
        }
        let Some((at, record)) = found else {
            return Ok(None);
        };
        let Some(own) = record
            .request("p")
            .or(record.tag("rua").map(|_| Request::None))
        else {
            return Ok(None);
        };
        let below = record.request("sp").unwrap_or(own);
        let differs = |missing| (missing == Request::Reject) != (below == Request::Reject);
        let request = match record.request("np") {
            _ if at == domain => own,
            Some(missing) if differs(missing) && !dns.exists(domain).await? => missing,
            _ => below,
        };
        Ok(Some(Self {
            from: from.clone(),
            organization: organization.to_owned(),
            rejects: request == Request::Reject && !record.is_on_trial(),
            request,
            record,
        }))
    }

    /// Whether a proof of `domain` counts for the domain in the From field (section 4.4).
    #[must_use]
    pub fn aligns(&self, method: Method, domain: &Domain) -> bool {
        let mode = self.record.tag(match method {
            Method::Spf => "aspf",
            Method::Dkim => "adkim",
        });
        let is_of_the_owner = is_within(domain.as_str(), &self.organization)
            && registered(domain.as_str()) == registered(self.from.as_str());
        *domain == self.from || mode != Some("s") && is_of_the_owner
    }
}

/// The name that was registered, by the public suffix list. Each crate that calls `psl` compiles the whole list again,
/// so only this function does.
#[must_use]
pub fn registered(name: &str) -> &str {
    psl::domain_str(name).unwrap_or(name)
}

/// The domain, and then the names above it.
fn names(domain: &str) -> Vec<&str> {
    let above = domain.rmatch_indices('.').take(LABELS_MAX);
    let mut names: Vec<&str> = above.map(|(at, _)| &domain[at + 1..]).collect();
    names.push(domain);
    names.reverse();
    names
}

/// The name with one more label of `domain` than `suffix` has.
fn one_below<'a>(suffix: &str, domain: &'a str) -> &'a str {
    let before = &domain[..domain.len() - suffix.len() - 1];
    &domain[before.rfind('.').map_or(0, |at| at + 1)..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::cases::{finish, for_each};

    #[test]
    fn each_case_has_the_result_that_it_is_labelled_with() {
        for_each(include_str!("dmarc.txt"), |zone, case| {
            let [expected, from, signer] = case[..] else {
                panic!("{case:?}");
            };
            let [from, signer] = [from, signer].map(|name| Domain::parse(name).unwrap());
            let found = match finish(Policy::discover(zone, &from)) {
                Err(DnsFailed) => "temperror",
                Ok(None) => "none",
                Ok(Some(policy)) if policy.aligns(Method::Dkim, &signer) => "pass",
                Ok(Some(policy)) if policy.rejects => "reject",
                Ok(Some(_)) => "fail",
            };
            assert_eq!(found, expected, "{case:?} in {:#?}", zone.0);
        });
    }
}
