//! `holdfast cluster acme …`: one certificate for all nodes.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_admin_proto::{AcmeDirectory, AcmeNewKeyRequest, AcmeReply, AcmeSetRequest, Empty};
use serde_json::json;

use crate::cli::values::duration_ms;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const USE: &str = r#"Examples:
  holdfast cluster acme use --contact mailto:ops@holdfast.example --agree
  holdfast cluster acme use --contact mailto:ops@holdfast.example --agree --mx-name backup.example.net"#;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

const NEW_KEY: &str = r#"Example:
  holdfast cluster acme new-key --after 7d"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Acme {
    /// Order the certificate by ACME (RFC 8555), now, before it expires, and after each change of the nodes' names.
    /// Each name must resolve to a node with `acme.listen` on port 80. After an order has failed, the same command
    /// orders again at once
    #[command(after_help = USE)]
    Use {
        /// The authority's directory, an https:// URL. The default is Let's Encrypt
        #[arg(long, value_name = "URL", default_value = LETS_ENCRYPT)]
        directory: String,
        /// A contact for the authority, such as mailto:ops@example.org; can be repeated
        #[arg(long = "contact", value_name = "URL")]
        contacts: Vec<String>,
        /// A further name in MX records that resolves to nodes, such as that of an old backup MX; can be repeated.
        /// Without this option the names stay as they are, and `none` removes them
        #[arg(long = "mx-name", value_name = "HOST")]
        mx_names: Vec<String>,
        /// Agree to the authority's terms of service, for all orders
        #[arg(long, required = true)]
        agree: bool,
        /// PEM file with the only authorities to trust for the directory's own certificate [default: those
        /// that this machine trusts]
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
        /// Only check whether it is possible
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the certificate, its TLSA records, the next order, and why the last one failed
    Show,
    /// Schedule a new private key for the certificate, and print the TLSA records to publish until then. Without this,
    /// a renewed certificate keeps its key
    #[command(after_help = NEW_KEY)]
    NewKey {
        /// When the new key is used, at least 1d: as long as resolvers keep the old TLSA records
        #[arg(long, value_name = "TIME", value_parser = duration_ms, default_value = "7d")]
        after: u64,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Stop ordering, and delete the account and the certificate with its key
    Stop {
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(
    client: &mut Client,
    command: Acme,
    output: Output,
) -> Result<Exit, Failure> {
    match command {
        Acme::Use {
            directory,
            contacts,
            mx_names,
            agree: _,
            ca_file,
            dry_run,
        } => {
            let authorities = ca_file.as_deref().map(read_ca_file).transpose()?;
            let asked = AcmeSetRequest {
                directory: Some(AcmeDirectory {
                    url: directory.clone(),
                    contacts,
                    authorities: authorities.unwrap_or_default(),
                }),
                dry_run,
                mx_names,
            };
            client::answer("the orders were not changed", client.acme_set(asked)).await?;
            if output.is_json() {
                let done = json!({"directory": directory, "dry_run": dry_run});
                output.json("cluster-acme-use/v1", &done)?;
            } else if dry_run {
                output.line("The certificate would be ordered there. That server was not tested. Nothing was \
                    changed.")?;
            } else {
                output.line(format!(
                    "The cluster orders a certificate for the names of all nodes at {directory}."
                ))?;
                eprintln!(
                    "Each name must resolve to a node that answers on port 80: by acme.listen, or by \
                     holdfast-acme.socket. To see the progress: holdfast cluster acme show"
                );
            }
        }
        Acme::Show => show(client, output).await?,
        Acme::NewKey { after, dry_run } => new_key(client, after, dry_run, output).await?,
        Acme::Stop { dry_run } => {
            let asked = AcmeSetRequest {
                dry_run,
                ..AcmeSetRequest::default()
            };
            client::answer("the orders were not changed", client.acme_set(asked)).await?;
            if output.is_json() {
                output.json("cluster-acme-stop/v1", &json!({"dry_run": dry_run}))?;
            } else if dry_run {
                output.line("The cluster would stop ordering. Nothing was changed.")?;
            } else {
                output.line("The cluster has stopped ordering, and deleted the account and the certificate with its key.")?;
                eprintln!(
                    "Nodes without smtp.tls_cert and smtp.tls_key show self-signed certificates from now on. Senders \
                     that check certificates keep their mail."
                );
            }
        }
    }
    Ok(Exit::Done)
}

fn read_ca_file(file: &Path) -> Result<String, Failure> {
    let unfit = |why: String| {
        let why = format!("{}: {why}", file.display());
        Failure::new("nothing was changed", why)
            .fix("name a PEM file with the authority's certificates with --ca-file")
    };
    let text = fs::read_to_string(file).map_err(|error| unfit(error.to_string()))?;
    // Without a certificate, the node would trust all authorities of its machine.
    if !text.contains("-----BEGIN CERTIFICATE-----") {
        return Err(unfit("the file has no certificate".to_owned()));
    }
    Ok(text)
}

/// Schedules a new key, which comes into use `after_ms` from now.
async fn new_key(
    client: &mut Client,
    after_ms: u64,
    dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let asked = AcmeNewKeyRequest { after_ms, dry_run };
    let failed = "the certificate keeps its key";
    let next = client::answer(failed, client.acme_new_key(asked)).await?;
    let use_at = output::time(next.use_at_ms).unwrap_or_default();
    if output.is_json() {
        let done = json!({"use_at": use_at, "tlsa": next.tlsa, "dry_run": dry_run});
        return output.json("cluster-acme-new-key/v1", &done);
    }
    if dry_run {
        return output.line(format!(
            "The certificate would use a new key from {use_at}. Nothing was changed."
        ));
    }
    output.lines(&next.tlsa)?;
    eprintln!(
        "The certificate uses a new key from {use_at}. If you publish TLSA records, add these now, and keep the old \
         ones until then."
    );
    Ok(())
}

async fn show(client: &mut Client, output: Output) -> Result<(), Failure> {
    let failed = "the orders could not be read";
    let shown = client::answer(failed, client.acme_show(Empty {})).await?;
    if output.is_json() {
        let certificate = shown.certificate.as_ref().map(|certificate| {
            json!({
                "directory": certificate.directory,
                "names": certificate.names,
                "issued_at": output::rfc3339(certificate.issued_at_ms),
                "ends_at": output::rfc3339(certificate.ends_at_ms),
            })
        });
        let directory = shown.directory.as_ref();
        let value = json!({
            "directory": directory.map(|it| &it.url),
            "contacts": directory.map(|it| &it.contacts),
            "own_authorities": directory.is_some_and(|it| !it.authorities.is_empty()),
            "has_account": shown.has_account,
            "names": shown.names,
            "mx_names": shown.mx_names,
            "portal_names": shown.portal_names,
            "left_out": output::non_empty(&shown.left_out),
            "certificate": certificate,
            "tries": shown.tries,
            "tried_at": output::time(shown.tried_at_ms),
            "why": output::non_empty(&shown.why),
            "due_at": output::time(shown.due_at_ms),
            "tlsa": shown.tlsa,
            "next_key": shown.next_key.as_ref().map(|next| json!({
                "use_at": output::time(next.use_at_ms),
                "tlsa": next.tlsa,
            })),
        });
        return output.json("cluster-acme/v1", &value);
    }
    let Some(directory) = &shown.directory else {
        eprintln!("The cluster orders no certificate. To begin: holdfast cluster acme use --help");
        return Ok(());
    };
    let mut table = output::table(&["WHAT", "VALUE"], &[]);
    let mut row = |what: &str, value: String| {
        table.add_row(vec![what.to_owned(), value]);
    };
    row("directory", directory.url.clone());
    row("contacts", directory.contacts.join(", "));
    if !directory.authorities.is_empty() {
        row(
            "trusted",
            "only the authorities in the --ca-file".to_owned(),
        );
    }
    row("nodes' names", shown.names.join(", "));
    if !shown.mx_names.is_empty() {
        row("further MX names", shown.mx_names.join(", "));
    }
    if !shown.portal_names.is_empty() {
        row("portal's name", shown.portal_names.join(", "));
    }
    let at = |ms| output::time(ms).unwrap_or_default();
    match &shown.certificate {
        Some(certificate) => {
            row("certificate for", certificate.names.join(", "));
            row("ordered at", certificate.directory.clone());
            row("issued", at(certificate.issued_at_ms));
            row("ends", at(certificate.ends_at_ms));
        }
        None => row("certificate", "none yet".to_owned()),
    }
    row("next order", next_order_text(&shown));
    if let Some(next) = &shown.next_key {
        row("another key from", at(next.use_at_ms));
    }
    output.table(&table)?;
    let next_tlsa = shown.next_key.iter().flat_map(|next| &next.tlsa);
    for record in shown.tlsa.iter().chain(next_tlsa) {
        output.line(record)?;
    }
    explain_failures(&shown);
    Ok(())
}

fn explain_failures(shown: &AcmeReply) {
    if shown.why.is_empty() && shown.left_out.is_empty() {
        return;
    }
    let certified = shown.certificate.as_ref().map(|it| &it.names);
    let (kept, missing): (Vec<String>, Vec<String>) = shown
        .portal_names
        .iter()
        .chain(&shown.mx_names)
        .cloned()
        .partition(|name| certified.is_some_and(|it| it.contains(name)));
    if !shown.left_out.is_empty() {
        eprintln!(
            "{} was left out of the certificate: {}",
            missing.join(", "),
            shown.left_out
        );
    }
    if !shown.why.is_empty() {
        let at = output::time(shown.tried_at_ms).unwrap_or_default();
        eprintln!("The order at {at} failed: {}", shown.why);
        match certified {
            Some(_) => eprintln!("The old certificate stays in force."),
            None => eprintln!("Nodes without smtp.tls_cert show self-signed certificates."),
        }
        if !kept.is_empty() {
            eprintln!(
                "If {} fails, it is left out only in the certificate's last week, or when it is no longer in portal.url or --mx-name.",
                kept.join(", ")
            );
        }
    }
    eprintln!(
        "Fix the problem; the cluster then orders again by itself, or at once after `holdfast cluster acme use`."
    );
}

fn next_order_text(shown: &AcmeReply) -> String {
    let due = output::time(shown.due_at_ms);
    match (due, shown.tries, shown.why.is_empty()) {
        (None, ..) => "now".to_owned(),
        (Some(due), 0, _) => due,
        (Some(due), _, true) => format!("under way; if it fails, again at {due}"),
        (Some(due), tries, false) => format!(
            "{due}, after {}",
            output::count(tries.into(), "failed order")
        ),
    }
}
