//! `holdfast cluster recover …`: a new cluster from the data of a surviving node.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use clap::Subcommand;
use holdfast_cluster::Options;
use holdfast_cluster::recovery::offline::{self, Merged, Purpose, Restored, Stopped};
use holdfast_reports::hex;
use serde_json::{Value, json};

use crate::cli::Global;
use crate::failure::{Exit, Failure};
use crate::node::stopped::{Data, not_done, with_suffix};
use crate::output::{self, Output};

const INSPECT: &str = r#"Example, as root, with the node stopped:
  holdfast cluster recover inspect --config /etc/holdfast/holdfast.toml"#;

const START: &str = r#"Examples, as root, with the node stopped:
  holdfast cluster recover start --with n3.backup --dry-run --config /etc/holdfast/holdfast.toml
  holdfast cluster recover start --with n3.backup --config /etc/holdfast/holdfast.toml"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Recover {
    /// Show the last log entry of a stopped node, and how much mail it has
    #[command(after_help = INSPECT)]
    Inspect,
    /// Create a new cluster from the data of a stopped node, with this node as the only member. The old data
    /// stays beside the new. Nodes of the old cluster cannot join with their data
    #[command(after_help = START)]
    Start {
        /// A backup from another surviving node, written by `snapshot save --stopped`; can be repeated
        #[arg(long, value_name = "BACKUP")]
        with: Vec<PathBuf>,
        /// Only show what would be kept
        #[arg(long)]
        dry_run: bool,
        /// Deliver the mail at once; mail that the lost nodes delivered is delivered twice
        #[arg(long)]
        deliver: bool,
    },
}

pub(crate) async fn run(
    global: &Global,
    command: Recover,
    output: Output,
) -> Result<Exit, Failure> {
    let failed = match command {
        Recover::Inspect => "the node's data was not read",
        Recover::Start { .. } => "no cluster was created",
    };
    let data = Data::open(global, failed)?;
    match command {
        Recover::Inspect => {
            let looked = data
                .read(failed)
                .and_then(|stopped| inspect(&stopped, failed, output));
            data.restore_owner(looked)?;
        }
        Recover::Start {
            with,
            dry_run: true,
            deliver,
        } => {
            let merged = data.read(failed).and_then(|stopped| {
                let merged = stopped
                    .purpose()
                    .and_then(|purpose| Ok((purpose, stopped.merge(&with, deliver)?)));
                merged.map_err(|error| not_done(failed, &error))
            });
            let (purpose, merged) = data.restore_owner(merged)?;
            if purpose == Purpose::Recovery {
                let checked = merged.refuse_twin(&data.options()).await;
                checked.map_err(|error| not_done(failed, &error))?;
            }
            if output.is_json() {
                let mut value = merged_json(&merged);
                value["dry_run"] = true.into();
                output.json("recover/v1", &value)?;
            } else {
                show_merged(&merged, &missing(&merged), output)?;
                show_notifications(&merged, output)?;
                output.line("Nothing was changed.")?;
            }
            if let Err(refused) = data.check_renamable("without --dry-run, the command refuses") {
                eprintln!("{refused}");
            }
        }
        Recover::Start {
            with,
            dry_run: false,
            deliver,
        } => {
            let begun = replace_data(&data, &with, deliver, failed).await;
            let (restored, kept) = data.restore_owner(begun)?;
            eprintln!(
                "The old data is in {}. Keep it until the new cluster works.",
                kept.display()
            );
            report(&restored, &missing(&restored.merged), deliver, output)?;
        }
    }
    Ok(Exit::Done)
}

fn inspect(stopped: &Stopped, failed: &str, output: Output) -> Result<(), Failure> {
    let stored = stopped.stored().map_err(|error| not_done(failed, &error))?;
    let head = &stopped.head;
    if output.is_json() {
        let value = json!({
            "cluster_id": hex(&head.cluster_id),
            "node": head.node,
            "node_id": stopped.identity.node_id.0,
            "term": head.term,
            "last_entry": head.index,
            "committed_entry": head.applied,
            "held_messages": stored.messages,
            "held_bytes": stored.bytes,
        });
        return output.json("recover-inspect/v1", &value);
    }
    output.line(format!(
        "{}: the log goes to entry {} (term {}); {}, {}.",
        head.node,
        head.index,
        head.term,
        output::count(stored.messages, "message"),
        output::bytes(stored.bytes)
    ))?;
    eprintln!(
        "Use the node with the highest term. If several have it, use the one with the last entry."
    );
    Ok(())
}

