//! A company of 400 in an outage. All of its people are behind one address, and use one node. No request is repeated,
//! and each must succeed.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::customer::{codes_in, fill_in, move_in, value_of};
use super::desk::Desk;
use super::neighbour::{NO_SERVER, bring, in_base64, noise};
use crate::harness::{Node, have_address, wait_for, wait_for_many};
use crate::story::{MULTIPART, Reply, Secure, Tab, Web, around_file};

const DOMAIN: &str = "company.test";
const LOGIN: (&str, &str) = ("cleo", "four hundred at once");
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 80));

const PEOPLE: usize = 400;
const LINKS_ON_A_SHEET: usize = 100;
/// As often as the script of an open list asks.
const LIST_EVERY: Duration = Duration::from_secs(20);

/// So many people download, and as many others send.
const TRANSFERS: usize = 20;
const DOWNLOAD_BYTES: usize = 20_000_000;
const UPLOAD_BYTES: usize = 15_000_000;
/// The time for a piece of 16 KiB on a line with 130 kbit/s.
const SLOW_PIECE: Duration = Duration::from_secs(1);

pub struct Company {
    node: Node,
    people: Vec<Tab>,
    lists_shown: AtomicUsize,
}

/// The lines of all who download or send.
#[derive(Default)]
struct Lines {
    slow: AtomicUsize,
    are_fast: AtomicBool,
}

impl Lines {
    /// A line that becomes slow after so many bytes.
    fn slow_after(&self, bytes: usize) -> impl FnMut(usize) {
        let mut is_counted = false;
        move |moved| {
            if moved >= bytes && !self.are_fast.load(Ordering::Relaxed) {
                self.slow
                    .fetch_add(usize::from(!is_counted), Ordering::Relaxed);
                is_counted = true;
                sleep(SLOW_PIECE);
            }
        }
    }
}

/// Sets a flag for the threads beside a story, also if the story fails.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn address(number: usize) -> String {
    format!("p{number}@{DOMAIN}")
}

#[track_caller]
fn served(reply: io::Result<Reply>, code: u16) -> Reply {
    let reply = reply.expect("an answer for a person of the company");
    assert_eq!(reply.code, code, "{reply:?}");
    reply
}

impl Company {
    /// All people get a link, and open it, a hundred at a time.
    pub fn move_in(desk: &Desk, node: &Node) -> Self {
        have_address(ADDRESS);
        move_in(
            desk,
            DOMAIN,
            &["--primary", NO_SERVER, "--quota", "none"],
            LOGIN,
        );
        let portal = node.portal.expect("a portal");
        let admin = wait_for("a session", || {
            Web::new(portal).try_sign_in(LOGIN.0, LOGIN.1).ok()
        });
        let inboxes = format!("/d/{DOMAIN}/inboxes");
        fill_in(&admin, &inboxes, &[("do", "on")]).expect("inboxes");
        let mut people = Vec::new();
        for part in Vec::from_iter((0..PEOPLE).map(address)).chunks(LINKS_ON_A_SHEET) {
            let make = [("do", "make"), ("names", &part.join("\n")), ("hours", "8")];
            let sheet = fill_in(&admin, &inboxes, &make).expect("a sheet").body;
            let codes = codes_in(&sheet);
            let enter = |address: &str| {
                let browser = "1".repeat(32);
                let fields = [
                    ("code", codes[address]),
                    ("address", address),
                    ("browser", &browser),
                ];
                let mut tab = Tab::new(ADDRESS, portal);
                served(tab.send_form("/inbox/enter", &fields), 303);
                tab.another()
            };
            thread::scope(|scope| {
                let entering = Vec::from_iter(part.iter().map(|it| scope.spawn(move || enter(it))));
                people.extend(entering.into_iter().map(|it| it.join().expect("a session")));
            });
        }
        Self {
            node: node.clone(),
            people,
            lists_shown: AtomicUsize::new(0),
        }
    }

