//! The cluster's status in sentences and tables. `holdfast top` uses some of them too.

use std::io::{self, IsTerminal};

use holdfast_admin_proto::{DomainStatus, NodeStatus, StatusReply};
use holdfast_mail::address::to_unicode;
use holdfast_reports::faults::Gravity;
use holdfast_reports::faults::node::{self, FETCHING};
use holdfast_reports::percent;
use holdfast_reports::status::without_region;

use super::{Part, copies, leader};
use crate::drill;
use crate::failure::Failure;
use crate::messages::fates;
use crate::output::{self, Now, Output};

pub(super) fn print(status: &StatusReply, output: Output, part: Part) -> Result<(), Failure> {
    if status.cluster_id.is_empty() {
        output.line(&status.health)?;
        eprintln!(
            "If the node was a member before, its disk is not mounted: mount the disk, and restart the node. If that \
             disk is lost, see: holdfast doctor. If the node is new, create a cluster (holdfast cluster init), or join one \
             (holdfast cluster join TOKEN)."
        );
        return Ok(());
    }
    // Wrap and truncate only for a terminal, so that programs such as grep get whole lines.
    let columns = if io::stdout().is_terminal() {
        COLUMNS
    } else {
        usize::MAX
    };
    output.lines(&screen(status, part, columns))
}

/// The width that every terminal has.
const COLUMNS: usize = 80;

fn screen(status: &StatusReply, part: Part, columns: usize) -> Vec<String> {
    let mut lines = output::wrapped(&output::plain(&status.health), columns);
    lines.push(match leader(status) {
        Some(node) => format!("Leader {} (term {}).", node.name, status.term),
        None => format!("No leader is known (term {}).", status.term),
    });
    lines.push(format!("Cluster {}", status.cluster_id));
    if !status.placement_safe && status.nodes.len() > 1 && without_region(&status.nodes).is_none() {
        let unsafe_ = "One region has a majority of the nodes: if it fails, the cluster stops.";
        lines.push(unsafe_.to_owned());
    }
    if let Some(says) = upgrade_advice(status) {
        lines.extend(output::wrapped(&says, columns));
    }
    lines.push(String::new());
    // People copy the MX names into their zones, so no name is cut.
    let width = match part {
        Part::All => columns,
        Part::Nodes => usize::MAX,
    };
    lines.extend(table_lines(&nodes(status, part), width));
    for node in &status.nodes {
        // The first line and the table say all about a planned state.
        for fault in node::faults(node).filter(|it| it.gravity != Gravity::Planned) {
            let Some(alert) = fault.alert else { continue };
            let text = format!("{} (runbook {alert}).", fault.text(node, &status.nodes));
            lines.extend(output::wrapped(&text, columns));
        }
    }
    if let Some(says) = packet_loss(status) {
        lines.extend(output::wrapped(&says, columns));
    }
    for drill in &status.drills {
        lines.push(format!(
            "Drill {}{}{}: {} {} ago.",
            drill.kind,
            if drill.region.is_empty() { "" } else { " " },
            output::plain(&drill.region),
            drill::state_word(drill),
            Now(status.now_ms).age(drill.began_at_ms)
        ));
    }
    if part == Part::Nodes {
        return lines;
    }
    lines.push(String::new());
    for says in protection(status) {
        lines.extend(output::wrapped(&says, columns));
    }
    lines.extend(output::wrapped(&mail(status), columns));
    for says in copies::sentences(status) {
        lines.extend(output::wrapped(&says, columns));
    }
    if !status.domains.is_empty() {
        lines.extend(table_lines(&domains(status), columns));
    }
    for one in &status.bounced {
        let ago = Now(status.now_ms).age(one.last_ms);
        lines.push(format!(
            "Bounced: {} for {}, the last {ago} ago.",
            output::count(one.messages, "message"),
            to_unicode(&one.domain)
        ));
    }
    if status.domains_more > 0 {
        lines.push(format!(
            "And {} with newer mail: holdfast domain list",
            output::count(status.domains_more, "domain")
        ));
    }
    if let Some(says) = finished(status) {
        lines.extend(output::wrapped(&says, columns));
    }
    for one in &status.missed {
        lines.push(format!(
            "Expired without a bounce: {} for {}.",
            output::count(one.messages, "message"),
            to_unicode(&one.domain)
        ));
    }
    lines
}

