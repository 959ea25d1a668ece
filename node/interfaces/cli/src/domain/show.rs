//! `holdfast domain show` and `domain list`, and the JSON form of a domain.

use holdfast_admin_proto::{Domain as Shown, DomainFilter, DomainList, DomainState, Problem};
use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::mx_coverage::MxCoverage;
use holdfast_operations::domains::state::Kind;
use serde_json::{Value, json};

use super::recipients::{self, source};
use super::{flags, route, selection, shortened};
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Now, Output};

const COLUMNS: [&str; 7] = [
    "DOMAIN", "PRIMARY", "QUEUED", "BYTES", "AGE", "PLAN", "STATE",
];
const NUMBERS: [&str; 3] = ["QUEUED", "BYTES", "AGE"];

pub(super) async fn one(client: &mut Client, name: String, output: Output) -> Result<(), Failure> {
    let asked = client::by_name(&name);
    let failed = "the domain is not known";
    let domain = client::answer(failed, client.domain_get(asked)).await?;
    if output.is_json() {
        return output.json("domain/v1", &as_json(&domain));
    }
    let mut table = output::table(&COLUMNS, &NUMBERS);
    table.add_row(row(&domain));
    output.table(&table)?;
    for problem in domain.state.iter().flat_map(|state| &state.problems) {
        let since = match problem.since_ms {
            0 => String::new(),
            since => format!(" (for {})", Now(domain.now_ms).age(since)),
        };
        let Problem {
            word, what, fix, ..
        } = problem;
        output.line(output::plain(&format!("! {word}{since}: {what} {fix}")))?;
    }
    let name = to_unicode(&domain.name);
    let mx = mx_coverage(&domain);
    if mx.is_partial() {
        output.line(format!(
            "! MX records are missing for {}. To print them: holdfast domain dns {name}",
            mx.missing.join(", ")
        ))?;
    }
    output.lines(&domain.says)?;
    if let Some(grace) = &domain.shortened {
        let set = format!("domain set {name}");
        let undo = shortened::former_lifetime(grace);
        output.lines(&shortened::lines(grace, &set, &undo, true))?;
    }
    if domain.lost_names > 0 {
        output.lines(&recipients::about_lost_names(&name))?;
    }
    Ok(())
}

pub(super) async fn list(
    client: &Client,
    filter: DomainFilter,
    primary: Option<&PrimarySelector>,
    output: Output,
) -> Result<(), Failure> {
    let failed = "the domains were not listed";
    let is_all = filter.state.is_empty() && filter.plan.is_none();
    let mut pages = FoundDomains::ask(client, filter, primary, failed).await?;
    let mut list = output.list("domain/v1", &COLUMNS, &NUMBERS);
    let mut is_empty = true;
    while let Some(page) = pages.next(failed).await? {
        is_empty &= page.is_empty();
        for domain in &page {
            list.add(|| as_json(domain), row(domain))?;
        }
    }
    if let Some(primary) = primary.filter(|_| is_empty) {
        // A mistyped server must not look like one whose domains are all well.
        selection::names(client, primary, failed, |_| false).await?;
    }
    list.end(if is_all {
        "No domain yet. Add one: holdfast domain add NAME --primary HOST:PORT"
    } else {
        "No domain matches."
    })
}

/// The domains and orders that match a filter, in pages.
pub(super) struct FoundDomains {
    pages: client::Pages<DomainList>,
    primary: Option<PrimarySelector>,
}

impl FoundDomains {
    pub(super) async fn ask(
        client: &Client,
        mut filter: DomainFilter,
        primary: Option<&PrimarySelector>,
        failed: &str,
    ) -> Result<Self, Failure> {
        filter.primary = primary.map(ToString::to_string);
        let pages = client::pages(failed, client.clone().domain_search(filter)).await?;
        let primary = primary.cloned();
        Ok(Self { pages, primary })
    }

    pub(super) async fn next(&mut self, failed: &str) -> Result<Option<Vec<Shown>>, Failure> {
        let mut page = self.pages.next(failed).await?.map(|page| page.domains);
        // A node of 0.6.0 ignores the filter's primary, and sends all domains.
        if let (Some(domains), Some(primary)) = (&mut page, &self.primary) {
            domains.retain(|domain| primary.matches_shown(&domain.primary, &domain.mx_server));
        }
        Ok(page)
    }
}

