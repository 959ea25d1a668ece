//! The mailboxes and webhooks (targets) that get notices of events, and what was sent to them.

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::{KvError, query};
use holdfast_mail::Domain;
use holdfast_operations::domains::names;
use holdfast_operations::notices::targets::{self, Line, NewTarget, Targets};
use holdfast_operations::{Error, Person};

use super::Call;

/// The owner of the targets that a call is about: a domain, or the operator.
pub(super) struct Owner {
    cluster: Cluster,
    person: Person,
    owner: Option<Domain>,
}

impl Owner {
    /// An empty name means the operator.
    pub(super) fn about(call: &Call, domain: &str) -> Result<Self, Error> {
        let cluster = call.cluster()?;
        let owner = match domain {
            "" => None,
            name => Some(names::record(&cluster, name)?.name),
        };
        Ok(Self {
            cluster,
            person: call.person.clone(),
            owner,
        })
    }

    fn targets(&self) -> Targets<'_> {
        Targets {
            cluster: &self.cluster,
            person: &self.person,
            owner: self.owner.as_ref(),
        }
    }

    pub(super) fn list(&self) -> Result<wire::NoticeList, Error> {
        let view = self.cluster.view();
        let owner = self.owner.as_ref();
        let lines = targets::lines(&view, owner)?;
        Ok(wire::NoticeList {
            targets: query::targets(&view, owner)?.iter().map(target).collect(),
            notices: lines.into_iter().map(notice).collect(),
        })
    }

    pub(super) async fn add(
        &self,
        asked: &wire::TargetAddRequest,
    ) -> Result<wire::TargetAddReply, Error> {
        if self.owner.is_none() && !asked.all && self.has_customers().await? {
            let why = "without --domain, this target would get the notices of all customers";
            let fix = "for one customer, add --domain DOMAIN. For an operator, add --all";
            return Err(Error::conflict(why).unchanged().operator_fix(fix));
        }
        let new = NewTarget {
            address: &asked.address,
            format: &asked.format,
            is_private: asked.private,
        };
        let added = self.targets().add(&new).await?;
        Ok(wire::TargetAddReply {
            target: Some(target(&added)),
            secret: if added.kind() == TargetKind::Mail {
                String::new()
            } else {
                added.secret
            },
        })
    }

    async fn has_customers(&self) -> Result<bool, KvError> {
        let read = self.cluster.read_long(|view| {
            let accounts = query::accounts(view, None, usize::MAX)?;
            Ok(accounts.iter().any(|it| it.role.is_none()))
        });
        read.await
    }

    pub(super) async fn confirm(&self, asked: &wire::TargetRequest) -> Result<wire::Target, Error> {
        Ok(target(
            &self.targets().confirm(&asked.target, &asked.code).await?,
        ))
    }

    pub(super) async fn remove(&self, name: &str) -> Result<wire::Target, Error> {
        Ok(target(&self.targets().remove(name).await?))
    }

    pub(super) async fn test(&self, name: &str) -> Result<wire::Notice, Error> {
        Ok(notice(self.targets().test(name).await?))
    }
}

fn target(target: &Target) -> wire::Target {
    wire::Target {
        id: targets::id_of(target),
        kind: targets::kind_of(target).to_owned(),
        address: shown_address(target),
        confirmed: target.confirmed,
        private: target.private,
    }
}

fn notice(line: Line) -> wire::Notice {
    wire::Notice {
        id: line.id,
        event: line.event.to_owned(),
        domain: line.domain,
        at_ms: line.at.0,
        subject: line.subject,
        target: line.target,
        state: line.state.to_owned(),
        reply: line.reply,
        next_at_ms: line.next_at.map_or(0, |at| at.0),
    }
}
