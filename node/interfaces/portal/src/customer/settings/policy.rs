//! The page "General": the settings of a domain that its owner may change.
//!
//! Hidden fields record the values that the form showed, and only values that differ from them are set. So a stale page
//! undoes no later change, and untouched settings keep following the domain's plan.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use holdfast_ledger::{
    Command, Filter, KvError, KvRead, NETWORKS_MAX, PickupAcl, Policy, PolicyChange, Probation,
    SenderCheck, WhileUp, query,
};
use holdfast_mail::{Domain, Network};
use holdfast_operations::domains::lifetime::{self, Scope};

use crate::Portal;
use crate::customer::mail;
use crate::customer::question::Question;
use crate::customer::session::{Fields, Posted, SignedIn};
use crate::domain_status::grace::Grace;
use crate::page::{Frame, Problem, render, span_in_words};
use crate::web::{Done, filters};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The longest time for any setting, as in the command line.
const SPAN_MAX_MS: u64 = 400 * DAY_MS;

/// The shortest time between two checks of a primary, as in the command line.
const PROBE_MIN_MS: u64 = 10_000;

/// An entry of a select list.
struct Choice {
    value: String,
    text: String,
    is_chosen: bool,
}

#[derive(Template)]
#[template(path = "customer/settings/policy.html")]
struct Page {
    frame: Frame,
    lifetime: Vec<Choice>,
    delay: Vec<Choice>,
    probation: Vec<Choice>,
    probe: Vec<Choice>,
    yes: Vec<Choice>,
    no: Vec<Choice>,
    while_up: &'static str,
    /// The selected sender check.
    sender_check: &'static str,
    /// The selected filter mode.
    mail_filter: &'static str,
    /// Whether the operator has configured filters.
    has_filters: bool,
    full_for_good: bool,
    anybody: bool,
    networks: String,
    /// Each field with the value that the page shows.
    shown: Vec<(&'static str, String)>,
    /// How long finished mail is kept.
    kept: String,
    grace: Option<Grace>,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let view = portal.cluster.view();
    let policy = query::policy(&view, &record.name)?;
    let chosen = Times::from_policy(&policy);
    let lifetime_max = lifetime_max(&view, &record.name)?;
    let offered = [DAY_MS, 5 * DAY_MS, 7 * DAY_MS, 14 * DAY_MS, 30 * DAY_MS, 0];
    let mut offered: Vec<u64> = offered
        .into_iter()
        .filter(|ms| is_within(*ms, lifetime_max))
        .collect();
    if !offered.contains(&lifetime_max) {
        offered.push(lifetime_max);
    }
    let (anybody, networks) = match query::pickup_acl(&view, &record.name)? {
        PickupAcl::Anybody => (true, Vec::new()),
        PickupAcl::Networks(networks) => (false, networks),
    };
    let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
    render(&Page {
        frame: Frame::new(&who, record.name.as_str(), "settings"),
        lifetime: choices(&offered, chosen.lifetime, "no limit, except the quota"),
        delay: choices(
            &[HOUR_MS, 4 * HOUR_MS, DAY_MS, 2 * DAY_MS, 0],
            chosen.delay,
            "never",
        ),
        probation: choices(
            &[0, 600_000, HOUR_MS, DAY_MS, u64::MAX],
            chosen.probation,
            "no retry: bounce at once",
        ),
        probe: choices(
            &[MINUTE_MS, 5 * MINUTE_MS, 15 * MINUTE_MS, HOUR_MS],
            chosen.probe,
            "",
        ),
        yes: choices(
            &[HOUR_MS, 12 * HOUR_MS, DAY_MS, 7 * DAY_MS],
            chosen.yes,
            "do not remember: ask every time",
        ),
        no: choices(
            &[5 * MINUTE_MS, 30 * MINUTE_MS, HOUR_MS, DAY_MS],
            chosen.no,
            "do not remember: ask every time",
        ),
        while_up: while_up_word(policy.while_up),
        sender_check: policy.sender_check.word(),
        mail_filter: policy.filter.word(),
        has_filters: !portal.inbound.load().filters.is_empty(),
        full_for_good: policy.full_for_good,
        anybody,
        networks: networks.join("\n"),
        shown: shown(&policy, anybody, &networks),
        kept: format!(
            "{} {}",
            mail::kept_undelivered(&policy, portal.cluster.level()),
            mail::kept_delivered(&policy)
        ),
        grace: Grace::read(&portal, &view, &record.name)?,
    })
}

/// The longest queue lifetime that the domain's plan allows, in milliseconds. Zero: no limit.
fn lifetime_max(view: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let Some((name, _)) = query::subscription(view, domain)? else {
        return Ok(0);
    };
    Ok(query::plan(view, &name)?.map_or(0, |plan| plan.lifetime_ms))
}

/// Zero means no limit.
fn is_within(lifetime: u64, max: u64) -> bool {
    max == 0 || lifetime != 0 && lifetime <= max
}

/// The times in the form, in milliseconds. `yes` and `no` say how long a verified or unknown recipient is cached.
struct Times {
    lifetime: u64,
    delay: u64,
    probation: u64,
    probe: u64,
    yes: u64,
    no: u64,
}

impl Times {
    fn from_policy(policy: &Policy) -> Self {
        let ms = |span: Option<Duration>| {
            span.map_or(0, |span| {
                u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
            })
        };
        Self {
            lifetime: ms(policy.lifetime),
            delay: ms(policy.delay),
            probation: match policy.probation {
                Probation::For(span) => ms(Some(span)),
                Probation::Endless => u64::MAX,
            },
            probe: ms(Some(policy.probe)),
            yes: ms(Some(policy.yes)),
            no: ms(Some(policy.no)),
        }
    }
}

/// Each field of the form, with the value that it has until the customer changes it.
fn shown(policy: &Policy, anybody: bool, networks: &[String]) -> Vec<(&'static str, String)> {
    let times = Times::from_policy(policy);
    vec![
        ("hold", times.lifetime.to_string()),
        ("delay", times.delay.to_string()),
        ("probation", times.probation.to_string()),
        ("probe", times.probe.to_string()),
        ("yes", times.yes.to_string()),
        ("no", times.no.to_string()),
        ("up", while_up_word(policy.while_up).to_owned()),
        ("senders", policy.sender_check.word().to_owned()),
        ("filter", policy.filter.word().to_owned()),
        ("full", full_word(policy.full_for_good).to_owned()),
        ("askers", pickup_acl_word(anybody).to_owned()),
        ("networks", networks.join(" ")),
    ]
}

/// The options of a select list: the `offered` durations and the current one. `zero` is the label for 0.
fn choices(offered: &[u64], chosen: u64, zero: &str) -> Vec<Choice> {
    let mut values = offered.to_vec();
    if !values.contains(&chosen) {
        values.insert(0, chosen);
    }
    let text = |ms: u64| match ms {
        0 => zero.to_owned(),
        u64::MAX => "no retry: keep it until you decide".to_owned(),
        ms => span_in_words(Duration::from_millis(ms)),
    };
    let choice = |ms: u64| Choice {
        value: ms.to_string(),
        text: text(ms),
        is_chosen: ms == chosen,
    };
    values.into_iter().map(choice).collect()
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let domain = posted.who.domain(&portal, &name)?.name;
    let name = domain.own_name();
    let fields = &posted.fields;
    portal.cluster.read_barrier().await;
    let change = policy_change(fields)?;
    let max = lifetime_max(&portal.cluster.view(), &domain)?;
    if change
        .lifetime_ms
        .is_some_and(|lifetime| !is_within(lifetime, max))
    {
        let longest = span_in_words(Duration::from_millis(max));
        return Err(Problem::Wrong(format!(
            "with your plan, mail is queued for {longest} at most"
        )));
    }
    let mut commands = Vec::new();
    if change != PolicyChange::default() {
        let domain = domain.clone();
        commands.push(Command::SetPolicy { domain, change });
    }
    if change.lifetime_ms.is_some() && fields.get("expire_now") != "yes" {
        let scope = Scope::Domain(domain.clone());
        let shortened = lifetime::foresee(&portal.cluster, scope, commands.clone()).await?;
        if let Some(shortened) = shortened.filter(|it| it.refusal().is_some()) {
            return Question {
                frame: Frame::new(&posted.who, domain.as_str(), "settings"),
                title: "Let queued mail expire now?".to_owned(),
                sentences: shortened.sentences(),
                messages: Vec::new(),
                path: "settings",
                fields: fields.again(&[("expire_now", "yes".to_owned())]),
                yes: "Save, and let this mail expire".to_owned(),
                back: "settings".to_owned(),
            }
            .show();
        }
    }
    let current = query::pickup_acl(&portal.cluster.view(), &domain)?;
    if let Some(pickup_acl) = pickup_acl(fields, current)? {
        commands.push(Command::SetPickupAcl { domain, pickup_acl });
    }
    let text = if commands.is_empty() {
        "Nothing was saved, because you have changed nothing."
    } else {
        "Saved."
    };
    for command in commands {
        portal.change(&posted.who.person(), command).await?;
    }
    Ok(Done::at(format!("/d/{name}/settings"))
        .saying(text)
        .into_response())
}

/// The settings that the customer has changed.
fn policy_change(fields: &Fields) -> Result<PolicyChange, Problem> {
    let modes = [WhileUp::Relay, WhileUp::Defer, WhileUp::Pass];
    let while_up = one_of(fields, "up", &modes, while_up_word)?;
    let checks = [SenderCheck::Off, SenderCheck::Mark, SenderCheck::Refuse];
    let filters = [Filter::Off, Filter::Mark, Filter::Refuse];
    Ok(PolicyChange {
        lifetime_ms: span(fields, "hold")?,
        delay_ms: span(fields, "delay")?,
        probation_ms: span(fields, "probation")?,
        probe_ms: span(fields, "probe")?,
        yes_ms: span(fields, "yes")?,
        no_ms: span(fields, "no")?,
        // Setting `defer` turns `pass` off, so `pass` is only ever sent as true.
        defer: while_up.map(|mode| mode == WhileUp::Defer),
        pass: (while_up == Some(WhileUp::Pass)).then_some(true),
        sender_check: one_of(fields, "senders", &checks, SenderCheck::word)?.map(Into::into),
        filter: one_of(fields, "filter", &filters, Filter::word)?.map(Into::into),
        full_for_good: one_of(fields, "full", &[false, true], full_word)?,
        ..PolicyChange::default()
    })
}

fn while_up_word(while_up: WhileUp) -> &'static str {
    match while_up {
        WhileUp::Relay => "relay",
        WhileUp::Defer => "defer",
        WhileUp::Pass => "pass",
    }
}