/// Replaces the node's data by the data of a new cluster. Returns the directory that has the old data now.
async fn replace_data(
    data: &Data,
    with: &[PathBuf],
    deliver: bool,
    failed: &str,
) -> Result<(Restored, PathBuf), Failure> {
    data.check_renamable(failed)?;
    let kept = with_suffix(&data.dir, ".before-recovery");
    let file = with_suffix(&data.dir, ".recovery-copy");
    let fresh = with_suffix(&data.dir, ".recovering");
    for path in [&kept, &file, &fresh] {
        if path.exists() {
            let why = format!("{} exists; nothing was changed", path.display());
            return Err(Failure::new(failed, why)
                .exit(Exit::Refused)
                .fix("an earlier recovery left it there: inspect it, and move it away"));
        }
    }
    let stopped = data.read(failed)?;
    let purpose = stopped
        .purpose()
        .map_err(|error| not_done(failed, &error))?;
    stopped
        .save(&file)
        .map_err(|error| not_done(failed, &error))?;
    drop(stopped);
    let options = Options {
        data_dir: fresh.clone(),
        ..data.options()
    };
    fs::DirBuilder::new()
        .mode(0o700)
        .create(&fresh)
        .map_err(|error| {
            let _left = fs::remove_file(&file);
            Failure::new(failed, format!("{}: {error}", fresh.display()))
        })?;
    // After an error it is safe to delete the copy and the new directory: the node's own data is unchanged.
    let undo = || (fs::remove_file(&file), fs::remove_dir_all(&fresh));
    let restored = offline::restore(&options, &file, with, deliver, purpose).await;
    let restored = restored.map_err(|error| {
        let _left = undo();
        not_done(failed, &error)
    })?;
    // Change the owner before the renames, so that the node's user can use whatever a crash leaves.
    for dir in [&fresh, &data.dir] {
        let given = data.owner.chown_tree(dir);
        given.map_err(|error| data.chown_failure(dir, &error))?;
    }
    // The new data is complete. A crash between the two renames leaves both directories.
    fs::rename(&data.dir, &kept).map_err(|error| {
        let _left = undo();
        Failure::new(failed, format!("{}: {error}", data.dir.display()))
    })?;
    fs::rename(&fresh, &data.dir).map_err(|error| {
        Failure::new("the new data is not in its place yet", error).fix(format!(
            "mv {} {}; the old data is in {}",
            fresh.display(),
            data.dir.display(),
            kept.display()
        ))
    })?;
    fs::remove_file(&file).map_err(|error| {
        Failure::new("the temporary copy was not removed", error)
            .fix(format!("rm {}", file.display()))
    })?;
    Ok((restored, kept))
}

pub(crate) fn report(
    restored: &Restored,
    missing: &str,
    deliver: bool,
    output: Output,
) -> Result<(), Failure> {
    let merged = &restored.merged;
    let is_rehearsal = restored.purpose == Purpose::Rehearsal;
    if output.is_json() {
        let mut value = merged_json(merged);
        value["cluster_id"] = hex(&restored.cluster_id).into();
        value["node_id"] = restored.node.0.into();
        value["bodies"] = restored.bodies.into();
        value["rehearsal"] = is_rehearsal.into();
        return output.json("restore/v1", &value);
    }
    show_merged(merged, missing, output)?;
    // On a new machine no socket is enabled yet, and the node cannot open port 25 by itself.
    let verb = if is_rehearsal {
        "start"
    } else {
        "enable --now"
    };
    output.line(format!(
        "New cluster {}, with this node as its only member. To start it: systemctl {verb} holdfast-smtp.socket \
         holdfast.service",
        hex(&restored.cluster_id)
    ))?;
    if is_rehearsal {
        return output.line(
            "This is a rehearsal: the cluster opens all data, but accepts no mail, sends and fetches nothing, and lets \
             nothing expire. To end it, stop the node and delete its data directory.",
        );
    }
    show_notifications(merged, output)?;
    if merged.sorted.put_on_hold > 0 && !deliver {
        output.line(format!(
            "{} on hold, because the old cluster may have delivered this mail. To list them: holdfast mail list --on-hold. To \
             deliver them: holdfast mail release --reply restored --yes",
            output::count(merged.sorted.put_on_hold, "message")
        ))?;
    }
    output.line(
        "The new cluster knows no nodes, operator identities and operator tokens of the old one. Accounts and their \
         tokens are as in its data. To add nodes: holdfast cluster invite",
    )?;
    if restored.keeps_certificate {
        output.line(
            "The ordered certificate stays, with its key. To compare it with the TLSA records: holdfast doctor --cluster",
        )?;
    }
    output.line("Keep the other nodes of the old cluster from starting: they would deliver the same mail again.")?;
    output.line(
        "For a day, no customer is told to change the zone. If the nodes are back sooner: holdfast cluster nodes-back",
    )
}

