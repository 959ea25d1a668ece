//! Converts messages for servers without 8BITMIME: examples, and random messages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_fuzz::Random;
use holdfast_smtp::seven_bit::{HELD_BYTES_MAX, SevenBit};

fn converted(message: &[u8]) -> Vec<u8> {
    let mut converter = SevenBit::default();
    let mut out = Vec::new();
    converter.push(message, &mut out);
    converter.end(&mut out);
    out
}

#[test]
fn examples() {
    let examples = include_str!("seven_bit.txt");
    let examples: Vec<_> = examples.split("\n==== ").skip(1).collect();
    assert!(examples.len() > 12, "the examples are missing");
    for example in examples {
        let (name, text) = example.split_once('\n').unwrap();
        let (came, sent) = text.split_once("=>\n").expect(name);
        let sent = if sent.trim() == "the same" {
            came
        } else {
            sent
        };
        let wire = |text: &str| format!("{}\r\n", text.trim_end().replace('\n', "\r\n"));
        let result = String::from_utf8(converted(wire(came).as_bytes())).unwrap();
        assert_eq!(result, wire(sent), "{name}");
    }
}

/// RFC 2045 section 2.7: "7bit data" has no byte above 127, no NUL, and lines of at most 998 bytes.
fn is_seven_bit(message: &[u8]) -> bool {
    let good = |line: &[u8]| line.len() <= 998 + 2 && line.is_ascii() && !line.contains(&0);
    message.split_inclusive(|byte| *byte == b'\n').all(good)
}

#[test]
fn whatever_parts_a_message_has_each_is_the_same_when_it_is_decoded() {
    let (mut rewritten, mut kept) = (0, 0);
    for seed in 0..6_000 {
        let mut random = Random::new(seed);
        let message = message(&mut random);
        let result = converted(&message);
        let shown = || {
            let (came, sent) = (message.escape_ascii(), result.escape_ascii());
            format!("seed {seed}\n{came}\n\n{sent}").replace("\\r\\n", "\n")
        };
        assert!(is_seven_bit(&result), "{}", shown());
        assert!(leaves(&result) == leaves(&message), "{}", shown());
        // A converted message needs no conversion, so a second one changes nothing.
        assert!(converted(&result) == result, "{}", shown());
        let counter = if result == message {
            &mut kept
        } else {
            &mut rewritten
        };
        *counter += 1;
        let mut converter = SevenBit::default();
        let mut out = Vec::new();
        for piece in random.cut(&message, 3_000) {
            converter.push(piece, &mut out);
        }
        converter.end(&mut out);
        assert!(out == result, "cut otherwise: {}", shown());
    }
    assert!(rewritten > 1_000 && kept > 100, "{rewritten} {kept}");
}

#[test]
fn a_signed_part_in_ascii_stays_as_it_is_at_any_size() {
    for label in ["", "Content-Transfer-Encoding: 8bit\r\n"] {
        for lines in [1, HELD_BYTES_MAX] {
            let text = "plain\r\n".repeat(lines);
            let signed = format!(
                "--s\r\nContent-Type: text/plain\r\n{label}\r\n{text}--s\r\n\r\nsignature\r\n--s--\r\n"
            );
            let message = format!(
                "Content-Type: multipart/mixed; boundary=m\r\n\r\n\
                 --m\r\nContent-Type: multipart/signed; boundary=s\r\n\r\n{signed}\
                 --m\r\n\r\nGrüße\r\n--m--\r\n"
            );
            let mut converter = SevenBit::default();
            let mut out = Vec::new();
            converter.push(message.as_bytes(), &mut out);
            converter.end(&mut out);
            let out = String::from_utf8(out).unwrap();
            assert!(out.is_ascii() && out.contains(&signed), "{label} {lines}");
        }
    }
}

#[test]
fn a_long_message_is_not_held() {
    let texts = [
        "Grüße aus Köln, und noch viel mehr\r\n",
        "nothing but ASCII\r\n",
    ];
    let heads = [
        "Content-Type: text/plain; charset=utf-8\r\n\r\n",
        "Content-Type: application/x\r\nContent-Transfer-Encoding: binary\r\n\r\n",
        "Content-Type: text/plain\r\n\r\nno umlaut in it\r\n",
        "Subject: a header without end\r\n",
        "",
    ];
    for (head, text) in heads.iter().flat_map(|head| texts.map(|text| (head, text))) {
        let text = text.repeat(100);
        let mut converter = SevenBit::default();
        let mut out = Vec::new();
        let (mut came, mut went) = (0, 0);
        converter.push(head.as_bytes(), &mut out);
        for _ in 0..1_000 {
            converter.push(text.as_bytes(), &mut out);
            came += text.len();
            went += out.len();
            out.clear();
            assert!(came <= went + head.len() + HELD_BYTES_MAX + text.len());
        }
    }
}

/// The parts that are not multiparts, in order: header section without its encoding, and decoded content.
fn leaves(message: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    read(message, &mut found);
    found
}

