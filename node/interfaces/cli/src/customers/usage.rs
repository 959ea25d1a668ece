//! `holdfast usage`: what domains used in a month, and what is to be paid for it.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_admin_proto::{Usage as Used, UsagePage, UsageRequest};
use holdfast_mail::address::to_unicode;
use holdfast_operations::mail_search::State;
use holdfast_proto::ledger::FateCounts;
use serde_json::{Value, json};

use super::money;
use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::messages::fates;
use crate::output::csv_line;
use crate::output::{self, Output};

const EXAMPLE: &str = r#"Example:
  holdfast usage --month 2027-01 --csv"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Usage {
    /// A calendar month in UTC, of the last 24 [default: the current month]
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<String>,
    /// Only this domain
    #[arg(long)]
    domain: Option<String>,
    /// Print comma-separated values (RFC 4180), for a spreadsheet
    #[arg(long, conflicts_with_all = ["json", "output"])]
    csv: bool,
}

/// The first columns of a CSV file, before the recipients by fate; programs rely on their names and their order.
const COLUMNS: [&str; 16] = [
    "month",
    "domain",
    "plan",
    "extra_steps",
    "currency",
    "amount",
    "accepted_messages",
    "accepted_bytes",
    "delivered_messages",
    "delivered_bytes",
    "returned_messages",
    "returned_bytes",
    "discarded_messages",
    "discarded_bytes",
    "peak_bytes",
    "byte_days",
];

pub(crate) async fn run(global: &Global, asked: Usage, output: Output) -> Result<Exit, Failure> {
    let failed = "the usage is not known";
    let mut client = client::connect(global).await?;
    let request = UsageRequest {
        month: asked.month.unwrap_or_default(),
        domain: asked.domain.unwrap_or_default(),
    };
    let mut pages = client::answer(failed, client.usage_of(request)).await?;
    let columns = [
        "DOMAIN",
        "PLAN",
        "AMOUNT",
        "ACCEPTED",
        "BYTES",
        "DELIVERED",
        "BOUNCED",
        "DISCARDED",
        "PEAK",
        "BYTE-DAYS",
    ];
    let by_fate = State::FINISHED.map(|state| format!("RCPT-{}", state.word().to_uppercase()));
    let columns: Vec<&str> = (columns
        .into_iter()
        .chain(by_fate.iter().map(String::as_str)))
    .chain(["SENT", "DAYS", "REFERENCE"])
    .collect();
    let mut table = output::table(&columns, &columns[2..columns.len() - 1]);
    if asked.csv {
        output.line(csv_line(&header()))?;
    }
    let mut head = UsagePage::default();
    let mut sums: BTreeMap<String, u128> = BTreeMap::new();
    while let Some(page) = client::next(failed, &mut pages).await? {
        for used in &page.usages {
            if asked.csv {
                output.line(csv_line(&as_record(&page, used)))?;
            } else if output.is_json() {
                output.json("usage/v1", &as_json(&page, used))?;
            } else {
                table.add_row(as_row(used));
                if !used.plan.is_empty() {
                    *sums.entry(used.currency.clone()).or_default() += u128::from(used.amount);
                }
            }
        }
        head = UsagePage {
            usages: Vec::new(),
            ..page
        };
    }
    if !asked.csv && !output.is_json() {
        if !table.is_empty() {
            output.table(&table)?;
        }
        eprintln!("{}", summary(&head, &sums, table.is_empty()));
    }
    Ok(Exit::Done)
}

fn summary(head: &UsagePage, sums: &BTreeMap<String, u128>, is_empty: bool) -> String {
    let Some(since) = output::time(head.since_ms) else {
        return "Usage is counted from the first plan on. Add one: holdfast plan add NAME --price \
                \"5.00 EUR\""
            .to_owned();
    };
    let month = &head.month;
    if is_empty {
        return format!("Nothing was used in {month}. Usage is counted since {since}.");
    }
    let so_far = if head.is_over {
        ""
    } else {
        ", which is not over"
    };
    if sums.is_empty() {
        return format!("Nothing to bill in {month}{so_far}: no domain was on a plan.");
    }
    let sums: Vec<_> = sums
        .iter()
        .map(|(currency, sum)| format!("{} {currency}", money::decimal(*sum, currency)))
        .collect();
    format!("To bill in {month}{so_far}: {}.", sums.join(" and "))
}

