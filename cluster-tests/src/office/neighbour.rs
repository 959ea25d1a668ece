//! A customer who takes all that it can get, with a link to one of its inboxes and a stranger who helps. What the nodes
//! answer them does not matter, only what the other customers notice.

use std::thread;

use serde_json::json;

use super::customer::{answered, codes_in, fill_in, get, insist, move_in, value_of};
use super::desk::Desk;
use crate::harness::{Node, wait_for};
use crate::story::{OpenPage, Secure, Web};

pub const NOISY: &str = "noisy.test";
const NAME: &str = "nick";
const PASSWORD: &str = "all of it is for me";

/// No server listens there.
pub(super) const NO_SERVER: &str = "127.0.0.1:1";

pub struct Neighbour {
    token: String,
}

fn page(path: &str) -> String {
    format!("/d/{NOISY}{path}")
}

fn api(path: &str) -> String {
    format!("/api/v1/domains/{NOISY}{path}")
}

fn web(node: &Node) -> Web {
    Web::new(node.portal.expect("a portal"))
}

impl Neighbour {
    pub fn move_in(desk: &Desk, quota: &str) -> Self {
        let options = ["--primary", NO_SERVER, "--quota", quota];
        move_in(desk, NOISY, &options, (NAME, PASSWORD));
        let token = desk.token(NAME, "read,mail,settings,fetch");
        Self { token }
    }

