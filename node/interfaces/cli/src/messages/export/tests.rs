use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use holdfast_admin_proto::Empty;

use super::mbox::MboxEncoder;
use super::*;

const ID: &str = "01J8ZQ4T6V0W8X2Y4Z6A8B0C2";

fn envelope(number: u8) -> MailExportEnvelope {
    MailExportEnvelope {
        id: format!("{ID}{number}"),
        reverse_path: "\"bö b\"@sender.example".to_owned(),
        recipients: vec!["ann@example.org".to_owned(), "joe@example.org".to_owned()],
        received_at_ms: 1_799_000_000_120,
    }
}

fn begin(receiver: &mut Receiver, number: u8, content: &'static str) {
    receiver.take(Part::Envelope(envelope(number))).unwrap();
    receiver.take(Part::Content(content.into())).unwrap();
}

/// Receives one unreadable message, one whole message, and the beginning of a third.
fn interrupted(destination: impl Destination + 'static) -> String {
    let mut receiver = Receiver::new(Box::new(destination));
    begin(&mut receiver, 1, "Subject: a damaged one\r\n\r\nFro");
    receiver.take(Part::Unreadable("damaged".into())).unwrap();
    begin(&mut receiver, 2, "\r\nFrom me\r\n");
    receiver.take(Part::Whole(Empty {})).unwrap();
    begin(&mut receiver, 3, "Subject: half\r\n");
    let stopped = Err(Failure::new(NOTHING, "it was interrupted"));
    receiver.finish(stopped).unwrap_err().to_string()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

#[test]
fn an_mbox_that_stops_early_has_only_whole_messages_and_not_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let error = interrupted(Mbox::create(&dir.path().join("mail")).unwrap());
    let [part] = &files(dir.path())[..] else {
        panic!("there is not exactly one file");
    };
    assert_eq!(part.extension().unwrap(), "part");
    assert_eq!(mode(part), 0o600);
    let said = format!("{} has 1 whole message\n", part.display());
    assert!(error.contains(&said), "{error}");
    assert_eq!(
        fs::read_to_string(part).unwrap(),
        format!(
            "From \"b__b\"@sender.example Sun Jan  3 18:13:20 2027\n\
             Return-Path: <\"bö b\"@sender.example>\n\
             X-Envelope-To: <ann@example.org>\n\
             X-Envelope-To: <joe@example.org>\n\
             X-Holdfast-Arrived: 2027-01-03T18:13:20.120Z\n\
             X-Holdfast-Id: {ID}2\n\n>From me\n\n"
        )
    );
}

#[test]
fn a_maildir_that_stops_early_has_only_whole_messages() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("mail");
    let error = interrupted(Maildir::create(&dir).unwrap());
    assert!(error.contains("has 1 whole message\n"), "{error}");
    assert!(files(&dir.join("tmp")).is_empty());
    let [message] = &files(&dir.join("new"))[..] else {
        panic!("there is not exactly one message");
    };
    let text = fs::read_to_string(message).unwrap();
    assert!(text.ends_with(&format!("\r\nX-Holdfast-Id: {ID}2\r\n\r\nFrom me\r\n")));
    let name = format!("1799000000.{ID}2.holdfast,S={}", text.len());
    assert!(message.ends_with(name), "{message:?}");
    assert_eq!(message.metadata().unwrap().mtime(), 1_799_000_000);
    assert_eq!(mode(message), 0o600);
    assert_eq!([mode(&dir), mode(&dir.join("new"))], [0o700; 2]);
}

#[test]
fn nothing_that_exists_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    symlink(path("nowhere"), path("link")).unwrap();
    for taken in [path("link"), dir.path().to_owned()] {
        assert!(Mbox::create(&taken).is_err());
        assert!(Maildir::create(&taken).is_err());
    }
    let mut receiver = Receiver::new(Box::new(Mbox::create(&path("mail")).unwrap()));
    begin(&mut receiver, 1, "\r\n");
    receiver.take(Part::Whole(Empty {})).unwrap();
    fs::write(path("mail"), "another file").unwrap();
    assert!(receiver.finish(Ok(())).is_err());
    assert_eq!(fs::read(path("mail")).unwrap(), b"another file");
    assert!(receiver.destination.path().unwrap().exists());
}

#[test]
fn an_export_without_messages_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mbox = Mbox::create(&dir.path().join("file")).unwrap();
    let maildir = Maildir::create(&dir.path().join("folder")).unwrap();
    for destination in [Box::new(mbox) as Box<dyn Destination>, Box::new(maildir)] {
        Receiver::new(destination).finish(Ok(())).unwrap();
    }
    assert!(files(dir.path()).is_empty());
}

#[test]
fn a_terminal_gets_no_control_characters() {
    let mut shown = Vec::new();
    let message = b"Subject: \x1b[2J\xc2\x9b\x9bx\r\n\r\nGr\xc3\xbc\xc3\x9fe\x07\r\n";
    stdout::show(&message[..], &mut shown).unwrap();
    assert_eq!(shown, "Subject:  [2J \u{fffd}x\n\nGrüße\n".as_bytes());
}

/// Does what the manual tells a reader to do.
fn decode(mbox: &str) -> String {
    let line = |line: &str| {
        assert!(!line.starts_with("From "), "{mbox:?}");
        let is_quoted = line.trim_start_matches('>').starts_with("From ");
        format!("{}\r\n", &line[usize::from(is_quoted)..])
    };
    let lines = mbox.strip_suffix('\n').unwrap().split_terminator('\n');
    lines.map(line).collect()
}

#[test]
fn mbox_gives_back_the_stored_bytes_wherever_the_pieces_end() {
    const WORDS: [&str; 9] = ["From ", "From", "Fr", "F", ">", " ", "\r\n", "\r\n", "ü"];
    let mut seed = 116_u64;
    let mut below = |end: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % end
    };
    for _ in 0..20_000 {
        let words = (0..below(12)).map(|_| WORDS[below(WORDS.len())]);
        let stored = String::from_iter(words) + "\r\n";
        let mut encoder = MboxEncoder::default();
        let pieces = stored.as_bytes().chunks(1 + below(8));
        let mut mbox = Vec::from_iter(pieces.flat_map(|piece| encoder.encode(piece)));
        mbox.extend(encoder.finish());
        assert_eq!(decode(&String::from_utf8(mbox).unwrap()), stored);
    }
}

#[test]
fn content_without_a_last_line_end_does_not_run_into_the_next_message() {
    for (stored, expected) in [("Fro", "Fro\n\n"), ("a\rb\r", "a\rb\r\n\n"), ("", "\n")] {
        let mut encoder = MboxEncoder::default();
        let mbox = [encoder.encode(stored.as_bytes()), encoder.finish()].concat();
        assert_eq!(mbox, expected.as_bytes());
    }
}
