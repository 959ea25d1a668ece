//! The settings of a domain that its owner may change.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::{
    Command, Filter, KvError, KvRead, NETWORKS_MAX, PickupAcl, Policy, PolicyChange, Probation,
    SenderCheck, WhileUp, level, query,
};
use holdfast_mail::{Domain, Network};
use tokio::time::Instant;

use super::Portal;
use crate::domains::explain;
use crate::portal::page::{Frame, Problem, render};
use crate::portal::request::{Fields, Posted, SignedIn};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The longest time for any setting, as in the command line.
const SPAN_MAX_MS: u64 = 400 * DAY_MS;

/// The shortest time between two checks of a primary, as in the command line.
const PROBE_MIN_MS: u64 = 10_000;

/// How long, and how often, to check whether this node has applied the change.
const APPLY_TIME_MAX: Duration = Duration::from_secs(2);
const APPLY_POLL: Duration = Duration::from_millis(20);

/// An entry of a select list.
struct Choice {
    value: String,
    text: String,
    is_chosen: bool,
}

#[derive(Template)]
#[template(path = "settings.html")]
struct Page {
    frame: Frame,
    /// Where mail goes, in words.
    primary: String,
    hold: Vec<Choice>,
    delay: Vec<Choice>,
    probation: Vec<Choice>,
    probe: Vec<Choice>,
    yes: Vec<Choice>,
    no: Vec<Choice>,
    while_up: &'static str,
    /// Whether every node can pass sessions through to the primary.
    can_pass: bool,
    /// Empty: not every node can check senders.
    sender_check: &'static str,
    /// Empty: not every node can use filters.
    mail_filter: &'static str,
    /// Whether the operator has configured filters.
    has_filters: bool,
    full_for_good: bool,
    anybody: bool,
    networks: String,
    is_saved: bool,
}

#[derive(serde::Deserialize)]
pub(super) struct Address {
    #[serde(default)]
    done: String,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(address): Query<Address>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let view = portal.cluster.view();
    let policy = query::policy(&view, &record.name)?;
    let chosen = Chosen::of(&policy);
    let hold_max = hold_max(&view, &record.name)?;
    let offered = [DAY_MS, 5 * DAY_MS, 7 * DAY_MS, 14 * DAY_MS, 30 * DAY_MS, 0];
    let mut offered: Vec<u64> = offered
        .into_iter()
        .filter(|ms| is_within(*ms, hold_max))
        .collect();
    if !offered.contains(&hold_max) {
        offered.push(hold_max);
    }
    let (anybody, networks) = match query::pickup_acl(&view, &record.name)? {
        PickupAcl::Anybody => (true, Vec::new()),
        PickupAcl::Networks(networks) => (false, networks),
    };
    let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
    let cluster_level = portal.cluster.level();
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "settings"),
        primary: explain::destination(&view, &record)?,
        hold: choices(&offered, chosen.hold, "no limit, except the quota"),
        delay: choices(
            &[HOUR_MS, 4 * HOUR_MS, DAY_MS, 2 * DAY_MS, 0],
            chosen.delay,
            "never",
        ),
        probation: choices(
            &[0, 600_000, HOUR_MS, DAY_MS, u64::MAX],
            chosen.probation,
            "no time: every refusal counts",
        ),
        probe: choices(
            &[MINUTE_MS, 5 * MINUTE_MS, 15 * MINUTE_MS, HOUR_MS],
            chosen.probe,
            "",
        ),
        yes: choices(
            &[HOUR_MS, 12 * HOUR_MS, DAY_MS, 7 * DAY_MS],
            chosen.yes,
            "no time: ask every time",
        ),
        no: choices(
            &[5 * MINUTE_MS, 30 * MINUTE_MS, HOUR_MS, DAY_MS],
            chosen.no,
            "no time: ask every time",
        ),
        while_up: while_up_word(chosen.while_up),
        can_pass: cluster_level >= level::PASSED_SESSIONS,
        sender_check: match cluster_level >= level::SENDER_CHECKS {
            true => chosen.sender_check.word(),
            false => "",
        },
        mail_filter: match cluster_level >= level::FILTERS {
            true => chosen.filter.word(),
            false => "",
        },
        has_filters: !portal.inbound.load().filters.is_empty(),
        full_for_good: chosen.full_for_good,
        anybody,
        networks: networks.join("\n"),
        is_saved: address.done == "yes",
    })
}

/// The longest hold that the domain's plan allows, in milliseconds. Zero: no limit.
fn hold_max(view: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let Some((name, _)) = query::subscription(view, domain)? else {
        return Ok(0);
    };
    Ok(query::plan(view, &name)?.map_or(0, |plan| plan.hold_ms))
}

/// Zero means no limit.
fn is_within(hold: u64, max: u64) -> bool {
    max == 0 || hold != 0 && hold <= max
}

