//! Plays `zones.txt` with a name server, for the names and for their SPF records.

use holdfast_fixtures::dns::{Zone, name_server};
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_net::dns::{Memory, Resolver};

use crate::readiness::mx_hosts::MxHost;
use crate::readiness::{Node, Setup, Verdict, spf};

fn node(name: &str, setup: Setup) -> Node {
    let member = Member {
        id: NodeId(1),
        name: String::new(),
        region: String::new(),
        cluster_address: String::new(),
        smtp_name: name.to_owned(),
        smtp_address: String::new(),
    };
    Node {
        member,
        setup: Ok(setup),
    }
}

#[tokio::test]
async fn each_mistake_in_a_zone_is_named() {
    let cases = include_str!("zones.txt");
    let (good, _) = cases.split_once("\n\n").unwrap();
    for case in cases.split("\n\n") {
        let mut zone = Zone::new();
        let mut setup = Setup::default();
        let (mut expected, mut printed) = (Vec::new(), Vec::new());
        for line in good.lines().filter(|_| case != good).chain(case.lines()) {
            match line.split_once(' ').unwrap() {
                ("#", _) => {}
                ("->", finding) => expected.push(finding),
                ("prints", record) => printed.push(record),
                ("without", start) => {
                    zone.retain(|(name, data)| !format!("{name} {data}").starts_with(start))
                }
                ("relay", relay) => setup.relay = Some(relay.to_owned()),
                ("portal", url) => setup.portal_url = Some(url.to_owned()),
                ("source", address) => setup.source_addresses.push(address.to_owned()),
                (name, data) => zone.push((name, data.to_owned())),
            }
        }
        let dns = Resolver::new(&[name_server(zone).await], Memory::None).unwrap();
        let nodes = [
            node("mx1.ours.example", setup),
            node("MX2.ours.example", Setup::default()),
        ];
        let mut hosts = Vec::new();
        for node in &nodes {
            hosts.push(MxHost::new(node, dns.look_up(&node.member.smtp_name).await));
        }
        let records = spf::of_hosts(&dns, &nodes, &hosts).await;
        let mut findings = [super::of_all(&dns, &nodes, &hosts).await, records.findings].concat();
        findings.retain(|it| it.verdict != Verdict::Good);
        assert_eq!(findings.len(), expected.len(), "{case}\n{findings:#?}");
        for (finding, start) in findings.iter().zip(expected) {
            assert!(finding.to_string().starts_with(start), "{case}\n{finding}");
        }
        let lines = Vec::from_iter(records.published.records.iter().map(ToString::to_string));
        for record in printed {
            assert!(lines.iter().any(|it| it == record), "{case}\n{lines:#?}");
        }
    }
}