fn read(entity: &[u8], found: &mut Vec<(String, Vec<u8>)>) {
    let end = entity.windows(4).position(|four| four == b"\r\n\r\n");
    let (header, body) = match end {
        _ if entity.starts_with(b"\r\n") => (&b""[..], &entity[2..]),
        Some(end) => (&entity[..end + 2], &entity[end + 4..]),
        None => (entity, &b""[..]),
    };
    let header = String::from_utf8(header.to_vec()).unwrap();
    let value = |name: &str| {
        let mut lines = header.lines();
        lines
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default()
    };
    if let Some((_, boundary)) = value("Content-Type: multipart/").split_once("boundary=") {
        let delimiter = format!("\r\n--{}", boundary.trim_matches('"'));
        let body = [b"\r\n", body].concat();
        let text = body.as_slice();
        let mut from = None;
        let mut at = 0;
        while let Some(next) = find(&text[at..], delimiter.as_bytes()) {
            if let Some(from) = from {
                read(&text[from..at + next], found);
            }
            at += next + delimiter.len();
            from = (!text[at..].starts_with(b"--")).then_some(at + 2);
        }
        if let Some(from) = from {
            read(&text[from..], found);
        }
        return;
    }
    if value("Content-Type: ") == "message/rfc822" {
        return read(body, found);
    }
    let content = match value("Content-Transfer-Encoding: ") {
        "quoted-printable" => unquoted(body),
        "base64" => STANDARD
            .decode(
                String::from_utf8(body.to_vec())
                    .unwrap()
                    .replace("\r\n", ""),
            )
            .unwrap(),
        _ => body.to_vec(),
    };
    let is_other = |line: &&str| {
        !line.starts_with("Content-Transfer-Encoding: ") && !line.starts_with("MIME-Version: ")
    };
    found.push((header.lines().filter(is_other).collect(), content));
}

fn find(text: &[u8], what: &[u8]) -> Option<usize> {
    text.windows(what.len()).position(|window| window == what)
}

fn unquoted(body: &[u8]) -> Vec<u8> {
    let text = String::from_utf8(body.to_vec())
        .unwrap()
        .replace("=\r\n", "");
    let mut parts = text.split('=');
    let mut out = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        out.push(u8::from_str_radix(&part[..2], 16).unwrap());
        out.extend_from_slice(&part.as_bytes()[2..]);
    }
    out
}

fn message(random: &mut Random) -> Vec<u8> {
    let mut out = b"Subject: x\r\n".to_vec();
    if random.below(4) > 0 {
        out.extend_from_slice(b"MIME-Version: 1.0\r\n");
    }
    part(random, 0, &mut out);
    out
}

/// Writes the content fields of a random part, and its content.
fn part(random: &mut Random, depth: usize, out: &mut Vec<u8>) {
    match random.below(if depth < 4 { 6 } else { 4 }) {
        4 => {
            write(out, "Content-Type: message/rfc822\r\n");
            identity(random, out);
            write(out, "\r\nSubject: inside\r\n");
            part(random, depth + 1, out);
        }
        5 => multipart(random, depth, out),
        kind => {
            let types = [
                "text/plain; charset=utf-8",
                "text/html",
                "application/pdf",
                "",
            ];
            if !types[kind].is_empty() {
                write(out, &format!("Content-Type: {}\r\n", types[kind]));
            }
            if random.below(6) == 0 {
                write(
                    out,
                    "Content-Transfer-Encoding: base64\r\n\r\nR3LDvMOfZQ==\r\n",
                );
                return;
            }
            identity(random, out);
            write(out, "Content-Disposition: inline\r\n\r\n");
            for _ in 0..random.below(4) {
                line(random, out);
            }
        }
    }
}

/// Writes encoding fields, which may be wrong.
fn identity(random: &mut Random, out: &mut Vec<u8>) {
    if let Some(name) = ["7bit", "8bit", "binary"].get(random.below(5)) {
        write(out, &format!("Content-Transfer-Encoding: {name}\r\n"));
    }
}

fn multipart(random: &mut Random, depth: usize, out: &mut Vec<u8>) {
    // The boundary of an inner part is the beginning of the outer one's.
    let boundary = "=_ b".repeat(5 - depth);
    write(
        out,
        &format!("Content-Type: multipart/mixed; boundary=\"{boundary}\"\r\n"),
    );
    identity(random, out);
    write(out, "\r\nNot for people.\r\n");
    for _ in 0..=random.below(3) {
        write(out, &format!("\r\n--{boundary}\r\n"));
        part(random, depth + 1, out);
    }
    // The closing boundary may be missing.
    if random.below(5) > 0 {
        write(out, &format!("\r\n--{boundary}--\r\n"));
    }
}

fn line(random: &mut Random, out: &mut Vec<u8>) {
    let words = [
        "a", "ü", " ", "\t", "=", "--", ".", "日本", "=3D", "\u{7f}", "-- b", "long ",
    ];
    for _ in 0..random.below(12) {
        let word = random.pick(&words).unwrap();
        let times = if random.below(40) == 0 { 700 } else { 1 };
        write(out, &word.repeat(times));
    }
    if random.below(8) > 0 {
        write(out, "\r\n");
    }
}

fn write(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
}
