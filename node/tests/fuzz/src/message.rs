//! Any bytes are read as a message: a list shows the same however they were cut, and nothing in them is active.

use holdfast_mail::Summary;
use holdfast_message::{Message, Summarizer, content_disposition, shown};

pub(crate) const WORDS: &[&[u8]] = &[
    b"\r\n",
    b"\r\n\r\n",
    b"\r\n--b\r\n",
    b"\r\n--b--\r\n",
    b"From: ",
    b"Subject: ",
    b"=?utf-8?q?",
    b"=?x?b?",
    b"?=",
    b"=0D=0A",
    b"Content-Type: multipart/related; boundary=b\r\n",
    b"Content-Type: message/rfc822\r\n",
    b"Content-Type: text/html; charset=utf-7\r\n",
    b"Content-Transfer-Encoding: base64\r\n",
    b"Content-Disposition: attachment; filename*0*=utf-8''%2F",
    b"\xe2\x80\xae",
    b"<script>",
    b"<svg>",
    b"<style>",
    b"<table>",
    b"<!--",
    b"<img src=\"cid:p\">",
    b" style=\"background:url(",
    b"\\",
];

pub fn message(input: &[u8]) {
    let summary = |size: usize| {
        let mut summarizer = Summarizer::default();
        input.chunks(size).for_each(|piece| summarizer.read(piece));
        summarizer.finish()
    };
    let whole = summary(usize::MAX);
    assert_eq!(whole, summary(1 + input.len() % 7));
    for text in whole.texts() {
        assert!(
            text.len() <= Summary::FIELD_BYTES_MAX && !text.contains(char::is_control),
            "{text:?}"
        );
    }
    let Ok(message) = Message::read(input) else {
        return;
    };
    let subject = &message.header().subject;
    assert_eq!(shown(subject).trim(), subject.trim());
    assert!(message.text().len() <= 16 * input.len() + 1_000);
    for file in message.attachments() {
        assert!(
            !file.name.is_empty() && !file.name.contains(['/', '\\', '\u{202e}']),
            "{:?}",
            file.name
        );
        assert!(
            content_disposition(&file.name)
                .bytes()
                .all(|byte| (b' '..=b'~').contains(&byte))
        );
    }
    if let Some(event) = message.invitation() {
        let people = event.answers.iter().map(|(who, _)| who);
        for text in people.chain([&event.title, &event.place, &event.organizer]) {
            assert!(!text.contains(['\n', '\u{1b}', '\u{202e}']), "{text:?}");
        }
    }
    if let Some(html) = message.html() {
        let document = html.document.to_lowercase();
        assert!(
            !["<script", "<iframe", "<svg", "<form"]
                .iter()
                .any(|tag| document.contains(tag)),
            "{document}"
        );
    }
}