fn show_notifications(merged: &Merged, output: Output) -> Result<(), Failure> {
    if merged.sorted.notifications > 0 {
        output.line(format!(
            "When the node starts, it sends {} about failed or late mail, perhaps a second time.",
            output::count(merged.sorted.notifications, "DSN")
        ))?;
    }
    Ok(())
}

/// Says what is kept, and what may be missing.
fn show_merged(merged: &Merged, missing: &str, output: Output) -> Result<(), Failure> {
    let head = &merged.head;
    output.line(format!(
        "Kept: all data of {} up to entry {} (term {}); {}, {}.",
        output::plain(&head.node),
        head.index,
        head.term,
        output::count(merged.stored.messages, "message"),
        output::bytes(merged.stored.bytes)
    ))?;
    if merged.foreign_bodies > 0 || merged.taken.taken > 0 {
        output.line(format!(
            "Added from the other copies: the content of {}; {} of them unknown to this node before.",
            output::count(merged.foreign_bodies, "message"),
            merged.taken.taken
        ))?;
    }
    if merged.taken.in_doubt > 0 {
        output.line(format!(
            "In doubt, and on hold: {} from the other copies, so old that the cluster may have delivered them. If a disk was \
             rolled back, it may never have had them. To deliver them: holdfast mail release --reply older-copy --yes",
output::count(merged.taken.in_doubt, "message")))?;
    }
    for domain in &merged.domains_taken {
        output.line(format!("Added from the other copies: the domain {domain}, without its accounts, inboxes and notices."))?;
    }
    if merged.taken.refused > 0 {
        output.line(format!(
            "Not added: {} from the other copies, of domains that were removed or erased.",
            output::count(merged.taken.refused, "message")
        ))?;
    }
    for envelope in &merged.sorted.without_content {
        let to: Vec<String> = envelope
            .recipients
            .iter()
            .map(|recipient| recipient.address.to_string())
            .collect();
        output.line(output::plain(&format!(
            "Lost: the content of {} from {} to {}. Notify the sender.",
            envelope.id,
            envelope.reverse_path,
            to.join(", ")
        )))?;
    }
    output.line(missing)
}

/// What the data of stopped nodes may lack. This does not hold for a backup, because its cluster has gone on.
fn missing(merged: &Merged) -> String {
    let absent = merged.absent.join(", ");
    match (merged.is_majority, absent.is_empty()) {
        (true, true) => "Missing: nothing that the cluster had agreed on.".to_owned(),
        (true, false) => format!(
            "Missing: nothing that the cluster had agreed on, because this data is from a majority of the nodes. Do you \
             need a new cluster? A majority works again when its nodes are started, unless they wait for a conversion. \
             There is no data from {absent}."
        ),
        (false, true) => "May be missing: what the cluster agreed on after this entry. It is not known whether a \
                          majority had more."
            .to_owned(),
        (false, false) => format!("May be missing: what only {absent} had agreed on after this entry."),
    }
}

fn merged_json(merged: &Merged) -> Value {
    let missing = merged.sorted.without_content.iter().map(|envelope| {
        let to = envelope.recipients.iter();
        json!({
            "id": envelope.id.to_string(),
            "from": envelope.reverse_path.to_string(),
            "to": to.map(|it| it.address.to_string()).collect::<Vec<_>>(),
        })
    });
    json!({
        "from_node": merged.head.node,
        "from_entry": merged.head.index,
        "from_term": merged.head.term,
        "held_messages": merged.stored.messages,
        "held_bytes": merged.stored.bytes,
        "foreign_bodies": merged.foreign_bodies,
        "taken": merged.taken.taken,
        "taken_in_doubt": merged.taken.in_doubt,
        "domains_taken": merged.domains_taken.iter().map(|it| it.as_str()).collect::<Vec<_>>(),
        "not_taken": merged.taken.refused,
        "set_aside": merged.sorted.put_on_hold,
        "notifications": merged.sorted.notifications,
        "missing_content": missing.collect::<Vec<_>>(),
        "nodes_unheard": merged.absent,
        "is_majority": merged.is_majority,
    })
}
