//! Which events are about a server rather than about one domain. Operators get these once for all its domains.
//!
//! No command reads this, so it needs no feature level.

use holdfast_mail::{Domain, Timestamp};

use super::{Event, EventKind, Target, TargetKind};
use crate::{KvError, KvRead, Primary, query};

/// What has happened at which server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerNews {
    pub primary: Primary,
    pub topic: ServerTopic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServerTopic {
    Down,
    /// The outage was over when it was announced.
    WasDown,
    Back,
    BacklogDelivered,
    Refuses,
    Stalled,
    MailExpiring,
    Paused,
    StillPaused,
    Resumed,
}

impl ServerNews {
    /// `None`: the event is about its domain alone, its server is not known, or its former server has failed.
    pub fn of_event(kv: &dyn KvRead, event: &Event) -> Result<Option<Self>, KvError> {
        let (Some(topic), Ok(domain)) = (topic(event), Domain::from_stored(&event.domain)) else {
            return Ok(None);
        };
        let Some(record) = query::domain(kv, &domain)? else {
            return Ok(None);
        };
        let primary = match query::domain_server(kv, &record)? {
            Some(server) if topic.is_failure() => server.unchanged_since(Timestamp(event.since_ms)),
            server => server.map(|server| server.primary),
        };
        Ok(primary.map(|primary| Self { primary, topic }))
    }
}

impl ServerTopic {
    /// Whether it is about a failure of the server that the domain had when the event's cause began.
    fn is_failure(self) -> bool {
        !matches!(
            self,
            Self::MailExpiring | Self::Paused | Self::StillPaused | Self::Resumed
        )
    }
}

fn topic(event: &Event) -> Option<ServerTopic> {
    Some(match event.kind() {
        EventKind::ServerDown if event.until_ms == 0 => ServerTopic::Down,
        EventKind::ServerDown => ServerTopic::WasDown,
        EventKind::ServerBack => ServerTopic::Back,
        EventKind::BacklogDelivered => ServerTopic::BacklogDelivered,
        EventKind::ServerRefuses => ServerTopic::Refuses,
        EventKind::DeliveryStalled => ServerTopic::Stalled,
        EventKind::MailExpiring => ServerTopic::MailExpiring,
        EventKind::DeliveryPaused => ServerTopic::Paused,
        EventKind::PauseReminder => ServerTopic::StillPaused,
        EventKind::DeliveryResumed => ServerTopic::Resumed,
        _ => return None,
    })
}

/// Whether the target's notices are grouped by server: it is the operators', and people read it.
pub fn is_grouped_by_server(owner: Option<&Domain>, target: &Target) -> bool {
    owner.is_none() && target.kind() != TargetKind::Json
}
