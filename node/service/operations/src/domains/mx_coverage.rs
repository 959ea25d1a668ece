//! Which nodes a domain's MX records should list, and which of them they lack.

use holdfast_ledger::{KvError, KvRead, Member, query};
use holdfast_mail::Domain;
use holdfast_mail::checkup::hosts_wanted;
use holdfast_net::dns::ascii;

/// The nodes' host names, in lower case and A-labels, as the last check of the zone has found them. Both lists are empty
/// before the first check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MxCoverage {
    /// Senders can use these.
    pub listed: Vec<String>,
    /// The domain's plan includes these too.
    pub missing: Vec<String>,
}

impl MxCoverage {
    pub(crate) fn read(
        view: &dyn KvRead,
        domain: &Domain,
        members: &[Member],
        in_zone: &[String],
    ) -> Result<Self, KvError> {
        let mut listed = in_zone.to_vec();
        listed.retain(|host| members.iter().any(|it| is_host_of(it, host)));
        let mut missing = Vec::new();
        // This runs for every domain in a survey, and most zones are complete.
        if listed.len() < members.len() {
            let wanted = hosts_wanted(query::mx_hosts(view, domain)?);
            if listed.len() < wanted {
                let chosen = choose_mx_hosts(domain, members, &listed, wanted);
                missing.extend(chosen.iter().map(|it| ascii(it).to_ascii_lowercase()));
                missing.retain(|host| !listed.contains(host));
            }
        }
        Ok(Self { listed, missing })
    }

    /// The hosts for a zone that lists none yet.
    pub fn planned(
        view: &dyn KvRead,
        domain: &Domain,
        members: &[Member],
    ) -> Result<Vec<String>, KvError> {
        Ok(Self::read(view, domain, members, &[])?.missing)
    }

    /// Whether senders find some of the domain's hosts, but not all.
    pub fn is_partial(&self) -> bool {
        !self.listed.is_empty() && !self.missing.is_empty()
    }

    /// `1 of 3 MX records`, if the coverage is partial.
    pub fn shortfall(&self) -> Option<String> {
        let (listed, missing) = (self.listed.len(), self.missing.len());
        self.is_partial()
            .then(|| format!("{listed} of {} MX records", listed + missing))
    }
}

pub fn is_host_of(member: &Member, host: &str) -> bool {
    ascii(&member.smtp_name).eq_ignore_ascii_case(host)
}

