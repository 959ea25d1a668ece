//! The tables in `ops/manual/reference/` are made from what the program knows. `BLESS=1` writes them anew.

use std::collections::BTreeMap;

use holdfast_operations::domains::settings::SETTINGS;
use holdfast_operations::notices::event_type;
use holdfast_proto::ledger::{Event, EventKind};
use holdfast_reports::events::kinds;
use holdfast_reports::faults::{cluster, node};
use serde_json::Value;

use crate::alone::{Alone, free_port, read, says};
use crate::documents::files_below;
use crate::golden;
use crate::help::{groups, help, paragraphs};

/// The options of `domain set` that an operator without customers never needs.
const FOR_PROVIDERS: [&str; 10] = [
    "atrn",
    "deliver",
    "extra-steps",
    "follow-plan",
    "keep-private-addresses",
    "keep-readable",
    "plan",
    "remove-issuer",
    "send-recipients",
    "server-change",
];

/// The generated parts of a page, by the names in their marks.
#[derive(Default)]
struct Parts(BTreeMap<&'static str, String>);

impl Parts {
    fn add<const N: usize>(&mut self, part: &'static str, titles: [&str; N], cells: [&str; N]) {
        *self.0.entry(part).or_insert_with(|| head(&titles)) += &row(&cells);
    }

    fn assert_as_in(&self, page: &str) {
        let page = format!("ops/manual/reference/{page}");
        let mut text = read(&page);
        let marks = text.matches("<!-- generated: ").count();
        assert_eq!(marks, self.0.len(), "{page} has {:?}", self.0.keys());
        for (name, part) in &self.0 {
            let mark = format!("<!-- generated: {name} -->");
            let start = text.find(&mark).expect(&mark) + mark.len();
            let end = start + text[start..].find("<!-- end -->").expect("an end");
            text.replace_range(start..end, &format!("\n\n{}\n\n", part.trim()));
        }
        golden::assert_as_in_repository(&page, &text);
    }
}

fn head(titles: &[&str]) -> String {
    format!("{}{}|\n", row(titles), "|---".repeat(titles.len()))
}

fn row(cells: &[&str]) -> String {
    let cells = Vec::from_iter(cells.iter().map(|it| it.trim().replace('|', "\\|")));
    format!("| {} |\n", cells.join(" | "))
}

fn code(word: &str) -> String {
    match word {
        "" => String::new(),
        word => format!("`{word}`"),
    }
}

#[test]
fn the_page_of_commands_is_as_the_help() {
    let mut tables = String::new();
    add_commands(&[], &help(&[], "-h"), &mut tables);
    let mut parts = Parts([("commands", tables)].into());
    let long = paragraphs(&help(&[], "--help"));
    let exits = long.iter().find_map(|it| it.strip_prefix("Exit codes: "));
    for exit in exits.expect("codes").trim_end_matches('.').split("; ") {
        let (number, meaning) = exit.split_once(' ').expect(exit);
        parts.add("exit codes", ["code", "meaning"], [number, meaning]);
    }
    parts.assert_as_in("commands.md");
}

/// Adds a row for each command below `path`, whose help is `page`.
fn add_commands(path: &[String], page: &str, tables: &mut String) {
    for (heading, names) in groups(page) {
        if path.is_empty() {
            *tables += &format!("\n## {heading}\n\n{}", head(&["command", "what it does"]));
        } else if heading != "Commands" {
            *tables += &row(&[&format!("*{heading}*"), ""]);
        }
        let bold = if path.is_empty() { "**" } else { "" };
        for name in names {
            let path = [path, &[name]].concat();
            let page = help(&path, "-h");
            let about = paragraphs(&page).remove(0);
            let sentence = about.split(". ").next().expect("a sentence");
            *tables += &row(&[&format!("{bold}`{}`{bold}", path.join(" ")), sentence]);
            add_commands(&path, &page, tables);
        }
    }
}

/// The options of a command, each with its help and without its dashes.
fn options(path: &[&str]) -> Vec<String> {
    let path = Vec::from_iter(path.iter().map(ToString::to_string));
    let all = paragraphs(&help(&path, "--help"));
    let options = all.iter().filter_map(|it| it.strip_prefix("--"));
    options.map(str::to_owned).collect()
}

/// The value of a note in an option's help, such as `[unless set: 5d]`.
fn note<'a>(option: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = option.split_once(&format!("[{name}: "))?;
    rest.split(']').next()
}

