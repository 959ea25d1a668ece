//! The status of this node, and how it gets those of the others.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_mail::{MessageId, NodeId, Timestamp};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::Replica;
use crate::acceptor::self_test::NEW_TEST_TIME_MAX;
use crate::membership::codec::member_to_wire;
use crate::membership::level;
use crate::raft::{clock, codec};
use crate::rpc::peers::{CLONE, Purpose, REMOVED};

/// How long a node may take to report its status.
pub(crate) const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a node may take if it must first find out which bodies it lacks. It looks for the body of each message.
const COUNT_TIME_MAX: Duration = Duration::from_secs(30 * 60);

impl Replica {
    pub fn status(&self) -> wire::MemberStatus {
        let bodies = self.bodies().report();
        let stalled = self.is_stalled();
        let behind = self.behind_for().unwrap_or_default();
        let to_wire =
            |ids: &[MessageId]| ids.iter().map(|id| id.to_bytes().to_vec().into()).collect();
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        wire::MemberStatus {
            node_id: self.0.me.id.0,
            version: env!("CARGO_PKG_VERSION").into(),
            last_log: Some(wire::LogId {
                index: metrics.last_log_index.unwrap_or(0),
                ..wire::LogId::default()
            }),
            applied: metrics.last_applied.as_ref().map(codec::log_id_to_wire),
            term: metrics.current_term,
            leader: metrics.current_leader.unwrap_or(0),
            disk_free_bytes: self.0.disk.free(),
            disk_total_bytes: self.0.disk.total.load(Ordering::Relaxed),
            bodies_missing: bodies.missing,
            missing: to_wire(&bodies.first_missing),
            unreadable: to_wire(&bodies.unreadable),
            bodies_unchecked: !bodies.is_checked,
            stalled,
            behind_ms: u64::try_from(behind.as_millis()).unwrap_or(u64::MAX),
            voter: metrics
                .membership_config
                .voter_ids()
                .any(|id| id == self.0.me.id.0),
            retiring: self.is_retiring(),
            clock_ms: clock::now().0,
            level: level::known(),
            drained: self.is_drained(),
            served: self.0.phase.served.load(Ordering::Relaxed),
            certificate_ends_ms: self.certificate_ends().0,
            certificate_late: self.0.credentials.is_late(),
            round_trips: (self.0.placement).round_trips(|node| self.0.peers.lost_per_million(node)),
            keeps_leader: self.0.placement.keeps_leader(),
            wan_profile: self.0.profile.word().into(),
            ..wire::MemberStatus::default()
        }
    }

    /// This node's status, with the additional data that the request asks for.
    pub(crate) fn status_for(&self, request: &wire::MemberStatusRequest) -> wire::MemberStatus {
        let mut status = self.status();
        if let Some(extend) = self.0.hooks.status_extension.get() {
            extend(&self.view(), request, &mut status);
        }
        status.disk_low = self.disk_low();
        status.disk_tight = self.0.disk_space.is_tight();
        status.process = self.0.peers.process;
        status.link_rows = vec![self.link_row()];
        status.connect_failures = self.0.links.connect_failures();
        status.cut_off = self.is_cut_off();
        status.self_test = Some(self.self_test_report(None));
        status.diverged_peers = self.0.links.diverged();
        status.incidents = self.own_incidents();
        status.state = self.0.comparison.report();
        status.has_body = MessageId::from_bytes(&request.body)
            .is_some_and(|id| self.bodies().present(id).unwrap_or(false));
        if request.brief {
            without_lists(status)
        } else {
            status
        }
    }

