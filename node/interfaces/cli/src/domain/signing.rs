//! `holdfast domain signing`: a domain's keys for DKIM, and whether its replies will pass DMARC.

use clap::Args;
use holdfast_admin_proto::{Finding, SigningCheckReply, SigningKey, SigningRequest};
use serde_json::{Value, json};

use super::dns::word;
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Output};

const EXAMPLES: &str = r#"Examples:
  holdfast domain signing example.org --new-key   # then publish the record
  holdfast domain signing example.org"#;

const SCHEMA: &str = "domain-signing/v1";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Signing {
    /// The domain
    pub(crate) name: String,
    /// Create the first key, or the next one; it is used once its record is in the DNS, and the old key until then
    #[arg(long, visible_alias = "rotate")]
    pub(crate) new_key: bool,
    /// Delete the private keys; the domain's mail is not signed any more
    #[arg(long, conflicts_with = "new_key")]
    stop: bool,
    /// Do not ask
    #[arg(long, requires = "stop")]
    yes: bool,
}

pub(super) async fn run(
    client: &mut Client,
    asked: Signing,
    output: Output,
) -> Result<Exit, Failure> {
    let name = &asked.name;
    let request = SigningRequest {
        domain: name.clone(),
    };
    let keys = if asked.new_key {
        let failed = format!("no key was created for {name}");
        client::answer(&failed, client.signing_make_key(request))
            .await?
            .keys
    } else if asked.stop {
        let follows = format!(
            "The private keys of {name} are deleted. Its replies may be rejected until a new key is in its DNS."
        );
        if !asked.yes && !confirmed("signing was not stopped", &follows, Stake::NoMail)? {
            output.line("Nothing was changed.")?;
            return Ok(Exit::Done);
        }
        let failed = format!("the signing of {name} was not stopped");
        client::answer(&failed, client.signing_stop(request))
            .await?
            .keys
    } else {
        let failed = format!("the signing of {name} was not checked");
        let check = client::answer(&failed, client.signing_check(request)).await?;
        show(name, &check.keys, Some(&check), output)?;
        return Ok(Exit::of_check(check.passes));
    };
    show(name, &keys, None, output)?;
    Ok(Exit::Done)
}

fn show(
    name: &str,
    keys: &[SigningKey],
    check: Option<&SigningCheckReply>,
    output: Output,
) -> Result<(), Failure> {
    let is_signing = keys.iter().any(|key| key.state == "active");
    if output.is_json() {
        let keys: Vec<_> = keys.iter().map(key_as_json).collect();
        let value = json!({"name": name, "signing": is_signing, "keys": keys, "check": check.map(check_as_json)});
        return output.json(SCHEMA, &value);
    }
    output.line(match (is_signing, keys) {
        (true, _) => format!("Mail from {name} is signed."),
        (false, [newest, ..]) if newest.state == "waiting" => {
            format!("Mail from {name} is not signed yet.")
        }
        (false, _) => format!(
            "Mail from {name} is not signed. To create a key: holdfast domain signing {name} \
            --new-key"
        ),
    })?;
    for key in keys {
        show_key(key, output)?;
    }
    let Some(check) = check else {
        return Ok(());
    };
    output.line(format!("\n{}", check.sentence))?;
    for finding in &check.findings {
        output.line(format!("{:<8} {}", word(finding.weight), finding.what))?;
        if !finding.fix.is_empty() {
            output.line(format!("         -> {}", finding.fix))?;
        }
    }
    Ok(())
}

fn show_key(key: &SigningKey, output: Output) -> Result<(), Failure> {
    let record = key.record.clone().unwrap_or_default();
    output.line(format!(
        "\n{} ({}): {}",
        key.selector, key.state, key.sentence
    ))?;
    output.line(format!("  name       {}", record.name))?;
    if key.state != "retired" {
        output.line(format!("  value      {}", record.text))?;
        output.line(format!("  zone line  {}", record.line))?;
    }
    Ok(())
}

fn key_as_json(key: &SigningKey) -> Value {
    let record = key.record.clone().unwrap_or_default();
    json!({
        "selector": key.selector,
        "state": key.state,
        "record": {"name": record.name, "value": record.text, "line": record.line},
        "made_at": output::time(key.made_at_ms),
        "signs_from": output::time(key.signs_from_ms),
        "remove_from": output::time(key.remove_from_ms),
    })
}

fn check_as_json(check: &SigningCheckReply) -> Value {
    let finding = |it: &Finding| json!({"weight": word(it.weight), "what": it.what, "fix": it.fix});
    json!({
        "verdict": check.verdict,
        "passes": check.passes,
        "sentence": check.sentence,
        "findings": check.findings.iter().map(finding).collect::<Vec<_>>(),
    })
}
