use holdfast_fuzz::Random;
use holdfast_mail::Timestamp;
use holdfast_message::{
    Answer, Attachment, BadRecipients, Draft, Mailbox, Message, answer, mailboxes, reply_to, shown,
};
use mail_parser::MessageParser;

fn text(random: &mut Random) -> String {
    let words = [
        "a",
        "Word",
        " ",
        " ",
        "ü",
        "日本",
        "😀",
        "\r\nBcc: e@e.example",
        "\n\n",
        "\r",
        "\0",
        "\"",
        "\\",
        ",",
        ";",
        ":",
        "<",
        ">",
        "(",
        "'",
        "@",
        "=?utf-8?q?x?=",
        "\n--",
        "\n.",
        "\u{202e}",
        "0123456789012345678901234567890123456789",
    ];
    (0..random.below(12))
        .map(|_| *random.pick(&words).unwrap())
        .collect()
}

fn mailbox(random: &mut Random) -> Mailbox {
    let address = random.pick(&["a@a.example", "o'b+c@b.example", "\"a, b\"@c.example"]);
    Mailbox {
        name: shown(&text(random)),
        address: (*address.unwrap()).to_owned(),
    }
}

fn draft(random: &mut Random) -> Draft<'static> {
    let attachment = |random: &mut Random| Attachment {
        name: text(random),
        media_type: (*random
            .pick(&[
                "text/plain",
                "message/rfc822",
                "multipart/mixed",
                "a/b\r\nX: y",
            ])
            .unwrap())
        .into(),
        content: text(random).repeat(random.below(40)).into_bytes().into(),
        ..Attachment::default()
    };
    Draft {
        from: mailbox(random),
        to: (0..random.below(4)).map(|_| mailbox(random)).collect(),
        cc: (0..random.below(3)).map(|_| mailbox(random)).collect(),
        subject: text(random),
        text: text(random).repeat(random.below(9)),
        message_id: "1@a.example".to_owned(),
        date: Timestamp(1_800_000_000_000),
        references: (0..random.below(30))
            .map(|n| format!("{n}@b.example"))
            .collect(),
        attachments: (0..random.below(3)).map(|_| attachment(random)).collect(),
        ..Draft::default()
    }
}

fn assert_is_well_formed(bytes: &[u8]) {
    let text = str::from_utf8(bytes).unwrap();
    // An attached message must not be encoded (RFC 2046 section 5.2.1).
    let seven_bits = text
        .split("Content-Transfer-Encoding: 8bit")
        .next()
        .unwrap();
    assert!(seven_bits.is_ascii() && text.ends_with("\r\n"), "{text}");
    assert!(
        text.split("\r\n")
            .all(|it| it.len() <= 998 && !it.contains(['\r', '\n', '\0'])),
        "{text}"
    );
    let parsed = MessageParser::new().parse(bytes).unwrap();
    assert!(
        parsed.bcc().is_none() && parsed.date().is_some() && parsed.mime_version().is_some(),
        "{text}"
    );
}

#[test]
fn what_is_written_reads_back_here_and_with_another_parser() {
    let mut random = Random::new(holdfast_fuzz::seed());
    for _ in 0..5000 {
        let draft = draft(&mut random);
        let bytes = draft.write();
        let context = String::from_utf8_lossy(&bytes);
        assert_is_well_formed(&bytes);
        let message = Message::read(&bytes).unwrap();
        let header = message.header();
        assert_eq!(
            (&header.from[..], &header.to, &header.cc),
            (std::slice::from_ref(&draft.from), &draft.to, &draft.cc),
            "{context}"
        );
        assert_eq!(
            (&header.subject, &header.references),
            (&shown(&draft.subject), &draft.references)
        );
        assert_eq!(
            (header.date, header.message_id.as_ref()),
            (Some(draft.date), Some(&draft.message_id))
        );
        let text = draft
            .text
            .replace("\r\n", "\n")
            .replace('\r', "\n")
            .replace('\0', "");
        assert_eq!(message.text().trim(), text.trim(), "{context}");
        let attachments = message.attachments();
        assert!(
            attachments
                .iter()
                .map(|it| &it.content)
                .eq(draft.attachments.iter().map(|it| &it.content)),
            "{context}"
        );

        let other = MessageParser::new().parse(&bytes).unwrap();
        assert_eq!(other.subject().unwrap_or_default(), header.subject);
        assert_eq!(
            other.in_reply_to().and_then(|it| it.first()),
            draft.references.last().map(String::as_str)
        );
        assert_eq!(
            other.to().map_or(0, |it| it.mailboxes().count()),
            draft.to.len(),
            "{context}"
        );
        if attachments
            .iter()
            .all(|it| it.media_type != "message/rfc822")
        {
            let names = other.attachments().map(|it| it.attachment_name().unwrap());
            assert!(names.eq(attachments.iter().map(|it| &it.name)), "{context}");
        }
    }
}