fn full_word(for_good: bool) -> &'static str {
    if for_good { "never" } else { "later" }
}

fn pickup_acl_word(anybody: bool) -> &'static str {
    if anybody { "anybody" } else { "networks" }
}

/// The choice, if the customer has changed it.
fn one_of<T: Copy>(
    fields: &Fields,
    name: &str,
    choices: &[T],
    word: fn(T) -> &'static str,
) -> Result<Option<T>, Problem> {
    let Some(chosen) = fields.changed(name)? else {
        return Ok(None);
    };
    let found = choices.iter().copied().find(|it| word(*it) == chosen);
    let wrong = || Problem::Wrong(format!("{name} cannot be {chosen:?}"));
    found.map(Some).ok_or_else(wrong)
}

/// The duration in milliseconds, if the customer has changed it.
fn span(fields: &Fields, name: &str) -> Result<Option<u64>, Problem> {
    let Some(text) = fields.changed(name)? else {
        return Ok(None);
    };
    let is_good = |ms: &u64| match name {
        "probe" => (PROBE_MIN_MS..=DAY_MS).contains(ms),
        "probation" if *ms == u64::MAX => true,
        _ => *ms <= SPAN_MAX_MS,
    };
    let wrong = || Problem::Wrong(format!("{name} has no valid time"));
    text.parse()
        .ok()
        .filter(is_good)
        .map(Some)
        .ok_or_else(wrong)
}

