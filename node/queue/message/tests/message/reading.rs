use holdfast_fuzz::Random;
use holdfast_message::{
    Header, Mailbox, Message, content_disposition, links, shown, without_blind_copies,
};

use crate::{body, summary};

/// Name, message and facts.
fn cases() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let case = |text: &'static str| {
        let (name, rest) = text.split_once('\n').unwrap();
        let (message, facts) = rest.split_once("--- reads\n").unwrap();
        let message = message.replace('\n', "\r\n");
        let mut pieces = message.split('{');
        let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
        for piece in pieces {
            bytes.push(u8::from_str_radix(&piece[..2], 16).unwrap());
            bytes.extend(piece[3..].bytes());
        }
        (name, bytes, facts.trim_end())
    };
    include_str!("messages.txt")
        .split("\n=== ")
        .skip(1)
        .map(case)
        .collect()
}

/// Of the first line.
fn beginning(content: &[u8]) -> &[u8] {
    let end = content
        .iter()
        .take(20)
        .take_while(|it| !b"\r\n".contains(it))
        .count();
    &content[..end]
}

fn facts(message: &Message<'_>) -> String {
    let header = message.header();
    let list = |all: &[Mailbox]| {
        all.iter()
            .map(Mailbox::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let text = Some(message.text()).filter(|it| !it.is_empty());
    let mut facts = vec![
        ("from", list(&header.from)),
        ("to", list(&[&header.to[..], &header.cc].concat())),
        ("subject", header.subject.clone()),
        (
            "date",
            header.date.map(|it| it.minute()).unwrap_or_default(),
        ),
        ("text", text.map(|it| format!("{it:?}")).unwrap_or_default()),
        (
            "html",
            message
                .html()
                .map(|it| body(&it.document).trim_end().to_owned())
                .unwrap_or_default(),
        ),
    ];
    facts.extend(message.sealed().map(|it| ("sealed", format!("{it:?}"))));
    facts.extend(
        message
            .invitation()
            .map(|it| ("event", crate::invitations::facts(it))),
    );
    facts.extend(message.attachments().iter().map(|file| {
        (
            "file",
            format!(
                "{} {} {}",
                file.name,
                file.media_type,
                beginning(&file.content).escape_ascii()
            ),
        )
    }));
    facts.retain(|(_, value)| !value.is_empty());
    let lines: Vec<_> = facts
        .iter()
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    lines.join("\n")
}

#[test]
fn each_message_reads_as_its_case_says() {
    for (name, bytes, expected) in cases() {
        let with_line_feeds: Vec<u8> = bytes.iter().copied().filter(|it| *it != b'\r').collect();
        for bytes in [bytes, with_line_feeds] {
            let message = Message::read(&bytes).unwrap();
            let has_attachments = !message.attachments().is_empty();
            assert_eq!(facts(&message), expected, "{name}");
            assert_eq!(
                summary([&bytes[..]]).has_attachments,
                has_attachments,
                "{name}"
            );
        }
    }
}

#[test]
fn changed_messages_read_the_same_in_any_pieces_and_through_every_function() {
    let all: Vec<Vec<u8>> = cases().into_iter().map(|(_, bytes, _)| bytes).collect();
    let words = [
        "\r\n",
        "\r\n--m\r\n",
        "\r\n--b--",
        "=?",
        "?=",
        "\"",
        "<",
        "(",
        ";",
        ",",
        ":",
        "\\",
        "é",
        "*0*=",
    ];
    let words = words.map(str::as_bytes);
    let mut random = Random::new(holdfast_fuzz::seed());
    for round in 0..30_000 {
        let bytes = random.mutated(&all[round % all.len()], &all, &words);
        let context = bytes.escape_ascii();
        let whole = summary([&bytes[..]]);
        assert_eq!(
            summary(random.cut(&bytes, 1 + round % 40)),
            whole,
            "{context}"
        );
        assert!(
            whole
                .texts()
                .iter()
                .all(|it| shown(it) == *it && it.len() <= 255),
            "{context}"
        );
        let message = Message::read(&bytes).unwrap();
        assert_eq!(&Header::read(&bytes), message.header(), "{context}");
        assert!(
            message.header().subject.starts_with(&whole.subject),
            "{context}"
        );
        assert!(
            !message
                .text()
                .contains(|c: char| c.is_control() && c != '\n' && c != '\t')
        );
        let attachments = message.attachments();
        assert!(
            !whole.has_attachments || !attachments.is_empty(),
            "{context}"
        );
        for attachment in attachments {
            assert!(!attachment.name.is_empty() && !attachment.name.contains(['/', '\\']));
        }
    }
}

#[test]
fn a_summary_has_both_lists_and_is_cut_between_characters() {
    let subject = "ä".repeat(200);
    let message = format!(
        "From: A <a@a.example>\nCc: c@b.example\nTo: B <b@b.example>\nSubject: {subject}\n\n"
    );
    let texts = [
        "A",
        "a@a.example",
        "B <b@b.example>, c@b.example",
        &subject[..254],
    ];
    assert_eq!(summary([message.as_bytes()]).texts(), texts);
}

/// A reader that looks at the blanks again for each line needs more than ten minutes.
#[test]
fn a_line_of_a_header_costs_the_same_after_a_field_of_blanks() {
    let blanks = format!("{}\n", " ".repeat(900)).repeat(75);
    let beginning = format!("Content-Type: multipart/mixed; boundary=b\n\n--b\nTo:;\n{blanks}");
    let lines = "=\n".repeat(1 << 16);
    let mut pieces = vec![beginning.as_bytes()];
    pieces.extend(std::iter::repeat_n(lines.as_bytes(), 250));
    pieces.push("Content-Type: application/pdf\n\nx\n--b--\n".as_bytes());
    assert!(summary(pieces).has_attachments);
}

#[test]
fn a_line_without_a_blank_continues_only_a_field_that_ends_with_a_semicolon() {
    for (header, subject) in [
        ("Subject: a;\n \nb=c\nd=e\n\n", "a; b=c"),
        ("Subject: a;\nSubject:\nb=c\n\n", ""),
        ("To: a;\nSubject:\nb=c\n\n", ""),
    ] {
        assert_eq!(Header::read(header.as_bytes()).subject, subject, "{header}");
    }
}

#[test]
fn a_word_with_an_endless_name_of_a_charset_is_not_decoded() {
    let word = |bytes: usize| format!("=?{}?q?ä?=", "x".repeat(bytes));
    let subject = |word: String| Header::read(format!("Subject: {word}\n\n").as_bytes()).subject;
    assert_eq!(subject(word(64)), "ä");
    assert_eq!(subject(word(65)), word(65));
}

#[test]
fn the_name_of_a_download_is_harmless() {
    for (name, plain, escaped) in [
        ("Offer 1.pdf", "Offer 1.pdf", "Offer%201.pdf"),
        ("ä%0a;.txt", "__0a_.txt", "%C3%A4%250a%3B.txt"),
        ("../../x", "_.._x", "_.._x"),
        ("a\"\r\nX: y", "a_ X_ y", "a_%20X_%20y"),
        ("a\u{202e}fdp.exe. ", "afdp.exe", "afdp.exe"),
        ("NUL.txt", "_NUL.txt", "_NUL.txt"),
        (".profile", "profile", "profile"),
        (" .\0", "attachment", "attachment"),
    ] {
        let expected = format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{escaped}");
        assert_eq!(content_disposition(name), expected);
    }
    let long = content_disposition(&format!("{}.pdf", "x".repeat(5000)));
    assert!(long.ends_with(&format!("'{}.pdf", "x".repeat(196))));
}

#[test]
fn blind_copies_go_and_all_else_stays() {
    let message =
        b"BCC : a,\r\n b\r\nTo: c\r\nResent-Bcc: d\r\nX-Bcc: e\r\nbcc:f\r\n\r\nBcc: text\r\n";
    assert_eq!(
        without_blind_copies(message),
        b"To: c\r\nX-Bcc: e\r\n\r\nBcc: text\r\n"
    );
}

#[test]
fn addresses_in_a_text_become_links_that_only_open_pages_or_write_mail() {
    let text = "See (https://a.example/x_(y)?z=1), www.b.example. Or ann@c.example, report.pdf, \
        javascript://d.example/%0aalert(1) and file://e.example/f";
    let found = Vec::from_iter(links(text).into_iter().map(|it| (&text[it.range], it.url)));
    let expected = [
        ("https://a.example/x_(y)?z=1", "https://a.example/x_(y)?z=1"),
        ("www.b.example", "https://www.b.example"),
        ("ann@c.example", "mailto:ann@c.example"),
    ];
    assert_eq!(
        found,
        expected.map(|(written, url)| (written, url.to_owned()))
    );
}
