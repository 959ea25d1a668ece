//! The text of an operator's notice, in which the events of one server's domains are one item.
//!
//! The texts that a server is down or back count its domains in the ledger, not in the events, because most events are
//! still to come. `delivery/src/outbox/repeats.rs` relies on that, and does not send those later events.

use std::collections::{BTreeSet, HashMap};

use holdfast_ledger::customers::notice::Event;
use holdfast_ledger::customers::notice::by_server::{ServerNews, ServerTopic};
use holdfast_ledger::{KvError, KvRead, Outage, Primary, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::printable::plain;
use holdfast_mail::readable::{count, count_is, grouped, some_of};
use holdfast_mail::{Domain, Timestamp};

use super::text::{NAMED_MAX, Text, paragraphs, subject, summary_subject};
use crate::domains::by_primary::server_name;
use crate::domains::explain::primary_text;
use crate::domains::state::Audience;

/// Events with the same news, or one event that is about no server.
struct Item<'a> {
    news: Option<ServerNews>,
    /// Never empty.
    events: Vec<&'a Event>,
}

/// The last outage of each domain of a server.
type LastOutages = Vec<(Domain, Outage)>;

pub(super) fn for_operators(
    view: &dyn KvRead,
    events: &[Event],
    portal: Option<&str>,
) -> Result<Text, KvError> {
    let items = items(view, events)?;
    if items.iter().all(|item| item.news.is_none()) {
        return Ok(Text::for_audience(events, portal, Audience::Operator));
    }
    let outages = last_outages(view, &items)?;
    let mut texts = Vec::from_iter(items.iter().map(|item| match &item.news {
        Some(news) => {
            let outages = outages.get(&news.primary).map_or(&[][..], Vec::as_slice);
            of_server(news, &item.events, outages)
        }
        None => (subject(item.events[0]), Vec::new()),
    }));
    let (subject, paragraphs) = match texts.len() {
        1 => texts.remove(0),
        all => (summary_subject(&texts[0].0, all), summary(texts)),
    };
    // The portal is for customers, and has no page about a server.
    let link = None;
    Ok(Text {
        subject,
        paragraphs,
        link,
    })
}

/// Alarms come first, then the servers that are down, and then the rest in order.
fn items<'a>(view: &dyn KvRead, events: &'a [Event]) -> Result<Vec<Item<'a>>, KvError> {
    let mut items = Vec::<Item<'a>>::new();
    for event in events {
        let news = ServerNews::of_event(view, event)?;
        match (items.iter_mut()).find(|item| news.is_some() && item.news == news) {
            Some(item) => item.events.push(event),
            None => items.push(Item {
                news,
                events: vec![event],
            }),
        }
    }
    items.sort_by_key(|item| {
        let is_down = (item.news.as_ref()).is_some_and(|news| news.topic == ServerTopic::Down);
        (item.events[0].alarms.is_empty(), !is_down)
    });
    Ok(items)
}

/// Reads all domains once, and only if an item needs it.
fn last_outages(
    view: &dyn KvRead,
    items: &[Item<'_>],
) -> Result<HashMap<Primary, LastOutages>, KvError> {
    let news = items.iter().filter_map(|item| item.news.as_ref());
    let counted = news.filter(|news| matches!(news.topic, ServerTopic::Down | ServerTopic::Back));
    let mut all: HashMap<Primary, LastOutages> = counted
        .map(|news| (news.primary.clone(), Vec::new()))
        .collect();
    if all.is_empty() {
        return Ok(all);
    }
    for record in query::all_domains(view) {
        let record = record?;
        if let Some(server) = query::domain_server(view, &record)?
            && let Some(outages) = all.get_mut(&server.primary)
            && let Some(last) = query::outages(view, &record.name)?.pop()
            && server.unchanged_since(last.since).is_some()
        {
            outages.push((record.name, last));
        }
    }
    Ok(all)
}

fn summary(texts: Vec<(String, Vec<String>)>) -> Vec<String> {
    let more = texts.len().saturating_sub(NAMED_MAX) as u64;
    let named = texts.into_iter().take(NAMED_MAX);
    let lines = named.flat_map(|(subject, paragraphs)| [subject].into_iter().chain(paragraphs));
    lines
        .chain((more > 0).then(|| format!("And {} more.", grouped(more))))
        .collect()
}

/// The domains that a text is about, and their messages.
#[derive(Default)]
struct Affected<'a> {
    domains: BTreeSet<&'a str>,
    messages: u64,
}