/// The `current` list with the networks that the customer has added and removed. `None`: there is no change.
fn pickup_acl(fields: &Fields, current: PickupAcl) -> Result<Option<PickupAcl>, Problem> {
    let (shown, typed) = match fields.changed("networks")? {
        Some(typed) => (networks(fields.shown("networks")?)?, networks(typed)?),
        None => (Vec::new(), Vec::new()),
    };
    let added: Vec<&Network> = typed.iter().filter(|it| !shown.contains(it)).collect();
    let is_removed = |it: &Network| shown.contains(it) && !typed.contains(it);
    if fields.get("askers") == pickup_acl_word(true) && !added.is_empty() {
        let why = "you have entered networks, but \"All clients\" is selected. Select \"Only these addresses and \
                   networks\", or remove them";
        return Err(Problem::Wrong(why.to_owned()));
    }
    let mut list = match (
        one_of(fields, "askers", &[false, true], pickup_acl_word)?,
        current,
    ) {
        (Some(true), _) => return Ok(Some(PickupAcl::Anybody)),
        (None, _) if added.is_empty() && !shown.iter().any(is_removed) => return Ok(None),
        (_, PickupAcl::Networks(list)) => list,
        (_, PickupAcl::Anybody) => typed.clone(),
    };
    list.retain(|it| !is_removed(it));
    for network in added {
        if !list.contains(network) {
            list.push(*network);
        }
    }
    if list.len() > NETWORKS_MAX {
        return Err(Problem::Wrong(format!("at most {NETWORKS_MAX} networks")));
    }
    Ok(Some(PickupAcl::Networks(list)))
}