/// The links that lose at least 1 % of their packets, if there are any.
fn packet_loss(status: &StatusReply) -> Option<String> {
    let mut links = Vec::new();
    for node in &status.nodes {
        for loss in node
            .packet_loss
            .iter()
            .filter(|it| it.per_million >= 10_000)
        {
            links.push(format!(
                "{} from {} to {}",
                percent(loss),
                node.name,
                loss.to
            ));
        }
    }
    (!links.is_empty()).then(|| format!("Packet loss: {}.", links.join(", ")))
}

/// A sentence with the number of unprotected domains, and one with that of unproven orders, if there are any.
pub(super) fn protection(status: &StatusReply) -> impl Iterator<Item = String> {
    let counts = status.protection.unwrap_or_default();
    [
        ("Not protected", counts.unprotected, "unprotected"),
        ("Ordered, not proven", counts.unproven, "unproven"),
    ]
    .into_iter()
    .filter(|(_, domains, _)| *domains > 0)
    .map(|(title, domains, state)| {
        let domains = output::count(domains, "domain");
        format!("{title}: {domains} (holdfast domain list --state {state}).")
    })
}

/// How much finished mail is listed, if any is.
pub(super) fn finished(status: &StatusReply) -> Option<String> {
    let counts = status.finished.as_ref()?;
    let listed = fates::messages(counts).into_iter().filter(|(_, n)| *n > 0);
    let listed: Vec<String> = listed.map(|(fate, n)| format!("{n} {fate}")).collect();
    (!listed.is_empty()).then(|| {
        let size = output::bytes(counts.content_bytes);
        let listed = listed.join(", ");
        format!("Finished: {listed}; {size} kept (holdfast mail list --finished).")
    })
}

/// How much mail there is, and how much of it is queued.
pub(super) fn mail(status: &StatusReply) -> String {
    let queued = status.waiting_messages;
    let all = status.stored_messages;
    if all == 0 {
        return "No mail is queued.".to_owned();
    }
    let count = output::count(all, "message");
    let size = output::bytes(status.stored_bytes);
    if queued >= all {
        return format!("Queued: {count}, {size}.");
    }
    format!(
        "Mail: {count}, {size}. Queued: {queued}. Refused, on hold, deleted or DSNs: {} (holdfast mail list).",
        all - queued
    )
}

pub(super) fn table_lines(table: &comfy_table::Table, columns: usize) -> Vec<String> {
    let cut = |line: &str| output::cut(line.trim_end(), columns);
    table.trim_fmt().lines().map(cut).collect()
}

/// The table of members. Only `cluster status` has room for their MX names.
fn nodes(status: &StatusReply, part: Part) -> comfy_table::Table {
    let numbers = ["ID", "LAG", "RTT", "MAIL", "FREE"];
    let columns = match part {
        Part::All => vec![
            "NODE", "REGION", "ROLE", "STATE", "LAG", "RTT", "MAIL", "FREE", "VERSION",
        ],
        Part::Nodes => vec![
            "NODE", "ID", "REGION", "ROLE", "STATE", "LAG", "RTT", "FREE", "VERSION", "SMTP",
        ],
    };
    let mut table = output::table(&columns, &numbers);
    for node in &status.nodes {
        let of = |column: &&str| match *column {
            "NODE" => node.name.clone(),
            "ID" => node.id.to_string(),
            "REGION" => node.region.clone(),
            "ROLE" => node.role.clone(),
            "STATE" => state(node),
            "LAG" | "RTT" | "MAIL" | "FREE" | "VERSION" if !node.reachable => "-".to_owned(),
            "LAG" => node.lag.to_string(),
            "RTT" => rtt(node.rtt_micros),
            // Every node stores all mail, and this counts it in every state.
            "MAIL" => node.stored.to_string(),
            "FREE" => disk(node),
            "VERSION" => node.version.clone(),
            _ => node.smtp_name.clone(),
        };
        table.add_row(columns.iter().map(of).collect::<Vec<_>>());
    }
    table
}

