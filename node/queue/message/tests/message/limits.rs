//! Large and tangled input, on the 2 MB stack of a test's thread.

use std::time::{Duration, Instant};

use holdfast_message::{Answer, Message, TooComplex, answer, mailboxes};

use crate::html::page;
use crate::summary;

const MIXED: &str = "Content-Type: multipart/mixed; boundary=b\n\n";
const HTML: &str = "Content-Type: text/html\n\n";

fn numbered(count: usize, each: impl Fn(usize) -> String) -> String {
    (0..count).map(each).collect()
}

#[test]
fn too_many_parts_and_too_deep_ones_are_refused() {
    let read = |text: String| Message::read(text.as_bytes()).err();
    let parts = |count| format!("{MIXED}{}--b--\n", "--b\n\nx\n".repeat(count));
    assert_eq!(
        (read(parts(1999)), read(parts(2000))),
        (None, Some(TooComplex::Parts))
    );
    let nested = |depth| {
        numbered(depth, |n| {
            format!("Content-Type: multipart/alternative; boundary={n}\n\n--{n}\n")
        })
    };
    assert_eq!(
        (read(nested(32)), read(nested(33))),
        (None, Some(TooComplex::Depth))
    );
}

#[test]
fn the_limits_of_parts_and_of_packed_files_do_not_multiply() {
    let file = b"\x02\x02\x90\x06\0\0\0\0\0\0\0\x02\x0f\x80\x06\0\x01\0\0\0x\0\0";
    let head = b"--b\nContent-Type: application/ms-tnef\n\n\x78\x9f\x3e\x22\0\0";
    let part = [&head[..], &file.repeat(150), b"\n"].concat();
    let files = |parts| {
        let message = [MIXED.as_bytes(), &part.repeat(parts), b"--b--\n"].concat();
        Message::read(&message).unwrap().attachments().len()
    };
    assert_eq!((files(1), files(500)), (1 + 150, 500 + 200));
}

#[test]
fn a_long_text_is_cut_with_a_note() {
    let message = format!("\nx{}", "ä".repeat(1 << 20));
    let text = Message::read(message.as_bytes()).unwrap().text();
    assert!(text.len() < (1 << 20) + 100 && text.ends_with("to read all of it.]"));
}

#[test]
fn a_picture_counts_each_time_it_is_shown() {
    let picture = |id| {
        format!(
            "--b\nContent-Type: image/gif\nContent-ID: <{id}>\n\nGIF89a{}\n",
            "x".repeat(1 << 20)
        )
    };
    let html = "<img src=cid:a>".repeat(10_000) + "<img src=cid:b>";
    let message = format!(
        "{MIXED}--b\n{HTML}{html}\n{}{}--b--\n",
        picture("a"),
        picture("b")
    );
    let message = Message::read(message.as_bytes()).unwrap();
    assert_eq!(
        message
            .html()
            .unwrap()
            .document
            .matches("data:image")
            .count(),
        7
    );
    assert_eq!(message.attachments().len(), 1);
}

#[test]
fn a_long_thread_is_shown_and_endless_nesting_is_not() {
    let thread = "<blockquote><div><p>Words <b>and</b> more</p>";
    assert!(page(thread.repeat(200).as_bytes()).is_some());
    assert!(page(thread.repeat(300).as_bytes()).is_none());
}

#[test]
fn the_worst_messages_are_read_and_give_little_html() {
    read_the_worst_messages(Duration::MAX);
}

/// With quadratic time, each of them would take minutes.
#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
fn nothing_takes_quadratic_time() {
    read_the_worst_messages(Duration::from_secs(20));
}

fn read_the_worst_messages(time_max: Duration) {
    let many = |text: &str| text.repeat((1 << 20) / text.len());
    let reopened = numbered(400, |n| format!("<b id={n}>"));
    let named = format!(
        "--b\nContent-Type: a/b; name=\"{}\"\n\n",
        "=?ab?q?x".repeat(500)
    );
    let in_html = [
        many("<div>"),
        many("<table><td>"),
        many("<a><p>"),
        many("<!--"),
        many("&amp"),
        many("&&").repeat(2),
        format!("<p title={}>", many("§")),
        many("<style></"),
        format!("<p {}>", numbered(200_000, |n| format!("a{n} "))),
        format!("<p>{reopened}{}", many("<p>x")),
        format!("{reopened}{}", many("<b></b>")),
        format!("<p><b title={}>{}", many("x"), "<p>x".repeat(50_000)),
        format!("{}{}", "<span>".repeat(500), many("</i>")),
        format!("<table>{}", many("<i>x</i>")),
        format!("<style>{}</style>", many("@media x{")),
        format!("<p style='color:{}'>", many("calc((")),
        "<p>x".repeat(99_000),
    ];
    let others = [
        format!("Subject: {0}\nTo: {0}\n\n", many("=?ab?q?x")),
        format!(
            "To: {}\nCc: {}\nFrom: {}\n\n",
            many("a,"),
            many("a@b,"),
            many("(")
        ),
        many("Content-Type: message/rfc822\n\n"),
        format!("{MIXED}{}", named.repeat(1900)),
        format!("{MIXED}{}", many("--\n")),
    ];
    for message in in_html
        .map(|it| format!("{HTML}{it}"))
        .iter()
        .chain(&others)
    {
        let start = Instant::now();
        summary(message.as_bytes().chunks(1000));
        let read = Message::read(message.as_bytes()).unwrap();
        let bytes = read.html().map_or(0, |it| it.document.len());
        drop((
            read.attachments(),
            answer(&read, Answer::ReplyAll),
            mailboxes(message),
        ));
        let time = start.elapsed();
        let beginning = &message[..60];
        println!("{time:?} {bytes} {beginning:?}");
        assert!(time < time_max && bytes < 8 << 20, "{beginning}");
    }
}
