//! `holdfast domain apply`: adds and changes domains, as a file says.

pub(crate) mod concurrent;
pub(crate) mod difference;
mod existing;
pub(crate) mod export;
mod feed;

use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_operations::domains::settings::flag_of;
use holdfast_operations::domains::state::quota::Limit;
use serde_json::{Value, json};

use super::file::entry::Entry;
use super::{file, recipients, shortened};
use crate::cli::Global;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, progress};
use concurrent::Concurrent;
use difference::{Allowed, Difference};
use existing::ExistingDomains;

/// The number of compared domains between two progress lines.
const PROGRESS_EVERY: usize = 10_000;

#[derive(Args, Debug)]
pub(crate) struct Apply {
    /// The file: TOML, a table with a header row (CSV or .xlsx), or one domain per line; - for standard input
    #[arg(required_unless_present = "feed")]
    file: Option<PathBuf>,
    /// Sync with a mail server's export instead: each of its domains on a line of its own, and their addresses; - for
    /// standard input. Prints only changes and faults
    #[arg(long, value_name = "FILE", requires = "primary", conflicts_with_all = ["file", "only_these", "expire_now"])]
    feed: Option<PathBuf>,
    /// The primary of each new domain that has none in the file: HOST:PORT, or `mx`. With --feed, the server that the
    /// feed is from
    #[arg(long, value_name = "SERVER")]
    primary: Option<String>,
    /// With --feed, the plan of each new domain
    #[arg(long, value_name = "NAME", requires = "feed", conflicts_with = "file")]
    plan: Option<String>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Also list the domains that are not in the file. They are left unchanged
    #[arg(long)]
    only_these: bool,
    /// A shorter queue lifetime applies to the queued mail of the file's domains now, without the one-day grace period
    #[arg(long)]
    expire_now: bool,
    /// Stop accepting mail for the names that the file's lists lose or have lost. Not for a scheduled run: a failed export
    /// would lose mail
    #[arg(long)]
    confirm_removal: bool,
    /// Confirm a new lifetime below one hour
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(global: &Global, asked: &Apply, output: Output) -> Result<(), Failure> {
    match (&asked.feed, &asked.file) {
        (Some(file), _) => feed::run(global, file, asked, output).await,
        (None, file) => {
            apply_file(
                global,
                file.as_deref().unwrap_or(Path::new("-")),
                asked,
                output,
            )
            .await
        }
    }
}

async fn apply_file(
    global: &Global,
    file: &Path,
    asked: &Apply,
    output: Output,
) -> Result<(), Failure> {
    let mut entries = read(file)?;
    let client = client::connect(global).await?;
    let mut known = ExistingDomains::ask(&client, |_| true).await?;
    for entry in &mut entries {
        let warning = Limit::Quota.warning(entry.settings.quota_bytes);
        output.warn(warning.map(|text| format!("{}: {text}", entry.name.to_unicode())));
        if entry.primary.is_none() && !known.contains(&entry.name) {
            entry.primary = asked.primary.as_deref().map(str::to_lowercase);
        }
    }
    // Check all domains before changing any, so that a mistake in the file changes nothing.
    let allowed = Allowed {
        expire_now: asked.expire_now,
        confirm_removal: asked.confirm_removal,
        short_lifetime: asked.yes,
    };
    let differences = compare(&client, entries, &mut known, allowed).await?;
    let mut done = Concurrent::new(differences.into_iter().map(|difference| {
        let client = client.clone();
        let dry_run = asked.dry_run;
        async move {
            if dry_run {
                Ok(difference)
            } else {
                difference.apply(client).await
            }
        }
    }));
    let mut counts = Counts::default();
    let mut result = Ok(());
    while let Some(difference) = done.next().await {
        match difference {
            Ok(difference) => {
                print_difference(&difference, asked.dry_run, output)?;
                counts.add(&difference);
            }
            Err(failure) => result = result.and(Err(failure)),
        }
    }
    result.map_err(|failure: Failure| failure.because(vec![counts.before_a_failure()]))?;
    if asked.only_these {
        print_others(&known, output)?;
    }
    if !output.is_json() {
        output.line(counts.summary(asked.dry_run))?;
        for line in counts.warnings() {
            output.line(line)?;
        }
    }
    Ok(())
}

fn read(file: &Path) -> Result<Vec<Entry>, Failure> {
    let failed = "nothing was changed";
    let name = file.display();
    let bytes = recipients::bytes_of(file).map_err(|error| {
        Failure::new(failed, format!("{name}: {error}"))
            .fix("name a file with the domains, or - for standard input")
    })?;
    let file::Read {
        mut entries,
        own_columns,
    } = file::read_all(&bytes).map_err(|why| {
        Failure::new(failed, format!("{name}: {why}"))
            .exit(Exit::Usage)
            .fix("correct the file; `holdfast domain apply --help` has an example")
    })?;
    if !own_columns.is_empty() {
        eprintln!(
            "These columns are not settings, and are ignored: {}.",
            output::plain(&own_columns.join(", "))
        );
    }
    // Relative paths in the file begin at the file's own folder.
    let folder = file.parent().unwrap_or(Path::new(""));
    for entry in &mut entries {
        for named in [&mut entry.listed_file, &mut entry.route.secret_file] {
            *named = named.take().map(|file| folder.join(file));
        }
    }
    Ok(entries)
}

/// Compares each entry with its domain, and takes that domain out of `known`.
async fn compare(
    client: &Client,
    entries: Vec<Entry>,
    known: &mut ExistingDomains,
    allowed: Allowed,
) -> Result<Vec<Difference>, Failure> {
    let all = entries.len();
    let mut compared = Concurrent::new(entries.into_iter().map(|entry| {
        let shown = known.remove(&entry.name);
        let client = client.clone();
        async move { Difference::between(client, entry, shown?, allowed).await }
    }));
    let mut differences = Vec::with_capacity(all);
    while let Some(difference) = compared.next().await {
        differences.push(difference?);
        if differences.len().is_multiple_of(PROGRESS_EVERY) {
            progress::on_stderr(&format!("compared: {} of {all} domains", differences.len()));
        }
    }
    Ok(differences)
}

/// Prints the changes of a domain. In text, an unchanged domain appears only if its list has lost names.
fn print_difference(difference: &Difference, dry_run: bool, output: Output) -> Result<(), Failure> {
    let Difference {
        name,
        is_new,
        changes,
        ..
    } = difference;
    if output.is_json() {
        let changes: serde_json::Map<String, Value> = changes
            .iter()
            .map(|change| {
                let value = json!({"before": change.before, "after": change.after});
                (change.key.clone(), value)
            })
            .collect();
        let value = json!({
            "name": name.as_str(),
            "changed": !changes.is_empty(),
            "new": is_new,
            "changes": changes,
            "dry_run": dry_run,
            "in_file": true,
            "shortened": shortened::as_json(difference.shortened.as_ref().map(|(mail, _)| mail)),
            "lost_names": difference.loss.lost,
            "consequences": difference.consequences,
        });
        return output.json("domain-apply/v1", &value);
    }
    if changes.is_empty() && difference.loss.lost == 0 {
        return Ok(());
    }
    let done = match (is_new, dry_run) {
        _ if changes.is_empty() => "is as in the file",
        (true, false) => "added",
        (false, false) => "changed",
        (true, true) => "would be added",
        (false, true) => "would be changed",
    };
    output.line(format!("{} {done}:", name.to_unicode()))?;
    for change in changes {
        let key = flag_of(&change.key);
        let after = output::plain(&change.after);
        output.line(match &change.before {
            Some(before) => format!("  {key}: {} -> {after}", output::plain(before)),
            None => format!("  {key}: {after}"),
        })?;
    }
    let name = name.to_unicode();
    let is_to_come = dry_run && !changes.is_empty();
    let mut lines = recipients::loss_lines(&name, &difference.loss, is_to_come);
    lines.extend_from_slice(&difference.consequences);
    if let Some((mail, undo)) = &difference.shortened {
        lines.extend(shortened::lines(
            mail,
            &format!("domain set {name}"),
            undo,
            !dry_run,
        ));
    }
    for line in lines {
        output.line(format!("  {line}"))?;
    }
    Ok(())
}

fn print_others(others: &ExistingDomains, output: Output) -> Result<(), Failure> {
    for name in others.names() {
        let value = json!({"name": name.as_str(), "changed": false, "in_file": false});
        let text = format!(
            "{} is not in the file, and stays as it is.",
            name.to_unicode()
        );
        output.result("domain-apply/v1", &value, &text)?;
    }
    Ok(())
}

/// The numbers of domains for the summary.
#[derive(Default)]
struct Counts {
    added: u64,
    changed: u64,
    same: u64,
    /// Domains whose queued mail gets a shorter lifetime.
    shortened: u64,
    shortened_messages: u64,
    with_lost_names: u64,
}

impl Counts {
    fn add(&mut self, difference: &Difference) {
        match (difference.changes.is_empty(), difference.is_new) {
            (true, _) => self.same += 1,
            (false, true) => self.added += 1,
            (false, false) => self.changed += 1,
        }
        if let Some((mail, _)) = &difference.shortened {
            self.shortened += 1;
            self.shortened_messages += mail.messages;
        }
        self.with_lost_names += u64::from(difference.loss.lost > 0);
    }