#[test]
fn no_address_or_id_can_add_a_field() {
    let mut random = Random::new(holdfast_fuzz::seed());
    for _ in 0..3000 {
        let mut draft = draft(&mut random);
        draft.from.address = text(&mut random);
        draft.to.push(Mailbox {
            name: text(&mut random).repeat(50),
            address: text(&mut random),
        });
        draft.message_id = text(&mut random);
        draft.references.push(text(&mut random).repeat(30));
        assert_is_well_formed(&draft.write());
    }
}

#[test]
fn people_type_addresses_in_many_ways() {
    for (typed, expected) in [
        (" ,\n", Ok("")),
        (
            "a@x.example;b@x.example\r\nc@x.example d@x.example,",
            Ok("a@x.example|b@x.example|c@x.example|d@x.example"),
        ),
        (
            "Lee, Ann <a@x.example>; 'Bob' <b@x.example>",
            Ok("\"Lee, Ann\" <a@x.example>|Bob <b@x.example>"),
        ),
        (
            "Lee, Ann <ann.lee@x.example>",
            Ok("\"Lee, Ann\" <ann.lee@x.example>"),
        ),
        (
            "mailto:a@x.example, b@x.example (Bob)",
            Ok("a@x.example|Bob <b@x.example>"),
        ),
        (
            "Jörg <j@bücher.example>",
            Ok("Jörg <j@xn--bcher-kva.example>"),
        ),
        ("bob, Ann <a@x.example>", Err("bob")),
        ("a@x.example, ann lee@x.example", Err("ann lee@x.example")),
        (
            "<a@x.example> <b@x.example>",
            Err("<a@x.example> <b@x.example>"),
        ),
        (
            "a@x.example (Ann, b@x.example",
            Err("a@x.example (Ann, b@x.example"),
        ),
        ("jörg@x.example", Ok("jörg@x.example")),
        ("postmaster", Err("postmaster")),
    ] {
        let read = mailboxes(typed).map(|all| {
            all.iter()
                .map(Mailbox::to_string)
                .collect::<Vec<_>>()
                .join("|")
        });
        assert_eq!(
            read,
            expected
                .map(str::to_owned)
                .map_err(|it| BadRecipients::NotAnAddress(it.to_owned()))
        );
    }
    let mut random = Random::new(holdfast_fuzz::seed());
    for _ in 0..5000 {
        let both = vec![mailbox(&mut random), mailbox(&mut random)];
        assert_eq!(mailboxes(&format!("{}, {}", both[0], both[1])), Ok(both));
    }
}

#[test]
fn typed_recipients_are_read_only_up_to_their_limit() {
    for each in ["a@x.example ", "a@x.example,", "Lee, Ann <a@x.example>;"] {
        assert_eq!(mailboxes(&each.repeat(100)).unwrap().len(), 100);
        let more = each.repeat(101) + ", nobody";
        assert_eq!(mailboxes(&more), Err(BadRecipients::TooMany));
    }
}

#[test]
fn a_long_name_is_not_copied_whole_for_each_address() {
    let typed = format!("({}){}", "n".repeat(50_000), " a@x.example".repeat(100));
    let all = mailboxes(&typed).unwrap();
    assert_eq!(all.iter().map(|it| it.name.len()).sum::<usize>(), 100 * 512);
}

