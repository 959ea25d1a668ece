//! An account turns on reading, and gives people their inboxes. `sheet.rs` makes the links, and `history.rs` shows who
//! has used them and who has read what.

mod history;
mod sheet;

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_ledger::inbox::{ALIASES_MAX, Inbox, Key, NEW_KEYS_MAX, Reading, is_name};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, Seq, State as MailState, level, query};
use holdfast_mail::{Address, Domain};
use holdfast_member::history::{LINK_REVOKED, trace_event};
use holdfast_message::shown;
use holdfast_operations::{Person, mail_search, signing};

use crate::Portal;
use crate::costs::{FORM, HISTORY, LIST};
use crate::page::{Frame, Problem, render, span_in_words};
use crate::request::{Posted, SignedIn};
use crate::web::Routes;
use crate::web::cost::Cost;

/// Inboxes on the page. A search finds the others.
const SHOWN_MAX: usize = 100;

/// The newest queued messages whose recipients are proposed for links.
const PROPOSED_FROM: usize = 5_000;

/// The routes below the address of a domain.
pub(crate) fn routes() -> Routes<Arc<Portal>> {
    Routes::new()
        .route(
            "/inboxes",
            get(show),
            Cost {
                memory: 32 << 20,
                ..LIST
            },
        )
        .route(
            "/inboxes",
            post(change),
            FORM.with_remedies(&["off", "revoke"]),
        )
        .route("/inboxes/history", get(history::show), HISTORY)
}

#[derive(serde::Deserialize)]
struct Choice {
    #[serde(default)]
    q: String,
    /// Propose the mailboxes that have mail and no link.
    #[serde(default)]
    fill: bool,
    #[serde(default)]
    done: bool,
}

#[derive(Template)]
#[template(path = "inboxes.html")]
struct Page {
    frame: Frame,
    reading: Reading,
    may_read: bool,
    is_upgraded: bool,
    is_signing: bool,
    choice: Choice,
    /// For the form that makes links.
    proposed: String,
    inboxes: Vec<Line>,
    more: usize,
}

struct Line {
    name: String,
    aliases: String,
    /// A sentence about each valid key.
    keys: Vec<String>,
}

async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(choice): Query<Choice>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let view = portal.cluster.view();
    let may_read = who.session.account.may_read;
    let mut all = if may_read {
        query::inboxes(&view, &domain)?
    } else {
        Vec::new()
    };
    let proposed = if choice.fill && may_read {
        proposed(&view, &domain, &all)?
    } else {
        String::new()
    };
    let wanted = choice.q.trim().to_lowercase();
    all.retain(|it| {
        it.names()
            .any(|name| format!("{name}@{domain}").contains(&wanted))
    });
    let lines = all
        .iter()
        .take(SHOWN_MAX)
        .map(|inbox| line(&view, &domain, inbox));
    render(&Page {
        frame: Frame::of(&who, domain.as_str(), "inboxes"),
        reading: query::policy(&view, &domain)?.reading,
        may_read,
        is_upgraded: portal.cluster.level() >= level::INBOXES,
        is_signing: signing::is_signing(&view, &domain)?,
        choice,
        proposed,
        inboxes: lines.collect::<Result<_, _>>()?,
        more: all.len().saturating_sub(SHOWN_MAX),
    })
}

fn line(view: &dyn KvRead, domain: &Domain, inbox: &Inbox) -> Result<Line, KvError> {
    let mut keys = Vec::new();
    for key in &inbox.keys {
        if query::key_maker(view, domain, key, now())?.is_some() {
            keys.push(key_text(key));
        }
    }
    Ok(Line {
        name: inbox.name.clone(),
        aliases: inbox.aliases.join(", "),
        keys,
    })
}

fn key_text(key: &Key) -> String {
    let state = key.used_at.map_or("Not used yet".to_owned(), |at| {
        format!("In use since {}", at.minute())
    });
    format!(
        "{state}. Made by {}, ends in {}.",
        key.account,
        span_in_words(key.expires_at.since(now()))
    )
}

/// The mailboxes with queued mail that is in no inbox with a key, one on each line.
fn proposed(view: &dyn KvRead, domain: &Domain, inboxes: &[Inbox]) -> Result<String, KvError> {
    let has_key = |it: &&Inbox| it.keys.iter().any(|key| now() < key.expires_at);
    let served: BTreeSet<&str> = inboxes
        .iter()
        .filter(has_key)
        .flat_map(Inbox::names)
        .collect();
    let (states, mut names) = ([MailState::Queued, MailState::Refused], BTreeSet::new());
    for seq in query::positions(view, domain, &states, Seq(u64::MAX), PROPOSED_FROM)? {
        for mail in mail_search::at(view, domain, &states, seq)? {
            names.extend(mail.recipients().filter_map(|to| local_part(domain, &to)));
        }
    }
    let new = names.into_iter().filter(|name| !served.contains(&**name));
    Ok(Vec::from_iter(new.take(NEW_KEYS_MAX)).join("\n"))
}

