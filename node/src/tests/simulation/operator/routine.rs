//! Work that changes no node: drills, and new domains.

use futures::StreamExt;
use holdfast_admin_proto::admin_server::Admin as _;
use holdfast_admin_proto::{DeliverRequest, DomainName, DomainSetRequest, DrillRunRequest, Empty};
use holdfast_ledger::PolicyChange;
use holdfast_ledger::members::drill::DrillVerdict;
use holdfast_operations::domains::check::zone::CHECK_AGAIN;
use tonic::{Response, Status};

use super::super::plan::FaultKind;
use super::super::primary::PRIMARY_NAME;
use super::{Operator, request};

/// A drill is refused while the cluster cannot afford it, and the operator then gives up.
const DRILL_ATTEMPTS: usize = 10;
const DRILL_MS: u64 = 15_000;

impl Operator<'_> {
    pub(super) async fn drill(&mut self, kind: &'static str) {
        let world = self.world;
        let mut attempts = 0..DRILL_ATTEMPTS;
        let begun = self.repeat(async |world, host| {
            if attempts.next().is_none() {
                return Ok(None);
            }
            let drill = request(DrillRunRequest {
                kind: kind.into(),
                duration_ms: DRILL_MS,
                rate: 2,
                ..DrillRunRequest::default()
            });
            let begun = world.call(host, |admin| async move {
                let first = admin.drill_run(drill).await?.into_inner().next().await;
                first
                    .unwrap_or(Err(Status::aborted("no drill")))
                    .map(Response::new)
            });
            Ok(Some(begun.await?.id))
        });
        let Some(id) = begun.await else { return };
        let report = self.repeat(async |world, host| {
            let all = world.call(host, |admin| async move {
                admin.drill_list(request(Empty {})).await
            });
            let drill = all.await?.drills.into_iter().find(|it| it.id == id);
            drill
                .and_then(|it| it.report)
                .ok_or("the drill has no report".to_owned())
        });
        let report = report.await;
        let is_alone =
            world.faults.borrow().begun == 0 && world.installs.borrow().len() == world.plan.nodes;
        let has_failed = report.lost > 0 || is_alone && report.verdict() == DrillVerdict::Failed;
        world.expect(!has_failed, || {
            format!("the drill {kind} has failed: {}", report.why)
        });
    }

    /// The node that runs the command may die in the middle of it. A domain must still have all its settings.
    pub(super) async fn add_domains(&mut self) {
        for _ in 0..3 {
            let name = format!("d{}.example", self.dice.below(u64::MAX));
            let quota = Some(1 + self.dice.below(1_000));
            let policy = PolicyChange {
                quota_messages: quota,
                ..PolicyChange::default()
            };
            let (world, host, after_ms) = (
                self.world,
                self.dice.pick(&self.world.nodes()),
                self.dice.below(250),
            );
            let mut dice = self.dice.clone();
            let crash = async {
                world.sleep(after_ms).await;
                world.strike(FaultKind::Crash, host, 500, &mut dice).await;
            };
            let new = new_domain(&name, policy);
            let first = world.call(
                host,
                |admin| async move { admin.domain_set(request(new)).await },
            );
            let _may_fail = futures::join!(first, crash);
            self.add_domain(&name, policy).await;
            let added = self.command(|admin| {
                let name = request(DomainName {
                    name: name.clone(),
                    dry_run: false,
                });
                async move { admin.domain_get(name).await }
            });
            let has = added.await.policy.unwrap_or_default().quota_messages;
            world.expect(has == quota, || {
                format!("{name} was added without its settings")
            });
        }
    }

    /// After a change of the members, the customers change their MX records, and the operator checks them.
    pub(crate) async fn check_domains(&mut self) {
        self.world.publish_mx_records();
        let domains = self.world.domains.borrow().clone();
        for name in domains {
            self.command(|admin| {
                let name = request(DomainName {
                    name: name.clone(),
                    dry_run: false,
                });
                async move {
                    let checked = admin.domain_check(name).await?;
                    let mut findings = checked.get_ref().findings.iter();
                    match findings.find(|it| it.fix == CHECK_AGAIN) {
                        Some(warning) => Err(Status::unavailable(warning.what.clone())),
                        None => Ok(checked),
                    }
                }
            })
            .await;
        }
    }

    /// A message that was in transit when the primary died may have arrived, and waits for half an hour.
    pub(crate) async fn deliver_mail_in_doubt(&mut self) {
        let in_doubt_max = self.world.faults.borrow().in_doubt_max;
        let waiting = self.world.history.lock().undelivered();
        if in_doubt_max > 0 && waiting <= in_doubt_max {
            let all = || DeliverRequest {
                all: true,
                ..DeliverRequest::default()
            };
            self.command(|admin| async move {
                let mut pages = admin.deliver_pages(request(all())).await?.into_inner();
                while let Some(page) = pages.next().await {
                    page?;
                }
                Ok(Response::new(()))
            })
            .await;
        }
    }

    /// As `domain add --if-missing`.
    pub(super) async fn add_domain(&mut self, name: &str, policy: PolicyChange) {
        self.world.domains.borrow_mut().push(name.to_owned());
        self.world.publish_mx_records();
        self.repeat(async |world, host| {
            let new = request(new_domain(name, policy));
            match world
                .call(host, |admin| async move { admin.domain_set(new).await })
                .await
            {
                Err(why) if !why.starts_with("AlreadyExists") => Err(why),
                _ => Ok(()),
            }
        })
        .await;
    }
}

fn new_domain(name: &str, policy: PolicyChange) -> DomainSetRequest {
    DomainSetRequest {
        name: name.to_owned(),
        primary: PRIMARY_NAME.into(),
        must_be_new: true,
        policy: Some(policy),
        ..DomainSetRequest::default()
    }
}