    /// Asks every member for its status.
    pub fn reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        Box::pin(async move {
            self.request_reports(&wire::MemberStatusRequest::default())
                .await
        })
    }

    /// Asks every member for its status, and whether it has a body.
    pub fn reports_on_body(&self, body: MessageId) -> BoxFuture<'_, Vec<NodeReport>> {
        Box::pin(async move {
            let asked = wire::MemberStatusRequest {
                body: body.to_bytes().to_vec().into(),
                with_tries: true,
                ..wire::MemberStatusRequest::default()
            };
            self.request_reports(&asked).await
        })
    }

    /// Asks every member for its status, and when it will next try the domains that it delivers for.
    pub fn reports_with_tries(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        Box::pin(async move {
            let asked = wire::MemberStatusRequest {
                with_tries: true,
                ..wire::MemberStatusRequest::default()
            };
            self.request_reports(&asked).await
        })
    }

    async fn request_reports(&self, asked: &wire::MemberStatusRequest) -> Vec<NodeReport> {
        let raft_nodes: Vec<RaftMember> = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            membership
                .nodes()
                .map(|(id, raft_node)| RaftMember {
                    id: NodeId(*id),
                    name: raft_node.name.clone(),
                    region: raft_node.region.clone(),
                    voter: voters.contains(id),
                })
                .collect()
        };
        let asks = raft_nodes
            .into_iter()
            .map(|member| self.request_report(member, asked));
        futures::future::join_all(asks).await
    }

    pub(super) async fn request_report(
        &self,
        member: RaftMember,
        asked: &wire::MemberStatusRequest,
    ) -> NodeReport {
        let begin = Instant::now();
        let status = if member.id == self.0.me.id {
            Ok(self.tested_status(asked).await)
        } else {
            self.request_status_by_any_route(member.id.0, asked.clone())
                .await
        };
        let rows = status
            .as_ref()
            .map_or_else(|_| self.0.links.heard(), |it| it.link_rows.clone());
        NodeReport {
            links: rows.into_iter().find(|row| row.node == member.id.0),
            member,
            status,
            round_trip: begin.elapsed(),
            answered_at: clock::now(),
        }
    }

    /// Asks for a status by a route that avoids a bad link, so that all nodes judge by the same reports: through a
    /// third node, or with a request and an answer that fit into small packets.
    pub(crate) async fn request_status_by_any_route(
        &self,
        node: u64,
        mut request: wire::MemberStatusRequest,
    ) -> Result<wire::MemberStatus, String> {
        let me = self.me().id.0;
        let table = self.link_table();
        let next_hop = |works: &dyn Fn(u64, u64) -> bool| {
            let others = table.rows().map(|row| row.node).filter(|it| *it != me);
            [node]
                .into_iter()
                .chain(others)
                .find(|next| works(me, *next) && works(*next, node))
        };
        let over_good_links = next_hop(&|from, to| table.talk(from, to));
        let next = over_good_links.or_else(|| next_hop(&|from, to| table.calls(from, to)));
        let Some(next) = next.filter(|_| table.has_row(node)) else {
            return self.request_status_with(node, request).await;
        };
        request.brief = over_good_links.is_none();
        request.of_node = if next == node { 0 } else { node };
        self.request_status_with(next, request).await
    }

    pub(crate) async fn request_status(&self, node: u64) -> Result<wire::MemberStatus, String> {
        self.request_status_with(node, wire::MemberStatusRequest::default())
            .await
    }

    /// Asks a joining node for its status, and tells it the addresses of the other members.
    pub(crate) async fn ask_newcomer(&self, node: u64) -> Result<wire::MemberStatus, String> {
        self.request_status_with(node, self.for_a_newcomer()).await
    }

    /// Does what [`Self::ask_newcomer`] does, and waits until the node knows which bodies it lacks.
    pub(crate) async fn ask_for_missing_bodies(
        &self,
        node: u64,
    ) -> Result<wire::MemberStatus, String> {
        let asked = wire::MemberStatusRequest {
            with_missing: true,
            ..self.for_a_newcomer()
        };
        self.request_status_with(node, asked).await
    }

    fn for_a_newcomer(&self) -> wire::MemberStatusRequest {
        wire::MemberStatusRequest {
            members: self.members().iter().map(member_to_wire).collect(),
            ..wire::MemberStatusRequest::default()
        }
    }

    pub(crate) async fn request_status_with(
        &self,
        node: u64,
        request: wire::MemberStatusRequest,
    ) -> Result<wire::MemberStatus, String> {
        let limit = if request.with_missing {
            COUNT_TIME_MAX
        } else if request.tests_anew {
            NEW_TEST_TIME_MAX + ANSWER_TIME_MAX
        } else {
            self.answer_time_max(node)
        };
        let purpose = if request.brief {
            Purpose::Pulse
        } else {
            Purpose::Log
        };
        self.ask_over(node, purpose, request, limit).await
    }

    /// A node that is known to be down gets less time, because some pages ask it several times in a row.
    pub(crate) fn answer_time_max(&self, node: u64) -> Duration {
        if self.is_known_as_down(node) {
            ANSWER_TIME_MAX / 2
        } else {
            ANSWER_TIME_MAX
        }
    }

    /// Asks a node for its status over the connection with this purpose.
    pub(crate) async fn ask_over(
        &self,
        node: u64,
        purpose: Purpose,
        mut request: wire::MemberStatusRequest,
        limit: Duration,
    ) -> Result<wire::MemberStatus, String> {
        let client = self.0.peers.members_over(node, purpose);
        let mut client = client.ok_or("its address is not known")?;
        request.envelope = self.0.peers.envelope(node);
        match tokio::time::timeout(limit, client.standing(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                if status.code() == tonic::Code::PermissionDenied
                    && status.metadata().contains_key(REMOVED)
                {
                    self.0.phase.removed.send_replace(true);
                }
                if status.metadata().contains_key(CLONE) {
                    self.0.peers.refusals.refused_by(node);
                    self.0
                        .incidents
                        .cloned(self.me().id.0, status.message().to_owned());
                }
                Err(self.explain_error(node, status.message()))
            }
            Err(_) => Err(
                match self.0.peers.statistics(node, purpose).connect_failure() {
                    Some(why) => self.explain_error(node, &why),
                    None => format!("no answer within {} s", limit.as_secs()),
                },
            ),
        }
    }

    /// Explains why a node does not answer. If rustls reports a certificate for another name, another node listens at
    /// the address.
    pub(crate) fn explain_error(&self, node: u64, why: &str) -> String {
        let mut members = self.members().into_iter();
        match members.find(|member| member.id.0 == node) {
            Some(member) if why.contains("not valid for name") => format!(
                "another node answers at {}: is cluster.address of {} right?",
                member.cluster_address, member.name
            ),
            _ => why.to_owned(),
        }
    }
}

/// Shortens a status to fit into a small packet. This is safe: a node that lists fewer missing bodies than it counts is
/// assumed to lack any body.
fn without_lists(mut status: wire::MemberStatus) -> wire::MemberStatus {
    for failure in &mut status.connect_failures {
        failure.why.clear();
    }
    wire::MemberStatus {
        dead_mx_addresses: Vec::new(),
        missing: Vec::new(),
        unreadable: Vec::new(),
        tries: Vec::new(),
        transfers: Vec::new(),
        bounced: Vec::new(),
        clients_unknown: Vec::new(),
        blocked: Vec::new(),
        incidents: Vec::new(),
        ..status
    }
}

/// What a member answered when it was asked for its status.
#[derive(Clone, Debug)]
pub struct NodeReport {
    pub member: RaftMember,
    /// The error says why the status is unknown.
    pub status: Result<wire::MemberStatus, String>,
    /// The member's links. Another node may have passed them on, so a node that does not answer can have them too.
    pub links: Option<wire::LinkRow>,
    pub round_trip: Duration,
    /// The time is by the clock of the node that asked.
    pub answered_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMember {
    pub id: NodeId,
    pub name: String,
    pub region: String,
    pub voter: bool,
}
