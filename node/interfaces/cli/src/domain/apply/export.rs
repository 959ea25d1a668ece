//! `holdfast domain export`: domains as a file for `domain apply`.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_admin_proto::{Domain as Shown, Route};
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::recipients::loss_sentence;
use serde_json::json;

use super::concurrent::Concurrent;
use crate::client::{self, Client};
use crate::domain::file::Value;
use crate::domain::file::entry::keys;
use crate::domain::pickup_acl;
use crate::domain::route::typed;
use crate::domain::{ProvenDomains, flags, recipients, route};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::output::csv_line;

/// The most characters in a spreadsheet's cell. A spreadsheet cuts off the rest without a warning.
const CELL_CHARS_MAX: usize = 32_767;

#[derive(Args, Debug)]
pub(crate) struct Export {
    /// The domains; without a name: all
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// As CSV with a header row, for a spreadsheet
    #[arg(long, conflicts_with_all = ["json", "output"])]
    csv: bool,
}

/// The values of one domain, by key.
pub(crate) type Keys = BTreeMap<String, Value>;

const FAILED: &str = "the domains are not known";

pub(crate) async fn run(client: &Client, asked: &Export, output: Output) -> Result<(), Failure> {
    let mut table = Vec::new();
    let mut export = async |domains: Vec<Shown>| -> Result<(), Failure> {
        let mut read = Concurrent::new(domains.into_iter().map(|it| read_keys(client.clone(), it)));
        while let Some(keys) = read.next().await.transpose()? {
            if asked.csv {
                table.push(keys)
            } else {
                print_keys(&keys, output)?
            }
        }
        Ok(())
    };
    if asked.names.is_empty() {
        // The node reads the next pages meanwhile.
        let mut pages = ProvenDomains::ask(client, FAILED).await?;
        while let Some(page) = pages.next(FAILED).await? {
            export(page).await?;
        }
    } else {
        export(named(client, &asked.names).await?).await?;
    }
    output.lines(&as_csv(&table))
}

/// Also says on standard error what a file cannot have.
async fn read_keys(mut client: Client, shown: Shown) -> Result<Keys, Failure> {
    if shown.proof.is_some() {
        let why = format!(
            "{} is only ordered, and a file would add it without its proof",
            shown.name
        );
        return Err(Failure::new(FAILED, why).exit(Exit::Refused));
    }
    let name = to_unicode(&shown.name);
    let left_out = [
        (shown.source.is_some(), "its source of recipients"),
        (shown.suspended_since_ms != 0, "its suspension"),
        (shown.paused_until_ms != 0, "its pause of delivery"),
    ];
    for (_, what) in left_out.into_iter().filter(|(has, _)| *has) {
        eprintln!("{name}: The file does not have {what}.");
    }
    let listed = if shown.has_recipients() {
        recipients::listed(&mut client, &shown.name, FAILED).await?
    } else {
        Vec::new()
    };
    if shown.lost_names > 0 {
        let says = loss_sentence(shown.lost_names);
        eprintln!("{name}: {says} The file does not have the lost names.");
    }
    Ok(keys_of(&shown, listed))
}

/// Prints one domain of a file.
pub(crate) fn print_keys(keys: &Keys, output: Output) -> Result<(), Failure> {
    if !output.is_json() {
        return output.line(as_toml(keys));
    }
    let value = keys.iter().map(|(key, value)| {
        let value = match value {
            Value::Text(text) => json!(text),
            Value::List(texts) => json!(texts),
        };
        (key.clone(), value)
    });
    output.json("domain-export/v1", &value.collect())
}

async fn named(client: &Client, names: &[String]) -> Result<Vec<Shown>, Failure> {
    let mut domains = Vec::new();
    for name in names {
        let asked = client::by_name(name);
        let mut client = client.clone();
        let domain = client::answer(FAILED, client.domain_get(asked)).await;
        domains.push(domain.map_err(|failure| failure.about("domain", name))?);
    }
    Ok(domains)
}

/// The domain's own settings. Defaults and the values of its plan are left out.
fn keys_of(shown: &Shown, listed: Vec<String>) -> Keys {
    let mut keys = Keys::new();
    let mut add = |key: &str, text: String| {
        keys.insert(key.replace('-', "_"), Value::Text(text));
    };
    add("name", to_unicode(&shown.name).into_owned());
    add("primary", shown.primary.clone());
    let own = shown.own.unwrap_or_default();
    for (name, text) in flags::texts(&own) {
        add(name, text);
    }
    if !shown.plan.is_empty() {
        add("plan", shown.plan.clone());
    }
    if shown.extra_steps > 0 {
        add("extra_steps", shown.extra_steps.to_string());
    }
    let usual = route::as_json(&Route {
        tls: "auto".to_owned(),
        ..Route::default()
    });
    let set = shown.route.as_ref().map(route::as_json);
    let set = set.iter().filter_map(serde_json::Value::as_object);
    for (key, value) in set.flatten() {
        // The key `primary` includes `to`: it is `mx` or a server.
        if key != "to" && usual[key] != *value {
            add(key, typed(value));
        }
    }
    let may_ask = shown
        .pickup_acl
        .as_ref()
        .map(pickup_acl::words)
        .unwrap_or_default();
    if !may_ask.is_empty() && may_ask != ["anybody"] {
        keys.insert("pickup_acl".to_owned(), Value::List(may_ask));
    }
    if !listed.is_empty() {
        let listed = listed.into_iter();
        let listed = listed.map(|local| recipients::unambiguous(local, &shown.name));
        keys.insert("listed".to_owned(), Value::List(listed.collect()));
    }
    keys
}