fn networks(text: &str) -> Result<Vec<Network>, Problem> {
    let words = text.split([',', '\n', ' ']).map(str::trim);
    let words: Vec<&str> = words.filter(|text| !text.is_empty()).collect();
    // Check the length early, because comparing two lists takes quadratic time.
    if words.len() > NETWORKS_MAX {
        return Err(Problem::Wrong(format!("at most {NETWORKS_MAX} networks")));
    }
    let network =
        |text| Network::parse(text).map_err(|why| Problem::Wrong(format!("{text:?}: {why}")));
    words.into_iter().map(network).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The form of a page that showed the default settings and these networks, with these fields changed.
    fn form(listed: &[&str], changed: &[(&str, &str)]) -> Fields {
        let listed: Vec<String> = listed.iter().map(|it| (*it).to_owned()).collect();
        let shown = shown(&Policy::default(), listed.is_empty(), &listed);
        let names: Vec<String> = shown
            .iter()
            .map(|(name, _)| format!("was_{name}"))
            .collect();
        let mut fields = changed.to_vec();
        for ((name, value), was) in shown.iter().zip(&names) {
            fields.extend([(*name, value.as_str()), (was.as_str(), value.as_str())]);
        }
        Fields::from_pairs(&fields)
    }

    #[test]
    fn only_the_fields_that_the_customer_has_changed_are_set() {
        assert_eq!(
            policy_change(&form(&[], &[])).unwrap(),
            PolicyChange::default()
        );
        let only_probe = PolicyChange {
            probe_ms: Some(900_000),
            ..PolicyChange::default()
        };
        assert_eq!(
            policy_change(&form(&[], &[("probe", "900000")])).unwrap(),
            only_probe
        );
        for wrong in [("probe", "1"), ("hold", ""), ("full", "perhaps")] {
            assert!(policy_change(&form(&[], &[wrong])).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_form_that_does_not_say_what_it_showed_changes_nothing() {
        assert!(policy_change(&Fields::from_pairs(&[("hold", "86400000")])).is_err());
    }

    #[test]
    fn an_old_form_keeps_the_networks_that_were_added_since() {
        let list = |text| PickupAcl::Networks(networks(text).unwrap());
        let shown = ["192.0.2.1/32", "192.0.2.2/32"];
        let after = |changed| {
            pickup_acl(
                &form(&shown, changed),
                list("192.0.2.1 192.0.2.2 192.0.2.9"),
            )
            .unwrap()
        };
        assert_eq!(after(&[("networks", "192.0.2.1\r\n192.0.2.2")]), None);
        assert_eq!(
            after(&[("networks", "192.0.2.2\r\n192.0.2.3")]),
            Some(list("192.0.2.2 192.0.2.9 192.0.2.3"))
        );
        assert_eq!(after(&[("askers", "anybody")]), Some(PickupAcl::Anybody));
        assert_eq!(
            pickup_acl(&form(&[], &[]), list("192.0.2.9")).unwrap(),
            None
        );
    }

    #[test]
    fn typed_networks_are_not_thrown_away() {
        let typed = ("networks", "192.0.2.7");
        assert!(pickup_acl(&form(&[], &[typed]), PickupAcl::Anybody).is_err());
        let chosen = form(&[], &[typed, ("askers", "networks")]);
        let only = PickupAcl::Networks(networks("192.0.2.7").unwrap());
        assert_eq!(pickup_acl(&chosen, PickupAcl::Anybody).unwrap(), Some(only));
    }

    #[test]
    fn a_node_of_the_first_release_can_read_relay_and_defer() {
        let change = |from, to| {
            let change =
                policy_change(&Fields::from_pairs(&[("was_up", from), ("up", to)])).unwrap();
            (change.defer, change.pass)
        };
        assert_eq!(change("relay", "defer"), (Some(true), None));
        assert_eq!(change("pass", "relay"), (Some(false), None));
        assert_eq!(change("defer", "pass"), (Some(false), Some(true)));
    }

    #[test]
    fn mail_is_queued_no_longer_than_the_plan_allows() {
        for (lifetime, max, is_good) in [
            (0, 0, true),
            (30 * DAY_MS, 0, true),
            (5 * DAY_MS, 5 * DAY_MS, true),
            (7 * DAY_MS, 5 * DAY_MS, false),
            (0, 5 * DAY_MS, false),
        ] {
            assert_eq!(is_within(lifetime, max), is_good, "{lifetime} {max}");
        }
    }

    #[test]
    fn a_time_that_an_operator_has_set_is_offered_too() {
        let offered = choices(&[DAY_MS, 0], 90_000, "never");
        let texts: Vec<_> = offered.iter().map(|choice| choice.text.as_str()).collect();
        assert_eq!(texts, ["1 minute", "1 day", "never"]);
        let chosen: Vec<_> = offered.iter().map(|choice| choice.is_chosen).collect();
        assert_eq!(chosen, [true, false, false]);
    }
}
