//! The cluster's status as JSON.

use holdfast_admin_proto::{Incident, StatusReply};
use holdfast_reports::faults::node::takes_mail;
use serde_json::json;

use super::{copies, is_healthy, leader};
use crate::drill;
use crate::messages::fates;
use crate::output;

fn links_as_json(status: &StatusReply) -> serde_json::Value {
    let links =
        (status.nodes.iter()).flat_map(|node| node.broken_links.iter().map(move |it| (node, it)));
    links
        .map(|(node, it)| json!({"from": node.name, "to": it.to, "lack": it.lack, "text": it.text}))
        .collect()
}

fn incidents_as_json(status: &StatusReply) -> serde_json::Value {
    let as_json = |incident: &Incident| {
        let node = output::non_empty(&incident.node);
        json!({"kind": incident.kind, "node": node, "text": incident.text})
    };
    status.incidents.iter().map(as_json).collect()
}

pub(super) fn as_json(status: &StatusReply) -> serde_json::Value {
    json!({
        "cluster_id": output::non_empty(&status.cluster_id),
        "node_id": status.node_id,
        "now": output::time(status.now_ms),
        "health": status.health,
        "healthy": is_healthy(status),
        "quorum": status.quorum,
        "leader": leader(status).map(|node| &node.name),
        "leader_id": status.leader,
        "term": status.term,
        "nodes_may_fail": status.nodes_may_fail,
        "regions_may_fail": status.regions_may_fail,
        "placement_safe": status.placement_safe,
        "drills": status.drills.iter().map(drill::as_json).collect::<Vec<_>>(),
        "rotation": status.rotation.as_ref().map(|rotation| json!({
            "since": output::rfc3339(rotation.since_ms),
            "not_trusting": rotation.not_trusting,
            "not_using": rotation.not_using,
        })),
        "level": status.level,
        "held_messages": status.stored_messages,
        "held_bytes": status.stored_bytes,
        "nodes": status.nodes.iter().map(|node| json!({
            "id": node.id,
            "name": node.name,
            "region": node.region,
            "role": node.role,
            "reachable": node.reachable,
            "error": output::non_empty(&node.error),
            "last_log": node.last_log,
            "applied": node.applied,
            "lag": node.lag,
            "behind_ms": node.behind_ms,
            "current": node.current,
            "spare": node.spare,
            "blocked": node.blocked.iter().map(|at| json!({
                "destination": at.destination,
                "refused": at.is_refused,
                "why": at.why,
                "since": output::rfc3339(at.since_ms),
            })).collect::<Vec<_>>(),
            "rtt_micros": node.rtt_micros,
            "packet_loss": node.packet_loss.iter().map(|loss| json!({
                "to": loss.to,
                "per_million": loss.per_million,
            })).collect::<Vec<_>>(),
            "disk_free_bytes": node.disk_free_bytes,
            "disk_total_bytes": node.disk_total_bytes,
            "bodies_missing": node.bodies_missing,
            "bodies_unchecked": node.bodies_unchecked,
            "held": node.stored,
            "disk_low": node.disk_low,
            "takes_mail": takes_mail(node),
            "port_25_unreachable": node.port_25_unreachable,
            "dead_mx_addresses": node.dead_mx_addresses,
            "self_test_failed": node.self_test_failed,
            "diverged": node.diverged,
            "accepted": node.accepted,
            "delivered": node.delivered,
            "version": node.version,
            "level": node.level,
            "drained": node.drained,
            "smtp_name": node.smtp_name,
            "smtp_address": node.smtp_address,
            "cluster_address": node.cluster_address,
            "certificate_ends_at": output::rfc3339(node.certificate_ends_ms),
            "certificate_late": node.certificate_late,
            "clock_ahead_ms": node.clock_ahead_ms,
        })).collect::<Vec<_>>(),
        "domains": status.domains.iter().map(|domain| json!({
            "domain": domain.domain,
            "messages": domain.messages,
            "bytes": domain.bytes,
            "oldest_at": output::rfc3339(domain.oldest_ms),
            "lease_node": domain.lease_node,
            "lease_epoch": domain.lease_epoch,
            "last_reply": domain.last_reply,
            "next_try_at": output::time(domain.next_try_ms),
            "state": domain.state,
            "waiting": domain.waiting,
            "refused": domain.refused,
            "down_since": output::time(domain.down_since_ms),
            "tries": domain.tries,
            "expiring": domain.expiring,
            "expiring_not_notified": domain.expiring_unnotified,
            "given_back_from": output::time(domain.expires_ms),
        })).collect::<Vec<_>>(),
        "domains_more": status.domains_more,
        "waiting_messages": status.waiting_messages,
        "given_back": status.bounced.iter().map(|one| json!({
            "domain": one.domain,
            "messages": one.messages,
            "last_at": output::rfc3339(one.last_ms),
        })).collect::<Vec<_>>(),
        "protection": status.protection.map(|counts| json!({
            "unprotected": counts.unprotected,
            "lost": counts.lost,
            "unchecked": counts.unchecked,
            "unproven": counts.unproven,
        })),
        "no_room": status.no_room,
        "stalled": status.stalled,
        "links": links_as_json(status),
        "incidents": incidents_as_json(status),
        "copies": copies::as_json(status),
        "finished": status.finished.map(|counts| {
            let others = [("missed", counts.missed), ("content_bytes", counts.content_bytes)];
            fates::as_json(fates::messages(&counts).into_iter().chain(others))
        }),
        "fates": status.fates.map(|counts| fates::as_json(fates::recipients(&counts))),
        "missed": status.missed.iter().map(|one| json!({
            "domain": one.domain,
            "messages": one.messages,
        })).collect::<Vec<_>>(),
    })
}