pub(super) fn domains(status: &StatusReply) -> comfy_table::Table {
    let now = Now(status.now_ms);
    let columns = ["DOMAIN", "QUEUED", "BYTES", "OLDEST", "BY", "NEXT", "STATE"];
    let mut table = output::table(&columns, &["QUEUED", "BYTES", "OLDEST", "NEXT"]);
    for domain in &status.domains {
        let mut nodes = status.nodes.iter();
        let by = nodes.find(|node| node.id == domain.lease_node);
        table.add_row(vec![
            to_unicode(&domain.domain).into_owned(),
            domain.waiting.to_string(),
            output::bytes(domain.bytes),
            now.age(domain.oldest_ms),
            by.map_or_else(|| "-".to_owned(), |node| node.name.clone()),
            next_attempt(domain, now),
            output::plain(state_of(domain)),
        ]);
    }
    table
}

/// A domain's state in words. If it has no problem, the primary's last reply says why its mail waits.
fn state_of(domain: &DomainStatus) -> &str {
    if domain.state.is_empty() {
        &domain.last_reply
    } else {
        &domain.state
    }
}

/// The time until the next attempt.
fn next_attempt(domain: &DomainStatus, now: Now) -> String {
    match (domain.next_try_ms, domain.lease_node) {
        (0, 0) => "-".to_owned(),
        (0, _) => "now".to_owned(),
        (at, _) => now.until(at),
    }
}

fn upgrade_advice(status: &StatusReply) -> Option<String> {
    let newest = status.nodes.iter().map(|node| node.level).max()?;
    if newest <= status.level {
        return None;
    }
    let old: Vec<&str> = status
        .nodes
        .iter()
        .filter(|node| node.level < newest)
        .map(|node| node.name.as_str())
        .collect();
    let next = if old.is_empty() {
        "To finish it: holdfast cluster finalize-upgrade".to_owned()
    } else {
        format!("Still to be upgraded, or not answering: {}", old.join(", "))
    };
    Some(format!(
        "An upgrade is under way: the cluster is at feature level {}, and the newest version supports level {newest}. \
         {next}",
        status.level
    ))
}

pub(super) fn state(node: &NodeStatus) -> String {
    match node::faults(node).next() {
        None => "ready".to_owned(),
        Some(fault) if *fault == FETCHING => format!(
            "{} {}",
            fault.state,
            output::count(node.bodies_missing, "message")
        ),
        Some(fault) => fault.state.to_owned(),
    }
}

pub(super) fn rtt(micros: u64) -> String {
    match micros {
        0 => "-".to_owned(),
        1..10_000 => format!("{:.1} ms", micros as f64 / 1000.0),
        _ => format!("{} ms", micros / 1000),
    }
}

