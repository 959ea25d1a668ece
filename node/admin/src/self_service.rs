//! An operator pauses a domain's delivery, or cancels its customer's change of the primary.

use std::time::Duration;

use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken, caller, domains, not_proposed, refused};
use crate::self_service::{Act, Error};

pub(super) async fn pause(
    admin: &Admin,
    request: wire::DomainPauseRequest,
) -> Result<wire::Domain, Status> {
    let (cluster, person) = (admin.cluster()?, caller());
    let domain = domains::current_record(&cluster, &request.name).await?.name;
    let act = Act::new(&cluster, &person, &domain);
    let done = match request.for_ms {
        Some(ms) => act.pause(Duration::from_millis(ms)).await,
        None => act.end_pause().await,
    };
    done.map_err(status)?;
    domains::get(admin, &request.name).await
}

pub(super) async fn cancel_server_change(
    admin: &Admin,
    request: wire::DomainName,
) -> Result<wire::Domain, Status> {
    if request.dry_run {
        return Err(Status::invalid_argument("this call has no dry run"));
    }
    let (cluster, person) = (admin.cluster()?, caller());
    let domain = domains::current_record(&cluster, &request.name).await?.name;
    let act = Act::new(&cluster, &person, &domain);
    act.cancel_server_change().await.map_err(status)?;
    domains::get(admin, &request.name).await
}

fn status(error: Error) -> Status {
    match error {
        Error::Wrong(why) => Status::invalid_argument(why),
        Error::Refused(refusal) => refused(&refusal),
        Error::Propose(error) => not_proposed(error),
        Error::Unreadable(error) => broken(error),
    }
}
