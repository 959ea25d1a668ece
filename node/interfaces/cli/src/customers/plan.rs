//! `holdfast plan …`: the plans that customers can buy, each with a price and with settings for its domains.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use holdfast_admin_proto::{Plan as Shown, PlanName, PlanSetRequest};
use holdfast_operations::domains::settings;
use holdfast_operations::domains::state::quota::Limit;
use holdfast_proto::ledger::Policy;
use holdfast_proto::with_plan_settings;
use serde_json::{Value, json};

use super::money::{self, Money};
use crate::cli::Global;
use crate::client::{self, Client};
use crate::domain::change_line;
use crate::domain::flags::{self, Settings};
use crate::domain::shortened::{self, EXPIRE_NOW, NO_GRACE, YES};
use crate::failure::{Exit, Failure};
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Plan {
    /// Offer a new plan
    #[command(after_help = ADD)]
    Add {
        /// Letters, digits and ._-
        name: String,
        /// The monthly price: "5.00 EUR", …
        #[arg(long, value_name = "MONEY", value_parser = money::parse)]
        price: Money,
        #[command(flatten)]
        offer: Offer,
    },
    /// Change what a plan offers, at once for all domains that are on it. Omitted settings are unchanged, and active
    /// orders pay the new price for the current month
    Set {
        /// The plan
        name: String,
        /// The monthly price: "5.00 EUR", …
        #[arg(long, value_name = "MONEY", value_parser = money::parse)]
        price: Option<Money>,
        #[command(flatten)]
        offer: Offer,
        #[arg(long, help = EXPIRE_NOW)]
        expire_now: bool,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
    },
    /// List the plans
    List,
    /// Show one plan
    Show {
        /// The plan
        name: String,
    },
    /// Remove a plan; refused while a domain is on it
    Remove {
        /// The plan
        name: String,
    },
}

const ADD: &str = r#"Example:
  holdfast plan add basic --price "5.00 EUR" --quota 1GB --step 1GB --step-price "2.00 EUR""#;

/// What a plan gives its domains; omitted settings are unchanged, or have the default of a domain without a plan.
#[derive(Args, Clone, Debug)]
pub(crate) struct Offer {
    #[command(flatten)]
    settings: Settings<true>,
    /// What one step of extra quota adds: 1GB, …; `none`: there are no steps [unless set: none]
    #[arg(long, value_name = "BYTES", value_parser = settings::parse_size)]
    step: Option<u64>,
    /// The monthly price of one step: "2.00 EUR", …
    #[arg(long, value_name = "MONEY", value_parser = money::parse)]
    step_price: Option<Money>,
    /// How many of our hosts `domain dns` lists for the domain's MX records [unless set: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10))]
    hosts: Option<u32>,
    /// Whether its customers can turn on webmail (reading and answering mail in the portal) [unless set: yes]
    #[arg(long, value_name = "yes|no", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    reading: Option<bool>,
    #[arg(long, help = YES)]
    yes: bool,
}

impl Offer {
    fn warn(&self, output: Output) {
        output.warn(Limit::Quota.warning(self.settings.0.quota_bytes));
        output.warn(Limit::Step.warning(self.step));
    }
}

pub(crate) async fn run(global: &Global, command: Plan, output: Output) -> Result<Exit, Failure> {
    match command {
        Plan::Add { name, price, offer } => {
            let plan = plan_from_options(&name, Some(price), &offer)?;
            let mut client = client::connect(global).await?;
            add(&mut client, plan, output).await?;
            offer.warn(output);
        }
        Plan::Set {
            name,
            price,
            offer,
            expire_now,
            dry_run,
        } => {
            let plan = plan_from_options(&name, price, &offer)?;
            let mut client = client::connect(global).await?;
            set(&mut client, plan, expire_now, dry_run, output).await?;
            offer.warn(output);
        }
        Plan::List => {
            let plans = plans(&mut client::connect(global).await?, "").await?;
            show(&plans, output)?;
        }
        Plan::Show { name } => {
            let plans = plans(&mut client::connect(global).await?, &name).await?;
            show(&plans, output)?;
        }
        Plan::Remove { name } => {
            let mut client = client::connect(global).await?;
            let failed = format!("the plan {name} was not removed");
            let request = PlanName { name: name.clone() };
            client::answer(&failed, client.plan_remove(request)).await?;
            let text = format!("Plan {name} removed.");
            output.result("plan-remove/v1", &json!({"name": name}), &text)?;
        }
    }
    Ok(Exit::Done)
}

