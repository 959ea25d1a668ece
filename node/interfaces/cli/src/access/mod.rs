//! `holdfast access …`: operators who use nodes from other machines.

pub(crate) mod audit;
mod token;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_admin_proto::{Empty, GrantRequest, RevokeRequest};
use holdfast_net::authority;
use holdfast_net::operator_identity::OperatorIdentity;
use serde_json::json;

use crate::cli::{Global, values};
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const GRANT: &str = r#"Examples:
  holdfast access grant ann --role operator --out ann.pem
  holdfast --node fra1.holdfast.example:8443 --identity ann.pem status   # what ann runs"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// Let a person use nodes from another machine (through admin.listen), and write an identity file for them. If the
    /// name has access already, the new file replaces the old one
    #[command(after_help = GRANT)]
    Grant {
        /// Lower-case letters, digits and hyphens
        name: String,
        /// viewer: read only; operator: also manage domains, mail and maintenance; admin: also manage members
        /// and access
        #[arg(long, value_parser = ["viewer", "operator", "admin"])]
        role: String,
        /// The identity file to write, which must not exist yet; - for standard output
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// How long the file is valid, a year at most
        #[arg(long = "valid", value_name = "TIME", default_value = "90d", value_parser = values::duration_ms)]
        valid_ms: u64,
    },
    /// Show who has access
    List,
    /// Revoke a person's access, immediately and on every node
    Revoke {
        /// Name in `access list`
        name: String,
        /// Only show what would happen
        #[arg(long)]
        dry_run: bool,
    },
    /// Manage the tokens with which a billing system uses the HTTP API
    #[command(subcommand)]
    Token(token::Token),
}

pub(crate) async fn run(global: &Global, command: Access, output: Output) -> Result<Exit, Failure> {
    let mut client = client::connect(global).await?;
    match command {
        Access::Grant {
            name,
            role,
            out,
            valid_ms,
        } => grant(&mut client, name, role, &out, valid_ms, output).await?,
        Access::Token(command) => token::run(&mut client, command, output).await?,
        Access::List => list(&mut client, output).await?,
        Access::Revoke { name, dry_run } => {
            let asked = RevokeRequest {
                name: name.clone(),
                dry_run,
            };
            let failed = format!("the access of {name} was not revoked");
            client::answer(&failed, client.access_revoke(asked))
                .await
                .map_err(|failure| failure.about("access", &name))?;
            let value = json!({"name": name, "dry_run": dry_run});
            let text = if dry_run {
                format!("{name} would lose access. Nothing was changed.")
            } else {
                format!("The access of {name} is revoked.")
            };
            output.result("access-revoke/v1", &value, &text)?;
        }
    }
    Ok(Exit::Done)
}

/// Generates the private key on this machine, and writes the identity file. The node gets only the signing request.
async fn grant(
    client: &mut Client,
    name: String,
    role: String,
    out: &Path,
    valid_ms: u64,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("no access was granted to {name}");
    let unwritten = |error: std::io::Error| {
        Failure::new(&failed, format!("{}: {error}", out.display()))
            .fix("name a file that does not exist yet with --out")
    };
    // Create the file first: a grant whose identity file cannot be written would be useless.
    let create = || {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(out)
    };
    let file = (out != Path::new("-"))
        .then(create)
        .transpose()
        .map_err(unwritten)?;
    let granted = async {
        let (key, request) = authority::request().map_err(|error| Failure::new(&failed, error))?;
        let asked = GrantRequest {
            name: name.clone(),
            role: role.clone(),
            valid_seconds: (valid_ms / 1000).max(1),
            certificate_request: request.into(),
        };
        let reply = client::answer(&failed, client.access_grant(asked)).await?;
        Ok::<_, Failure>((key, reply))
    };
    let (key, reply) = match granted.await {
        Ok(granted) => granted,
        Err(failure) => {
            // Remove the file, which is still empty.
            let _gone = file.map(|_| fs::remove_file(out));
            return Err(failure);
        }
    };
    let identity = OperatorIdentity {
        certificate: reply.certificate.to_vec(),
        key,
        authority: reply.ca_certificate.to_vec(),
    };
    let Some(mut file) = file else {
        eprintln!("{name} has access as {role}. Handle this output like a password.");
        return output.line(identity.to_pem().trim_end());
    };
    file.write_all(identity.to_pem().as_bytes())
        .and_then(|()| file.sync_all())
        .map_err(unwritten)?;
    let expires_at = output::rfc3339(reply.expires_at_ms);
    if output.is_json() {
        let value = json!({
            "name": name,
            "role": role,
            "file": out,
            "expires_at": expires_at,
            "replaced": reply.replaced,
        });
        return output.json("access-grant/v1", &value);
    }
    output.line(format!(
        "{name} has access as {role} until {}. The identity file is {}.",
        expires_at.unwrap_or_default(),
        out.display()
    ))?;
    if reply.replaced {
        eprintln!("The earlier file of {name} does not work any more.");
    }
    eprintln!(
        "Handle the file like a password. {name} runs: holdfast --node HOST:PORT --identity {} status",
        out.display()
    );
    Ok(())
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let failed = "the access list could not be read";
    let all = client::answer(failed, client.accesses(Empty {})).await?;
    let columns = ["NAME", "ROLE", "SINCE", "UNTIL", "REMARK"];
    let mut list = output.list("access/v1", &columns, &[]);
    for access in all.list {
        let since = output::rfc3339(access.granted_at_ms);
        let until = output::rfc3339(access.expires_at_ms);
        let value = json!({
            "name": access.name,
            "role": access.role,
            "granted_at": since,
            "expires_at": until,
            "old_authority": access.old_authority,
        });
        let remark = access
            .old_authority
            .then(|| "from the old authority: grant again".to_owned());
        let [since, until, remark] = [since, until, remark].map(Option::unwrap_or_default);
        list.add(|| value, [access.name, access.role, since, until, remark])?;
    }
    list.end(
        "No operator has access from another machine. To grant it: holdfast access grant --help",
    )
}
