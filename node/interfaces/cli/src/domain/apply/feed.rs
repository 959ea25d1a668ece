//! `holdfast domain apply --feed`: keeps the domains and recipients of one mail server in sync.
//!
//! It runs from cron, so it prints only changes and faults. `operations/src/domains/feeds/sync.rs` decides what becomes
//! of each domain.

use std::path::Path;
use std::sync::Arc;

use holdfast_admin_proto::{DomainFeedReply, DomainFeedRequest, Empty, FeedRunRequest};
use holdfast_mail::Domain;
use holdfast_operations::domains::by_primary::PrimarySelector;
use holdfast_operations::domains::explain::primary_text;
use holdfast_operations::domains::names::parse_primary;
use holdfast_operations::domains::settings::RECIPIENTS_MAX;
use holdfast_recipient_files::feed::Feed;
use serde_json::json;
use tonic::{Code, Response};

use super::Apply;
use super::concurrent::Concurrent;
use super::existing::ExistingDomains;
use crate::cli::Global;
use crate::client::{self, Client};
use crate::domain::recipients;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const NOTHING_CHANGED: &str = "nothing was changed";

/// The domains in one request that records a run.
const RECORDED_AT_ONCE: usize = 1_000;

pub(super) async fn run(
    global: &Global,
    file: &Path,
    asked: &Apply,
    output: Output,
) -> Result<(), Failure> {
    let primary = parse_primary(asked.primary.as_deref().unwrap_or_default()).map_err(|error| {
        Failure::new(NOTHING_CHANGED, error.why)
            .exit(Exit::Usage)
            .fix("name the server that the feed is from: --primary mail.example.org")
    })?;
    let server = PrimarySelector::HostAndPort(primary.clone());
    let primary = primary_text(&primary);
    let feed = Arc::new(read(file)?);
    let client = client::connect(global).await?;
    let domains = Vec::from_iter(feed.domains().cloned());
    let mut results = Concurrent::new(domains.into_iter().map(|domain| {
        let request = DomainFeedRequest {
            name: domain.to_string(),
            primary: primary.clone(),
            names: Vec::new(),
            plan: asked.plan.clone(),
            confirm_removal: asked.confirm_removal,
            dry_run: asked.dry_run,
        };
        sync(client.clone(), Arc::clone(&feed), domain, request)
    }));
    let mut totals = FeedTotals::default();
    let mut in_sync = Vec::new();
    let mut stopped = Ok(());
    while let Some(result) = results.next().await {
        match result {
            Ok((domain, Ok(reply))) => {
                totals.add(&reply);
                in_sync.extend(reply.skipped.is_empty().then(|| domain.to_string()));
                print_domain(&domain, &reply, &feed, asked.dry_run, output)?;
            }
            Ok((_, Err(fault))) => {
                totals.faults += 1;
                eprintln!("{fault}");
            }
            Err(failure) => stopped = stopped.and(Err(failure)),
        }
    }
    stopped?;
    if asked.dry_run {
        print_departed(&client, &feed, &server, output).await?;
    } else {
        record_run(client, &primary, in_sync).await?;
    }
    if asked.dry_run || totals.added + totals.changed > 0 {
        for sentence in feed.left_out.sentences() {
            eprintln!("Left out: {}.", output::plain(&sentence));
        }
        if !output.is_json() {
            output.line(totals.summary(asked.dry_run))?;
        }
    }
    totals.result()
}

async fn record_run(
    mut client: Client,
    primary: &str,
    mut rest: Vec<String>,
) -> Result<(), Failure> {
    loop {
        let domains = rest.split_off(rest.len().saturating_sub(RECORDED_AT_ONCE));
        let request = FeedRunRequest {
            primary: primary.to_owned(),
            domains,
            is_last_part: rest.is_empty(),
        };
        let failed = "the lists are in sync, but this run was not recorded";
        let asked = async {
            match client.feed_run(request).await {
                // A node of 0.6.0 lacks this call. No node records a run before the upgrade is finalized.
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(Empty {})),
                answer => answer,
            }
        };
        client::answer(failed, asked).await?;
        if rest.is_empty() {
            return Ok(());
        }
    }
}

fn read(file: &Path) -> Result<Feed, Failure> {
    let name = if file == Path::new("-") {
        "standard input".into()
    } else {
        file.to_string_lossy()
    };
    let failed =
        |why: String| Failure::new(NOTHING_CHANGED, format!("{name}: {}", output::plain(&why)));
    let bytes = recipients::bytes_of(file).map_err(|error| {
        failed(error.to_string()).fix("name the feed's file, or - for standard input")
    })?;
    let refused = |why| {
        failed(why)
            .exit(Exit::Refused)
            .fix("check the export on the mail server")
    };
    let feed = Feed::read(&bytes).map_err(|why| refused(why.to_string()))?;
    let left_out = Vec::from_iter(feed.left_out.sentences()).join("; ");
    if !feed.has_addresses() && !left_out.is_empty() {
        return Err(refused(format!(
            "the feed has no address of its domains: {left_out}"
        )));
    }
    Ok(feed)
}

