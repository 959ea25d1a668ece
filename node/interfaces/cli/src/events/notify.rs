//! `holdfast notify …`: the mailboxes and webhooks that are told of events.

use clap::{Args, Subcommand};
use holdfast_admin_proto::{Notice, NoticeList, Target, TargetAddRequest, TargetRequest};
use serde_json::{Value, json};

use crate::cli::Global;
use crate::client::{self, Client, answer};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, plain};

const EXAMPLES: &str = r#"Examples:
  holdfast notify add oncall@example.net --all
  holdfast notify add https://hooks.example.net/T0/B0 --format chat --domain example.org
  holdfast notify log --domain example.org"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Notify {
    /// The targets of this domain [default: the operator's, which are notified about all domains]
    #[arg(long, global = true, value_name = "NAME")]
    domain: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a mailbox, which gets a code to confirm; or a webhook, and print its secret
    Add {
        /// A mail address, or a URL
        address: String,
        /// What a webhook gets: an event for programs, a message for a chat, a card for Microsoft Teams, or plain text. Only
        /// `json` gets no faults of the cluster [default with --domain or --json: json]
        #[arg(long, value_parser = ["json", "chat", "teams", "text"])]
        format: Option<String>,
        /// Whether the webhook may have a private address, and any port [default: refuse]
        #[arg(long, value_name = "WHETHER", value_parser = ["allow", "refuse"])]
        private_addresses: Option<String>,
        /// Notify it about all domains, and about the cluster. Once there are customers' accounts, this or --domain is
        /// required
        #[arg(long)]
        all: bool,
    },
    /// Confirm a mailbox with the code that it got
    Confirm {
        /// Its address or id
        target: String,
        /// The code in the mail
        code: String,
    },
    /// Send a test, or a mailbox's code again, and print the result (exit 3 unless it has arrived)
    Test {
        /// Its address or id
        target: String,
    },
    /// List the mailboxes and webhooks that get notices
    List,
    /// List the last notices, and their outcomes
    Log,
    /// Stop the notices to a mailbox or a webhook
    Remove {
        /// Its address or id
        target: String,
    },
}

pub(crate) async fn run(global: &Global, asked: Notify, output: Output) -> Result<Exit, Failure> {
    let mut client = client::connect(global).await?;
    let domain = asked.domain.unwrap_or_default();
    let of = |target, code| TargetRequest {
        domain: domain.clone(),
        target,
        code,
    };
    match asked.command {
        Command::Add {
            address,
            format,
            private_addresses,
            all,
        } => {
            check_scope(&address, &domain, all, format.is_some() || output.is_json())?;
            let new = TargetAddRequest {
                domain,
                address,
                all,
                format: format.unwrap_or_default(),
                private: private_addresses.is_some_and(|it| it == "allow"),
            };
            add(&mut client, new, output).await?;
        }
        Command::Confirm { target, code } => {
            let asked = client.target_confirm(of(target, code));
            let target = answer("the mailbox was not confirmed", asked).await?;
            let text = format!("Notices go to {} from now on.", target.address);
            output.result("notify-target/v1", &target_json(&target), &plain(&text))?;
        }
        Command::Remove { target } => {
            let asked = client.target_remove(of(target, String::new()));
            let target = answer("the target was not removed", asked).await?;
            let text = format!("Notices no longer go to {}.", target.address);
            output.result("notify-target/v1", &target_json(&target), &plain(&text))?;
        }
        Command::Test { target } => {
            let asked = client.target_test(of(target, String::new()));
            let sent = answer("the test has no result", asked).await?;
            let exit = Exit::of_check(sent.state == "delivered");
            log(&[sent], &domain, output)?;
            return Ok(exit);
        }
        Command::List => list(&read(&mut client, domain).await?.targets, output)?,
        Command::Log => log(
            &read(&mut client, domain.clone()).await?.notices,
            &domain,
            output,
        )?,
    }
    Ok(Exit::Done)
}

