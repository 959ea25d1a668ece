//! `holdfast domain verify-cache`: the cached results of recipient verification at the primary.

use clap::Args;
use holdfast_admin_proto::VerifyCacheForgetRequest;
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{self, Now, Output};

#[derive(Args, Debug)]
pub(crate) struct VerifyCache {
    /// The domain
    pub(crate) name: String,
    /// Clear the cached answers for these recipients, so that the primary is asked again
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    forget: Vec<String>,
    /// Clear the whole cache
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
        let request = VerifyCacheForgetRequest {
            domain: domain.clone(),
            names: asked.forget.clone(),
        };
        client::answer(&failed, client.unlearn(request)).await?;
        if output.is_json() {
            let value = json!({"domain": domain, "forgotten": asked.forget, "all": asked.flush});
            return output.json("verdicts/v1", &value);
        }
        let which = if asked.flush {
            "all recipients".to_owned()
        } else {
            asked.forget.join(", ")
        };
        return output.line(format!(
            "The primary's answers about {which} are deleted for {domain}. It is asked again when mail arrives."
        ));
    }
    let failed = "the primary's answers are not known";
    let request = client::by_name(&domain);
    let mut pages = client::untimed(failed, client.known_list(request).await)?;
    let columns = ["RECIPIENT", "SAID", "AGE", "NODE", "NOW", "REPLY"];
    let mut list = output.list("verdict/v1", &columns, &["AGE"]);
    while let Some(page) = client::next(failed, &mut pages).await? {
        let now = Now(page.now_ms);
        for known in page.list {
            let answer = if known.takes { "yes" } else { "no" };
            let name = output::non_empty(&known.name);
            let value = json!({
                "name": name,
                "said": answer,
                "at": output::rfc3339(known.at_ms),
                "node": known.node,
                "now": known.status,
                "reply": known.reply,
            });
            let row = [
                name.unwrap_or("(a name that does not exist)").to_owned(),
                answer.to_owned(),
                now.age(known.at_ms),
                known.node,
                known.status,
                output::plain(&known.reply),
            ];
            list.add(|| value, row)?;
        }
    }
    list.end("No answer of its primary is stored.")
}