/// The names for MX records that lead to `count` nodes. `listed` are the zone's hosts that lead to nodes. Those that
/// are no node's own name stay, and the nodes that are `reached` through them need no record of their own.
pub(crate) fn advised_mx_hosts(
    domain: &Domain,
    members: &[Member],
    listed: &[String],
    reached: &[String],
    count: usize,
) -> Vec<String> {
    let mut hosts = choose_mx_hosts(domain, members, &[listed, reached].concat(), count);
    hosts.retain(|host| {
        let host = ascii(host).to_ascii_lowercase();
        listed.contains(&host) || !reached.contains(&host)
    });
    let is_further = |host: &&String| !members.iter().any(|it| is_host_of(it, host));
    hosts.extend(listed.iter().filter(is_further).cloned());
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

/// Chooses `count` nodes for the MX records: first those that are `named` already, then others from as many regions as
/// possible. Each domain has an order of the nodes of its own (rendezvous hashing), so a new node changes the choice
/// for few domains.
fn choose_mx_hosts(
    domain: &Domain,
    members: &[Member],
    named: &[String],
    count: usize,
) -> Vec<String> {
    let is_new = |member: &Member| !named.iter().any(|host| is_host_of(member, host));
    let mut members = Vec::from_iter(members);
    members.sort_by_cached_key(|member| {
        let pair = format!("{domain} {}", member.smtp_name.to_ascii_lowercase());
        (is_new(member), *blake3::hash(pair.as_bytes()).as_bytes())
    });
    members.dedup_by(|a, b| a.smtp_name.eq_ignore_ascii_case(&b.smtp_name));
    let mut ranked = Vec::new();
    for (at, member) in members.iter().enumerate() {
        let neighbours = members[..at].iter().filter(|it| it.region == member.region);
        ranked.push((is_new(member), neighbours.count(), at));
    }
    ranked.sort_unstable();
    let chosen = ranked.iter().take(count);
    let mut names: Vec<String> = chosen
        .map(|(.., at)| members[*at].smtp_name.clone())
        .collect();
    names.sort_unstable();
    names
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::level;
    use holdfast_mail::NodeId;

    use super::*;

    /// Each node's region is the first letter of its name.
    fn member(name: &&str) -> Member {
        Member {
            id: NodeId(1),
            name: String::new(),
            region: name[..1].to_owned(),
            cluster_address: String::new(),
            smtp_name: (*name).to_owned(),
            smtp_address: String::new(),
        }
    }

    fn chosen(domain: usize, nodes: &[&str], named: &[&str], count: usize) -> Vec<String> {
        let domain = Domain::parse(&format!("d{domain}.example")).unwrap();
        let named = Vec::from_iter(named.iter().map(|it| (*it).to_owned()));
        choose_mx_hosts(
            &domain,
            &Vec::from_iter(nodes.iter().map(member)),
            &named,
            count,
        )
    }

    const NODES: [&str; 4] = ["a1", "a2", "b1", "c1"];

    #[test]
    fn our_hosts_in_a_zone_are_in_different_regions_unless_the_zone_has_others() {
        for domain in 0..100 {
            assert_eq!(chosen(domain, &NODES, &[], 3)[1..], ["b1", "c1"]);
            assert_eq!(chosen(domain, &NODES, &[], 9), NODES);
            assert_eq!(chosen(domain, &NODES, &["a2"], 3), ["a2", "b1", "c1"]);
            assert_eq!(chosen(domain, &NODES, &["a1", "a2"], 2), ["a1", "a2"]);
            assert_eq!(chosen(domain, &["a1", "a1"], &[], 2), ["a1"]);
        }
    }

    #[test]
    fn a_name_with_the_addresses_of_nodes_stands_in_for_their_records() {
        let members = Vec::from_iter(["a1", "b1", "c1"].iter().map(member));
        let list = |names: &str| Vec::from_iter(names.split_whitespace().map(str::to_owned));
        for (listed, reached, advised) in [
            ("old", "a1 b1 c1", "old"),
            ("old", "a1 b1", "c1 old"),
            ("old a1", "a1 b1 c1", "a1 old"),
            ("a1", "", "a1 b1 c1"),
        ] {
            let domain = domain("a.example");
            let hosts = advised_mx_hosts(&domain, &members, &list(listed), &list(reached), 3);
            assert_eq!(hosts, list(advised), "{listed}: {reached}");
        }
    }

    #[test]
    fn domains_with_one_host_are_spread_evenly_and_move_only_to_a_new_node() {
        let mut domains_of = BTreeMap::<String, usize>::new();
        for domain in 0..4_000 {
            let host = chosen(domain, &NODES, &[], 1).remove(0);
            let later = chosen(domain, &[&NODES[..], &["d1"]].concat(), &[], 1).remove(0);
            assert!(later == host || later == "d1");
            *domains_of.entry(host).or_default() += 1;
        }
        let is_even = |node| (900..1_100).contains(&domains_of[node]);
        assert!(NODES.into_iter().all(is_even), "{domains_of:?}");
    }

    #[test]
    fn a_zone_lacks_the_hosts_that_it_should_list_and_that_the_cluster_has() {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add("a.example");
        for (nodes, listed, missing, shortfall) in [
            ("a1 b1 c1", "a1", "b1 c1", Some("1 of 3 MX records")),
            ("a1 b1 C1", "a1 b1", "c1", Some("2 of 3 MX records")),
            ("a1 b1 c1", "a1 b1 c1", "", None),
            ("a1 a2 b1 c1", "a1 a2 b1", "", None),
            ("a1 b1", "b1", "a1", Some("1 of 2 MX records")),
            // A replacement has the name of the dead node.
            ("a1 a1", "a1", "", None),
            // The zone was read before this node left.
            ("a1 b1", "a1 z1", "b1", Some("1 of 2 MX records")),
            // The domain is not protected, and its state says so.
            ("a1 b1", "", "a1 b1", None),
        ] {
            let members = Vec::from_iter(nodes.split(' ').map(|it| member(&it)));
            let listed = Vec::from_iter(listed.split_whitespace().map(str::to_owned));
            let found = MxCoverage::read(&ledger.kv, &domain("a.example"), &members, &listed);
            let found = found.unwrap();
            assert_eq!(found.missing.join(" "), missing, "{nodes}: {listed:?}");
            assert_eq!(found.shortfall().as_deref(), shortfall);
        }
    }
}