/// Builds a plan from the options. Fields without an option stay unset.
fn plan_from_options(name: &str, price: Option<Money>, offer: &Offer) -> Result<Shown, Failure> {
    shortened::check_unit(
        &format!("the plan {name} was not set"),
        offer.settings.0.lifetime_ms,
        offer.yes,
    )?;
    let step_price = offer.step_price.clone();
    if let (Some(price), Some(step)) = (&price, &step_price)
        && price.currency != step.currency
    {
        let why = format!(
            "its price is in {}, and that of a step in {}",
            price.currency, step.currency
        );
        return Err(Failure::new(format!("the plan {name} was not set"), why)
            .fix("name both in one currency")
            .exit(Exit::Usage));
    }
    let minor = |money: &Option<Money>| money.as_ref().map(|money| money.minor);
    let Settings(policy) = offer.settings;
    let plan = Shown {
        name: name.to_owned(),
        price: minor(&price),
        step_price: minor(&step_price),
        currency: price.or(step_price).map(|money| money.currency),
        step_bytes: offer.step,
        mx_hosts: offer.hosts,
        inboxes: offer.reading,
        ..Shown::default()
    };
    Ok(with_plan_settings!(plan, policy))
}

/// The plan's settings in the form of a domain's settings.
fn policy(plan: &Shown) -> Policy {
    with_plan_settings!(Policy::default(), plan)
}

async fn add(client: &mut Client, plan: Shown, output: Output) -> Result<(), Failure> {
    let name = plan.name.clone();
    let offers = sizes(&plan);
    let request = PlanSetRequest {
        plan: Some(plan),
        must_be_new: true,
        expire_now: false,
    };
    let failed = format!("the plan {name} was not added");
    client::answer(&failed, client.plan_set(request)).await?;
    let value = json!({"name": name, "done": "added"});
    let text = format!(
        "Plan {name} added{offers}. Put a domain on it: holdfast domain set DOMAIN --plan {name}"
    );
    output.result("plan-set/v1", &value, &text)
}

async fn set(
    client: &mut Client,
    plan: Shown,
    expire_now: bool,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let name = plan.name.clone();
    let named = terms(&plan);
    // The old values are only for display. If they cannot be read, the change below reports the error.
    let before = plans(client, &name).await.unwrap_or_default();
    let before: BTreeMap<&str, String> = before.iter().flat_map(terms).collect();
    let request = PlanSetRequest {
        plan: Some(plan),
        must_be_new: false,
        expire_now,
    };
    let failed = format!("the plan {name} was not changed");
    let reply = if dry_run {
        client::answer(&failed, client.plan_preview(request)).await?
    } else {
        client::answer(&failed, client.plan_set(request)).await?
    };
    if output.is_json() {
        let changed = named
            .iter()
            .filter(|(key, after)| before.get(key) != Some(after));
        let changes: Value = changed
            .map(|(key, after)| {
                (
                    key.replace('-', "_"),
                    json!({"before": before.get(key), "after": after}),
                )
            })
            .collect();
        let value = json!({
            "name": name,
            "done": "changed",
            "dry_run": dry_run,
            "changes": changes,
            "shortened": shortened::as_json(reply.shortened.as_ref()),
            "consequences": reply.consequences,
        });
        return output.json("plan-set/v1", &value);
    }
    if expire_now && named.is_empty() && reply.shortened.is_none() {
        return output.line(NO_GRACE);
    }
    let mut lines = vec![if dry_run {
        format!("Plan {name} could be changed. Nothing was changed.")
    } else {
        format!("Plan {name} changed, for all domains that are on it.")
    }];
    for (key, after) in &named {
        let before = before.get(key).map(String::as_str);
        lines.push(format!("  {}", change_line(key, before, after)));
    }
    lines.extend(reply.consequences);
    if !dry_run
        && named
            .iter()
            .any(|(key, after)| *key == "hosts" && before.get(key) != Some(after))
    {
        lines.push(format!(
            "To see which of its domains lack MX records: holdfast domain list --plan {name}"
        ));
    }
    if let Some(mail) = &reply.shortened {
        let set = format!("plan set {name}");
        let undo = shortened::former_lifetime(mail);
        lines.extend(shortened::lines(mail, &set, &undo, !dry_run));
    }
    output.lines(&lines)
}

