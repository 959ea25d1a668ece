//! Asks the members of the old cluster whether it still works. A new cluster beside it would be a twin: both would
//! accept mail under the same names, and deliver the same queue.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdfast_cluster_proto as wire;
use holdfast_cluster_proto::members_client::MembersClient;
use holdfast_ledger::{Member, query};
use holdfast_mail::NodeId;
use holdfast_net::tls::{ClusterClient, Credentials};
use holdfast_net::{authority, grpc};
use tokio::time::{Instant, timeout_at};

use super::merge::{Merged, is_majority};
use super::offline::OfflineError;
use super::restore::tls;
use crate::Options;

/// How long silent members delay a recovery.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// No member has this id, so the question is not taken for a call of a clone.
const ASKER: NodeId = NodeId(u64::MAX);

impl Merged {
    /// Fails if a member can get mail committed, or if a majority of the voters runs and so can elect a leader.
    pub fn refuse_twin<'a>(
        &'a self,
        options: &'a Options,
    ) -> BoxFuture<'a, Result<(), OfflineError>> {
        Box::pin(async move {
            let Some(cluster) = query::cluster(&self.rows)? else {
                return Ok(());
            };
            // The data has the key of the old authority, so the members accept a certificate that is made here.
            let (key, request) = authority::request().map_err(tls)?;
            let certificate = authority::sign(
                &cluster.ca_certificate,
                &cluster.ca_key,
                &request,
                ASKER,
                cluster.id,
            );
            let credentials = Credentials {
                certificate: certificate.map_err(tls)?,
                key,
                above: Vec::new(),
                authorities: vec![cluster.ca_certificate],
            };
            let client = ClusterClient::new(&credentials).map_err(tls)?;
            let members = query::members(&self.rows)?;
            let mut answers = FuturesUnordered::from_iter(members.iter().map(|member| async {
                Some((
                    member.name.clone(),
                    commits(member, cluster.id, &client, options).await?,
                ))
            }));
            let until = Instant::now() + ANSWER_TIME_MAX;
            let mut running = BTreeSet::new();
            while let Ok(Some(answer)) = timeout_at(until, answers.next()).await {
                let Some((name, commits)) = answer else {
                    continue;
                };
                running.insert(name);
                if commits || is_majority(self.head.membership.as_ref(), &running) {
                    return Err(OfflineError::OldClusterWorks(
                        Vec::from_iter(running).join(", "),
                    ));
                }
            }
            Ok(())
        })
    }
}

/// Whether the member can get mail committed. `None`: it does not answer as a member of this cluster.
async fn commits(
    member: &Member,
    cluster_id: [u8; 16],
    client: &ClusterClient,
    options: &Options,
) -> Option<bool> {
    let name = authority::node_name(member.id, cluster_id);
    let channel = grpc::channel(&member.cluster_address, &name, client, &options.finder);
    let request = wire::MemberStatusRequest {
        envelope: Some(wire::Envelope {
            cluster_id: cluster_id.to_vec().into(),
            from: ASKER.0,
            to: member.id.0,
            ..wire::Envelope::default()
        }),
        brief: true,
        ..wire::MemberStatusRequest::default()
    };
    let status = MembersClient::new(channel)
        .standing(request)
        .await
        .ok()?
        .into_inner();
    Some(
        status
            .link_rows
            .iter()
            .any(|row| row.node == member.id.0 && row.commits),
    )
}