    /// Repeats the changes that can expire or reject mail, which are easy to overlook in a long output.
    fn warnings(&self) -> impl Iterator<Item = String> {
        let shortened = format!(
            "A shorter queue lifetime affects {} of {}. If that is a mistake, correct the file and apply it.",
            output::count(self.shortened_messages, "queued message"),
            output::count(self.shortened, "domain")
        );
        let lost = format!(
            "Lost names stay accepted for {}. If an export has failed, repeat it and apply the file again.",
            output::count(self.with_lost_names, "domain")
        );
        let all = [(self.shortened, shortened), (self.with_lost_names, lost)];
        all.into_iter()
            .filter_map(|(domains, line)| (domains > 0).then_some(line))
    }

    fn before_a_failure(&self) -> String {
        let done = output::count(self.added + self.changed, "domain");
        format!("{done} changed before that stay changed, and the same command resumes from there")
    }

    fn summary(&self, dry_run: bool) -> String {
        let [added, changed, same] =
            [self.added, self.changed, self.same].map(|number| output::count(number, "domain"));
        match (self.added + self.changed, dry_run) {
            (0, _) => format!("Nothing to change: {same} as in the file."),
            (_, true) => format!(
                "Nothing was changed (--dry-run). It would add {added}, change {changed} and leave {same} as before."
            ),
            (_, false) => format!("Added {added}, changed {changed}, left {same} as before."),
        }
    }
}
