//! What servers outside the cluster need to know: the nodes' addresses in the DNS, the steps for a domain's own server,
//! and a test message to it.

use holdfast_admin_proto as wire;
use holdfast_mail::checkup::TxtRecord;
use holdfast_operations::Error;
use holdfast_operations::domains::setup::node_addresses::{Dependents, NodeAddresses, Published};
use holdfast_operations::domains::setup::{self, Product, Step};
use holdfast_operations::domains::{names, test_message};
use holdfast_operations::readiness::{self, Verdict, spf};

use crate::Call;

/// The records that the nodes' mail needs, and the domains whose servers allow the nodes by their addresses.
pub(crate) async fn cluster_dns(
    call: &Call,
    request: &wire::ClusterDnsRequest,
) -> Result<wire::ClusterDnsReply, Error> {
    let cluster = call.cluster()?;
    let dependents = cluster.read_long(Dependents::read).await?;
    let reply = wire::ClusterDnsReply {
        domains: dependents.names,
        domains_more: dependents.more as u64,
        ..wire::ClusterDnsReply::default()
    };
    if request.without_dns {
        let name = Published::name_in(&cluster);
        return Ok(wire::ClusterDnsReply { name, ..reply });
    }
    let nodes = readiness::nodes(&cluster).await;
    let spf::Records {
        published,
        mut findings,
    } = spf::records(&cluster, &nodes).await;
    // Without a fix, a finding is about another's zone.
    let is_done =
        |verdict: &Verdict| matches!(verdict, Verdict::Good | Verdict::NotTried { fix: None });
    findings.retain(|it| !is_done(&it.verdict) && !published.records.is_empty());
    let unpublished = Vec::from_iter(findings.into_iter().map(|it| it.found));
    Ok(wire::ClusterDnsReply {
        records: published.records.into_iter().map(record).collect(),
        nodes: published.nodes.into_iter().map(addresses).collect(),
        name: published.name,
        unpublished: unpublished.join("; "),
        ..reply
    })
}

pub(crate) fn record(record: TxtRecord) -> wire::TxtRecord {
    wire::TxtRecord {
        line: record.to_string(),
        name: record.name,
        text: record.text,
    }
}

fn addresses(node: NodeAddresses) -> wire::NodeAddresses {
    wire::NodeAddresses {
        host: node.host,
        addresses: node.addresses.iter().map(ToString::to_string).collect(),
        missing: node.missing.unwrap_or_default(),
    }
}

pub(crate) async fn guide(
    call: &Call,
    request: &wire::DomainGuideRequest,
) -> Result<wire::DomainGuideReply, Error> {
    let cluster = call.cluster()?;
    let record = names::current_record(&cluster, &request.name).await?;
    let product = match request.product.as_str() {
        "" => Product::of_host(&record.primary.host),
        word => Product::named(word),
    };
    let product = product.ok_or_else(|| {
        let words = Product::ALL.map(Product::word).join(", ");
        match request.product.as_str() {
            "" => Error::wrong("the name of the primary does not reveal which product it runs")
                .operator_fix(format!("name the product: --for, and one of {words}")),
            word => Error::wrong(format!(
                "there are no steps for {word:?}; the products are {words}"
            )),
        }
    })?;
    let published = Published::look_up(&cluster).await;
    if published.addresses().is_empty() {
        let why = format!(
            "no address of a node is known ({})",
            published.gaps().join("; ")
        );
        let fix = "add A or AAAA records for the nodes' names, and then try again";
        return Err(Error::conflict(why).operator_fix(fix));
    }
    let guide = setup::guide(product, &record.name.own_name(), &published);
    Ok(wire::DomainGuideReply {
        product: product.word().to_owned(),
        title: product.title().to_owned(),
        steps: guide.steps.into_iter().map(step).collect(),
        signs: guide.signs,
        warnings: published.warnings(cluster.resolver()).await,
    })
}

fn step(step: Step) -> wire::GuideStep {
    wire::GuideStep {
        text: step.text,
        paste: step.paste,
    }
}

pub(crate) async fn test(
    call: &Call,
    request: &wire::DomainTestRequest,
) -> Result<wire::DomainTestReply, Error> {
    let cluster = call.cluster()?;
    let record = names::current_record(&cluster, &request.name).await?;
    let tested = test_message::send(&cluster, &call.person, &record, &request.address).await?;
    Ok(wire::DomainTestReply {
        id: tested.message.to_string(),
        outcome: tested.outcome.word().to_owned(),
        reply: tested.reply,
        server: tested.server,
        node: tested.node,
    })
}
