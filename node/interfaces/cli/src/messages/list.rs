//! `holdfast mail list`: mail by its state.

use std::time::{Duration, Instant};

use clap::Args;
use holdfast_admin_proto::{Mail, MailListRequest};
use holdfast_mail::MessageId;
use holdfast_mail::address::to_unicode;
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::typed::AddressPattern;
use holdfast_operations::mail_search::State;
use serde_json::json;

use super::listing::{ListedMail, MailTable};
use super::states::{self, FinishedStates, OpenStates};
use super::{Filter, word_of};
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Now, Output, progress};

/// Rows of a table without --limit.
const ROWS_DEFAULT: u64 = 100;

/// A table cuts a longer header field. JSON has all that the cluster stores of it.
const FIELD_CHARS_MAX: usize = 60;

/// The time before each line about the progress of a search.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Default)]
pub(crate) struct ListMail {
    /// A name without its option, which is answered with the line to run
    #[arg(value_name = "NAME", hide = true)]
    names: Vec<String>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    #[command(flatten)]
    open: OpenStates,
    #[command(flatten)]
    ended: FinishedStates,
    /// Show at most this many messages, 0 for all [default: 100 in a table, all in JSON]
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
}

pub(super) async fn run(
    client: &mut Client,
    which: ListMail,
    output: Output,
) -> Result<(), Failure> {
    if let Some(name) = which.names.first() {
        let text = match which.filter.search {
            Some(_) => {
                format!("{name:?} needs an option. Put all words of --search in one pair of quotes")
            }
            None => missing_option(name),
        };
        return Err(Failure::new(text, "").exit(Exit::Usage));
    }
    let failed = "the mail could not be listed";
    let limit = match which.limit {
        Some(limit) => limit,
        None if output.is_json() => 0,
        None => ROWS_DEFAULT,
    };
    let mut asked = MailListRequest {
        limit,
        states: states(&which),
        with_progress: true,
        ..which.filter.request(client).await?
    };
    which.ended.narrow(client, &mut asked).await?;
    let has_finished = !which.ended.states().is_empty() || which.ended.since.is_some();
    if has_finished && which.filter.client.is_some() {
        eprintln!(
            "Finished mail whose content is removed is not searched, because its client is no longer known. See: holdfast mail trace --client"
        );
    }
    let wanted = AddressPattern::new(&asked.to);
    let mut list = client::untimed(failed, client.mail_list(asked).await)?;
    let mut table = MailTable::new(output::terminal_columns());
    let mut listed = 0;
    let mut last_progress = Instant::now();
    while let Some(mail) = client::next(failed, &mut list).await? {
        for node in &mail.silent_nodes {
            eprintln!(
                "{} does not answer, so its tries are not counted.",
                output::plain(node)
            );
        }
        if let Some(searched) = mail.progress {
            if last_progress.elapsed() >= PROGRESS_EVERY {
                last_progress = Instant::now();
                let messages = searched.messages;
                let all = searched.all;
                progress::on_stderr(&format!("searched {messages} of about {all} messages"));
            }
        } else if output.is_json() {
            // One line at a time: the list may not fit into memory.
            output.json("mail/v1", &as_json(&mail))?;
        } else {
            listed += 1;
            let lines = table.add(as_row(&mail, &wanted, which.filter.search.is_some()));
            output.lines(&lines)?;
            // Printed rows show the progress, and a line about it would break the table.
            if !lines.is_empty() {
                last_progress = Instant::now();
            }
        }
    }
    if output.is_json() {
        return Ok(());
    }
    output.lines(&table.finish())?;
    if listed == 0 {
        eprintln!("{}", which.filter.nothing_found());
        if !has_finished && describes_a_message(&which.filter) {
            eprintln!(
                "For mail that has left the queue, add --finished, or run: holdfast mail trace --to ADDRESS"
            );
        }
    } else if listed == limit {
        eprintln!("There may be more. To see it: --limit N, or --json for all");
    }
    Ok(())
}

fn describes_a_message(filter: &Filter) -> bool {
    let options = [&filter.search, &filter.from, &filter.to, &filter.client];
    options.iter().any(|it| it.is_some())
}

/// The error for a domain, an address, an id or a state that was typed without its option.
fn missing_option(name: &str) -> String {
    let states = State::OPEN.into_iter().chain(State::FINISHED);
    let words = states.map(State::word).chain(["finished", "missed"]);
    let line = match words.map(|it| it.replace('_', "-")).find(|it| it == name) {
        Some(state) => format!("list --{state}"),
        None if name.parse::<MessageId>().is_ok() => format!("show {name}"),
        None if name.contains('@') => format!("list --to {name}   (or --from)"),
        None => format!("list --domain {name}"),
    };
    format!("{name:?} needs an option. Run: holdfast mail {line}")
}

/// The states to list. An empty list stands for all open mail.
fn states(which: &ListMail) -> Vec<String> {
    let mut states = which.open.others.states(which.open.queued);
    let finished = which.ended.states();
    if finished.is_empty() && which.ended.since.is_some() {
        states.extend(State::FINISHED);
    }
    states::words(&[states, finished].concat())
}