#[test]
fn the_page_of_settings_has_each_option_with_the_value_of_a_new_domain() {
    let alone = Alone::start("reference-settings");
    let primary = format!("127.0.0.1:{}", free_port());
    let added = alone.run(&[
        "domain",
        "add",
        "a.example",
        "--primary",
        &primary,
        "--json",
    ]);
    says(&added, 0, "policy");
    let domain: Value = serde_json::from_slice(&added.stdout).expect("JSON");
    let (global, of_route) = (options(&[]), options(&["domain", "route"]));
    let mut parts = Parts::default();
    for option in options(&["domain", "set"]) {
        let (flag, rest) = option.split_once(' ').expect("a help");
        if global.contains(&option) || flag == "dry-run" {
            continue;
        }
        let with_value = rest.strip_prefix('<').and_then(|it| it.split_once("> "));
        let (value, rest) = with_value.unwrap_or(("", rest));
        let value = note(rest, "possible values").unwrap_or(value);
        let usage = format!("--{flag} {}", value.replace(", ", "|"));
        let part = if FOR_PROVIDERS.contains(&flag) {
            "providers"
        } else if of_route.contains(&option) {
            "route"
        } else {
            "mail"
        };
        let default = default_of(flag, note(rest, "unless set"), &domain);
        let meaning = rest.split(" [").next().expect("a help");
        let (usual, exceptions) = default.split_at(default.find(", ").unwrap_or(default.len()));
        let cells: [&str; 3] = [&code(usage.trim()), &(code(usual) + exceptions), meaning];
        parts.add(part, ["option", "default", "meaning"], cells);
    }
    parts.assert_as_in("domain-settings.md");
}

/// The value that a new domain has, as people type it. The help must name the same value.
fn default_of<'a>(flag: &str, in_help: Option<&'a str>, domain: &'a Value) -> &'a str {
    if let Some(setting) = SETTINGS.iter().find(|it| it.flag() == flag) {
        let in_help = in_help.expect(flag);
        // Exceptions follow after a comma.
        let usual = in_help.split(", ").next().expect(flag);
        let named = setting.json(&setting.parse(usual).expect(flag));
        assert_eq!(named.as_ref(), domain["policy"].get(setting.key), "{flag}");
        return in_help;
    }
    let real = match &domain["route"][flag.replace('-', "_")] {
        Value::Bool(true) => "yes",
        Value::Bool(false) => "no",
        other => other.as_str().unwrap_or_default(),
    };
    assert!(in_help.is_none_or(|it| it == real), "{flag} is {real}");
    real
}

#[test]
fn the_page_of_metrics_has_all_that_a_node_lists() {
    let traces = format!("[traces]\ncollector = \"127.0.0.1:{}\"\n", free_port());
    let alone = Alone::begin("reference-metrics", &traces);
    says(&alone.run(&["cluster", "init"]), 0, "");
    // A node that answers on port 25 has registered all metrics.
    assert!(alone.refused().starts_with("454 "));
    let page = alone.get("/metrics");
    let mut metrics = Vec::from_iter(page.split("# HELP ").skip(1));
    metrics.sort_unstable();
    let mut parts = Parts::default();
    for metric in metrics {
        let mut lines = metric.lines();
        let (name, text) = lines
            .next()
            .and_then(|it| it.split_once(' '))
            .expect(metric);
        let (_, kind) = lines
            .next()
            .and_then(|it| it.rsplit_once(' '))
            .expect(metric);
        let text = text.trim_end_matches('.');
        let (meaning, labels) = text.split_once(". Labels: ").unwrap_or((text, ""));
        for pair in lines.flat_map(|sample| sample.split(['{', ',']).skip(1)) {
            let (label, _) = pair.split_once('=').expect(pair);
            let is_named = label == "le" || labels.split(", ").any(|it| it == label);
            assert!(is_named, "end the help of {name} with `. Labels: {label}`");
        }
        let ending = if kind == "counter" { "_total" } else { "" };
        let labels = Vec::from_iter(labels.split(", ").map(code)).join(", ");
        let cells: [&str; 4] = [&format!("`{name}{ending}`"), kind, &labels, meaning];
        parts.add(
            part_of_metric(name),
            ["metric", "type", "labels", "meaning"],
            cells,
        );
    }
    parts.assert_as_in("metrics.md");
}

fn part_of_metric(name: &str) -> &'static str {
    match name.split('_').nth(1).expect(name) {
        _ if name == "holdfast_mail_given_back" => "delivery",
        "mail" => "incoming",
        "courier" | "notices" | "receivers" => "delivery",
        "held" | "domain" | "domains" | "finished" | "recipients" | "missed" | "grace" | "lost" => {
            "queue"
        }
        "raft" | "link" | "state" | "stray" | "body" | "bodies" | "damaged" => "replication",
        _ => "nodes",
    }
}

/// The library leaves a family without values out, and the page would then lack it.
#[test]
fn each_family_of_metrics_is_listed_before_its_first_value() {
    for (path, text) in files_below("node", "rs") {
        if text.contains("\nuse prometheus_client") {
            let count = |words| text.matches(words).count();
            assert_eq!(
                count(" Family<"),
                count("AlwaysListed("),
                "{}",
                path.display()
            );
        }
    }
}

