//! Answers from an inbox. Each is an attempt like a sender's, so all rules judge it.

use super::LISTED;
use super::customer::{self, answered, codes_in, get, insist, value_of};
use super::desk::Desk;
use crate::books::Sender;
use crate::harness::{ANSWER, wait_for};
use crate::history::{AttemptId, Digest, Event, Stage};
use crate::story::{Reply, Web};

const INBOX: &str = "reader0";
const TEXT: &str = "Thank you. We will call.";
/// Above the numbers of the senders' letters and attempts.
const FIRST_NUMBER: u64 = 1 << 40;
const ANSWERS: usize = 3;

pub(super) fn write(desk: &Desk) {
    customer::read(desk, LISTED, [].iter());
    let address = format!("{INBOX}@{LISTED}");
    let (cookie, key) = insist(desk, "an inbox", |web| enter(web, &address));
    for _ in 0..ANSWERS {
        send(desk, &address, &cookie, &key);
    }
}

/// The session, and the key of its forms.
fn enter(web: Web, address: &str) -> Result<(String, String), String> {
    let admin = customer::try_sign_in(web.clone())?;
    let path = format!("/d/{LISTED}/inboxes");
    let page = get(&admin, &path)?.body;
    let key = value_of(&page, "key").ok_or("the page has no form")?;
    let fields = [
        ("key", key),
        ("do", "make"),
        ("names", INBOX),
        ("hours", "0"),
    ];
    let sheet = answered(admin.try_send_form(&path, &fields)?)?.body;
    let code = codes_in(&sheet)
        .remove(address)
        .ok_or("the page has no code")?;
    let fields = [
        ("address", address),
        ("code", code),
        ("browser", &"1".repeat(32)),
    ];
    let entered = web.try_send_form("/inbox/enter", &fields)?;
    let cookie = entered.cookie().ok_or("the code was refused")?;
    let path = format!("/inbox/write?draft={:032}", 0);
    let form = get(&web.with_cookie(cookie), &path)?.body;
    let key = value_of(&form, "key").ok_or("the inbox has no form")?;
    Ok((cookie.to_owned(), key.to_owned()))
}

/// The second form is for a message whose content is gone, so that the node cannot compare it with the form.
fn says_sent(page: &Reply) -> bool {
    page.code == 303 && page.head.contains("sent=") || page.body.contains("already-sent")
}

/// Presses Send at one node after the other, until a page says that it was sent.
fn send(desk: &Desk, from: &str, cookie: &str, key: &str) {
    let (recorder, number) = (&desk.recorder, FIRST_NUMBER + desk.recorder.next_delivery());
    let attempt = AttemptId(number);
    let stage = Stage::AfterTheDot;
    let to = format!("customer{number}@{}", Sender::Authenticated.domain());
    let cc = format!("reader1+{number}@{LISTED}");
    let recipients = vec![to.clone(), cc.clone(), from.to_owned()];
    let (nonce, subject) = (format!("{number:032}"), format!("{ANSWER}{number}"));
    let fields = [
        ("key", key),
        ("nonce", &nonce),
        ("to", &to),
        ("cc", &cc),
        ("subject", &subject),
        ("text", TEXT),
    ];
    recorder.record(Event::Letter {
        letter: number,
        recipients: recipients.clone(),
    });
    // The writer may be told of a delay, and of a failure in each domain.
    recorder.record(Event::OtherMail { recipients: 3 });
    let mut first = Some(recipients);
    wait_for("an answer to be sent", || {
        let at = desk.next_node();
        let web = Web::new(at.portal?).with_cookie(cookie);
        let node = at.name.clone();
        recorder.record(match first.take() {
            Some(recipients) => Event::Attempt {
                attempt,
                letter: number,
                node,
                reverse_path: from.to_owned(),
                parameters: Vec::new(),
                recipients,
                digest: Digest::compute(TEXT.as_bytes()),
            },
            None => Event::Repeated { attempt, node },
        });
        match web.try_send_form("/inbox/write", &fields) {
            Ok(page) if says_sent(&page) => {
                recorder.record(Event::Replied {
                    attempt,
                    stage,
                    code: 250,
                });
                Some(())
            }
            other => {
                recorder.note(format!(
                    "answer {number}: {:?}",
                    other.map(|page| page.code)
                ));
                recorder.record(Event::Closed { attempt, stage });
                None
            }
        }
    });
}
