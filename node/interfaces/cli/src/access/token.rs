//! `holdfast access token …`: the tokens with which a billing system manages customers.

use clap::Subcommand;
use holdfast_admin_proto::{Empty, OperatorTokenAddRequest, RevokeRequest};
use serde_json::json;

use crate::cli::values;
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Output};

const ADD: &str = r#"Example:
  holdfast access token add billing --scope read,domains,accounts,sign-in --network 192.0.2.0/24"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token, and print it once
    #[command(after_help = ADD)]
    Add {
        /// Lower-case letters, digits and hyphens; the audit has this name
        name: String,
        /// What the token can do: read, domains, plans, accounts, sign-in, erase, private
        #[arg(
            long = "scope",
            value_name = "SCOPE",
            value_delimiter = ',',
            required = true
        )]
        scopes: Vec<String>,
        /// It is valid only from these networks [default: from all]
        #[arg(long = "network", value_name = "NETWORK", value_delimiter = ',')]
        networks: Vec<String>,
        /// How long the token is valid [default: until it is removed]
        #[arg(long = "valid", value_name = "TIME", value_parser = values::duration_ms)]
        valid_ms: Option<u64>,
    },
    /// List the tokens
    List,
    /// Remove a token; it stops working at once
    Remove {
        /// Name in `access token list`
        name: String,
    },
}

pub(super) async fn run(
    client: &mut Client,
    command: Token,
    output: Output,
) -> Result<(), Failure> {
    match command {
        Token::Add {
            name,
            scopes,
            networks,
            valid_ms,
        } => {
            let asked = client::request(OperatorTokenAddRequest {
                name,
                scopes,
                networks,
                valid_ms: valid_ms.unwrap_or(0),
            });
            let made =
                client::answer("no token was created", client.operator_token_add(asked)).await?;
            if output.is_json() {
                return Ok(output.json(
                    "access-token-add/v1",
                    &json!({"name": made.id, "token": made.token}),
                )?);
            }
            // Standard output has only the token, for $(...).
            eprintln!("Token {}, shown once:", made.id);
            Ok(output.line(made.token)?)
        }
        Token::List => list(client, output).await,
        Token::Remove { name } => {
            let asked = client::request(RevokeRequest {
                name: name.clone(),
                dry_run: false,
            });
            let failed = format!("the token {name} was not removed");
            client::answer(&failed, client.operator_token_remove(asked)).await?;
            if output.is_json() {
                return Ok(output.json("access-token-remove/v1", &json!({"name": name}))?);
            }
            Ok(output.line(format!("The token {name} no longer works."))?)
        }
    }
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let asked = client.operator_tokens(client::request(Empty {}));
    let tokens = client::answer("the tokens could not be read", asked)
        .await?
        .tokens;
    let mut table = output::table(&["NAME", "SCOPES", "NETWORKS", "EXPIRES"], &[]);
    for token in tokens {
        let expires_at = output::rfc3339(token.expires_at_ms).filter(|_| token.expires_at_ms != 0);
        if output.is_json() {
            let value = json!({"name": token.name, "scopes": token.scopes, "networks": token.networks, "expires_at": expires_at});
            output.json("access-token/v1", &value)?;
        }
        let networks = if token.networks.is_empty() {
            "all".to_owned()
        } else {
            token.networks.join(", ")
        };
        table.add_row([
            token.name,
            token.scopes.join(", "),
            networks,
            expires_at.unwrap_or_else(|| "never".to_owned()),
        ]);
    }
    if output.is_json() {
        return Ok(());
    }
    if table.is_empty() {
        eprintln!("No token yet. Add one: holdfast access token add NAME --scope SCOPE");
        return Ok(());
    }
    Ok(output.table(&table)?)
}
