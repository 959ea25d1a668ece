//! Joins the events that one cause at one server has made for several domains.

use std::collections::HashMap;

use holdfast_ledger::Primary;
use holdfast_mail::readable::count;
use holdfast_operations::domains::by_primary::server_name;
use holdfast_operations::domains::state::Kind;
use holdfast_report_proto::Event;

use super::domain::Domain;
use super::{ClusterState, kinds, messages};

/// The kinds that are joined, with the texts for their beginning and their end. `{}` is the server.
const HEADLINES: [(kinds::Kind, &str, &str); 10] = [
    (kinds::PRIMARY_DOWN, "{} is down", "{} is back"),
    (
        kinds::PRIMARY_DEMANDS,
        "{} refuses the nodes",
        "{} no longer refuses the nodes",
    ),
    (
        kinds::CLIENT_UNKNOWN,
        "{} is not given the original client of a message",
        "{} is given the original client of a message again",
    ),
    (
        kinds::DELIVERY_STALLED,
        "{} accepts no queued mail",
        "delivery to {} is no longer stalled",
    ),
    (
        kinds::DELIVERY_PAUSED,
        "delivery to {} is paused",
        "delivery to {} is no longer paused",
    ),
    (
        kinds::MAIL_QUEUED,
        "mail for {} is queued",
        "no mail for {} waits for delivery any more",
    ),
    (
        kinds::MAIL_QUEUED_LONG,
        "mail for {} has been queued for three days",
        "",
    ),
    (
        kinds::MAIL_REFUSED,
        "{} refuses mail, which is kept",
        "no mail that {} has refused is kept any more",
    ),
    (kinds::MAIL_EXPIRES, "mail for {} expires soon", ""),
    (
        kinds::RECIPIENTS_UNKNOWN,
        "{} is down, and has never confirmed a recipient",
        "the recipients at {} are no longer unknown",
    ),
];

/// What the events of one line have in common.
#[derive(PartialEq, Eq, Hash)]
struct SharedCause<'a> {
    primary: &'a Primary,
    headline: &'static str,
    /// Set for the kinds whose fix depends on it.
    detail: Option<&'a str>,
}

/// Events that become one.
struct Joined<'a> {
    first: Event,
    cause: Option<(&'a Primary, &'static str)>,
    domains: Vec<&'a Domain>,
}

/// A joined event takes the place of the first of its events.
pub(super) fn join(events: Vec<Event>, before: &ClusterState, state: &ClusterState) -> Vec<Event> {
    let mut all = Vec::<Joined<'_>>::new();
    let mut places = HashMap::new();
    for event in events {
        let domain = state.domains.get(&event.domain);
        // A problem that ends with a change of the primary says nothing about the new one.
        let was = before.domains.get(&event.domain);
        let stayed = domain.filter(|is| was.is_some_and(|was| was.server == is.server));
        let shared = stayed.and_then(|domain| shared_cause(&event, domain));
        let cause = shared.as_ref().map(|it| (it.primary, it.headline));
        let place = shared.map(|shared| *places.entry(shared).or_insert(all.len()));
        match place.and_then(|place| all.get_mut(place)) {
            Some(joined) => {
                joined.first.at_ms = joined.first.at_ms.min(event.at_ms);
                if joined.first.alert.is_empty() {
                    joined.first.alert = event.alert;
                }
                joined.domains.extend(domain);
            }
            None => all.push(Joined {
                first: event,
                cause,
                domains: Vec::from_iter(domain),
            }),
        }
    }
    all.into_iter().map(Joined::into_event).collect()
}

fn shared_cause<'a>(event: &Event, domain: &'a Domain) -> Option<SharedCause<'a>> {
    let headline = HEADLINES.iter().find_map(|(kind, begins, ends)| {
        let is_begun = (event.kind == kind.name).then_some(*begins);
        is_begun.or((event.kind == kind.end).then_some(*ends))
    })?;
    let detail = if event.kind == kinds::CLIENT_UNKNOWN.name {
        domain.client_unknown.as_deref()
    } else if event.kind == kinds::PRIMARY_DEMANDS.name {
        domain.problems.iter().find_map(|it| match &it.kind {
            Kind::RefusesNodes { demand, .. } => Some(demand.meaning()),
            _ => None,
        })
    } else {
        None
    };
    Some(SharedCause {
        primary: domain.server.as_ref()?,
        headline,
        detail,
    })
}