fn as_row(used: &Used) -> Vec<String> {
    let (plan, amount) = match (&used.plan[..], used.extra_steps) {
        ("", _) => ("-".to_owned(), "-".to_owned()),
        (plan, 0) => (plan.to_owned(), money::amount(used.amount, &used.currency)),
        (plan, steps) => (
            format!("{plan} +{steps}"),
            money::amount(used.amount, &used.currency),
        ),
    };
    let fates = used.fates.unwrap_or_default();
    let mut row = vec![
        to_unicode(&used.domain).into_owned(),
        plan,
        amount,
        used.accepted_messages.to_string(),
        output::bytes(used.accepted_bytes),
        used.delivered_messages.to_string(),
        used.bounced_messages.to_string(),
        used.discarded_messages.to_string(),
        output::bytes(used.peak_bytes),
        output::bytes(used.byte_days),
    ];
    row.extend(State::FINISHED.map(|state| state.recipients(&fates).to_string()));
    row.push(used.sent_messages.to_string());
    row.push(used.days.iter().map(|it| it.days).sum::<u32>().to_string());
    row.push(output::plain(&used.reference));
    row
}

fn header() -> Vec<String> {
    let fates = fates::recipients(&FateCounts::default());
    let fates = fates.map(|(word, _)| format!("{word}_recipients"));
    COLUMNS
        .map(str::to_owned)
        .into_iter()
        .chain(fates)
        .chain(
            [
                "sent_messages",
                "sent_bytes",
                "reference",
                "days_in_month",
                "days_on_plans",
                "monthly_amounts",
            ]
            .map(str::to_owned),
        )
        .collect()
}

/// A CSV record in the order of the [`header`]. The plan's columns are empty for a domain without a plan.
fn as_record(page: &UsagePage, used: &Used) -> Vec<String> {
    let on_plan = |text: String| {
        if used.plan.is_empty() {
            String::new()
        } else {
            text
        }
    };
    let first: [String; COLUMNS.len()] = [
        page.month.clone(),
        used.domain.clone(),
        used.plan.clone(),
        on_plan(used.extra_steps.to_string()),
        used.currency.clone(),
        on_plan(money::decimal(used.amount.into(), &used.currency)),
        used.accepted_messages.to_string(),
        used.accepted_bytes.to_string(),
        used.delivered_messages.to_string(),
        used.delivered_bytes.to_string(),
        used.bounced_messages.to_string(),
        used.bounced_bytes.to_string(),
        used.discarded_messages.to_string(),
        used.discarded_bytes.to_string(),
        used.peak_bytes.to_string(),
        used.byte_days.to_string(),
    ];
    let fates = fates::recipients(&used.fates.unwrap_or_default());
    let fates = fates.map(|(_, count)| count.to_string());
    let sent = [used.sent_messages, used.sent_bytes].map(|it| it.to_string());
    let days = used.days.iter().map(|period| match period.extra_steps {
        0 => format!("{}:{}", period.plan, period.days),
        steps => format!("{}+{steps}:{}", period.plan, period.days),
    });
    let amounts = used.days.iter().map(|period| {
        let amount = money::decimal(period.monthly_amount.into(), &period.currency);
        format!("{}:{amount}", period.currency)
    });
    let of_order = [
        used.reference.clone(),
        page.days_in_month.to_string(),
        Vec::from_iter(days).join(" "),
        Vec::from_iter(amounts).join(" "),
    ];
    first
        .into_iter()
        .chain(fates)
        .chain(sent)
        .chain(of_order)
        .collect()
}

