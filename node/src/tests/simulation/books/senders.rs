//! The customer's senders, at port 25 of one node. Their SPF records decide which of them are authenticated.

use std::time::Duration;

use holdfast_cluster::simulation::Shared;
use holdfast_mail::Proof;
use holdfast_net::connect;
use holdfast_net::simulated::ip;
use tokio::time::sleep;

use super::super::senders::{CONNECT_TIME_MAX, SessionEnd, session};
use super::{Answer, BooksPhase, DOMAIN, Message, SUBJECT, pick, with};

/// One message after the other. Most are a series of one sender to one mailbox.
pub(crate) async fn send(host: usize, history: Shared) {
    let regular = format!("node{host}@proven.example");
    let mut last = None;
    while with(&history, |books| books.phase) == BooksPhase::Sending {
        sleep(Duration::from_millis(pick(&[0, 0, 0, 2_500]))).await;
        let stream = connect::tcp((ip(host), 25).into(), CONNECT_TIME_MAX).await;
        let (Ok(stream), true) = (stream, with(&history, |books| books.is_set_up)) else {
            continue;
        };
        let (from, proof, to) = match pick(&[0, 0, 0, 0, 0, 1, 2, 3, 4]) {
            0 => (&regular[..], Proof::Authenticated, &["ann"][..]),
            1 => ("joe@proven.example", Proof::Authenticated, troubled()),
            2 => ("joe@unknown.example", Proof::Unknown, troubled()),
            3 => ("unreachable@unknown.example", Proof::Unknown, troubled()),
            _ => ("joe@forged.example", Proof::Forged, troubled()),
        };
        let is_regular = from == regular;
        let message = Message {
            id: None,
            from: from.to_owned(),
            proof,
            to: to.iter().map(|to| format!("{to}@{DOMAIN}")).collect(),
            is_spam: !is_regular && pick(&[true, false, false]),
            answer: Answer::None,
            follows: last.filter(|_| is_regular),
            is_protected: false,
        };
        let mut envelope = vec![format!("MAIL FROM:<{from}>")];
        envelope.extend(message.to.iter().map(|to| format!("RCPT TO:<{to}>")));
        let number = with(&history, |books| {
            books.messages.push(message);
            books.messages.len() - 1
        });
        let content = format!(
            "Message-ID: <letter-{number}@a.example>\r\nFrom: {from}\r\nSubject: {SUBJECT}{number}\r\n\r\nHello.\r\n"
        );
        let (answer, id) = match session(stream, &envelope, &content).await {
            Some(SessionEnd::Accepted(id)) => (Answer::Accepted, Some(id)),
            Some(SessionEnd::Rejected(_)) => (Answer::Refused, None),
            None => (Answer::None, None),
        };
        with(&history, |books| {
            let message = &mut books.messages[number];
            (message.answer, message.id) = (answer, id);
            message.is_protected = !books.is_shortened;
        });
        if is_regular && answer == Answer::Accepted {
            last = Some(number);
        }
    }
}

fn troubled() -> &'static [&'static str] {
    pick(&[&["gone"][..], &["full"], &["bob"], &["gone", "full", "bob"]])
}
