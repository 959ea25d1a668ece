//! Replaces what differs from run to run by names, so that the rest can be compared word by word.

use std::path::Path;

/// Numbers in JSON that say how fast or how large this machine is, or how far the log has come, or what day it is.
const NUMBERS: [&str; 19] = [
    "age_ms",
    "applied",
    "at_ms",
    "committed_entry",
    "days",
    "days_in_month",
    "disk_free_bytes",
    "disk_total_bytes",
    "down_seconds",
    "entry",
    "first_day",
    "from_entry",
    "lag",
    "last_entry",
    "last_log",
    "node_id",
    "rows",
    "rtt_micros",
    "term",
];

/// Sizes of mail. They are masked unless they are zero.
const SIZES: [&str; 3] = ["bytes", "held_bytes", "quota_used_bytes"];

/// Lines that may be missing: they depend on the free disk space, and on the number of attempts so far.
const PASSING: [&str; 7] = [
    "! unchecked: ",
    "! unprotected (for ",
    "Not protected: 1 domain ",
    "The mail server is down: ",
    "HoldfastDiskFilling",
    "no connection to the mail server of example.org",
    "\"kind\":\"away\"",
];

/// Random texts in JSON.
const TEXTS: [&str; 3] = ["password", "secret", "token"];

pub(crate) struct Masks {
    /// The texts to hide, each with its placeholder.
    known: Vec<(String, String)>,
    /// Ids and hexadecimal numbers, in the order of their first appearance.
    ids: Vec<String>,
    hexes: Vec<String>,
    /// These ids are short, and could be taken for other numbers.
    has_targets: bool,
}

impl Masks {
    pub(crate) fn new(paths: &[(&Path, &str)]) -> Self {
        let known = paths
            .iter()
            .map(|(path, name)| (path.display().to_string(), (*name).to_owned()));
        Self {
            known: known.collect(),
            ids: Vec::new(),
            hexes: Vec::new(),
            has_targets: false,
        }
    }

    /// Puts the texts back in the places of their names.
    pub(crate) fn show(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for (name, known) in [("ID", &self.ids), ("HEX", &self.hexes)] {
            for (at, text) in known.iter().enumerate().rev() {
                line = line.replace(&format!("{name}{}", at + 1), text);
            }
        }
        line
    }

    pub(crate) fn hide(&mut self, text: &str) -> String {
        self.has_targets |= text.contains("To test it: holdfast notify test");
        let mut text = minutes(text);
        for (known, name) in &self.known {
            text = text.replace(known, name);
        }
        for key in NUMBERS {
            text = after(&text, &format!("\"{key}\":"), |c| c.is_ascii_digit(), "N");
        }
        for key in SIZES {
            text = text.replace(&format!("\"{key}\":0"), &format!("\"{key}\":none"));
            text = after(&text, &format!("\"{key}\":"), |c| c.is_ascii_digit(), "N");
            text = text.replace(&format!("\"{key}\":none"), &format!("\"{key}\":0"));
        }
        for key in TEXTS {
            text = after(&text, &format!("\"{key}\":\""), |c| c != '"', "TEXT");
        }
        for word in ["entry ", "(term ", "uid "] {
            text = after(&text, word, |c| c.is_ascii_digit(), "N");
        }
        // A secret is the first line, before the sentence about it.
        if let Some((_, rest)) = text
            .split_once('\n')
            .filter(|_| text.contains(", shown once:"))
        {
            text = format!("TEXT\n{rest}");
        }
        let of_token = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        text = after(&text, "\nholdfast_", of_token, "TEXT");
        text = after(&text, "holdfast1.", of_token, "TEXT");
        text = after(&text, "whsec_", |c| !c.is_whitespace(), "TEXT");
        text = after(&text, "evt_", of_token, "TEXT");
        text = state(&days_of_bills(&text));
        let is_lasting = |line: &&str| !PASSING.iter().any(|passing| line.contains(passing));
        let lines = text.lines().filter(is_lasting).map(|line| {
            let line = measured(&self.words(&user(line)));
            // Only data has columns.
            if line.starts_with("! ") {
                line.trim_end().to_owned()
            } else {
                lag(&spaced(&line))
            }
        });
        lines.map(|line| line + "\n").collect()
    }

    fn words(&mut self, line: &str) -> String {
        let mut hidden = String::new();
        let mut word = String::new();
        for c in line.chars() {
            if c.is_ascii_alphanumeric() || "-.:%".contains(c) {
                word.push(c);
            } else {
                hidden.push_str(&self.word(&word));
                hidden.push(c);
                word.clear();
            }
        }
        hidden + &self.word(&word)
    }

    fn word(&mut self, word: &str) -> String {
        let bare = word.trim_end_matches(['.', ':', '-']);
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
        let name = if is_message(bare) {
            format!("ID{}", known(&mut self.ids, bare))
        } else if bare.len() == 13 && digits(bare) {
            // Milliseconds since 1970.
            "TIME".to_owned()
        } else if (bare.len() == 8 && self.has_targets || bare.len() >= 16) && bare.bytes().all(hex)
        {
            format!("HEX{}", known(&mut self.hexes, bare))
        } else if is_time(bare) {
            "TIME".to_owned()
        } else if bare.len() == 7 && bare.starts_with("20") && bare.as_bytes()[4] == b'-' {
            "MONTH".to_owned()
        } else if bare.strip_suffix('%').is_some_and(digits) {
            "N%".to_owned()
        } else if is_moment(bare) {
            "SPAN".to_owned()
        } else if is_port(bare) {
            "127.0.0.1:PORT".to_owned()
        } else {
            bare.to_owned()
        };
        name + &word[bare.len()..]
    }
}

