//! Rules about the sources that the compiler does not check. The manifests say which crate may use which, and each
//! `lib.rs` says what a crate exports.
//!
//! The tests read the sources as text, without comments, strings and unit tests. So nothing has to be built.

mod build_time;
mod folders;
mod layers;
mod levels;
mod sentences;
mod times;

use std::fs;
use std::path::{Path, PathBuf};

/// Names that only some folders may use, and why.
const KEPT_TO: &[(&str, &[&str], &str)] = &[
    (
        "opentelemetry",
        &["node/queue/context/src/observe"],
        "one folder exports traces",
    ),
    (
        "task_local",
        &[
            "node/interfaces/portal/src/page/brand.rs",
            "node/interfaces/portal/src/web/outcome/mod.rs",
        ],
        "a person is an argument",
    ),
    (
        "tokio::spawn",
        &["node/queue/system", "node/interfaces/cli"],
        "`holdfast_system::spawn` compiles the code of a task once",
    ),
    ("TcpListener", SOCKETS, "one crate opens sockets"),
    ("TcpSocket", SOCKETS, "one crate opens sockets"),
    ("UdpSocket", SOCKETS, "one crate opens sockets"),
    ("UnixListener", SOCKETS, "one crate opens sockets"),
    ("TcpStream::connect", SOCKETS, "one crate opens sockets"),
    ("lookup_host", &["node/queue/net"], "one crate asks the DNS"),
    (
        "Router::new",
        &[
            "node/interfaces/portal/src/web/routes.rs",
            "node/src/barrier.rs",
        ],
        "a route declares its cost",
    ),
    (
        "ApiRouter::new",
        &["node/interfaces/portal/src/web/routes.rs"],
        "a route declares its cost",
    ),
    (
        "Message::read",
        DECODING,
        "a decoder process reads messages",
    ),
    (
        "holdfast_recipient_files::read",
        DECODING,
        "a decoder process reads lists",
    ),
    (
        "Page::read",
        DECODING,
        "a decoder process reads fetched lists",
    ),
    (
        "directory::read",
        DECODING,
        "a decoder process reads replies of directories",
    ),
    ("Command::Accept", ACCEPTING, "the acceptor proposes mail"),
    ("Command::Submit", ACCEPTING, "the acceptor proposes mail"),
    ("Command::Receive", ACCEPTING, "the acceptor proposes mail"),
    ("Command::Answered", ACCEPTING, "the acceptor knows repeats"),
];

const ACCEPTING: &[&str] = &[
    "node/queue/cluster/src/acceptor",
    // These only read the commands.
    "node/queue/ledger",
    "node/queue/cluster/src/raft",
    "node/queue/cluster/src/bodies/gate.rs",
    // These are tests.
    "node/queue/cluster/src/simulation",
    "node/tests/fuzz",
];

/// The command line reads files in a process of its own.
const DECODING: &[&str] = &[
    "node/service/decoder",
    "node/queue/message",
    "node/service/recipient-files",
    "node/tests/fuzz",
    "node/interfaces/cli",
];

const SOCKETS: &[&str] = &[
    "node/queue/net",
    "node/interfaces/cli",
    "ops/bench",
    "cluster-tests",
];

/// Crates whose results depend only on their arguments, and the crates that each may use.
const PURE: &[(&str, &[&str])] = &[
    (
        "node/queue/mail",
        &[
            "idna",
            "ipnet",
            "jiff",
            "psl",
            "serde",
            "strum",
            "thiserror",
        ],
    ),
    (
        "node/queue/smtp",
        &["holdfast-mail", "base64", "idna", "memchr", "thiserror"],
    ),
    (
        "node/service/recipient-files",
        &[
            "holdfast-mail",
            "base64",
            "calamine",
            "csv",
            "encoding_rs",
            "icu_normalizer",
            "jiff",
            "quick-xml",
            "serde",
            "serde_json",
            "strum",
            "thiserror",
            "zip",
        ],
    ),
    (
        "node/queue/message",
        &[
            "holdfast-mail",
            "ammonia",
            "base64",
            "cssparser",
            "encodify",
            "encoding_rs",
            "html5ever",
            "icalendar",
            "icu_normalizer",
            "linkify",
            "mail-parser",
            "memchr",
            "psl",
            "serde",
            "thiserror",
        ],
    ),
    (
        "node/queue/ledger",
        &[
            "holdfast-mail",
            "holdfast-proto",
            "jiff",
            "prost",
            "strum",
            "thiserror",
        ],
    ),
];

