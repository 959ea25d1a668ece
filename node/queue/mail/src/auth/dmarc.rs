//! DMARC (RFC 9989): finds the policy of a From domain, and checks identifier alignment.
//! `dmarc.txt` has examples.
//!
//! Records of the former standard, RFC 7489, are still common, and so are servers that follow it. Mail is rejected only
//! if one of the two, taken alone, rejects it. Besides, `pct` and `t` are both obeyed, and the public suffix list says
//! which names belong together, unless a record has `psd`.
//!
//! The evaluator of `mail-auth` is not used. It gave wrong results for common records, and a wrong `reject` loses mail.
//! Run `dmarc.txt` against any library that is to replace this.

use super::dns::{Dns, DnsFailed, is_within};
use crate::Domain;

/// Above the domain itself, only names with at most this many labels are asked for a record (section 4.10).
const LABELS_MAX: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Spf,
    Dkim,
}

/// The requested disposition of mail that fails DMARC: the value of `p`, `sp` or `np`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    None,
    Quarantine,
    Reject,
}

/// The DMARC policy that applies to one From domain.
#[derive(Clone, Debug)]
pub struct Policy {
    from: Domain,
    /// The organizational domain.
    organization: String,
    /// The top of the tree walk, if RFC 7489 would not have found this policy. Names below it are aligned too.
    tree: Option<String>,
    record: Record,
    /// The owner asks to reject all mail that fails DMARC.
    pub rejects: bool,
    /// The policy in the record, even if the record is in test mode.
    pub request: Request,
}

/// The tags of a record in lower case. An unknown tag has no effect on the others (section 4.8).
#[derive(Clone, Debug)]
struct Record(String);

impl Record {
    fn parse(text: &str) -> Option<Self> {
        // Only the version must be in capitals.
        let (name, version) = text.split(';').next()?.split_once('=')?;
        let is_dmarc = name.trim().eq_ignore_ascii_case("v") && version.trim() == "DMARC1";
        is_dmarc.then(|| Self(text.to_ascii_lowercase()))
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

    /// Whether `p` is there, and each tag for a policy names one, once (section 4.10.1).
    fn is_valid(&self) -> bool {
        let is_valid = |tag: &str| match self.tags().filter(|(name, _)| *name == tag).count() {
            0 => tag != "p",
            count => count == 1 && self.request(tag).is_some(),
        };
        ["p", "sp", "np"].into_iter().all(is_valid)
    }

    /// Whether the policy is in test mode (`t=y`), or applies only to a part of the mail (`pct`).
    fn is_in_test_mode(&self) -> bool {
        let percent = self.tag("pct").and_then(|it| it.parse::<u8>().ok());
        self.tag("t") == Some("y") || percent.is_some_and(|it| it < 100)
    }

    /// Looks up the DMARC record of `name`. `None` also if there are several.
    async fn at(dns: &impl Dns, name: &str) -> Result<Option<Self>, DnsFailed> {
        let texts = dns.texts(&format!("_dmarc.{name}")).await?;
        let mut records = texts.iter().filter_map(|text| Self::parse(text));
        Ok(records.next().filter(|_| records.next().is_none()))
    }
}

/// The result of the DNS tree walk: the records at a domain and above it (section 4.10).
#[derive(Default)]
struct Walk<'a> {
    /// The record with the longest name comes first.
    records: Vec<(&'a str, Record)>,
    /// The organization, if a record names it with `psd`.
    boundary: Option<&'a str>,
}

impl<'a> Walk<'a> {
    async fn up_from(dns: &impl Dns, domain: &'a str) -> Result<Self, DnsFailed> {
        let registered = registered(domain);
        // Public suffixes are not asked if RFC 7489 has found the policy.
        let decides = |(at, record): &(&str, Record)| {
            *at == domain || *at == registered && record.request("np") != Some(Request::Reject)
        };
        let mut walk = Self::default();
        for name in names(domain) {
            let is_public = name.len() < registered.len();
            if walk.boundary.is_some() || is_public && walk.records.iter().any(decides) {
                break;
            }
            let Some(record) = Record::at(dns, name).await? else {
                continue;
            };
            walk.boundary = match record.tag("psd") {
                Some("n") => Some(name),
                Some("y") if name != domain => Some(one_below(name, domain)),
                _ => None,
            };
            walk.records.push((name, record));
        }
        Ok(walk)
    }

    /// The first of these names that has a record.
    fn first(&self, names: &[&str]) -> Option<(&'a str, Record)> {
        let at = |name: &&str| self.records.iter().find(|(at, _)| at == name);
        names.iter().find_map(at).cloned()
    }
}

impl Policy {
    /// Looks for the policy at the domain and above it (section 4.10.1). `None`: there is none.
    pub async fn discover(dns: &impl Dns, from: &Domain) -> Result<Option<Self>, DnsFailed> {
        let domain = from.as_str();
        let registered = registered(domain);
        let walk = Walk::up_from(dns, domain).await?;
        let Some(&(highest, _)) = walk.records.last() else {
            return Ok(None);
        };
        let top = walk.boundary.unwrap_or(highest);
        // RFC 9989 would treat all domains below a public suffix as one owner. Then only RFC 7489 counts.
        let is_public_suffix = top.len() < registered.len();
        let (found, organization) = if is_public_suffix {
            (walk.first(&[domain, registered]), registered)
        } else {
            (
                walk.first(&[domain, top, highest]),
                walk.boundary.unwrap_or(registered),
            )
        };
        let Some((at, record)) = found else {
            return Ok(None);
        };
        // An invalid record asks for nothing but its reports.
        if !record.is_valid() && record.tag("rua").is_none() {
            return Ok(None);
        }
        let asked = |tag| record.request(tag).filter(|_| record.is_valid());
        let own = asked("p").unwrap_or(Request::None);
        let usual = asked("sp").filter(|_| at != domain).unwrap_or(own);
        let differs = |missing| (missing == Request::Reject) != (usual == Request::Reject);
        let request = match asked("np").filter(|_| at != domain && !is_public_suffix) {
            Some(missing) if differs(missing) && !dns.exists(domain).await? => missing,
            _ => usual,
        };
        let both_rfcs_agree = [domain, registered].contains(&at) && request == usual;
        Ok(Some(Self {
            from: from.clone(),
            organization: organization.to_owned(),
            tree: (!both_rfcs_agree).then(|| top.to_owned()),
            rejects: request == Request::Reject && !record.is_in_test_mode(),
            request,
            record,
        }))
    }

    /// Whether the owner asks to reject or to quarantine all mail that fails DMARC.
    pub fn is_enforcing(&self) -> bool {
        self.request != Request::None && !self.record.is_in_test_mode()
    }

    /// Whether `domain`, which has passed SPF or DKIM, is aligned with the From domain (section 4.4).
    pub fn aligns(&self, method: Method, domain: &Domain) -> bool {
        let mode = self.record.tag(match method {
            Method::Spf => "aspf",
            Method::Dkim => "adkim",
        });
        let is_of_the_owner = is_within(domain.as_str(), &self.organization)
            && registered(domain.as_str()) == registered(self.from.as_str());
        let is_in_tree = self
            .tree
            .as_ref()
            .is_some_and(|top| is_within(domain.as_str(), top));
        *domain == self.from || mode != Some("s") && (is_of_the_owner || is_in_tree)
    }
}

/// The registrable domain, by the public suffix list. Each crate that calls `psl` compiles the whole list again,
/// so only this function does.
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
    use crate::auth::dns::cases::{finish, for_each};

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
