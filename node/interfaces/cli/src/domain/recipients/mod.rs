//! `holdfast domain recipients`: prints the list of a domain's recipients, or changes it.
//!
//! If one change removes most names of a list, the cluster suspects a failed export. It goes on accepting mail for
//! these *lost names* until a person confirms their removal.

pub(crate) mod source;
pub(crate) mod verify_cache;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_admin_proto::{Recipients as Page, RecipientsSetReply, RecipientsSetRequest};
use holdfast_mail::Domain;
use holdfast_operations::domains::recipients::{loss_sentence, new_rule_sentence};
use holdfast_recipient_files::{self as files, Difference, FILE_BYTES_MAX, LeftOut, RecipientFile};
use serde_json::{Value, json};
use tonic::{Response, Status, Streaming};

use crate::client::{self, Client, by_name};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

/// The most names that a sentence lists.
const SHOWN_MAX: usize = 8;

#[derive(Args, Debug)]
pub(crate) struct Recipients {
    /// The domain
    pub(crate) name: String,
    /// Names or addresses; `*` for everyone
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    add: Vec<String>,
    /// Names or addresses to remove from the list
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    remove: Vec<String>,
    /// Add the domain's addresses from a file: an export of Microsoft 365 or Google, a spreadsheet (.xlsx or CSV),
    /// cPanel's files, a map of Postfix, aliases, LDIF, or one name per line; - for standard input
    #[arg(long, value_name = "FILE")]
    import: Option<PathBuf>,
    /// Clear the list before anything is added
    #[arg(long)]
    clear: bool,
    /// Stop accepting mail for the names that the list loses or has lost. Without this, a list that loses most of its
    /// names at once keeps accepting them
    #[arg(long)]
    confirm_removal: bool,
    /// List the lost names: those that went when the list lost most of its names at once, and are still accepted
    #[arg(long, conflicts_with_all = ["add", "remove", "import", "clear", "confirm_removal"])]
    lost: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(
    client: &mut Client,
    asked: Recipients,
    output: Output,
) -> Result<(), Failure> {
    let changes =
        !asked.add.is_empty() || !asked.remove.is_empty() || asked.import.is_some() || asked.clear;
    if changes || asked.confirm_removal {
        change(client, asked, changes, output).await
    } else {
        print(client, &asked, output).await
    }
}

async fn print(client: &mut Client, asked: &Recipients, output: Output) -> Result<(), Failure> {
    let domain = &asked.name;
    let failed = "the recipients could not be listed";
    let (names, lost) = if asked.lost {
        let names = all_names(client.recipients_lost(by_name(domain)).await, failed).await?;
        let lost = names.len() as u64;
        (names, lost)
    } else {
        let names = listed(client, domain, failed).await?;
        let shown = client::answer(failed, client.domain_get(by_name(domain))).await?;
        (names, shown.lost_names)
    };
    for name in &names {
        output.result("recipient/v1", &json!({"name": name}), name)?;
    }
    if lost > 0 {
        let [see, confirm] = about_lost_names(domain);
        eprintln!("{}", loss_sentence(lost));
        if !asked.lost {
            eprintln!("{see}");
        }
        eprintln!("{confirm}");
    } else if names.is_empty() && !output.is_json() {
        if asked.lost {
            eprintln!("The list has no lost names.");
        } else {
            eprintln!(
                "The list is empty. Add to it: holdfast domain recipients {domain} --add NAME,NAME"
            );
        }
    }
    Ok(())
}

/// Advice with the commands that list the lost names and confirm their removal.
pub(crate) fn about_lost_names(domain: &str) -> [String; 2] {
    [
        format!(
            "To see the lost names: holdfast domain recipients {domain} --lost. To bring them back, import the whole list again."
        ),
        format!("To reject their mail: holdfast domain recipients {domain} --confirm-removal"),
    ]
}

/// What a change means for lost names. Empty: there are none.
pub(crate) fn loss_lines(domain: &str, changed: &RecipientsSetReply, dry_run: bool) -> Vec<String> {
    let lost = |names| output::count(names, "lost name");
    match (changed.lost, changed.confirmed, dry_run) {
        (0, 0, _) => Vec::new(),
        (0, names, true) => vec![format!(
            "The removal of {} would be confirmed.",
            lost(names)
        )],
        (0, names, false) => vec![format!("The removal of {} is confirmed.", lost(names))],
        (names, _, true) => vec![format!(
            "The list would have lost most of its names, as after a failed export. Without --confirm-removal, mail \
             for {} would stay accepted.",
            lost(names)
        )],
        (names, _, false) => [&[loss_sentence(names)][..], &about_lost_names(domain)].concat(),
    }
}

/// Changes a list, or asks what the change would do.
pub(crate) async fn set(
    client: &mut Client,
    request: RecipientsSetRequest,
    dry_run: bool,
    failed: &str,
) -> Result<RecipientsSetReply, Failure> {
    if dry_run {
        client::answer(failed, client.recipients_preview(request)).await
    } else {
        client::answer(failed, client.recipients_set(request)).await
    }
}

/// The names on a domain's list.
pub(crate) async fn listed(
    client: &mut Client,
    domain: &str,
    failed: &str,
) -> Result<Vec<String>, Failure> {
    all_names(client.recipients_list(by_name(domain)).await, failed).await
}

async fn all_names(
    pages: Result<Response<Streaming<Page>>, Status>,
    failed: &str,
) -> Result<Vec<String>, Failure> {
    let mut pages = client::untimed(failed, pages)?;
    let mut names = Vec::new();
    while let Some(page) = client::next(failed, &mut pages).await? {
        names.extend(page.names);
    }
    Ok(names)
}

/// Changes the list. Without `names_change`, it only confirms the removal of lost names.
async fn change(
    client: &mut Client,
    asked: Recipients,
    names_change: bool,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the recipients of {} were not changed", asked.name);
    let trimmed = |names: Vec<String>| -> Vec<String> {
        names.iter().map(|name| name.trim().to_owned()).collect()
    };
    let (mut add, remove) = (trimmed(asked.add), trimmed(asked.remove));
    let mut left_out = LeftOut::default();
    if let Some(file) = &asked.import {
        let found = read(file, &asked.name, &failed)?;
        let names = found.names.into_iter();
        add.extend(names.map(|name| unambiguous(name, &asked.name)));
        left_out = found.left_out;
    }
    let mut difference = None;
    if asked.import.is_some() || asked.dry_run && names_change {
        let listed = listed(client, &asked.name, &failed).await?;
        let listed: BTreeSet<String> = listed.into_iter().collect();
        let after = Difference::between(
            &listed,
            &local_parts(&add),
            &local_parts(&remove),
            asked.clear,
        );
        if !output.is_json() {
            for sentence in left_out.sentences() {
                output.line(format!("Left out: {sentence}."))?;
            }
            output.line(preview(&after))?;
        }
        difference = Some(after);
    }
    let (added, removed) = (add.len() as u64, remove.len() as u64);
    let request = RecipientsSetRequest {
        domain: asked.name.clone(),
        add,
        remove,
        clear: asked.clear,
        confirm_removal: asked.confirm_removal,
    };
    let changed = set(client, request, asked.dry_run, &failed).await?;
    // The changes of an import were printed above.
    let is_import = difference.is_some();
    if output.is_json() {
        let mut value = json!({
            "domain": asked.name,
            "added": added,
            "removed": removed,
            "cleared": asked.clear,
            "lost_names": changed.lost,
            "confirmed": changed.confirmed,
            "dry_run": asked.dry_run,
        });
        if let Some(difference) = difference {
            value["new"] = json!(difference.added.len());
            value["gone"] = json!(difference.removed.len());
            value["kept"] = json!(difference.kept);
            value["left_out"] = left_out_as_json(&left_out);
        }
        return output.json("recipients/v1", &value);
    }
    let mut lines = loss_lines(&asked.name, &changed, asked.dry_run);
    if !names_change && lines.is_empty() {
        lines.push("The list has no lost names.".to_owned());
    }
    lines.extend(
        changed
            .now_in_force
            .map(new_rule_sentence)
            .map(str::to_owned),
    );
    if asked.dry_run {
        lines.push("Nothing was changed (--dry-run).".to_owned());
    } else if names_change && is_import {
        lines.insert(0, "The list is changed.".to_owned());
    } else if names_change {
        // Names may have been on the list, or missing, before. Only the result is certain.
        let emptied = match (asked.clear, added) {
            (false, _) => "",
            (true, 0) => "The list was emptied. ",
            (true, _) => "The list was emptied first. ",
        };
        let done = format!(
            "{emptied}The recipient list of {} is updated: {} listed, {} unlisted.",
            asked.name,
            output::count(added, "name"),
            output::count(removed, "name"),
        );
        lines.insert(0, done);
    }
    output.lines(&lines)?;
    if added > 0 && !asked.dry_run {
        warn_about_list(client, &asked.name).await;
    }
    Ok(())
}

/// Warns if the list has no effect.
async fn warn_about_list(client: &mut Client, domain: &str) {
    // The change has succeeded, so an error here costs only the warning.
    let Ok(shown) = client.domain_get(by_name(domain)).await else {
        return;
    };
    let policy = shown.into_inner().policy.unwrap_or_default();
    if !policy.listed_only() && !policy.verify() {
        eprintln!(
            "The list has no effect yet: mail for any recipient is accepted. To accept mail only for those \
             listed: holdfast domain set {domain} --recipients listed"
        );
    }
}

/// Reads a file, or standard input for `-`. It stops one byte above the size limit, so that the parser reports that.
pub(crate) fn bytes_of(file: &Path) -> io::Result<Vec<u8>> {
    let limit = FILE_BYTES_MAX as u64 + 1;
    let mut bytes = Vec::new();
    if file.as_os_str() == "-" {
        io::stdin().lock().take(limit).read_to_end(&mut bytes)?
    } else {
        File::open(file)?.take(limit).read_to_end(&mut bytes)?
    };
    Ok(bytes)
}

/// The recipients of a domain that a file names.
pub(crate) fn read(file: &Path, domain: &str, failed: &str) -> Result<RecipientFile, Failure> {
    let bytes = bytes_of(file).map_err(|error| {
        Failure::new(failed, format!("{}: {error}", file.display()))
            .fix("name a file that has the recipients, or - for standard input")
    })?;
    let domain = Domain::parse(domain)
        .map_err(|error| Failure::new(failed, format!("{domain}: {error}")).exit(Exit::Usage))?;
    files::read(&bytes, &domain).map_err(|why| {
        Failure::new(failed, format!("{}: {why}", file.display()))
            .exit(Exit::Refused)
            .fix(format!(
                "name a file with addresses of {domain}, or with one name per line; to empty the list, use --clear \
                 alone"
            ))
    })
}

/// The local parts in lower case, as the list stores them. The node refuses invalid names later.
fn local_parts(names: &[String]) -> BTreeSet<String> {
    let local = |name: &String| {
        name.rsplit_once('@')
            .map_or(name.as_str(), |(local, _)| local)
            .to_lowercase()
    };
    names.iter().map(local).collect()
}

/// Adds the domain to a quoted local part with an `@`, which a node would otherwise take for a whole address.
pub(crate) fn unambiguous(local: String, domain: &str) -> String {
    if local.contains('@') {
        format!("{local}@{domain}")
    } else {
        local
    }
}

/// `2 names are new (ann, bob), 1 name is removed (joe), 7 names stay.`
fn preview(difference: &Difference) -> String {
    let part = |names: &[String], one: &str, more: &str| {
        let verb = if names.len() == 1 { one } else { more };
        let mut text = format!("{} {verb}", output::count(names.len() as u64, "name"));
        if !names.is_empty() {
            text.push_str(&format!(" ({})", some(names)));
        }
        text
    };
    format!(
        "{}, {}, {} {}.",
        part(&difference.added, "is new", "are new"),
        part(&difference.removed, "is removed", "are removed"),
        output::count(difference.kept as u64, "name"),
        if difference.kept == 1 {
            "stays"
        } else {
            "stay"
        },
    )
}

/// Lists the first names, and counts the rest: `ann, bob and 7 more`.
pub(crate) fn some(names: &[String]) -> String {
    first_of(names, names.len() as u64)
}

/// Like [`some`], if `names` are only the first of `all` names.
pub(crate) fn first_of(names: &[String], all: u64) -> String {
    let shown = names.iter().take(SHOWN_MAX).map(String::as_str);
    let shown = shown.collect::<Vec<_>>().join(", ");
    match all.saturating_sub(SHOWN_MAX as u64) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn left_out_as_json(left_out: &LeftOut) -> Value {
    let reasons = left_out.iter();
    reasons
        .map(
            |(why, lines)| json!({"why": why.word(), "lines": lines.numbers, "first": lines.first}),
        )
        .collect()
}