#[test]
fn a_reply_goes_to_the_right_people() {
    for (header, is_sent, to, others) in [
        (
            "From: a@x\nTo: ME@x, b@x\nCc: A@x, c@x",
            false,
            "a@x",
            "b@x, c@x",
        ),
        (
            "From: a@x\nReply-To: list@x\nTo: list@x",
            false,
            "list@x",
            "",
        ),
        ("From: me@x\nTo: a@x, b@x\nCc: c@x", true, "a@x, b@x", "c@x"),
        (
            "From: me@x\nTo: a@x, b@x\nCc: c@x",
            false,
            "a@x, b@x",
            "c@x",
        ),
        (
            "From: me@x\nReply-To: visitor@y\nTo: me@x",
            false,
            "visitor@y",
            "",
        ),
        (
            "From: me@x\nReply-To: visitor@y\nTo: b@x",
            false,
            "visitor@y",
            "b@x",
        ),
        ("From: me@x\nTo: me@x", false, "me@x", ""),
        (
            "From: a@x\nTo: undisclosed-recipients:;, local <b>",
            false,
            "a@x",
            "",
        ),
    ] {
        let message = Message::read(header.as_bytes()).unwrap();
        let found = reply_to(message.header(), is_sent, |it| it == "me@x");
        let list = |all: &[Mailbox]| Vec::from_iter(all.iter().map(Mailbox::to_string)).join(", ");
        assert_eq!(
            [list(&found.to), list(&found.others)],
            [to, others],
            "{header}"
        );
    }
}

#[test]
fn a_forward_is_what_was_read_with_each_file_as_it_came() {
    let original = "From: Ann <a@x.example>\nSubject: Plan\nContent-Type: multipart/mixed; boundary=m\n\n\
        --m\nContent-Type: multipart/related; boundary=r\n\n\
        --r\nContent-Type: text/html\n\n<table><tr><td>12 kg<img src=cid:p></table><script>x</script>\n\
        --r\nContent-Type: image/gif\nContent-ID: <p>\n\nGIF89a.\n--r--\n\
        --m\nContent-Type: text/csv; charset=shift_jis; name=a.csv\nContent-Transfer-Encoding: base64\n\nk/qWew==\n\
        --m\nContent-Type: text/calendar; method=REQUEST\n\nBEGIN\n\
        --m\nContent-Type: message/rfc822\n\nSubject: Old\n\nGrüße\n--m--\n"
        .replace('\n', "\r\n");
    let original = Message::read(original.as_bytes()).unwrap();
    let forward = original.forward().unwrap();
    let written = Draft {
        text: format!("See <b>{}", answer(&original, Answer::Forward).text),
        html: Some(forward.html),
        html_as_text: original.text(),
        attachments: [forward.pictures, original.attachments()].concat(),
        ..Draft::default()
    }
    .write();

    let read = Message::read(&written).unwrap();
    assert_eq!(read.attachments(), original.attachments());
    let [ours, theirs] = [&read, &original].map(|it| it.html().unwrap().document);
    assert!(
        ours.contains(crate::body(&theirs)) && ours.contains("See &lt;b&gt;"),
        "{ours}"
    );
    assert!(theirs.contains("data:image/gif") && !ours.contains("script"));
    assert!(read.text().contains("From: Ann <a@x.example>") && read.text().ends_with("12 kg"));
}

#[test]
fn a_reply_quotes_and_stays_in_its_thread() {
    let references: String = (0..30).map(|n| format!("<{n}@x> ")).collect();
    let message = format!(
        "From: Ann <a@x>\nSubject: RE: AW: Re[2]: Offer: 1\nDate: 23 Nov 2026 04:20:11 GMT\nMessage-ID: <30@x>\n\
        References: {references}\n\nYes\n\n> Well?\n"
    );
    let message = Message::read(message.as_bytes()).unwrap();
    let reply = answer(&message, Answer::Reply);
    assert_eq!(reply.subject, "Re: Offer: 1");
    assert_eq!(
        reply.text,
        "\n\nOn 2026-11-23 04:20 UTC, Ann <a@x> wrote:\n> Yes\n>\n>> Well?\n"
    );
    let kept: Vec<String> = [0]
        .into_iter()
        .chain(12..=30)
        .map(|n| format!("{n}@x"))
        .collect();
    assert_eq!(reply.references, kept);
    let forward = answer(&message, Answer::Forward);
    assert!(forward.references.is_empty() && forward.subject.starts_with("Fwd: RE:"));
    assert!(
        forward.text.contains("\nFrom: Ann <a@x>\n")
            && forward.text.ends_with("\n\nYes\n\n> Well?\n")
    );
    let short = Message::read(b"Message-ID: <2@x>\nIn-Reply-To: <1@x> (Ann)\n\n").unwrap();
    assert_eq!(answer(&short, Answer::Reply).references, ["1@x", "2@x"]);
}