/// Names that a pure crate must not use: tasks, clocks, randomness, and the machine.
const WORLD: &[&str] = &[
    "tokio",
    "futures",
    "Instant",
    "SystemTime",
    "Timestamp::now",
    "ZonedDateTime",
    "jiff::tz",
    "rand",
    "getrandom",
    "RandomState",
    "std::fs",
    "std::thread",
    "std::env",
    "std::process",
    "TcpStream",
    "UdpSocket",
    "println",
    "eprintln",
];

#[test]
fn what_one_place_does_no_other_does() {
    let mut faults = Vec::new();
    let sources = ["node", "node/tests/fuzz", "ops", "cluster-tests", "proto"]
        .iter()
        .flat_map(|root| sources(root));
    for (path, text) in sources {
        faults.extend(misplaced(&path, &text));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_pure_crates_name_no_clock_task_chance_or_machine() {
    let mut faults = Vec::new();
    for (root, allowed) in PURE {
        let sources = sources(&format!("{root}/src"));
        assert!(!sources.is_empty(), "{root} is found");
        for (path, text) in sources {
            // The switch for mutants is not compiled into production builds.
            if path == "node/queue/mail/src/mutant.rs" {
                continue;
            }
            for name in WORLD.iter().filter(|name| names(&text, name)) {
                faults.push(format!("{path} names {name}"));
            }
        }
        for dependency in dependencies(&read(&format!("{root}/Cargo.toml"))) {
            if !allowed.contains(&dependency.as_str()) {
                faults.push(format!("{root} depends on {dependency}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_story_with_a_browser_has_its_weight() {
    let weights = read(".config/nextest.toml");
    let stories = sources("cluster-tests/tests/stories");
    let heavy: Vec<_> = stories
        .iter()
        .filter(|(_, code)| names(code, "Browser") || names(code, "ApiTools"))
        .filter_map(|(path, _)| Path::new(path).file_stem()?.to_str())
        .collect();
    assert!(heavy.contains(&"inbox"), "{heavy:?}");
    for story in heavy {
        let is_listed = weights.split(['(', '|', ')']).any(|word| word == story);
        assert!(is_listed, "name {story} in .config/nextest.toml");
    }
}

#[test]
fn no_field_of_a_log_line_is_called_as_its_sentence_is() {
    let mut faults = Vec::new();
    for (path, text) in ["node", "ops"].iter().flat_map(|root| sources(root)) {
        if hides_its_sentence(&text) {
            faults.push(format!(
                "{path}: a field `message` hides the sentence in logs as JSON: call it msg"
            ));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_rules_catch_what_they_are_for() {
    for (path, text) in [
        (
            "node/src/lib.rs",
            "let s = tokio::net::TcpStream::connect(a);",
        ),
        ("node/queue/inbound/src/a.rs", "TcpStream::connect(a)"),
        ("node/network/a.rs", "UdpSocket::bind(a)"),
        (
            "node/service/operations/src/drill/a.rs",
            "Command::Accept { envelope }",
        ),
    ] {
        assert!(!misplaced(path, &code(text)).is_empty(), "{path}: {text}");
    }
    for (path, text) in [
        (
            "node/queue/context/src/config.rs",
            "let quiet = \"lookup_host\"; // UdpSocket",
        ),
        ("node/queue/net/src/dns/mod.rs", "lookup_host(name)"),
        ("node/queue/inbound/src/a.rs", "fn f(stream: TcpStream) {}"),
    ] {
        assert_eq!(misplaced(path, &code(text)), [""; 0], "{path}: {text}");
    }
    assert!(hides_its_sentence("tracing::info!(%message, reply);"));
    assert!(!hides_its_sentence(
        "tracing::info!(msg = %message, reply);"
    ));
    assert!(names("let t = std::time::Instant::now();", "Instant"));
    assert!(!names("let operand = 1;", "rand"));
}

fn misplaced(path: &str, code: &str) -> Vec<String> {
    KEPT_TO
        .iter()
        .filter(|(name, folders, _)| {
            names(code, name)
                && !folders
                    .iter()
                    .any(|folder| Path::new(path).starts_with(folder))
        })
        .map(|(name, folders, why)| {
            format!("{path} names {name}, kept to {}: {why}", folders.join(", "))
        })
        .collect()
}

/// Whether a log line has a field that is the variable `message`.
fn hides_its_sentence(code: &str) -> bool {
    ["%message", "?message"].iter().any(|field| {
        code.match_indices(field)
            .any(|(at, _)| code[..at].trim_end().ends_with(['(', ',']))
    })
}

/// Whether `code` contains `name` as whole words.
fn names(code: &str, name: &str) -> bool {
    code.match_indices(name).any(|(at, _)| {
        !code[..at].ends_with(is_word) && !code[at + name.len()..].starts_with(is_word)
    })
}

fn is_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// The names under `[dependencies]` of a manifest.
fn dependencies(manifest: &str) -> Vec<String> {
    manifest
        .lines()
        .skip_while(|line| line.trim() != "[dependencies]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', '=', ' ']).next())
        .filter(|name| !name.is_empty() && !name.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

/// The path and the code of every Rust file below a folder of the repository, without tests.
fn sources(root: &str) -> Vec<(String, String)> {
    let paths = files(root)
        .into_iter()
        .filter(|path| is_source(&path[root.len()..]));
    paths
        .map(|path| (path.clone(), code(&read(&path))))
        .collect()
}

fn is_source(path: &str) -> bool {
    let others = ["tests", "benches", "examples", "tests.rs", "build.rs"];
    path.ends_with(".rs") && !path.split('/').any(|name| others.contains(&name))
}

/// The paths of all files below a folder of the repository.
fn files(root: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(repository().join(root)).expect(root) {
        let entry = entry.expect(root);
        let path = format!("{root}/{}", entry.file_name().display());
        if !entry.path().is_dir() {
            found.push(path);
        } else if entry.file_name() != "target" {
            found.extend(files(&path));
        }
    }
    found.sort();
    found
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()
        .expect("the repository")
}

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).expect(path)
}

fn without_unit_tests(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default()
}

/// `text` without comments, strings and the unit tests at its end.
fn code(text: &str) -> String {
    let text = without_unit_tests(text);
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else if let Some(length) = raw_string(rest) {
            length
        } else if letter == '"' {
            quoted(rest)
        } else if rest.starts_with("'\"'") {
            3
        } else if rest.starts_with("'\\\"'") {
            4
        } else {
            code.push(letter);
            letter.len_utf8()
        };
        rest = &rest[length..];
    }
    code
}

/// The length of the string literal that `text` begins with.
fn quoted(text: &str) -> usize {
    let mut escaped = false;
    for (at, letter) in text.char_indices().skip(1) {
        match letter {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// The length of the raw string literal that `text` begins with, if it does.
fn raw_string(text: &str) -> Option<usize> {
    let marks = text.strip_prefix('r')?;
    let hashes = marks.bytes().take_while(|byte| *byte == b'#').count();
    let body = marks[hashes..].strip_prefix('"')?;
    let end = format!("\"{}", "#".repeat(hashes));
    Some(
        body.find(&end)
            .map_or(text.len(), |at| 2 + hashes + at + end.len()),
    )
}