fn as_json(page: &UsagePage, used: &Used) -> Value {
    let amount = |messages: u64, bytes: u64| json!({"messages": messages, "bytes": bytes});
    let bill = (!used.plan.is_empty()).then(|| {
        json!({
            "plan": used.plan,
            "extra_steps": used.extra_steps,
            "currency": used.currency,
            "amount": money::decimal(used.amount.into(), &used.currency),
        })
    });
    let days = used.days.iter().map(|period| {
        json!({
            "first_day": period.first_day,
            "days": period.days,
            "plan": period.plan,
            "extra_steps": period.extra_steps,
            "currency": period.currency,
            "monthly_amount": money::decimal(period.monthly_amount.into(), &period.currency),
        })
    });
    json!({
        "reference": Some(&used.reference).filter(|it| !it.is_empty()),
        "days_in_month": page.days_in_month,
        "days_on_plans": Vec::from_iter(days),
        "month": page.month,
        "is_over": page.is_over,
        "domain": used.domain,
        "bill": bill,
        "accepted": amount(used.accepted_messages, used.accepted_bytes),
        "delivered": amount(used.delivered_messages, used.delivered_bytes),
        "returned": amount(used.bounced_messages, used.bounced_bytes),
        "discarded": amount(used.discarded_messages, used.discarded_bytes),
        "sent": amount(used.sent_messages, used.sent_bytes),
        "peak_bytes": used.peak_bytes,
        "byte_days": used.byte_days,
        "recipients": used.fates.map(|counts| fates::as_json(fates::recipients(&counts))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used() -> Used {
        Used {
            domain: "example.org".to_owned(),
            plan: "basic".to_owned(),
            extra_steps: 2,
            currency: "EUR".to_owned(),
            amount: 1250,
            accepted_messages: 1,
            accepted_bytes: 2,
            delivered_messages: 3,
            delivered_bytes: 4,
            bounced_messages: 5,
            bounced_bytes: 6,
            discarded_messages: 7,
            discarded_bytes: 8,
            peak_bytes: 9,
            byte_days: 10,
            sent_messages: 17,
            sent_bytes: 18,
            reference: "=4711".to_owned(),
            days: Vec::from([("large", 0, 10, 5000), ("basic", 2, 20, 1250)].map(
                |(plan, extra_steps, days, monthly_amount)| holdfast_admin_proto::PlanDays {
                    plan: plan.to_owned(),
                    extra_steps,
                    days,
                    monthly_amount,
                    currency: "EUR".to_owned(),
                    ..Default::default()
                },
            )),
            fates: Some(FateCounts {
                delivered: 11,
                bounced: 12,
                dropped: 13,
                discarded: 14,
                missed: 15,
                reopened: 16,
            }),
        }
    }

    #[test]
    fn a_record_has_what_was_used_and_what_is_billed() {
        let page = UsagePage {
            month: "2026-11".to_owned(),
            days_in_month: 30,
            ..UsagePage::default()
        };
        assert_eq!(
            csv_line(&as_record(&page, &used())),
            "2026-11,example.org,basic,2,EUR,12.50,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18, =4711,30,large:10 basic+2:20,EUR:50.00 EUR:12.50\r"
        );
        let free = Used {
            plan: String::new(),
            currency: String::new(),
            days: Vec::new(),
            ..used()
        };
        assert_eq!(
            csv_line(&as_record(&page, &free)),
            "2026-11,example.org,,,,,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18, =4711,30,,\r"
        );
    }

    #[test]
    fn the_sums_are_told_by_currency() {
        let head = UsagePage {
            month: "2026-11".to_owned(),
            is_over: false,
            since_ms: 1,
            days_in_month: 30,
            usages: Vec::new(),
        };
        let sums = BTreeMap::from([("EUR".to_owned(), 1250), ("JPY".to_owned(), 900)]);
        assert_eq!(
            summary(&head, &sums, false),
            "To bill in 2026-11, which is not over: 12.50 EUR and 900 JPY."
        );
        let nothing = BTreeMap::new();
        assert!(summary(&head, &nothing, true).starts_with("Nothing was used in 2026-11."));
        assert!(summary(&head, &nothing, false).contains("no domain was on a plan"));
        let before = UsagePage::default();
        assert!(summary(&before, &nothing, true).contains("from the first plan on"));
    }
}