/// The fields that are set in a plan, each with its option's name and its value as it is typed.
fn terms(plan: &Shown) -> Vec<(&'static str, String)> {
    let amount = |minor: u64| money::amount(minor, plan.currency());
    let own = [
        ("price", plan.price.map(amount)),
        ("step", plan.step_bytes.map(settings::size)),
        ("step-price", plan.step_price.map(amount)),
        ("hosts", plan.mx_hosts.map(hosts)),
        (
            "reading",
            plan.inboxes
                .map(|it| if it { "yes" } else { "no" }.to_owned()),
        ),
    ];
    let own = own.into_iter().filter_map(|(key, text)| Some((key, text?)));
    own.chain(flags::texts(&policy(plan))).collect()
}

fn hosts(hosts: u32) -> String {
    if hosts == 0 { 3 } else { hosts }.to_string()
}

/// Repeats the given sizes with units, so that the operator notices if a bare number was read as bytes.
fn sizes(plan: &Shown) -> String {
    let named = [("quota", plan.quota_bytes), ("step", plan.step_bytes)];
    let named = named.into_iter();
    named
        .filter_map(|(name, bytes)| Some(format!(", {name} {}", settings::size(bytes?))))
        .collect()
}

/// All plans, or the one of that name.
async fn plans(client: &mut Client, name: &str) -> Result<Vec<Shown>, Failure> {
    let failed = "the plans are not known";
    let name = name.to_owned();
    let mut pages = client::pages(failed, client.plan_pages(PlanName { name })).await?;
    let mut plans = Vec::new();
    while let Some(page) = pages.next(failed).await? {
        plans.extend(page.plans);
    }
    Ok(plans)
}

fn show(plans: &[Shown], output: Output) -> Result<(), Failure> {
    let columns = [
        "PLAN",
        "PRICE",
        "QUOTA",
        "MESSAGES",
        "STEP",
        "STEP PRICE",
        "HOSTS",
        "LIFETIME",
        "WHEN FULL",
        "PROBE",
        "PING",
        "DOMAINS",
        "KEEP FINISHED",
        "READING",
    ];
    let numbers = [
        "PRICE",
        "QUOTA",
        "MESSAGES",
        "STEP",
        "STEP PRICE",
        "DOMAINS",
    ];
    let mut list = output.list("plan/v1", &columns, &numbers);
    for plan in plans {
        let currency = plan.currency();
        let (step, step_price) = match plan.step_bytes() {
            0 => ("-".to_owned(), "-".to_owned()),
            bytes => (
                settings::size(bytes),
                money::amount(plan.step_price(), currency),
            ),
        };
        let set: BTreeMap<&str, String> = flags::texts(&policy(plan)).collect();
        let set = |name: &str| set.get(name).cloned().unwrap_or_default();
        let row = [
            plan.name.clone(),
            money::amount(plan.price(), currency),
            set("quota"),
            set("quota-messages"),
            step,
            step_price,
            hosts(plan.mx_hosts()),
            set("hold"),
            set("when-full"),
            set("probe"),
            set("ping"),
            plan.domains.to_string(),
            set("keep-finished"),
            if plan.inboxes == Some(false) {
                "no"
            } else {
                "yes"
            }
            .to_owned(),
        ];
        list.add(|| as_json(plan), row)?;
    }
    list.end("No plan yet. Add one: holdfast plan add NAME --price \"5.00 EUR\" --quota 1GB")
}

/// A field is `null` if it has no limit, or if the plan offers no steps of extra quota.
fn as_json(plan: &Shown) -> Value {
    let has_steps = plan.step_bytes() > 0;
    let currency = plan.currency();
    let mut value = flags::as_json(&policy(plan));
    value["name"] = json!(plan.name);
    value["currency"] = json!(currency);
    value["price"] = json!(money::decimal(plan.price().into(), currency));
    value["step_bytes"] = json!(has_steps.then(|| plan.step_bytes()));
    value["step_price"] =
        json!(has_steps.then(|| money::decimal(plan.step_price().into(), currency)));
    value["mx_hosts"] = json!((plan.mx_hosts() > 0).then(|| plan.mx_hosts()));
    value["reading"] = json!(plan.inboxes != Some(false));
    value["domains"] = json!(plan.domains);
    value
}
