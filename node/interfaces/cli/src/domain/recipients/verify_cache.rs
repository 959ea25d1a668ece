//! `holdfast domain verify-cache`: what the primary said of its recipients.

use clap::Args;
use holdfast_admin_proto::{DomainName, UnlearnRequest};
use serde_json::{Value, json};

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Now, Output};

#[derive(Args, Debug)]
pub(crate) struct VerifyCache {
    /// The domain
    pub(crate) name: String,
    /// Forget what the primary said of these, so that it is asked again
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    forget: Vec<String>,
    /// Forget all of it
    #[arg(long, conflicts_with = "forget")]
    flush: bool,
}

/// Prints the primary's stored answers about recipients, or deletes them.
pub(crate) async fn run(
    client: &mut Client,
    asked: VerifyCache,
    output: Output,
) -> Result<(), Failure> {
    let domain = asked.name;
    if asked.flush || !asked.forget.is_empty() {
        let failed = format!("no answer about the recipients of {domain} was deleted");
        let request = UnlearnRequest {
            domain: domain.clone(),
            names: asked.forget.clone(),
        };
        client::answer(&failed, client.unlearn(client::request(request))).await?;
        if output.is_json() {
            let value = json!({"domain": domain, "forgotten": asked.forget, "all": asked.flush});
            output.json("verdicts/v1", &value)?;
            return Ok(());
        }
        let which = if asked.flush {
            "all recipients".to_owned()
        } else {
            asked.forget.join(", ")
        };
        output.line(format!(
            "The primary's answers about {which} are deleted for {domain}. It is asked again when mail arrives."
        ))?;
        return Ok(());
    }
    let failed = "the primary's answers are not known";
    let request = DomainName {
        name: domain,
        dry_run: false,
    };
    let mut pages = client
        .known_list(client::request(request))
        .await
        .map_err(|status| Failure::from_status(failed, &status))?
        .into_inner();
    let mut table = output::table(
        &["RECIPIENT", "SAID", "AGE", "NODE", "NOW", "REPLY"],
        &["AGE"],
    );
    while let Some(page) = pages
        .message()
        .await
        .map_err(|status| Failure::from_status(failed, &status))?
    {
        let now = Now(page.now_ms);
        for known in page.list {
            let answer = if known.takes { "yes" } else { "no" };
            if output.is_json() {
                let value = json!({
                    "name": if known.name.is_empty() { Value::Null } else { json!(known.name) },
                    "said": answer,
                    "at": output::rfc3339(known.at_ms),
                    "node": known.node,
                    "now": known.status,
                    "reply": known.reply,
                });
                output.json("verdict/v1", &value)?;
                continue;
            }
            table.add_row(vec![
                if known.name.is_empty() {
                    "(a name that does not exist)".to_owned()
                } else {
                    known.name
                },
                answer.to_owned(),
                now.age(known.at_ms),
                known.node,
                known.status,
                output::plain(&known.reply),
            ]);
        }
    }
    if output.is_json() {
        return Ok(());
    }
    if table.is_empty() {
        eprintln!("No answer of its primary is stored.");
        return Ok(());
    }
    output.table(&table)?;
    Ok(())
}
