//! Whether mail to `<postmaster>` at each node reaches a mailbox: the cluster must accept it, and the mailbox's own
//! server is asked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::members::shared_settings;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Address, Domain};
use holdfast_smtp::client::RcptStatus;
use holdfast_transport::primary::callout;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;

use super::Subject::Postmaster;
use super::setup::BRING_BACK;
use super::{Finding, Node};

const OPENING_WAIT_MAX: Duration = Duration::from_secs(15);

const SHARE: &str =
    "name a mailbox in a protected domain: holdfast cluster settings --postmaster ADDRESS";
const EDIT: &str = "set smtp.postmaster in the configuration file to a mailbox in a protected domain, or remove that line; then: \
                    systemctl reload holdfast";

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    let mut findings = Vec::new();
    // The nodes usually share one mailbox, and its server is asked once.
    let mut mailboxes = BTreeMap::new();
    for node in nodes {
        match accepted_mailbox(&cluster.view(), node) {
            Ok((address, domain)) => {
                let entry = mailboxes.entry(address.to_string());
                let (.., users) = entry.or_insert((address, domain, Vec::new()));
                users.push(node);
            }
            Err(finding) => findings.push(finding),
        }
    }
    let asks = mailboxes.into_values();
    let asks = asks.map(|(address, domain, users)| ask_primary(cluster, address, domain, users));
    findings.extend(join_all(asks).await.concat());
    findings
}

/// The node's mailbox for the postmaster, with its domain as the ledger has it, if the cluster accepts mail for it.
fn accepted_mailbox(view: &dyn KvRead, node: &Node) -> Result<(Address, Domain), Finding> {
    let name = &node.member.name;
    let unreadable = |error: KvError| Postmaster.not_tried(name, error.to_string());
    let fault = |why: &str| {
        Postmaster.fault(
            name,
            format!("{name} does not accept mail for <postmaster>: {why}"),
            fix_at(node),
        )
    };
    let setup = node.setup.as_ref().map_err(|why| {
        Postmaster
            .not_tried(name, format!("{name} was not asked: {why}"))
            .to_try(BRING_BACK)
    })?;
    let shared = shared_settings::postmaster(view).map_err(unreadable)?;
    let address = match setup.postmaster.as_ref().or(shared.as_ref()) {
        Some(text) => Address::parse(text, false).ok(),
        None => query::postmaster_above(view, &node.member.smtp_name).map_err(unreadable)?,
    };
    let address = address.ok_or_else(|| fault("no mailbox is set for it"))?;
    let elsewhere = || fault(&format!("{address} is in no domain of the cluster"));
    let domain =
        names::stored(view, address.domain().ok_or_else(elsewhere)?).map_err(unreadable)?;
    let record = query::accepting_domain(view, &domain).map_err(unreadable)?;
    let policy = query::policy(view, &record.ok_or_else(elsewhere)?.name).map_err(unreadable)?;
    if policy.suspended.is_some() {
        return Err(fault(&format!("the domain of {address} is suspended")));
    }
    if !query::takes_mail_for(view, &domain, address.local()).map_err(unreadable)? {
        return Err(fault(&format!(
            "{address} is not on its domain's list of recipients"
        )));
    }
    if policy.stop.is_some() {
        let why = format!("<postmaster> at {name} is {address}, whose server gets no mail now");
        return Err(Postmaster
            .not_tried(name, why)
            .to_try(format!("holdfast domain show {domain}")));
    }
    Ok((address, domain))
}

fn fix_at(node: &Node) -> &'static str {
    match &node.setup {
        Ok(setup) if setup.postmaster.is_some() => EDIT,
        _ => SHARE,
    }
}

async fn ask_primary(
    cluster: &Cluster,
    address: Address,
    domain: Domain,
    nodes: Vec<&Node>,
) -> Vec<Finding> {
    let retry = format!("holdfast domain check {domain}");
    let destination = Destination {
        cluster: cluster.clone(),
        resolver: Arc::new(cluster.resolver().clone()),
        domain,
        reversed: ReversedConnections::default(),
        relay: None,
    };
    let (fate, reply) =
        match callout::ask(&destination, address.clone(), None, OPENING_WAIT_MAX).await {
            Ok((answer, _)) => (answer.fate, answer.reply),
            Err(why) => (RcptStatus::Deferred, why),
        };
    let finding = |node: &&Node| {
        let name = &node.member.name;
        let goes = format!("<postmaster> at {name} is {address}");
        match fate {
            RcptStatus::Known => Postmaster.good(name, format!("{goes}, which its server accepts")),
            RcptStatus::Refused => Postmaster.fault(
                name,
                format!("{goes}, which its server refuses: {reply}"),
                fix_at(node),
            ),
            RcptStatus::Deferred | RcptStatus::Delivered => {
                let why =
                    format!("{goes}, but its server does not say whether that exists: {reply}");
                Postmaster.not_tried(name, why).to_try(&retry)
            }
        }
    };
    nodes.iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::{Command, PolicyChange, level};

    use super::*;
    use crate::readiness::Setup;

    #[test]
    fn the_cluster_must_accept_mail_for_the_postmasters_mailbox() {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add("ours.example");
        ledger.enter(Command::SetRecipients {
            domain: domain("ours.example"),
            add: vec!["ops".into()],
            remove: Vec::new(),
            clear: false,
        });
        ledger.set(
            "ours.example",
            PolicyChange {
                listed_only: Some(true),
                ..PolicyChange::default()
            },
        );
        for (host, set, expected) in [
            ("mx.ours.example", None, "to postmaster@ours.example"),
            ("mx.other.example", None, "no mailbox is set"),
            (
                "mx.other.example",
                Some("ops@ours.example"),
                "to ops@ours.example",
            ),
            (
                "mx.ours.example",
                Some("opz@ours.example"),
                "not on its domain's list",
            ),
            ("mx.ours.example", Some("ops@other.example"), "in no domain"),
        ] {
            let mut member = query::members(&ledger.kv).unwrap().remove(0);
            member.smtp_name = host.into();
            let setup = Ok(Setup {
                postmaster: set.map(str::to_owned),
                ..Setup::default()
            });
            let said = match accepted_mailbox(&ledger.kv, &Node { member, setup }) {
                Ok((address, _)) => format!("to {address}"),
                Err(finding) => finding.found,
            };
            assert!(said.contains(expected), "{said}");
        }
    }
}
