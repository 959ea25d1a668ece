//! Certificates that were not renewed, and the progress of a rotation of the cluster's certificate authority.

use holdfast_ledger::Member;
use holdfast_ledger::query::Rotation;
use holdfast_mail::Timestamp;
use holdfast_operations::Error;
use holdfast_report_proto as report;

pub fn names(members: &[Member]) -> String {
    let names: Vec<&str> = members.iter().map(|member| &member.name[..]).collect();
    names.join(", ")
}

/// The progress of a rotation.
pub fn words(rotation: &Rotation) -> String {
    let begun = "A rotation of the certificate authority is under way";
    match (&rotation.not_trusting[..], &rotation.not_using[..]) {
        ([], []) => format!(
            "{begun}: every node has moved. End it with `holdfast cluster rotate-ca --finish`."
        ),
        ([], using) => format!("{begun}: {} not moved yet.", names(using)),
        (trusting, _) => format!("{begun}: {} not informed yet.", names(trusting)),
    }
}

pub fn may_finish(rotation: &Rotation) -> Result<(), Error> {
    if rotation.not_using.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{} still on the old authority, and would be locked out; nothing was changed, both stay trusted",
        names(&rotation.not_using)
    );
    let fix = "wait until `holdfast cluster rotate-ca` says that every node has moved; bring back a node that is \
               down, or remove it with `holdfast cluster leave`";
    Err(Error::conflict(why).operator_fix(fix))
}

pub(super) fn progress(rotation: &Rotation) -> report::Rotation {
    let names = |members: &[Member]| members.iter().map(|member| member.name.clone()).collect();
    report::Rotation {
        since_ms: rotation.since.0,
        not_trusting: names(&rotation.not_trusting),
        not_using: names(&rotation.not_using),
    }
}

/// What `holdfast status` says about certificates. Empty: all is well.
pub(super) fn health(
    rotation: Option<&Rotation>,
    nodes: &[report::NodeStatus],
    now: Timestamp,
) -> String {
    let mut sentences = Vec::new();
    for node in nodes.iter().filter(|node| node.certificate_late) {
        let name = &node.name;
        let ends = Timestamp(node.certificate_ends_ms);
        sentences.push(if ends <= now {
            format!(
                "The certificate of {name} expired at {}: see the runbook HoldfastCertificateEnds.",
                ends.minute()
            )
        } else {
            let left = match (ends.0 - now.0) / 86_400_000 {
                0 => "less than a day".to_owned(),
                1 => "1 day".to_owned(),
                days => format!("{days} days"),
            };
            format!("The certificate of {name} expires in {left} and was not renewed: see its log.")
        });
    }
    sentences.extend(rotation.map(words));
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;

    use super::*;

    fn member(name: &str) -> Member {
        Member {
            id: NodeId(1),
            name: name.into(),
            region: String::new(),
            cluster_address: String::new(),
            smtp_name: String::new(),
            smtp_address: String::new(),
        }
    }

    fn rotation(not_trusting: &[&str], not_using: &[&str]) -> Rotation {
        let members = |names: &[&str]| names.iter().map(|name| member(name)).collect();
        Rotation {
            authority: [1; 32],
            certificate: vec![],
            key: vec![],
            cross: vec![],
            since: Timestamp(0),
            not_trusting: members(not_trusting),
            not_using: members(not_using),
        }
    }

    #[test]
    fn a_rotation_is_not_finished_while_a_node_is_on_the_old_authority_and_it_is_named() {
        let status = may_finish(&rotation(&[], &["n2", "n3"])).unwrap_err();
        assert!(status.why.starts_with("n2, n3 still on the old"));
        assert!(may_finish(&rotation(&[], &[])).is_ok());
    }

    #[test]
    fn the_health_tells_of_a_rotation_and_of_a_certificate_that_was_not_renewed() {
        let day = 86_400_000;
        let node = |ends, late| report::NodeStatus {
            name: "n2".into(),
            certificate_ends_ms: ends,
            certificate_late: late,
            ..report::NodeStatus::default()
        };
        let now = Timestamp(1_000 * day);
        assert_eq!(
            health(None, &[node(1_300 * day, false), node(0, false)], now),
            ""
        );
        assert_eq!(
            health(None, &[node(1_012 * day, true)], now),
            "The certificate of n2 expires in 12 days and was not renewed: see its log."
        );
        for (ends, words) in [
            (965 * day, "expired at 1972-08-23"),
            (now.0 + 1, "expires in less than a day"),
        ] {
            let text = health(None, &[node(ends, true)], now);
            assert!(text.contains(words), "{text}");
        }
        let text = health(Some(&rotation(&["n3"], &["n2", "n3"])), &[], now);
        assert!(text.ends_with("n3 not informed yet."), "{text}");
        let text = health(Some(&rotation(&[], &[])), &[], now);
        assert!(text.contains("--finish"), "{text}");
    }
}