pub(super) fn disk(node: &NodeStatus) -> String {
    match node.disk_total_bytes {
        0 => "-".to_owned(),
        total => format!("{}%", node.disk_free_bytes.saturating_mul(100) / total),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::Bounced;

    use super::*;
    use crate::status::tests::node;

    #[test]
    fn the_status_fits_into_eighty_columns() {
        let node = |id: u64, region: &str, role: &str| NodeStatus {
            region: region.into(),
            role: role.into(),
            lag: id - 1,
            rtt_micros: (id - 1) * 40_500,
            stored: 318,
            disk_free_bytes: 71,
            disk_total_bytes: 100,
            version: "0.6.0".into(),
            smtp_name: "mx1.example.net".into(),
            ..node(id, true)
        };
        let domain = |name: &str, reply: &str| DomainStatus {
            domain: name.into(),
            messages: 159,
            waiting: 158,
            bytes: 20_600_000,
            oldest_ms: 1_000_000,
            lease_node: 2,
            next_try_ms: 9_042_000,
            last_reply: reply.into(),
            ..DomainStatus::default()
        };
        let status = StatusReply {
            cluster_id: "7671bdee530af5a13b365cc1c58102c9".into(),
            quorum: true,
            leader: 1,
            term: 4,
            now_ms: 9_040_000,
            nodes: vec![
                node(1, "eu", "leader"),
                node(2, "us", "voter"),
                NodeStatus {
                    reachable: false,
                    error: "no answer within 2 s".into(),
                    ..node(3, "ap", "voter")
                },
            ],
            health: "Degraded: n3 not answering.".into(),
            stored_messages: 318,
            stored_bytes: 41_200_000,
            waiting_messages: 316,
            bounced: vec![Bounced {
                domain: "late.example".into(),
                messages: 3,
                last_ms: 5_080_000,
            }],
            placement_safe: true,
            domains: vec![
                DomainStatus {
                    state: "down 2h14m, 2 refused: connection refused".into(),
                    ..domain("example.org", "")
                },
                domain(
                    "customer.example",
                    "451 4.7.1 greylisted \u{1b}[2J, come back in five minutes",
                ),
            ],
            ..StatusReply::default()
        };
        let lines = screen(&status, Part::All, COLUMNS);
        assert_eq!(
            lines.join("\n"),
            "\
Degraded: n3 not answering.
Leader n1 (term 4).
Cluster 7671bdee530af5a13b365cc1c58102c9

NODE  REGION  ROLE    STATE        LAG    RTT  MAIL  FREE  VERSION
n1    eu      leader  ready          0      -   318   71%  0.6.0
n2    us      voter   ready          1  40 ms   318   71%  0.6.0
n3    ap      voter   unreachable    -      -     -     -  -
n3 does not answer: no answer within 2 s (runbook HoldfastNodeDown).

Mail: 318 messages, 41 MB. Queued: 316. Refused, on hold, deleted or DSNs: 2
(holdfast mail list).
DOMAIN            QUEUED  BYTES  OLDEST  BY  NEXT  STATE
example.org          158  21 MB   2h14m  n2    2s  down 2h14m, 2 refused: conne…
customer.example     158  21 MB   2h14m  n2    2s  451 4.7.1 greylisted  [2J, c…
Bounced: 3 messages for late.example, the last 1h6m ago."
        );
        assert!(lines.iter().all(|line| line.chars().count() <= COLUMNS));
        let whole = screen(&status, Part::All, usize::MAX).join("\n");
        assert!(
            whole.contains(", 2 refused: connection refused\n"),
            "{whole}"
        );
        let nodes = screen(&status, Part::Nodes, COLUMNS).join("\n");
        assert!(nodes.contains("mx1.example.net") && !nodes.contains("Queued"));
    }

    #[test]
    fn an_upgrade_under_way_is_shown_with_the_next_step() {
        let at = |level, levels: [u32; 2]| StatusReply {
            level,
            nodes: (1..)
                .zip(levels)
                .map(|(id, level)| NodeStatus {
                    level,
                    ..node(id, level > 0)
                })
                .collect(),
            ..Default::default()
        };
        assert_eq!(upgrade_advice(&at(11, [11, 11])), None);
        assert_eq!(upgrade_advice(&at(11, [11, 0])), None);
        let waits = upgrade_advice(&at(10, [11, 10])).unwrap();
        assert!(waits.ends_with("not answering: n2"), "{waits}");
        let done = upgrade_advice(&at(10, [11, 11])).unwrap();
        assert!(
            done.ends_with("holdfast cluster finalize-upgrade"),
            "{done}"
        );
    }

    #[test]
    fn a_nodes_state_is_a_word() {
        assert_eq!(state(&node(1, true)), "ready");
        assert_eq!(state(&node(1, false)), "unreachable");
        let missing = NodeStatus {
            bodies_missing: 2,
            ..node(1, true)
        };
        assert_eq!(state(&missing), "fetching 2 messages");
        let drained = NodeStatus {
            drained: true,
            ..node(1, true)
        };
        assert_eq!(state(&drained), "drained");
        let full = NodeStatus {
            disk_low: true,
            ..node(1, true)
        };
        assert_eq!(state(&full), "disk full");
        let behind = NodeStatus {
            current: false,
            ..node(1, true)
        };
        assert_eq!(state(&behind), "behind");
        assert_eq!(rtt(0), "-");
        assert_eq!(rtt(1_234), "1.2 ms");
        assert_eq!(rtt(81_999), "81 ms");
    }
}