/// The inner error is a fault of this domain. The outer one would be the same for all, and stops the run.
async fn sync(
    mut client: Client,
    feed: Arc<Feed>,
    domain: Domain,
    mut request: DomainFeedRequest,
) -> Result<(Domain, Result<DomainFeedReply, Failure>), Failure> {
    let failed = format!("{} is not in sync", domain.to_unicode());
    let names = feed.names(&domain);
    if names.len() > RECIPIENTS_MAX {
        let why = format!(
            "it has {} names, and a list has at most {RECIPIENTS_MAX}",
            names.len()
        );
        let fix = format!(
            "leave it out of the feed, and run: holdfast domain set {domain} --recipients verify"
        );
        return Ok((domain, Err(Failure::new(failed, why).fix(fix))));
    }
    let names = names.into_iter().map(str::to_owned);
    request.names = names
        .map(|local| recipients::unambiguous(local, domain.as_str()))
        .collect();
    let mut stops_run = false;
    let asked = async {
        client.domain_feed(request).await.inspect_err(|status| {
            stops_run = matches!(
                status.code(),
                Code::PermissionDenied | Code::Unauthenticated | Code::Unavailable
            );
        })
    };
    match client::answer(&failed, asked).await {
        Err(failure) if stops_run => Err(failure),
        result => Ok((domain, result)),
    }
}

fn is_changed(reply: &DomainFeedReply) -> bool {
    reply.is_new
        || reply
            .list
            .is_some_and(|it| it.added + it.removed + it.confirmed > 0)
}

fn print_domain(
    domain: &Domain,
    reply: &DomainFeedReply,
    feed: &Feed,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let list = reply.list.unwrap_or_default();
    if output.is_json() {
        let value = json!({
            "name": domain.as_str(),
            "in_feed": true,
            "skipped": output::non_empty(&reply.skipped),
            "new": reply.is_new,
            "changed": is_changed(reply),
            "added": list.added,
            "removed": list.removed,
            "kept": list.kept,
            "dry_run": dry_run,
        });
        return output.json("domain-feed/v1", &value);
    }
    let name = domain.to_unicode();
    if !is_changed(reply) && !dry_run {
        return Ok(());
    }
    if !reply.skipped.is_empty() {
        return output.line(format!("{name} is skipped: {}.", reply.skipped_because));
    }
    let mut lines = Vec::new();
    for (what, names, all) in [
        ("new", &reply.added, list.added),
        ("removed", &reply.removed, list.removed),
    ] {
        lines.extend((all > 0).then(|| format!("{what}: {}", recipients::first_of(names, all))));
    }
    lines.extend(recipients::loss_lines(&name, &list, dry_run));
    if feed.names(domain).is_empty() {
        lines.push(match list.kept {
            0 => "The feed has no address for it, so every name is accepted.".to_owned(),
            _ => "The feed has no address for it, so its list stays as it is.".to_owned(),
        });
    } else if !reply.is_list_on {
        lines.push(format!(
            "The list has no effect yet. To turn it on: holdfast domain set {name} --recipients listed"
        ));
    }
    let done = match (reply.is_new, is_changed(reply), dry_run) {
        (_, false, _) if lines.is_empty() => return Ok(()),
        (_, false, _) => "is unchanged",
        (true, _, false) => "added",
        (true, _, true) => "would be added",
        (false, _, false) => "changed",
        (false, _, true) => "would be changed",
    };
    output.line(format!("{name} {done}:"))?;
    lines
        .iter()
        .try_for_each(|line| output.line(format!("  {line}")))
}

/// Lists the domains of this primary that the feed does not declare.
async fn print_departed(
    client: &Client,
    feed: &Feed,
    server: &PrimarySelector,
    output: Output,
) -> Result<(), Failure> {
    let of_primary = ExistingDomains::ask(client, |shown| {
        server.matches_shown(&shown.primary, &shown.mx_server)
    })
    .await?;
    for domain in of_primary.names() {
        if !feed.declares(domain) {
            let name = domain.to_unicode();
            let value = json!({"name": domain.as_str(), "in_feed": false, "changed": false});
            let text = format!(
                "{name} is not in the feed, and stays. To remove it: holdfast domain remove {name}"
            );
            output.result("domain-feed/v1", &value, &text)?;
        }
    }
    Ok(())
}

/// Numbers of domains.
#[derive(Default)]
struct FeedTotals {
    added: u64,
    changed: u64,
    same: u64,
    skipped: u64,
    faults: u64,
}

impl FeedTotals {
    fn add(&mut self, reply: &DomainFeedReply) {
        match reply {
            _ if !reply.skipped.is_empty() => self.skipped += 1,
            _ if reply.is_new => self.added += 1,
            _ if is_changed(reply) => self.changed += 1,
            _ => self.same += 1,
        }
    }

    fn summary(&self, dry_run: bool) -> String {
        let Self {
            added,
            changed,
            same,
            skipped,
            ..
        } = self;
        let numbers =
            format!("{added} new, {changed} changed, {same} unchanged, {skipped} skipped");
        if dry_run {
            format!("Domains: {numbers}. Nothing was changed (--dry-run).")
        } else {
            format!("Domains: {numbers}.")
        }
    }

    fn result(&self) -> Result<(), Failure> {
        if self.faults == 0 {
            return Ok(());
        }
        let what = format!(
            "the feed failed for {}",
            output::count(self.faults, "domain")
        );
        Err(
            Failure::new(what, "see above; the other domains are not affected")
                .fix("the next run tries again"),
        )
    }
}