/// Of several recipients, it shows the first that is `wanted`.
fn as_row(mail: &Mail, wanted: &AddressPattern, with_author: bool) -> ListedMail {
    let now = Now(mail.now_ms);
    let all = &mail.recipients;
    let shown = all.iter().find(|it| wanted.matches(it)).or(all.first());
    let mut to = shown.map_or_else(String::new, |it| output::plain(&to_unicode(it)));
    if all.len() > 1 {
        to = format!("{to} and {} more", all.len() - 1);
    }
    ListedMail {
        id: mail.id.clone(),
        age: now.age(mail.received_at_ms),
        bytes: output::bytes(mail.bytes),
        from: if mail.reverse_path.is_empty() {
            "<>".to_owned()
        } else {
            output::plain(&to_unicode(&mail.reverse_path))
        },
        to,
        // While a primary cannot be reached, its messages have no attempts of their own.
        tries: mail.attempts.max(mail.tries).to_string(),
        state: state_in_words(mail, now),
        reason: output::plain(&without_error_numbers(&last_reason(mail))),
        author: with_author.then(|| shortened(&mail.author)),
        subject: mail.subject.as_deref().map(shortened),
    }
}

fn shortened(field: &str) -> String {
    output::cut(&output::plain(field), FIELD_CHARS_MAX)
}

/// The state, and what comes next.
fn state_in_words(mail: &Mail, now: Now) -> String {
    let state = word_of(&mail.state);
    if let Some(kept) = &mail.kept {
        let at = mail.fates.iter().map(|fate| fate.at_ms).max();
        let age = now.age(at.unwrap_or_default());
        return format!("{state} {age} ago, {}", states::kept_in_words(kept, now));
    }
    match (mail.retry_at_ms.max(mail.next_try_ms), mail.discard_at_ms) {
        (0, 0) => state.to_owned(),
        (0, at) => format!("{state}, removed in {}", now.until(at)),
        (at, _) => format!("{state}, next try {}", now.when(at)),
    }
}

/// Why the mail waits or has ended.
fn last_reason(mail: &Mail) -> String {
    let last = mail.fates.iter().max_by_key(|fate| fate.at_ms);
    match last.filter(|fate| fate.fate != State::Delivered.word()) {
        Some(fate) if fate.reply.is_empty() => fate.reason().to_owned(),
        Some(fate) => format!("{}; {}", fate.reason(), fate.reply),
        None if mail.why.is_empty() => mail.last_reply.clone(),
        None => mail.why.clone(),
    }
}

fn as_json(mail: &Mail) -> serde_json::Value {
    let object = json!({
        "id": mail.id,
        "domain": mail.domain,
        "from": mail.reverse_path,
        "to": mail.recipients,
        "author": output::non_empty(&mail.author),
        "subject": mail.subject,
        "bytes": mail.bytes,
        "received_at": output::rfc3339(mail.received_at_ms),
        "age_ms": mail.now_ms.saturating_sub(mail.received_at_ms),
        "attempts": mail.attempts,
        "last_reply": mail.last_reply,
        "status": word_of(&mail.state).replace(' ', "_"),
        "discard_at": output::time(mail.discard_at_ms),
        "retry_at": output::time(mail.retry_at_ms),
        "tries": mail.tries,
        "why": output::non_empty(&mail.why),
        "next_try_at": output::time(mail.next_try_ms),
        "expires_at": output::time(mail.expires_at_ms),
        "not_notified": mail.unnotified.iter().map(states::unnotified_as_json).collect::<Vec<_>>(),
        "fates": mail.fates.iter().map(states::fate_as_json).collect::<Vec<_>>(),
    });
    states::with_kept(object, mail.kept.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_asks_for_its_state() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            which: ListMail,
        }
        for (line, words) in [
            ("list", ""),
            ("list --queued --deleted", "queued deleted"),
            ("list --on-hold", "on_hold"),
            ("list --refused --bounced", "refused bounced"),
            ("list --missed --since 1d", "dropped"),
            ("list --finished", "delivered bounced dropped discarded"),
            ("list --since 1d", "delivered bounced dropped discarded"),
        ] {
            let parsed = <Line as clap::Parser>::parse_from(line.split(' '));
            assert_eq!(states(&parsed.which).join(" "), words, "{line}");
        }
    }

    #[test]
    fn a_name_alone_is_answered_with_the_line_to_type() {
        for (name, line) in [
            ("shop.example", "list --domain shop.example"),
            (
                "ann@shop.example",
                "list --to ann@shop.example   (or --from)",
            ),
            ("refused", "list --refused"),
            (
                "01J8ZQ4T6V0W8X2Y4Z6A8B0C2D",
                "show 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D",
            ),
        ] {
            let reported = missing_option(name);
            assert!(
                reported.ends_with(&format!("holdfast mail {line}")),
                "{reported}"
            );
        }
    }

    #[test]
    fn a_message_has_its_state_in_the_words_of_the_options() {
        let mail = |state: &str| Mail {
            state: state.to_owned(),
            ..Mail::default()
        };
        for (state, shown, status) in [
            ("held", "queued", "queued"),
            ("refused", "refused", "refused"),
            ("kept back", "on hold", "on_hold"),
            ("deleted", "deleted", "deleted"),
            ("notification", "notification", "notification"),
        ] {
            assert_eq!(as_row(&mail(state), &"".into(), false).state, shown);
            assert_eq!(as_json(&mail(state))["status"], status);
        }
    }
}
