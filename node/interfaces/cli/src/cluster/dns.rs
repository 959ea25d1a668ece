//! `holdfast cluster dns`: the nodes' addresses in the DNS, and the domains that depend on them.

use holdfast_admin_proto::{ClusterDnsReply, ClusterDnsRequest};
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Output};

/// The most domains that are listed by name.
const NAMED_MAX: usize = 10;

/// Prints the records that the nodes' mail needs.
pub(super) async fn print_records(client: &mut Client, output: Output) -> Result<(), Failure> {
    let request = ClusterDnsRequest { without_dns: false };
    let failed = "the nodes' addresses are not known";
    let dns = client::answer(failed, client.cluster_dns(request)).await?;
    if output.is_json() {
        let records = dns.records.iter();
        let records = records.map(|it| json!({"name": it.name, "text": it.text}));
        let nodes = dns.nodes.iter().map(|node| {
            let missing = output::non_empty(&node.missing);
            json!({"host": node.host, "addresses": node.addresses, "missing": missing})
        });
        let value = json!({
            "name": dns.name,
            "records": records.collect::<Vec<_>>(),
            "nodes": nodes.collect::<Vec<_>>(),
            "unpublished": output::non_empty(&dns.unpublished),
            "domains": dns.domains,
            "domains_more": dns.domains_more,
        });
        return output.json("cluster-dns/v1", &value);
    }
    for record in &dns.records {
        output.line(&record.line)?;
    }
    for node in dns.nodes.iter().filter(|node| !node.missing.is_empty()) {
        eprintln!("{}: {}.", node.host, output::plain(&node.missing));
    }
    match (dns.records.is_empty(), dns.unpublished.as_str()) {
        (true, _) => eprintln!("No address is known, so there is no record to publish."),
        (false, "") => eprintln!("It is published."),
        (false, why) => eprintln!("warning: {}", output::plain(why)),
    }
    print_dependents(&dns);
    Ok(())
}

/// Prints the domains whose primaries are configured with the nodes' IP addresses, if there are any.
pub(super) async fn report_dependents(client: &mut Client) {
    let request = ClusterDnsRequest { without_dns: true };
    let failed = "the domains are not known";
    // Errors are ignored, because a node without a cluster has no domains.
    if let Ok(dns) = client::answer(failed, client.cluster_dns(request)).await {
        print_dependents(&dns);
    }
}

fn print_dependents(dns: &ClusterDnsReply) {
    let named = &dns.domains[..dns.domains.len().min(NAMED_MAX)];
    if named.is_empty() {
        return;
    }
    let more = (dns.domains.len() - named.len()) as u64 + dns.domains_more;
    let more = match more {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    eprintln!(
        "The servers of these domains know the nodes by address: {}{more}.\nWhen a node comes or goes, change the SPF \
         record of {} first (holdfast cluster dns), and then these servers (holdfast domain setup).",
        named.join(", "),
        dns.name
    );
}