    /// Each person has the list open until `is_over`.
    pub fn watch_lists(&self, is_over: &AtomicBool) {
        thread::scope(|scope| {
            for (number, person) in (0..).zip(&self.people) {
                let mut tab = person.another();
                let mut next = Instant::now() + LIST_EVERY * number / PEOPLE as u32;
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        if let Some(left) = next.checked_duration_since(Instant::now()) {
                            sleep(left.min(Duration::from_secs(1)));
                            continue;
                        }
                        next = Instant::now() + LIST_EVERY;
                        served(tab.get("/inbox"), 200);
                        self.lists_shown.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        });
    }

    /// Some people download a large file, and others send one. `meanwhile` runs when all of them are in the middle of
    /// it. Their lines stay slow until it has returned, and [`Self::watch_lists`] has shown a list for each person.
    pub fn move_large_files<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        let file = noise(DOWNLOAD_BYTES);
        let message = format!("/inbox/mail/{}", self.get_mail_for_all(&file));
        let lists_before = self.lists_shown.load(Ordering::Relaxed);
        let lines = Lines::default();
        let mut colleague = self.people[PEOPLE - 1].another();
        let result = thread::scope(|scope| {
            let _fast_afterwards = SetOnDrop(&lines.are_fast);
            for person in &self.people[..TRANSFERS] {
                scope.spawn(|| download(person, &message, &file, &lines));
            }
            for person in &self.people[TRANSFERS..2 * TRANSFERS] {
                scope.spawn(|| send(person, &file[..UPLOAD_BYTES], &lines));
            }
            wait_for_many(2 * TRANSFERS, "slow transfers", || {
                lines.slow.load(Ordering::Relaxed)
            });
            let result = meanwhile();
            assert!(
                served(colleague.get(&message), 200)
                    .body
                    .contains("plan.pdf")
            );
            wait_for_many(PEOPLE, "lists", || {
                self.lists_shown.load(Ordering::Relaxed) - lists_before
            });
            result
        });
        let list = served(colleague.get("/inbox"), 200).body;
        assert_eq!(
            list.matches("href=\"/inbox/mail/").count(),
            TRANSFERS + 1,
            "{list}"
        );
        result
    }

    /// Returns the message's id. Its sender tries again while the disks are tight.
    fn get_mail_for_all(&self, file: &[u8]) -> String {
        let content = format!(
            "Subject: The plan\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nHere it is.\r\n\
             --b\r\nContent-Type: application/pdf\r\nContent-Disposition: attachment; filename=plan.pdf\r\n\
             Content-Transfer-Encoding: base64\r\n\r\n{}\r\n--b--",
            in_base64(file)
        );
        let all = Vec::from_iter((0..PEOPLE).map(address));
        let reply = wait_for("room for the large message", || {
            let reply = bring(Secure::connect(self.node.smtp), "", &all, &content);
            (!reply.starts_with("452 4.3.1")).then_some(reply)
        });
        assert!(reply.starts_with("250"), "{reply}");
        reply.split(' ').nth(3).expect("an id").to_owned()
    }
}

fn download(person: &Tab, message: &str, file: &[u8], lines: &Lines) {
    let path = format!("{message}/attachments/1");
    let answer = person.another().download(&path, &mut lines.slow_after(0));
    let (reply, content) = answer.expect("a download");
    assert!(content == file, "{} octets: {reply:?}", content.len());
}

/// The node has most of the file when the line becomes slow.
fn send(person: &Tab, file: &[u8], lines: &Lines) {
    let begun = served(person.another().get("/inbox/write"), 303);
    let mut words = begun.head.split_whitespace();
    let draft = words.find(|it| it.starts_with("/inbox/write?"));
    let form = served(person.another().get(draft.expect("the draft's URL")), 200).body;
    let [key, nonce] = ["key", "nonce"].map(|name| (name, value_of(&form, name).expect(name)));
    let to = address(PEOPLE - 1);
    let fields = [key, nonce, ("to", &to), ("subject", "Photos")];
    let (before, after) = around_file(&fields, "photos.zip");
    let body = [before.as_bytes(), file, after.as_bytes()];
    let mut line = lines.slow_after(file.len() / 3 * 2);
    let sent = served(
        person
            .another()
            .post("/inbox/write", MULTIPART, &body, &mut line),
        303,
    );
    assert!(sent.head.contains("sent="), "{sent:?}");
}