/// The settings in the form. Times are in milliseconds.
#[derive(PartialEq)]
struct Chosen {
    hold: u64,
    delay: u64,
    probation: u64,
    probe: u64,
    yes: u64,
    no: u64,
    while_up: WhileUp,
    sender_check: SenderCheck,
    filter: Filter,
    full_for_good: bool,
}

impl Chosen {
    fn of(policy: &Policy) -> Self {
        let ms = |span: Option<Duration>| {
            span.map_or(0, |span| {
                u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
            })
        };
        Self {
            hold: ms(policy.hold),
            delay: ms(policy.delay),
            probation: match policy.probation {
                Probation::For(span) => ms(Some(span)),
                Probation::Endless => u64::MAX,
            },
            probe: ms(Some(policy.probe)),
            yes: ms(Some(policy.yes)),
            no: ms(Some(policy.no)),
            while_up: policy.while_up,
            sender_check: policy.sender_check,
            filter: policy.filter,
            full_for_good: policy.full_for_good,
        }
    }

    /// Only the settings that the customer has changed. The others stay with the domain's plan.
    fn changes(&self, before: &Self) -> PolicyChange {
        let another = |new: u64, old: u64| (new != old).then_some(new);
        let is_another_way = self.while_up != before.while_up;
        PolicyChange {
            hold_ms: another(self.hold, before.hold),
            delay_ms: another(self.delay, before.delay),
            probation_ms: another(self.probation, before.probation),
            probe_ms: another(self.probe, before.probe),
            yes_ms: another(self.yes, before.yes),
            no_ms: another(self.no, before.no),
            // A change of `defer` alone ends `pass`.
            defer: is_another_way.then_some(self.while_up == WhileUp::Defer),
            pass: (is_another_way && self.while_up == WhileUp::Pass).then_some(true),
            sender_check: (self.sender_check != before.sender_check)
                .then(|| self.sender_check.into()),
            filter: (self.filter != before.filter).then(|| self.filter.into()),
            full_for_good: (self.full_for_good != before.full_for_good)
                .then_some(self.full_for_good),
            ..PolicyChange::default()
        }
    }
}

/// The offered times, and the current one. `zero` is the text for no time.
fn choices(offered: &[u64], chosen: u64, zero: &str) -> Vec<Choice> {
    let mut values = offered.to_vec();
    if !values.contains(&chosen) {
        values.insert(0, chosen);
    }
    let text = |ms: u64| match ms {
        0 => zero.to_owned(),
        u64::MAX => "until you decide".to_owned(),
        ms => duration(ms),
    };
    let choice = |ms: u64| Choice {
        value: ms.to_string(),
        text: text(ms),
        is_chosen: ms == chosen,
    };
    values.into_iter().map(choice).collect()
}

fn duration(ms: u64) -> String {
    match (ms / DAY_MS, ms / HOUR_MS) {
        (1, _) if ms == DAY_MS => "1 day".to_owned(),
        (days, _) if days > 0 && ms.is_multiple_of(DAY_MS) => format!("{days} days"),
        (_, 1) if ms == HOUR_MS => "1 hour".to_owned(),
        (_, hours) if hours > 0 && ms.is_multiple_of(HOUR_MS) => format!("{hours} hours"),
        _ => crate::portal::page::span(Duration::from_millis(ms)),
    }
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let domain = record.name.clone();
    let person = posted.who.person();
    let fields = &posted.fields;
    let view = portal.cluster.view();
    let before = Chosen::of(&query::policy(&view, &domain)?);
    let chosen = Chosen {
        hold: span(fields, "hold")?,
        delay: span(fields, "delay")?,
        probation: span(fields, "probation")?,
        probe: span(fields, "probe")?,
        yes: span(fields, "yes")?,
        no: span(fields, "no")?,
        while_up: one_of(fields, "up", before.while_up, &WAYS, while_up_word)?,
        sender_check: one_of(
            fields,
            "senders",
            before.sender_check,
            &[SenderCheck::Off, SenderCheck::Mark, SenderCheck::Refuse],
            SenderCheck::word,
        )?,
        filter: one_of(
            fields,
            "filter",
            before.filter,
            &[Filter::Off, Filter::Mark, Filter::Refuse],
            Filter::word,
        )?,
        full_for_good: fields.get("full") == "never",
    };
    let pickup_acl = pickup_acl(fields)?;
    let change = chosen.changes(&before);
    let max = hold_max(&view, &domain)?;
    if change.hold_ms.is_some_and(|hold| !is_within(hold, max)) {
        let longest = duration(max);
        return Err(Problem::Wrong(format!(
            "with your plan, mail is queued for {longest} at most"
        )));
    }
    if query::pickup_acl(&view, &domain)? != pickup_acl {
        let domain = domain.clone();
        let command = Command::SetPickupAcl { domain, pickup_acl };
        portal.change(&person, command).await?;
    }
    if change != PolicyChange::default() {
        let command = Command::SetPolicy { domain, change };
        portal.change(&person, command).await?;
    }
    // This node may apply the change a moment later, and the next page must show it.
    let until = Instant::now() + APPLY_TIME_MAX;
    while Instant::now() < until
        && Chosen::of(&query::policy(&portal.cluster.view(), &record.name)?) != chosen
    {
        tokio::time::sleep(APPLY_POLL).await;
    }
    Ok(Redirect::to(&format!("/d/{name}/settings?done=yes")).into_response())
}