impl Joined<'_> {
    fn into_event(self) -> Event {
        let mut event = self.first;
        let down = kinds::PRIMARY_DOWN;
        let is_outage = event.kind == down.name || event.kind == down.end;
        let is_alone = self.domains.len() == 1;
        let Some((primary, headline)) = self.cause.filter(|_| is_outage || !is_alone) else {
            return event;
        };
        let domains = if is_alone {
            event.domain.clone()
        } else {
            event.domain.clear();
            count(self.domains.len() as u64, "domain")
        };
        let headline = headline.replace("{}", &server_name(primary));
        let mut text = format!("{headline}: {domains}");
        let stored: u64 = self.domains.iter().map(|it| it.messages).sum();
        if stored > 0 && !event.good {
            text += &format!(", {}", messages(stored));
        }
        let is_queue = [kinds::MAIL_QUEUED, kinds::MAIL_QUEUED_LONG].map(|it| it.name);
        if event.kind == down.name {
            text += &format!(". Reason: {}", usual_reason(&self.domains));
        } else if !event.good && !is_queue.contains(&event.kind.as_str()) {
            text += &format!(". For example: {}", event.text);
        }
        Event { text, ..event }
    }
}

/// The reason for which the server is down for most of these domains.
fn usual_reason<'a>(domains: &[&'a Domain]) -> &'a str {
    let mut reasons = HashMap::<&str, usize>::new();
    for problem in domains.iter().flat_map(|it| &it.problems) {
        if let Kind::Down { why, .. } = &problem.kind {
            *reasons.entry(why).or_default() += 1;
        }
    }
    let usual = reasons.into_iter().max_by_key(|&(why, times)| (times, why));
    usual.map_or("", |(why, _)| why)
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Unreached;
    use holdfast_operations::domains::state::Problem;

    use super::super::differences;
    use super::*;

    /// A domain with two messages. An empty `host` stands for `mx` with an unchecked zone.
    fn at(host: &str) -> Domain {
        let primary = Primary {
            host: host.to_owned(),
            port: 25,
        };
        let primary = (!host.is_empty()).then_some(primary);
        Domain {
            server: primary.clone(),
            primary,
            messages: 2,
            ..Domain::default()
        }
    }

    fn down(host: &str, why: &str) -> Domain {
        let (how, why) = (Unreached::Refused, why.to_owned());
        let kind = Kind::Down { how, why };
        Domain {
            problems: vec![Problem { since: None, kind }],
            ..at(host)
        }
    }

    fn state(domains: Vec<Domain>) -> ClusterState {
        let names = ('a'..).map(|letter| format!("{letter}.example"));
        ClusterState {
            domains: names.zip(domains).collect(),
            ..ClusterState::default()
        }
    }

    fn lines(before: &ClusterState, after: &ClusterState) -> Vec<String> {
        let events = join(differences(before, after), before, after);
        events.into_iter().map(|event| event.text).collect()
    }

    #[test]
    fn an_outage_is_one_line_for_each_server() {
        let outage = state(vec![
            down("mail.example", "wrong key"),
            down("other.example", "timeout"),
            down("mail.example", "refused"),
            Domain {
                primary: None,
                ..down("mail.example", "refused")
            },
            at("mail.example"),
            down("", "no MX answers"),
        ]);
        let healthy = outage.healthy_baseline();
        assert_eq!(
            lines(&healthy, &outage),
            [
                "mail.example is down: 3 domains, 6 messages. Reason: refused",
                "other.example is down: b.example, 2 messages. Reason: timeout",
                "the primary of f.example cannot be reached: no MX answers",
            ]
        );
        assert_eq!(
            lines(&outage, &healthy)[0],
            "mail.example is back: 3 domains"
        );
        // Programs get an event for each domain, which names its primary.
        let events = differences(&healthy, &outage);
        assert_eq!(events.len(), 5);
        assert_eq!(events[0].primary, "mail.example:25");
        assert_eq!(events[3].primary, "mx");
    }

    #[test]
    fn a_new_primary_is_not_reported_as_back() {
        let outage = state(vec![down("old.example", "refused")]);
        let lines = lines(&outage, &state(vec![at("new.example")]));
        assert!(!lines.concat().contains("new.example"), "{lines:?}");
    }

    #[test]
    fn different_causes_at_one_server_keep_their_own_lines() {
        let unknown = |why: &str| Domain {
            client_unknown: Some(why.to_owned()),
            ..at("mail.example")
        };
        let faulty = state(["no XCLIENT", "no PROXY", "no XCLIENT"].map(unknown).into());
        let lines = lines(&faulty.healthy_baseline(), &faulty);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].contains("2 domains") && lines[0].contains("no XCLIENT"));
        assert!(lines[1].contains("b.example") && lines[1].contains("no PROXY"));
    }
}