fn check_scope(address: &str, domain: &str, all: bool, has_format: bool) -> Result<(), Failure> {
    let (why, fix) = if all && !domain.is_empty() {
        ("--all contradicts --domain", "leave one of them out")
    } else if domain.is_empty() && address.contains("://") && !has_format {
        (
            "an operator's webhook needs --format, because `json` gets no faults of the cluster",
            "for people, add --format chat, teams or text. For a program, add --format json",
        )
    } else {
        return Ok(());
    };
    Err(Failure::new("the target was not added", why)
        .exit(Exit::Usage)
        .fix(fix))
}

async fn read(client: &mut Client, name: String) -> Result<NoticeList, Failure> {
    let asked = client::by_name(&name);
    answer("the notices are not known", client.notices(asked)).await
}

async fn add(client: &mut Client, new: TargetAddRequest, output: Output) -> Result<(), Failure> {
    let of_domain = match new.domain.as_str() {
        "" => String::new(),
        name => format!(" --domain {name}"),
    };
    let about = match new.domain.as_str() {
        "" => "all domains".to_owned(),
        name => name.to_owned(),
    };
    let added = answer("the target was not added", client.target_add(new)).await?;
    let target = added.target.unwrap_or_default();
    let secret = added.secret;
    if output.is_json() {
        let mut json = target_json(&target);
        json["secret"] = json!((!secret.is_empty()).then_some(secret));
        return output.json("notify-target/v1", &json);
    }
    let id = &target.id;
    let to = plain(&target.address);
    output.line(if target.confirmed {
        format!(
            "Notices about {about} go to {to} from now on. To test it: holdfast notify test {id}{of_domain}\n\
             The secret for their signatures is shown only now: {secret}"
        )
    } else {
        format!(
            "A mail with a code is on its way to {to}. For notices about {about}, open its link, or run: holdfast notify confirm {id} CODE{of_domain}"
        )
    })
}

fn list(targets: &[Target], output: Output) -> Result<(), Failure> {
    let columns = ["ID", "KIND", "CONFIRMED", "ADDRESS"];
    let mut list = output.list("notify-target/v1", &columns, &[]);
    for target in targets {
        let confirmed = if target.confirmed { "yes" } else { "no" };
        let row: [&str; 4] = [&target.id, &target.kind, confirmed, &plain(&target.address)];
        list.add(|| target_json(target), row)?;
    }
    list.end("No target yet. Add one: holdfast notify add ADDRESS")
}

fn log(notices: &[Notice], domain: &str, output: Output) -> Result<(), Failure> {
    let columns = ["TIME", "EVENT", "DOMAIN", "TO", "STATE", "LAST ANSWER"];
    let mut list = output.list("notice/v1", &columns, &[]);
    for notice in notices {
        let at = output::rfc3339(notice.at_ms / 1000 * 1000).unwrap_or_default();
        let row = [
            &at,
            &notice.event,
            &notice.domain,
            &notice.target,
            &notice.state,
            &notice.reply,
        ];
        list.add(|| notice_json(notice), row.map(|text| plain(text)))?;
    }
    list.end(match domain {
"" => "No notice was sent to the operators yet. For the notices of a domain, add --domain DOMAIN.",
_ => "No notice was sent yet.",
})
}

fn target_json(target: &Target) -> Value {
    json!({
        "id": target.id,
        "kind": target.kind,
        "address": target.address,
        "confirmed": target.confirmed,
        "private_addresses": target.private,
    })
}

fn notice_json(notice: &Notice) -> Value {
    json!({
        "id": notice.id,
        "type": notice.event,
        "domain": output::non_empty(&notice.domain),
        "at": output::rfc3339(notice.at_ms),
        "subject": notice.subject,
        "target": notice.target,
        "state": notice.state,
        "reply": notice.reply,
        "next_try_at": output::time(notice.next_at_ms),
    })
}