const WAYS: [WhileUp; 3] = [WhileUp::Relay, WhileUp::Defer, WhileUp::Pass];

fn while_up_word(while_up: WhileUp) -> &'static str {
    match while_up {
        WhileUp::Relay => "relay",
        WhileUp::Defer => "defer",
        WhileUp::Pass => "pass",
    }
}

/// The chosen value. A setting that the page did not show keeps its value.
fn one_of<T: Copy>(
    fields: &Fields,
    name: &str,
    before: T,
    choices: &[T],
    word: fn(T) -> &'static str,
) -> Result<T, Problem> {
    let chosen = fields.get(name);
    if chosen.is_empty() {
        return Ok(before);
    }
    let found = choices.iter().copied().find(|it| word(*it) == chosen);
    found.ok_or_else(|| Problem::Wrong(format!("{name} cannot be {chosen:?}")))
}

fn span(fields: &Fields, name: &str) -> Result<u64, Problem> {
    let wrong = || Problem::Wrong(format!("{name} has no valid time"));
    let ms: u64 = fields.get(name).parse().map_err(|_| wrong())?;
    let is_good = match name {
        "probe" => (PROBE_MIN_MS..=DAY_MS).contains(&ms),
        "probation" if ms == u64::MAX => true,
        _ => ms <= SPAN_MAX_MS,
    };
    is_good.then_some(ms).ok_or_else(wrong)
}

fn pickup_acl(fields: &Fields) -> Result<PickupAcl, Problem> {
    if fields.get("askers") == "anybody" {
        return Ok(PickupAcl::Anybody);
    }
    let networks = fields
        .get("networks")
        .split([',', '\n', ' '])
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .map(|text| Network::parse(text).map_err(|why| Problem::Wrong(format!("{text:?}: {why}"))))
        .collect::<Result<Vec<_>, _>>()?;
    if networks.len() > NETWORKS_MAX {
        return Err(Problem::Wrong(format!("at most {NETWORKS_MAX} networks")));
    }
    Ok(PickupAcl::Networks(networks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_settings_are_set() {
        let before = Chosen::of(&Policy::default());
        let change = Chosen {
            hold: 30 * DAY_MS,
            ..Chosen::of(&Policy::default())
        };
        assert_eq!(before.changes(&before), PolicyChange::default());
        let only_hold = PolicyChange {
            hold_ms: Some(30 * DAY_MS),
            ..PolicyChange::default()
        };
        assert_eq!(change.changes(&before), only_hold);
    }

    #[test]
    fn a_node_of_the_first_release_can_read_relay_and_defer() {
        let with = |while_up| Chosen {
            while_up,
            ..Chosen::of(&Policy::default())
        };
        let change = |from, to| {
            let change = with(to).changes(&with(from));
            (change.defer, change.pass)
        };
        assert_eq!(change(WhileUp::Relay, WhileUp::Defer), (Some(true), None));
        assert_eq!(change(WhileUp::Pass, WhileUp::Relay), (Some(false), None));
        assert_eq!(
            change(WhileUp::Defer, WhileUp::Pass),
            (Some(false), Some(true))
        );
    }

    #[test]
    fn mail_is_queued_no_longer_than_the_plan_allows() {
        for (hold, max, is_good) in [
            (0, 0, true),
            (30 * DAY_MS, 0, true),
            (5 * DAY_MS, 5 * DAY_MS, true),
            (7 * DAY_MS, 5 * DAY_MS, false),
            (0, 5 * DAY_MS, false),
        ] {
            assert_eq!(is_within(hold, max), is_good, "{hold} {max}");
        }
    }

    #[test]
    fn a_time_that_an_operator_has_set_is_offered_too() {
        let offered = choices(&[DAY_MS, 0], 90_000, "never");
        let texts: Vec<_> = offered.iter().map(|choice| choice.text.as_str()).collect();
        assert_eq!(texts, ["1 min", "1 day", "never"]);
        let chosen: Vec<_> = offered.iter().map(|choice| choice.is_chosen).collect();
        assert_eq!(chosen, [true, false, false]);
        assert_eq!(duration(30 * DAY_MS), "30 days");
        assert_eq!(duration(4 * HOUR_MS), "4 hours");
    }
}