async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let (who, fields) = (&posted.who, &posted.fields);
    let domain = who.domain(&portal, &name)?.name;
    if !who.session.account.may_read {
        return Err(Problem::Wrong(Refusal::MayNotRead.to_string()));
    }
    let (person, inbox) = (who.person(), fields.get("inbox").to_owned());
    let command = match fields.get("do") {
        "make" => return sheet::make(&portal, &posted, domain).await,
        "on" | "off" => Command::SetReading {
            domain: domain.clone(),
            on: fields.get("do") == "on",
        },
        "revoke" if is_name(&inbox) => Command::RevokeInboxKeys {
            domain: domain.clone(),
            name: inbox,
            hashes: Vec::new(),
        },
        "aliases" if inbox.len() <= holdfast_ledger::inbox::NAME_OCTETS_MAX => {
            let aliases = mailboxes(&domain, fields.get("aliases"), ALIASES_MAX)?;
            Command::SetAliases {
                domain: domain.clone(),
                name: inbox,
                aliases,
            }
        }
        _ => return Err(Problem::Wrong("the form names no action".to_owned())),
    };
    let revoked: Vec<String> = match &command {
        Command::RevokeInboxKeys { name, .. } => vec![name.clone()],
        Command::SetReading { on: false, .. } => {
            let all = query::inboxes(&portal.cluster.view(), &domain)?.into_iter();
            all.filter(|it| !it.keys.is_empty())
                .map(|it| it.name)
                .collect()
        }
        _ => Vec::new(),
    };
    portal.change(&person, command).await?;
    for name in revoked {
        note_link(&portal, LINK_REVOKED, &domain, &name, &person);
    }
    Ok(Redirect::to(&format!("/d/{name}/inboxes?done=true")).into_response())
}

/// The local parts in what a person has typed or pasted, each once.
fn mailboxes(domain: &Domain, typed: &str, most: usize) -> Result<Vec<String>, Problem> {
    let mut names = Vec::new();
    for entry in typed.split(['\n', '\r', ',', ';', '\t']) {
        // In `Kim Lee <kim@example.org>`, only the address is a mailbox. `Kim Lee` alone is none, and not two.
        let words = match entry.trim() {
            "" => Vec::new(),
            name if !name.contains('@') => vec![name],
            _ => entry
                .split([' ', '<', '>'])
                .filter(|it| it.contains('@'))
                .collect(),
        };
        for word in words {
            let wrong = || {
                Problem::Wrong(format!(
                    "{:.80} is not a mailbox of {}",
                    shown(word),
                    domain.to_unicode()
                ))
            };
            let name = local_part(domain, word).ok_or_else(wrong)?;
            if !names.contains(&name) {
                names.push(name);
            }
            if names.len() > most {
                return Err(Problem::Wrong(format!(
                    "name at most {most} mailboxes at a time"
                )));
            }
        }
    }
    Ok(names)
}

/// `text` is a local part, or an address in the domain.
fn local_part(domain: &Domain, text: &str) -> Option<String> {
    let text = text.to_lowercase();
    let name = match Address::parse(&text, true)
        .ok()
        .filter(|it| it.domain().is_some())
    {
        Some(address) if address.domain()?.own_name() == domain.own_name() => {
            address.local().to_owned()
        }
        Some(_) => return None,
        None => text,
    };
    (name.len() <= holdfast_ledger::inbox::NAME_OCTETS_MAX && is_name(&name)).then_some(name)
}

/// Enters in the history what a person did with a link to the inbox `name`.
pub(crate) fn note_link(portal: &Portal, kind: &str, domain: &Domain, name: &str, person: &Person) {
    portal.cluster.note(TraceEvent {
        domain: domain.to_string(),
        to: vec![format!("{name}@{domain}")],
        by: person.who.clone(),
        client: person.from.clone(),
        ..trace_event(kind)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mailboxes_are_read_as_people_paste_them_and_only_of_the_own_domain() {
        let domain = Domain::parse("example.org").unwrap();
        let read = |typed| mailboxes(&domain, typed, 5).map_err(|it| it.text());
        let typed = "Joe\r\n\r\nKim Lee <KIM@Example.org>; sales, joe,postmaster";
        assert_eq!(read(typed).unwrap(), ["joe", "kim", "sales", "postmaster"]);
        for typed in [
            "eve@other.org",
            "joe@pc.example.org",
            "*",
            "\"a b\"",
            "anna smith",
            "a,b,c,d,e,f",
        ] {
            assert!(read(typed).is_err(), "{typed}");
        }
    }
}
