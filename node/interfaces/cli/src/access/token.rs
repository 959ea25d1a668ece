//! `holdfast access token …`: the tokens with which a billing system manages customers.

use clap::Subcommand;
use holdfast_admin_proto::{Empty, OperatorTokenAddRequest, RevokeRequest};
use holdfast_operations::accounts::operator_token::SCOPES;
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
        /// Lower-case letters, digits and hyphens; the audit log shows this name
        name: String,
        #[arg(
            long = "scope",
            help = format!("What the token can do: {}", SCOPES.join(", ")),
            value_name = "SCOPE",
            value_delimiter = ',',
            required = true
        )]
        scopes: Vec<String>,
        /// Accept the token only from these networks [default: from all]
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
            let asked = OperatorTokenAddRequest {
                name,
                scopes,
                networks,
                valid_ms: valid_ms.unwrap_or(0),
            };
            let made =
                client::answer("no token was created", client.operator_token_add(asked)).await?;
            // Standard output has only the token, for $(...).
            output.remark(&format!("Token {}, shown once:", made.id));
            let value = json!({"name": made.id, "token": made.token});
            output.result("access-token-add/v1", &value, &made.token)
        }
        Token::List => list(client, output).await,
        Token::Remove { name } => {
            let asked = RevokeRequest {
                name: name.clone(),
                dry_run: false,
            };
            let failed = format!("the token {name} was not removed");
            client::answer(&failed, client.operator_token_remove(asked)).await?;
            let text = format!("The token {name} no longer works.");
            output.result("access-token-remove/v1", &json!({"name": name}), &text)
        }
    }
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let asked = client.operator_tokens(Empty {});
    let all = client::answer("the tokens could not be read", asked).await?;
    let columns = ["NAME", "SCOPES", "NETWORKS", "EXPIRES"];
    let mut list = output.list("access-token/v1", &columns, &[]);
    for token in all.tokens {
        let expires_at = output::time(token.expires_at_ms);
        let value = json!({"name": token.name, "scopes": token.scopes, "networks": token.networks, "expires_at": expires_at});
        let scopes = token.scopes.join(", ");
        let networks = if token.networks.is_empty() {
            "all".to_owned()
        } else {
            token.networks.join(", ")
        };
        let expires = expires_at.unwrap_or_else(|| "never".to_owned());
        list.add(|| value, [token.name, scopes, networks, expires])?;
    }
    list.end("No token yet. Add one: holdfast access token add NAME --scope SCOPE")
}