/// All domains in pages, without their sentences. Those that are only ordered are left out.
pub(super) struct ProvenDomains(FoundDomains);

impl ProvenDomains {
    pub(super) async fn ask(client: &Client, failed: &str) -> Result<Self, Failure> {
        let filter = DomainFilter {
            brief: true,
            ..DomainFilter::default()
        };
        FoundDomains::ask(client, filter, None, failed)
            .await
            .map(Self)
    }

    pub(super) async fn next(&mut self, failed: &str) -> Result<Option<Vec<Shown>>, Failure> {
        let mut page = self.0.next(failed).await?;
        if let Some(domains) = &mut page {
            domains.retain(selection::is_proven);
        }
        Ok(page)
    }
}

fn row(domain: &Shown) -> [String; 7] {
    let state = state_text(domain);
    [
        to_unicode(&domain.name).into_owned(),
        domain.primary.clone(),
        domain.queued_messages().to_string(),
        output::bytes(domain.stored_bytes),
        Now(domain.now_ms).age(domain.created_at_ms),
        or_none(&domain.plan),
        match mx_coverage(domain).shortfall() {
            Some(shortfall) => format!("{state} ({shortfall})"),
            None => state,
        },
    ]
}

/// The gravest problem, and a pause that it would hide.
fn state_text(domain: &Shown) -> String {
    let state = domain.state.as_ref().map_or("-", |state| &state.word);
    let until = Timestamp(domain.paused_until_ms);
    let paused = Kind::Paused { until }.word();
    if domain.paused_until_ms == 0 || state == paused {
        return state.to_owned();
    }
    format!("{state}, {paused}")
}

fn mx_coverage(domain: &Shown) -> MxCoverage {
    let of_state = |state: &DomainState| MxCoverage {
        listed: state.listed_mx_hosts.clone(),
        missing: state.missing_mx_hosts.clone(),
    };
    domain.state.as_ref().map(of_state).unwrap_or_default()
}

pub(super) fn as_json(domain: &Shown) -> Value {
    json!({
        "name": domain.name,
        "unicode_name": to_unicode(&domain.name),
        "primary": domain.primary,
        "held_messages": domain.stored_messages,
        "held_bytes": domain.stored_bytes,
        "created_at": output::rfc3339(domain.created_at_ms),
        "refused_messages": domain.refused_messages,
        "policy": domain.policy.as_ref().map(flags::as_json),
        "route": domain.route.as_ref().map(route::as_json),
        "plan": output::non_empty(&domain.plan),
        "extra_steps": domain.extra_steps,
        "says": domain.says,
        "state": domain.state.as_ref().map(|state| &state.word),
        "colour": domain.state.as_ref().map(|state| &state.colour),
        "problems": domain.state.iter().flat_map(|state| &state.problems).map(|problem| json!({
            "kind": problem.word,
            "since": output::time(problem.since_ms),
            "what": problem.what,
            "fix": problem.fix,
        })).collect::<Vec<_>>(),
        "missing_mx_hosts": mx_coverage(domain).missing,
        "shortened": shortened::as_json(domain.shortened.as_ref()),
        "reference": output::non_empty(&domain.reference),
        "proof": domain.proof.as_ref().map(|record| &record.line),
        "source": domain.source.as_ref().map(source::as_json),
        "lost_names": domain.lost_names,
        "paused_until": output::time(domain.paused_until_ms),
        "quota_used_messages": domain.quota_used_messages,
        "quota_used_bytes": domain.quota_used_bytes,
    })
}

/// The name of a plan as `--plan` takes it.
pub(super) fn or_none(plan: &str) -> String {
    match plan {
        "" => "none".to_owned(),
        plan => plan.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graver_problem_does_not_hide_a_pause() {
        for (word, paused_until_ms, expected) in [
            ("full", 0, "full"),
            ("full", 1, "full, paused"),
            ("paused", 1, "paused"),
        ] {
            let state = DomainState {
                word: word.to_owned(),
                ..DomainState::default()
            };
            let domain = Shown {
                state: Some(state),
                paused_until_ms,
                ..Shown::default()
            };
            assert_eq!(state_text(&domain), expected);
        }
    }
}
