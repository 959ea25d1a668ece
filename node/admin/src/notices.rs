//! The targets of notices, and what was sent to them.

use holdfast_ledger::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::{Refusal, query};
use holdfast_mail::Domain;
use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken, caller, domains, not_proposed, refused};
use crate::audit::Person;
use crate::cluster::Cluster;
use crate::notices::targets::{self, Error, Line, NewTarget, Targets};

/// One call about the targets of one owner.
pub(super) struct Call {
    cluster: Cluster,
    person: Person,
    owner: Option<Domain>,
}

impl Call {
    /// An empty name means the operator.
    pub(super) fn about(admin: &Admin, domain: &str) -> Result<Self, Status> {
        let cluster = admin.cluster()?;
        let owner = match domain {
            "" => None,
            name => Some(domains::record(&cluster, name)?.name),
        };
        Ok(Self {
            cluster,
            person: caller(),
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

    pub(super) fn list(&self) -> Result<wire::NoticeList, Status> {
        let (view, owner) = (self.cluster.view(), self.owner.as_ref());
        let lines = targets::lines(&view, owner).map_err(broken)?;
        Ok(wire::NoticeList {
            targets: query::targets(&view, owner)
                .map_err(broken)?
                .iter()
                .map(target)
                .collect(),
            notices: lines.into_iter().map(notice).collect(),
        })
    }

    pub(super) async fn add(
        &self,
        asked: &wire::TargetAddRequest,
    ) -> Result<wire::TargetAddReply, Status> {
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

    pub(super) async fn confirm(
        &self,
        asked: &wire::TargetRequest,
    ) -> Result<wire::Target, Status> {
        Ok(target(
            &self.targets().confirm(&asked.target, &asked.code).await?,
        ))
    }

    pub(super) async fn remove(&self, name: &str) -> Result<wire::Target, Status> {
        Ok(target(&self.targets().remove(name).await?))
    }

    pub(super) async fn test(&self, name: &str) -> Result<wire::Notice, Status> {
        Ok(notice(self.targets().test(name).await?))
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Wrong(why) => Self::invalid_argument(why),
            Error::Refused(Refusal::UnknownTarget) => {
                Self::not_found("No such target. See: holdfast notify list, with the same --domain")
            }
            Error::Refused(refusal) => refused(&refusal),
            Error::Propose(error) => not_proposed(error),
            Error::Unreadable(error) => broken(error),
        }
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