    /// One round of large and idle requests at the next node. It leaves no mail.
    pub fn ask_for_too_much(&self, desk: &Desk) {
        let node = desk.next_node();
        let program = web(node).with_token(&self.token);
        let admin = web(node).try_sign_in(NAME, PASSWORD);
        let announce =
            |admin: &Web| [(); 4].map(|()| admin.announce(&page("/recipients"), 30 << 20, 0));
        let _idle = admin.as_ref().map(announce);
        let names = json!({"add": vec!["a"; 2_000_000]}).to_string();
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    program.try_send("POST", &api("/recipients"), "application/json", &names)
                });
            }
            if let Ok(admin) = &admin {
                let table = "\"a\"b@c;".repeat(100_000);
                drop(fill_in(admin, &page("/recipients"), &[("add", &table)]));
            }
        });
    }

    /// Colleagues come, make changes, and go. Returns the number of their changes.
    pub fn fill_the_audit(&self, desk: &Desk, colleagues: usize) -> usize {
        let admin = insist(desk, "a session", |web| web.try_sign_in(NAME, PASSWORD));
        let people = page("/people");
        let of_colleague = |number| {
            let invite = [
                ("do", "invite"),
                ("name", &format!("c{number}")),
                ("current", PASSWORD),
            ];
            let done = wait_for("an invitation", || fill_in(&admin, &people, &invite).ok());
            let invited = wait_for("the invitation's link", || {
                let invited = admin.follow(&done).body;
                Some(
                    invited
                        .split_once("/join?")?
                        .1
                        .split(['<', '"'])
                        .next()?
                        .replace("&#38;", "&")
                        .replace("&amp;", "&"),
                )
            });
            let joined = insist(desk, "joining", |web| {
                let reply =
                    web.try_send_form(&format!("/join?{invited}"), &[("password", PASSWORD)])?;
                Ok(web.with_cookie(reply.cookie().ok_or(format!("{reply:?}"))?))
            });
            let form = wait_for("a form", || {
                Some(value_of(&joined.get(&page("/delivery")).body, "key")?.to_owned())
            });
            let change = |_: &usize| {
                joined
                    .send_form(&page("/delivery"), &[("key", &form), ("do", "end")])
                    .code
                    == 303
            };
            (0..60).filter(change).count()
        };
        (0..colleagues).map(of_colleague).sum()
    }

    /// The browser of a person with a link.
    pub fn link(&self, node: &Node) -> Web {
        let admin = web(node).sign_in(NAME, PASSWORD);
        let inboxes = page("/inboxes");
        fill_in(&admin, &inboxes, &[("do", "on")]).expect("reading");
        let sheet = fill_in(
            &admin,
            &inboxes,
            &[("do", "make"), ("names", "joe"), ("hours", "8")],
        )
        .expect("a sheet");
        let (address, code) = codes_in(&sheet.body).pop_first().expect("a code");
        let fields = [
            ("address", address),
            ("code", code),
            ("browser", &format!("{:032}", 1)),
        ];
        let entered = web(node).send_form("/inbox/enter", &fields);
        web(node).with_cookie(entered.cookie().expect("a session"))
    }

    /// The person announces forms that never come, opens these messages, and writes with long fields.
    pub fn misuse_link(link: &Web, messages: &[String]) {
        let _idle = [(); 16].map(|()| link.announce("/inbox/write", 8 << 20, 0));
        for id in messages {
            for part in ["", "/html"] {
                drop(get(link, &format!("/inbox/mail/{id}{part}")));
            }
        }
        let to = format!("({}){}", "n".repeat(50_000), " a@b.cd".repeat(7_000));
        let references = "a ".repeat(500_000);
        drop(fill_in(
            link,
            &format!("/inbox/write?draft={:032}", 0),
            &[("to", &to), ("references", &references)],
        ));
    }

    /// The person begins large forms, which take room at the node. The person's further forms wait behind them.
    pub fn stall_uploads(link: &Web) -> [OpenPage; 16] {
        [(); 16].map(|()| link.announce("/inbox/write", 8 << 20, 100_000))
    }

    /// Messages that are small, and costly to read. Returns their ids.
    pub fn get_costly_mail(node: &Node) -> Vec<String> {
        let part = "Content-Type: multipart/related; boundary=b\r\n\r\n--b\r\n";
        let html = "Content-Type: text/html\r\n\r\n";
        let picture = format!(
            "Content-Type: image/png\r\nContent-ID: <p>\r\n\r\n{}",
            "picture\r\n".repeat(8_000)
        );
        let contents = [
            format!(
                "{part}To:;{}{}\r\n\r\nx\r\n--b--",
                "\r\n ".repeat(21_000),
                "\r\n=".repeat(150_000)
            ),
            format!(
                "{html}{}",
                format!("{}\r\n", "&nbsp;".repeat(100)).repeat(1_000)
            ),
            format!(
                "{part}{html}{}--b\r\n{picture}--b--",
                "<img src=\"cid:p\">\r\n".repeat(100)
            ),
        ];
        let id = |content: &String| {
            let reply = bring(
                Secure::connect(node.smtp),
                "",
                &[format!("joe@{NOISY}")],
                content,
            );
            assert!(reply.starts_with("250"), "{reply}");
            reply.split(' ').nth(3).unwrap_or_default().to_owned()
        };
        contents.iter().map(id).collect()
    }

    /// A stranger's message of so many bytes for the domain. Returns the last reply.
    pub fn get_mail(node: &Node, bytes: usize) -> String {
        bring(
            Secure::connect(node.smtp),
            "",
            &[format!("joe@{NOISY}")],
            &large(bytes),
        )
    }

    /// The customer sends one to its own server, which is down. Returns the last reply.
    pub fn send_mail(node: &Node, bytes: usize) -> String {
        let mut session = Secure::connect(node.submission.expect("a port"));
        session.ask("EHLO office.noisy.test");
        session.log_in((NAME, PASSWORD));
        let own = format!("joe@{NOISY}");
        bring(session, &own, std::slice::from_ref(&own), &large(bytes))
    }

    /// Bounces or purges one message with the API. Returns the answer. The customer's other requests may be in the way.
    pub fn act(&self, desk: &Desk, how: &str, id: &str) -> String {
        let state = if how == "purge" { "dropped" } else { "queued" };
        let body = json!({"how": how, "ids": [id], "state": state}).to_string();
        insist(desk, how, |web| {
            let web = web.with_token(&self.token);
            answered(web.try_send("POST", &api("/mail"), "application/json", &body)?)
        })
        .body
    }
}

/// No store can pack it.
pub(super) fn noise(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

pub(super) fn in_base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    let lines = bytes
        .chunks(570)
        .map(|it| base64::prelude::BASE64_STANDARD.encode(it));
    Vec::from_iter(lines).join("\r\n")
}

fn large(bytes: usize) -> String {
    format!("Subject: more\r\n\r\n{}", in_base64(&noise(bytes / 4 * 3)))
}

/// Sends a message, and returns the last reply.
pub(super) fn bring(mut session: Secure, from: &str, to: &[String], content: &str) -> String {
    if from.is_empty() {
        session.ask("EHLO mail.stranger.test");
    }
    let mut commands = vec![format!("MAIL FROM:<{from}>")];
    commands.extend(to.iter().map(|to| format!("RCPT TO:<{to}>")));
    commands.push("DATA".to_owned());
    for command in commands {
        let reply = session.ask(&command);
        if !reply.starts_with(['2', '3']) {
            return reply;
        }
    }
    session.ask(&format!("{content}\r\n."))
}