/// One `[[domain]]` table. It ends with a line end, so that printing it leaves an empty line.
pub(crate) fn as_toml(named: &Keys) -> String {
    let quoted = |text: &String| toml::Value::from(text.as_str()).to_string();
    let mut text = "[[domain]]\n".to_owned();
    for mut key in keys() {
        if key == "hold" && named.contains_key("lifetime") {
            key = "lifetime".to_owned();
        }
        let value = match named.get(&key) {
            Some(Value::Text(text)) => quoted(text),
            Some(Value::List(texts)) => {
                let texts: Vec<String> = texts.iter().map(quoted).collect();
                format!("[{}]", texts.join(", "))
            }
            None => continue,
        };
        // In an export, the key for the lifetime stays `hold`, because programs read it.
        let word = if key == "hold" {
            "  # the lifetime"
        } else {
            ""
        };
        text.push_str(&format!("{key} = {value}{word}\n"));
    }
    text
}

/// A row with the keys that any domain has, and a row for each domain.
fn as_csv(domains: &[Keys]) -> Vec<String> {
    let is_used = |key: &String| domains.iter().any(|domain| domain.contains_key(key));
    let titles: Vec<String> = keys().into_iter().filter(is_used).collect();
    if titles.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![csv_line(&titles)];
    for domain in domains {
        let cells = titles.iter().map(|key| match domain.get(key) {
            Some(Value::Text(text)) => text.clone(),
            Some(Value::List(texts)) => cell(domain, key, texts),
            None => String::new(),
        });
        lines.push(csv_line(&cells.collect::<Vec<_>>()));
    }
    lines
}

fn cell(domain: &Keys, key: &str, texts: &[String]) -> String {
    let mut cell = texts.join(" ");
    // A spreadsheet makes a number of `0815`, and a date of `may 5`, but not of an address.
    if key == "listed"
        && let Some(Value::Text(name)) = domain.get("name")
        && let Some(first) = texts.first().filter(|first| !first.contains('@'))
    {
        cell.insert_str(first.len(), &format!("@{name}"));
    }
    if cell.chars().count() <= CELL_CHARS_MAX {
        return cell;
    }
    if let Some(Value::Text(name)) = domain.get("name") {
        eprintln!(
            "{name}: `{key}` has {} names, which is too long for a cell, and is left out. An empty cell changes \
             nothing. Without --csv it is there.",
            texts.len()
        );
    }
    String::new()
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Domain;
    use holdfast_proto::ledger::{PickupAcl, Policy};

    use super::*;
    use crate::domain::file;

    fn shown() -> Shown {
        Shown {
            name: "xn--grn-ioa.example".to_owned(),
            primary: "mail.xn--grn-ioa.example:25".to_owned(),
            own: Some(Policy {
                quota_bytes: Some(1_500_000_000),
                defer: Some(true),
                ..Policy::default()
            }),
            plan: "basic".to_owned(),
            route: Some(Route {
                tls: "verified".to_owned(),
                user: "backup".to_owned(),
                ..Route::default()
            }),
            pickup_acl: Some(PickupAcl {
                anybody: false,
                networks: vec!["192.0.2.0/24".to_owned()],
            }),
            ..Shown::default()
        }
    }

    #[test]
    fn a_domain_is_written_as_it_is_read() {
        let listed = vec!["ann".to_owned(), "bob".to_owned()];
        let keys = keys_of(&shown(), listed);
        let text = as_toml(&keys);
        assert_eq!(
            text,
            r#"[[domain]]
name = "grün.example"
primary = "mail.xn--grn-ioa.example:25"
quota = "1.5 GB"
while_up = "defer"
plan = "basic"
tls = "verified"
login = "backup"
pickup_acl = ["192.0.2.0/24"]
listed = ["ann", "bob"]
"#
        );
        let table: String = as_csv(&[keys]).join("\n");
        let mut read = [text, table].map(|text| {
            let mut entries = file::read(text.as_bytes()).unwrap();
            assert_eq!(entries.len(), 1);
            entries.remove(0)
        });
        read[1].line = read[0].line;
        assert_eq!(read[0], read[1]);
        assert_eq!(read[0].name, Domain::parse("grün.example").unwrap());
    }

    #[test]
    fn a_spreadsheet_takes_no_name_for_a_number() {
        let names = ["0815", "may"].map(str::to_owned);
        let lines = as_csv(&[keys_of(&shown(), names.to_vec())]);
        assert!(lines[1].ends_with(",0815@grün.example may\r"), "{lines:?}");
    }

    #[test]
    fn a_list_that_no_cell_takes_is_left_out() {
        let names = (0..20_000).map(|number| format!("user{number}"));
        let keys = keys_of(&shown(), names.collect());
        let lines = as_csv(&[keys]);
        assert!(lines[0].ends_with(",listed\r") && lines[1].ends_with(",\r"));
    }
}