#[test]
fn the_page_of_events_has_each_kind() {
    let mut parts = Parts::default();
    let mut add = |part, name: &str, meaning: &str, end: &str, alert: &str| {
        let runbook = match alert {
            "" => String::new(),
            alert => format!("[{alert}](../../runbooks/{alert}.md)"),
        };
        let titles = ["kind", "meaning", "ends with", "alert and runbook"];
        parts.add(part, titles, [&code(name), meaning, &code(end), &runbook]);
    };
    for fault in cluster::ALL {
        let Some(kinds) = &fault.events else { continue };
        add(
            "cluster",
            kinds.begins,
            fault.meaning,
            kinds.ends,
            fault.alert,
        );
    }
    for fault in node::ALL {
        let Some(kinds) = &fault.events else { continue };
        let meaning = format!("The node {}.", fault.says);
        let alert = fault.alert.unwrap_or_default();
        add("nodes", kinds.begins, &meaning, kinds.ends, alert);
    }
    let lists = [
        ("cluster", kinds::OF_CLUSTER),
        ("domains", kinds::OF_DOMAINS),
        ("providers", kinds::OF_CUSTOMERS),
    ];
    for (part, list) in lists {
        for kind in list {
            add(part, kind.name, kind.meaning, kind.end, kind.alert);
        }
    }
    parts.assert_as_in("events.md");
}

#[test]
fn the_page_of_notices_has_each_type() {
    let mut parts = Parts::default();
    // Protobuf's enums have no list of their values.
    for kind in (1..1000).filter_map(|number: i32| EventKind::try_from(number).ok()) {
        let mut event = Event::default();
        event.set_kind(kind);
        let (part, when) = occasion(kind);
        parts.add(part, ["type", "when"], [&code(event_type(&event)), when]);
    }
    parts.assert_as_in("notices.md");
}

/// The part of the page that lists a notice, and when the notice is sent.
fn occasion(kind: EventKind) -> (&'static str, &'static str) {
    let [domain, cluster, provider] =
        ["domains", "cluster", "providers"].map(|part| move |when| (part, when));
    match kind {
        EventKind::ServerDown => {
            domain("The primary has been down for five minutes (`--notify-after`).")
        }
        EventKind::ServerBack => domain("The [outage](states.md#outages) is over."),
        EventKind::BacklogDelivered => domain(
            "The server has answered all mail of the outage. The notice has the numbers, and the mailboxes that it reported as unknown.",
        ),
        EventKind::QuotaHigh => domain("The quota is 80 % full."),
        EventKind::QuotaFull => domain("The quota is full."),
        EventKind::MailExpiring => domain("Queued mail expires soon."),
        EventKind::MailUndelivered => domain(
            "Mail has expired, or was refused permanently. It is sent at most once a day, and not for spam from unauthenticated \
             senders alone.",
        ),
        EventKind::ServerRefuses => domain(
            "The primary requires something from the nodes, such as a login, or refuses most mail from authenticated senders.",
        ),
        EventKind::DeliveryStalled => domain("The primary is up, but accepts no queued mail."),
        EventKind::Unprotected => domain(
            "The domain's MX records no longer list the nodes, or the nodes have no disk space for its mail.",
        ),
        EventKind::ServerMoved => domain(
            "The first MX was the primary, and is now another server. Queued mail waits for an operator.",
        ),
        EventKind::FirstMxChanged => domain(
            "A first MX that was not the primary, such as a filtering service, has been replaced.",
        ),
        EventKind::DomainSkipped => domain(
            "A feed has not added a domain whose MX records list a node, because its first MX is another server. Only operators get it.",
        ),
        EventKind::FeedSilent => domain(
            "A regular feed has stopped. Only operators get it, once for all domains of that server.",
        ),
        EventKind::ListOutdated => domain(
            "The domain has moved or left its feed, and no feed updates its list of recipients.",
        ),
        EventKind::Protected => domain("The domain is protected again."),
        EventKind::Test | EventKind::Unspecified => domain("Someone has asked for a test."),
        EventKind::Confirm => domain("A new mailbox gets its code for `notify confirm`."),
        EventKind::SourceFailed => domain("The list of recipients could not be fetched."),
        EventKind::DeliveryPaused => domain("Someone has paused delivery."),
        EventKind::PauseReminder => domain("Delivery is still paused."),
        EventKind::DeliveryResumed => domain("The pause is over."),
        EventKind::AlarmRaised => cluster("A fault has begun."),
        EventKind::AlarmReminder => cluster("The fault has lasted for another week."),
        EventKind::AlarmCleared => cluster("The fault has ended."),
        EventKind::ServerChangeRequested => provider("A customer has asked for another primary."),
        EventKind::ServerChangeCancelled => provider("That change was cancelled."),
        EventKind::ServerChanged => provider("That change has taken effect."),
        EventKind::ColleagueJoined => provider("A customer's colleague has used an invitation."),
        EventKind::TokensEnded => {
            provider("A password reset has ended a token that sends or fetches mail.")
        }
        EventKind::IssuerChosen => provider("Single sign-on was turned on."),
        EventKind::IssuerRemoved => provider("Single sign-on was turned off."),
        EventKind::IssuerFailed => provider("Single sign-on fails its daily check."),
        EventKind::IssuerUnused => provider("Single sign-on is long unused, and needs a test."),
        EventKind::AddressesWait => provider(
            "An administrator has left. The private addresses from that account get no links until a person keeps them.",
        ),
        EventKind::FeedFailed => provider(
            "The source of recipients has not brought the people up to date for five minutes.",
        ),
    }
}
