//! The owner of both domains, in the portal and with the HTTP API.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::desk::Desk;
use crate::books::{Row, State};
use crate::harness::{DOMAINS, Node, wait_for};
use crate::story::{Reply, Web, unescaped};

const NAME: &str = "ann";
const PASSWORD: &str = "correct horse battery staple";

pub(super) struct Customer {
    token: String,
}

impl Customer {
    pub(super) fn sign_up(desk: &Desk) -> Self {
        let file = desk.nodes[0].config.with_file_name("ann.password");
        std::fs::write(&file, PASSWORD).expect("a file");
        let file = file.to_str().expect("a path");
        let [first, second] = DOMAINS;
        desk.set_up(&[
            "account",
            "add",
            NAME,
            "--domain",
            first,
            "--domain",
            second,
            "--password-file",
            file,
        ]);
        let token = desk.token(NAME, "read,mail");
        Self { token }
    }

    /// Ticks a row in the portal, and presses a button.
    pub(super) fn press(&self, desk: &Desk, row: &Row, button: &str) {
        let path = format!("/d/{}/mail", row.domain);
        let state = row.status.word();
        insist(desk, button, |web| {
            // Sessions end while days pass.
            let web = try_sign_in(web)?;
            let page = get(&web, &format!("{path}?state={state}"))?.body;
            let key = value_of(&page, "key").ok_or("the page has no form")?;
            let fields = [
                ("key", key),
                ("state", state),
                ("do", button),
                ("id", &row.id),
            ];
            answered(web.try_send_form(&path, &fields)?)
        });
    }

    /// Changes the recipients of a row with the API.
    pub(super) fn post(&self, desk: &Desk, row: &Row, how: &str) {
        let path = format!("/api/v1/domains/{}/mail", row.domain);
        let body = json!({"how": how, "ids": [row.id], "state": row.status.word()}).to_string();
        insist(desk, how, |web| {
            answered(web.with_token(&self.token).try_send(
                "POST",
                &path,
                "application/json",
                &body,
            )?)
        });
    }

    /// A domain according to the API.
    pub(super) fn domain(&self, desk: &Desk, domain: &str) -> Value {
        self.api(desk, &format!("/api/v1/domains/{domain}"))
            .unwrap_or_default()
    }

    /// The messages on all pages of a list of the API.
    pub(super) fn count_in_api(&self, desk: &Desk, domain: &str, state: State) -> Option<u64> {
        let first = format!("/api/v1/domains/{domain}/mail?state={}", state.word());
        let mut path = first.clone();
        let mut count = 0;
        loop {
            let page = self.api(desk, &path)?;
            count += page["mail"].as_array()?.len() as u64;
            match page["after"].as_u64() {
                Some(after) => path = format!("{first}&after={after}"),
                None => return Some(count),
            }
        }
    }

    fn api(&self, desk: &Desk, path: &str) -> Option<Value> {
        let reply = insist(desk, path, |web| get(&web.with_token(&self.token), path));
        (reply.code == 200).then(|| reply.json())
    }
}

/// Adds another customer: a domain with these options, and its account.
pub(super) fn move_in(desk: &Desk, domain: &str, options: &[&str], (name, password): (&str, &str)) {
    let file = desk.nodes[0]
        .config
        .with_file_name(format!("{name}.password"));
    std::fs::write(&file, password).expect("a file");
    let file = file.to_str().expect("a path");
    desk.set_up(&[&["domain", "add", domain], options].concat());
    desk.set_up(&[
        "account",
        "add",
        name,
        "--domain",
        domain,
        "--password-file",
        file,
    ]);
}

/// Sends the form of a page. The node may be down.
pub(super) fn fill_in(web: &Web, path: &str, fields: &[(&str, &str)]) -> Result<Reply, String> {
    let form = get(web, path)?.body;
    let hidden = ["key", "nonce"].map(|name| (name, value_of(&form, name).unwrap_or_default()));
    answered(web.try_send_form(path, &[&hidden, fields].concat())?)
}

/// The code for each address on a sheet of links.
pub(super) fn codes_in(sheet: &str) -> BTreeMap<&str, &str> {
    let links = sheet.split("<h2>").skip(1).filter_map(|link| {
        let (_, code) = link.split_once("class=\"code\">")?;
        Some((link.split('<').next()?, code.split('<').next()?))
    });
    links.collect()
}

/// A browser that is signed in.
pub(super) fn sign_in(desk: &Desk) -> Web {
    insist(desk, "a session", try_sign_in)
}

pub(super) fn try_sign_in(web: Web) -> Result<Web, String> {
    web.try_sign_in(NAME, PASSWORD)
}

pub(super) fn sign_in_at(node: &Node) -> Web {
    Web::new(node.portal.expect("a portal")).sign_in(NAME, PASSWORD)
}

/// Turns on reading, and opens these messages. Some may be delivered by then.
pub(super) fn read<'a>(desk: &Desk, domain: &str, rows: impl Iterator<Item = &'a Row> + Clone) {
    insist(desk, "reading", |web| {
        let web = try_sign_in(web)?;
        let path = format!("/d/{domain}/inboxes");
        let page = get(&web, &path)?.body;
        let key = value_of(&page, "key").unwrap_or_default();
        answered(web.try_send_form(&path, &[("key", key), ("do", "on")])?)?;
        for row in rows.clone() {
            let page = get(&web, &format!("/d/{domain}/mail/{}", row.id))?;
            desk.recorder
                .note(format!("read {}: {}", row.id, page.code));
        }
        Ok(())
    });
}

/// The rows on all pages of a list in the portal.
pub(super) fn count_in_portal(web: &Web, domain: &str, state: State) -> Option<u64> {
    let mut path = format!("/d/{domain}/mail?state={}", state.word());
    let mut count = 0;
    loop {
        let page = get(web, &path).ok().filter(|page| page.code == 200)?.body;
        count += page.matches("<td class=\"from\"").count() as u64;
        match page.split_once("rel=\"next\" href=\"") {
            Some((_, link)) => path = unescaped(link.split('"').next()?),
            None => return Some(count),
        }
    }
}

/// Tries at one node after the other.
pub(super) fn insist<T>(desk: &Desk, what: &str, request: impl Fn(Web) -> Result<T, String>) -> T {
    wait_for(&format!("an answer of the portal to {what}"), || {
        let portal = desk.next_node().portal.expect("a portal");
        let answer = request(Web::new(portal));
        answer
            .map_err(|why| desk.recorder.note(format!("{what}: {why}")))
            .ok()
    })
}

pub(super) fn get(web: &Web, path: &str) -> Result<Reply, String> {
    answered(web.try_send("GET", path, "", "")?)
}

/// The reply, unless it asks to try again.
pub(super) fn answered(reply: Reply) -> Result<Reply, String> {
    if reply.code == 429 || reply.code >= 500 {
        return Err(reply.head);
    }
    Ok(reply)
}

/// The value of a hidden field.
pub(super) fn value_of<'a>(page: &'a str, field: &str) -> Option<&'a str> {
    let (_, behind) = page.split_once(&format!("name=\"{field}\" value=\""))?;
    behind.split('"').next()
}
