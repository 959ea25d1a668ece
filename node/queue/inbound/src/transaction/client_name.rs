//! The client's name in the DNS, for the `Received` line. It is looked up while the client sends its envelope.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_net::dns::Resolver;
use holdfast_smtp::client::HostName;
use holdfast_system::spawn;
use holdfast_transport::primary::original_client;
use tokio_util::task::AbortOnDropHandle;

/// The answer to DATA waits for the name until so long after the session's first MAIL. Then the line has none.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) enum ClientName {
    #[default]
    NotAsked,
    Pending(AbortOnDropHandle<Option<String>>),
    Done(Option<String>),
}

impl ClientName {
    pub(super) fn look_up(&mut self, resolver: &Resolver, client: IpAddr) {
        if matches!(self, Self::NotAsked) {
            let resolver = resolver.clone();
            *self = Self::Pending(AbortOnDropHandle::new(spawn(async move {
                let names =
                    original_client::names(&resolver, client.to_canonical(), LOOK_UP_TIME_MAX)
                        .await;
                match names.confirmed {
                    HostName::Known(name) => Some(name),
                    HostName::Missing | HostName::Unknown => None,
                }
            })));
        }
    }

    /// The name, if it leads back to the client's address.
    pub(super) async fn verified(&mut self) -> Option<&str> {
        if let Self::Pending(task) = self {
            *self = Self::Done(task.await.ok().flatten());
        }
        match self {
            Self::Done(name) => name.as_deref(),
            Self::NotAsked | Self::Pending(_) => None,
        }
    }
}