impl<'a> Affected<'a> {
    /// The domains of the events, and those whose outage `counts`. An event is older than the ledger's numbers.
    fn new(
        events: &[&'a Event],
        outages: &'a [(Domain, Outage)],
        counts: impl Fn(&Outage) -> bool,
    ) -> Self {
        let outages = outages.iter().filter(|(_, outage)| counts(outage));
        // Mail that was deleted or has expired is not waiting for the server.
        let outages = outages.map(|(domain, it)| (domain.as_str(), it.waiting + it.delivered));
        let events = events.iter().map(|event| {
            let messages = event.queued + event.delivered + event.undelivered;
            (event.domain.as_str(), messages)
        });
        let mut affected = Self::default();
        for (domain, messages) in outages.chain(events) {
            if affected.domains.insert(domain) {
                affected.messages += messages;
            }
        }
        affected
    }

    /// `22 domains`, or the name of the only one.
    fn domains(&self) -> String {
        match self.domains.first() {
            Some(only) if self.domains.len() == 1 => to_unicode(only).into_owned(),
            _ => count(self.domains.len() as u64, "domain"),
        }
    }

    fn list(&self, primary: &Primary) -> Option<String> {
        let names = Vec::from_iter(self.domains.iter().map(|it| to_unicode(it).into_owned()));
        (names.len() > 1).then(|| {
            format!(
                "The domains: {}. To see their states, run: holdfast domain list --primary {}",
                some_of(&names, NAMED_MAX),
                argument(primary)
            )
        })
    }
}

/// The primary for a shell, which would expand the brackets of an IPv6 address.
fn argument(primary: &Primary) -> String {
    match primary_text(primary) {
        text if text.starts_with('[') => format!("'{text}'"),
        text => text,
    }
}

/// The subject and the paragraphs.
fn of_server(
    news: &ServerNews,
    events: &[&Event],
    outages: &[(Domain, Outage)],
) -> (String, Vec<String>) {
    let first = events[0];
    let affected = Affected::new(events, outages, |outage| match (news.topic, outage.until) {
        (ServerTopic::Down, None) => true,
        (ServerTopic::Back, Some(until)) => until.0 >= first.since_ms,
        _ => false,
    });
    let server = server_name(&news.primary);
    let headline = match news.topic {
        ServerTopic::Down => format!("{server} is down"),
        ServerTopic::WasDown => format!("{server} was down"),
        ServerTopic::Back => format!("{server} is back"),
        ServerTopic::BacklogDelivered if events.iter().all(|it| is_all_delivered(it)) => {
            format!("{server} has accepted the queued mail")
        }
        ServerTopic::BacklogDelivered => format!("Report on the outage of {server}"),
        ServerTopic::Refuses => format!("{server} refuses mail"),
        ServerTopic::Stalled => format!("{server} accepts no queued mail"),
        ServerTopic::MailExpiring => format!("Mail for {server} is about to expire"),
        ServerTopic::Paused => format!("Delivery to {server} is paused"),
        ServerTopic::StillPaused => format!("Delivery to {server} is still paused"),
        ServerTopic::Resumed => format!("Delivery to {server} is no longer paused"),
    };
    let mut subject = format!("{headline}: {}", affected.domains());
    if affected.messages > 0 {
        subject += &format!(", {}", count(affected.messages, "message"));
    }
    let mut paragraphs = match (news.topic, events) {
        (ServerTopic::Down, _) => down(&news.primary, first, affected.messages),
        (ServerTopic::Back, _) => back(&server, first, outages),
        (ServerTopic::Paused | ServerTopic::StillPaused, _) => paused(&news.primary, events),
        (ServerTopic::BacklogDelivered, [_, _, ..]) => reports(events),
        (_, [only]) => details(only),
        _ => {
            let example = format!("For example, {}:", to_unicode(&first.domain));
            [example].into_iter().chain(details(first)).collect()
        }
    };
    paragraphs.extend(affected.list(&news.primary));
    (subject, paragraphs)
}

fn details(event: &Event) -> Vec<String> {
    paragraphs(event, Audience::Operator)
}

fn paused(primary: &Primary, events: &[&Event]) -> Vec<String> {
    let which = match events {
        [only] => only.domain.clone(),
        _ => format!("--primary {}", argument(primary)),
    };
    vec![format!(
        "Delivery has been paused since {}, and begins again at {}. Queued mail is safe. To end the pause now, run: \
         holdfast domain pause {which} --end",
        Timestamp(events[0].since_ms).minute(),
        Timestamp(events[0].until_ms).minute()
    )]
}

fn down(primary: &Primary, first: &Event, messages: u64) -> Vec<String> {
    vec![
        format!(
            "{} has been down since {}. {} queued, and safe. Queued mail is delivered when the server is back.",
            server_name(primary),
            Timestamp(first.since_ms).minute(),
            count_is(messages, "message")
        ),
        // The reason can quote another server, so it may have control characters.
        format!("Reason: {}", without_error_numbers(&plain(&first.reason))),
        format!(
            "If you restore the server from a backup, first run: holdfast domain pause --primary {} --for 1d",
            argument(primary)
        ),
    ]
}

fn back(server: &str, first: &Event, outages: &[(Domain, Outage)]) -> Vec<String> {
    let mut text = format!(
        "{server} failed at {}, and has been up since {}.",
        Timestamp(first.since_ms).minute(),
        Timestamp(first.until_ms).minute()
    );
    let (mut waiting, mut down) = (0, Vec::new());
    for (domain, outage) in outages {
        match outage.until {
            None => down.push(domain.to_unicode().into_owned()),
            Some(until) if until.0 >= first.since_ms => waiting += outage.waiting,
            Some(_) => {}
        }
    }
    if waiting > 0 {
        text += &format!(" {} not delivered yet.", count_is(waiting, "message"));
    }
    if !down.is_empty() {
        text += &format!(
            " It still counts as down for {}.",
            some_of(&down, NAMED_MAX)
        );
    }
    vec![text]
}

fn is_all_delivered(report: &Event) -> bool {
    report.undelivered + report.queued == 0
}

/// The sum of the reports on an outage, and the reports of the domains that still have mail or have lost some.
fn reports(events: &[&Event]) -> Vec<String> {
    let delivered = events.iter().map(|it| it.delivered).sum();
    let sum = format!(
        "The server has accepted {} from the outage.",
        count(delivered, "message")
    );
    let open = events.iter().filter(|it| !is_all_delivered(it));
    let open = summary(open.map(|it| (subject(it), details(it))).collect());
    [sum].into_iter().chain(open).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_fixtures::ledger::{TestState, domain, local_primary};
    use holdfast_ledger::customers::notice::EventKind;
    use holdfast_ledger::level;

    use super::*;

    /// `a`, `b` and `c` are at mail.example, which is down for `a` and `b`. `other` is down at another server.
    fn outage() -> TestState {
        let mut state = TestState::at_level(level::NEWEST);
        for name in ["a.example", "b.example", "c.example"] {
            state.add(name);
        }
        state.enter(local_primary(domain("other.example"), 2525));
        for name in ["a.example", "b.example", "other.example"] {
            state.observe(name, false);
            state.accept(name);
        }
        state.accept("b.example");
        state
    }

    fn event(state: &TestState, kind: EventKind, name: &str) -> Event {
        Event {
            kind: kind.into(),
            domain: name.to_owned(),
            since_ms: state.now.0,
            reason: "421 go away\r\nBcc: x@y.example".to_owned(),
            ..Event::default()
        }
    }

    #[test]
    fn the_first_event_of_an_outage_counts_all_domains_for_which_the_server_is_down() {
        let state = outage();
        let text = |name| {
            let events = [event(&state, EventKind::ServerDown, name)];
            for_operators(&state.kv, &events, None).unwrap()
        };
        let shared = text("a.example");
        assert_eq!(
            shared.subject,
            "mail.example is down: 2 domains, 3 messages"
        );
        for part in [
            "The domains: a.example, b.example.",
            "Reason: 421 go away  Bcc",
            "domain pause --primary mail.example:25 ",
        ] {
            assert!(shared.body().contains(part), "{}", shared.body());
        }
        assert_eq!(
            text("other.example").subject,
            "127.0.0.1:2525 is down: other.example, 1 message"
        );
    }

    #[test]
    fn the_return_of_a_server_names_the_domains_that_have_not_seen_it() {
        let mut state = outage();
        let mut back = event(&state, EventKind::ServerBack, "a.example");
        state.pass(Duration::from_secs(600));
        back.until_ms = state.now.0;
        let back = [back];
        state.observe("a.example", true);
        let text = for_operators(&state.kv, &back, None).unwrap();
        assert!(text.body().contains("still counts as down for b.example"));
        state.observe("b.example", true);
        let text = for_operators(&state.kv, &back, None).unwrap();
        assert_eq!(text.subject, "mail.example is back: 2 domains, 3 messages");
    }

    #[test]
    fn a_new_primary_is_not_blamed_for_the_outage_of_the_former_one() {
        let mut state = outage();
        let events = [EventKind::ServerDown, EventKind::ServerBack]
            .map(|kind| [event(&state, kind, "a.example")]);
        state.pass(Duration::from_secs(600));
        state.enter(local_primary(domain("a.example"), 2525));
        for events in events {
            let text = for_operators(&state.kv, &events, None).unwrap();
            assert_eq!(text.subject, subject(&events[0]));
        }
        let other = [event(&state, EventKind::ServerDown, "other.example")];
        let text = for_operators(&state.kv, &other, None).unwrap();
        assert_eq!(
            text.subject,
            "127.0.0.1:2525 is down: other.example, 1 message"
        );
    }

    #[test]
    fn a_domain_with_the_primary_mx_counts_for_the_first_mx_that_it_had_when_it_failed() {
        let mut state = outage();
        let by_mx = [
            ("mx.example", &["mail.example"][..]),
            ("moved.example", &["old.example"]),
            ("unchecked.example", &[]),
        ];
        for (name, hosts) in by_mx {
            state.add(name);
            state.follow_mx(name, hosts);
            state.observe(name, false);
        }
        let events = by_mx.map(|(name, _)| [event(&state, EventKind::ServerDown, name)]);
        state.pass(Duration::from_secs(600));
        state.follow_mx("mx.example", &["mail.example", "second.example"]);
        state.follow_mx("moved.example", &["mail.example"]);
        let texts = events.map(|events| for_operators(&state.kv, &events, None).unwrap());
        assert!(
            texts[0]
                .body()
                .contains("The domains: a.example, b.example, mx.example.")
        );
        assert_eq!(
            texts.map(|text| text.subject),
            [
                "mail.example is down: 3 domains, 3 messages",
                "The mail server of moved.example is down",
                "The mail server of unchecked.example is down",
            ]
        );
    }

    #[test]
    fn a_notice_about_one_domain_gives_an_operator_a_command() {
        let mut state = outage();
        state.follow_mx("c.example", &[]);
        for (kind, command) in [
            (EventKind::QuotaFull, "domain set c.example --quota"),
            (EventKind::DeliveryPaused, "domain pause c.example --end"),
            (EventKind::ServerDown, "domain pause c.example --for"),
            (EventKind::MailUndelivered, "mail list --domain c.example"),
            (
                EventKind::ServerChangeRequested,
                "domain cancel-server-change c.example",
            ),
            (EventKind::ServerChanged, "domain pause c.example --for"),
            (EventKind::SourceFailed, "domain show c.example"),
        ] {
            let events = [Event {
                fix: "Ask your provider.".to_owned(),
                ..event(&state, kind, "c.example")
            }];
            let body = for_operators(&state.kv, &events, None).unwrap().body();
            assert!(body.contains(&format!("run: holdfast {command}")), "{body}");
            assert!(
                !body.contains("provider") && !body.contains("portal"),
                "{body}"
            );
            assert!(!Text::from_events(&events, None).body().contains("holdfast"));
        }
    }

    #[test]
    fn the_subject_of_a_summary_says_which_server_is_down() {
        let state = outage();
        let events = [
            event(&state, EventKind::QuotaFull, "c.example"),
            event(&state, EventKind::ServerDown, "a.example"),
            event(&state, EventKind::ServerDown, "other.example"),
            event(&state, EventKind::ServerDown, "b.example"),
        ];
        let text = for_operators(&state.kv, &events, None).unwrap();
        assert_eq!(
            text.subject,
            "mail.example is down: 2 domains, 3 messages (and 2 more)"
        );
        for part in ["127.0.0.1:2525 is down", "The quota of c.example is full"] {
            assert!(text.body().contains(part), "{}", text.body());
        }
    }
}