/// The number of a text, by its first appearance.
fn known(all: &mut Vec<String>, name: &str) -> usize {
    let at = all.iter().position(|it| it == name);
    at.unwrap_or_else(|| {
        all.push(name.to_owned());
        all.len() - 1
    }) + 1
}

/// A domain's state changes when its zone and its primary have had their first checks.
fn state(text: &str) -> String {
    let text = text.replace("not protected, ", "");
    let mut text = after(&text, "\"problems\":[", |c| c != ']', "PROBLEMS");
    for (colour, word) in [
        ("grey", "unchecked"),
        ("yellow", "down"),
        ("red", "unprotected"),
    ] {
        text = text.replace(&format!("\"colour\":\"{colour}\""), "\"colour\":\"COLOUR\"");
        text = text.replace(&format!("\"state\":\"{word}\""), "\"state\":\"STATE\"");
        let in_table = |line: &str| {
            line.trim_end()
                .strip_suffix(&format!("  {word}"))
                .map(|it| format!("{it}  STATE"))
        };
        text = text
            .lines()
            .map(|line| in_table(line).unwrap_or_else(|| line.to_owned()) + "\n")
            .collect();
    }
    text
}

/// The days of the month and those on a plan, in a table and in CSV. A test may run over midnight.
fn days_of_bills(text: &str) -> String {
    let hide = |line: &str| {
        let of_table = line
            .trim_end()
            .rsplit_once("  ")
            .filter(|_| text.contains("  DAYS"));
        let of_csv = line
            .rsplitn(4, ',')
            .nth(3)
            .filter(|_| text.contains(",days_on_plans"));
        match (of_table, of_csv) {
            (Some((before, days)), _) if days.parse::<u8>().is_ok() => format!("{before}  N\n"),
            (_, Some(before)) if line.starts_with("20") => {
                let (line, amounts) = line.rsplit_once(',').unwrap_or_default();
                let amount = amounts.rsplit(' ').next().unwrap_or_default();
                let plan = line.rsplit([',', ':']).nth(1).unwrap_or_default();
                format!("{before},N,{plan}:N,{amount}\n")
            }
            _ => format!("{line}\n"),
        }
    };
    text.lines().map(hide).collect()
}

/// Hides the name of the user who runs the test.
fn user(line: &str) -> String {
    let Some((before, after)) = line.split_once(" (uid ") else {
        return line.to_owned();
    };
    let name = before.rfind([' ', '(', '"']).map_or(0, |at| at + 1);
    format!("{}SOMEBODY (uid {}", &before[..name], user(after))
}

/// Sizes differ with the date in a message's header, and times with all else.
fn measured(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let mut masked = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let unit = words
            .get(at + 1)
            .map(|unit| unit.trim_end_matches([',', '.', ':', ';']));
        let is_size = *word != "0" && word.parse::<f64>().is_ok();
        let is_size = is_size && matches!(unit, Some("B" | "ms" | "rows"));
        masked.push(if is_size { "N" } else { word });
    }
    masked.join(" ")
}

/// The column before the round trip. An entry may be in the log, and not applied yet, at the moment of the question.
fn lag(line: &str) -> String {
    let mut columns: Vec<&str> = line.split("  ").collect();
    if let Some(at) = columns.iter().skip(1).position(|it| *it == "N ms")
        && columns[at].parse::<u64>().is_ok()
    {
        columns[at] = "N";
    }
    columns.join("  ")
}

/// Hides times such as `2026-11-23 04:20 UTC`.
fn minutes(text: &str) -> String {
    const FORM: &str = "0000-00-00 00:00 UTC";
    let digit = |c: char| if c.is_ascii_digit() { '0' } else { c };
    let shape: String = text.chars().map(digit).collect();
    let mut text = text.to_owned();
    for (at, _) in shape.rmatch_indices(FORM) {
        text.replace_range(at..at + FORM.len(), "TIME");
    }
    text
}

/// A port that was free when the node started.
fn is_port(word: &str) -> bool {
    let port = word
        .strip_prefix("127.0.0.1:")
        .and_then(|it| it.parse::<u16>().ok());
    port.is_some_and(|port| port > 1024)
}

/// The hidden texts change the width of columns.
fn spaced(line: &str) -> String {
    let masked = line.trim_start();
    let mut spaced = line[..line.len() - masked.len()].to_owned();
    let words = masked.split("  ").filter(|word| !word.is_empty());
    let words: Vec<&str> = words.map(str::trim).collect();
    spaced.push_str(&words.join("  "));
    spaced
}

/// Replaces the run of such characters behind each `before`.
fn after(text: &str, before: &str, is_of: impl Fn(char) -> bool, name: &str) -> String {
    let mut pieces = text.split(before);
    let mut masked = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = piece.trim_start_matches(&is_of);
        masked.push_str(before);
        if rest.len() < piece.len() {
            masked.push_str(name);
        }
        masked.push_str(rest);
    }
    masked
}

/// A ULID.
fn is_message(word: &str) -> bool {
    word.len() == 26
        && word.starts_with('0')
        && word
            .bytes()
            .all(|b| b.is_ascii_digit() || b.is_ascii_uppercase())
}

/// RFC 3339, but not in 1970, which stands for no time.
fn is_time(word: &str) -> bool {
    word.len() >= 20 && word.ends_with('Z') && word.starts_with("20") && word.as_bytes()[10] == b'T'
}

/// An age or a waiting time of this run: less than five minutes.
fn is_moment(word: &str) -> bool {
    let Some(text) = word.strip_suffix('s') else {
        return word == "23h59m";
    };
    let (minutes, seconds) = text.split_once('m').unwrap_or(("0", text));
    minutes.parse::<u8>().is_ok_and(|it| it < 5) && seconds.parse::<u8>().is_ok_and(|it| it < 60)
}
