//! Numbers, durations and sizes, written for people.

use std::time::Duration;

/// `1 message`, `2,031 messages`, `2 bodies`.
pub fn count(number: u64, noun: &str) -> String {
    let number_text = grouped(number);
    match noun.strip_suffix('y') {
        _ if number == 1 => format!("{number_text} {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{number_text} {stem}ies"),
        _ => format!("{number_text} {noun}s"),
    }
}

/// `1 message is`, `2,031 messages are`.
pub fn count_is(number: u64, noun: &str) -> String {
    let verb = if number == 1 { "is" } else { "are" };
    format!("{} {verb}", count(number, noun))
}

/// `anna, ben and 12 more`
pub fn some_of(names: &[String], most: usize) -> String {
    let (named, more) = names.split_at(names.len().min(most));
    match more.len() {
        0 => named.join(", "),
        more => format!("{} and {} more", named.join(", "), grouped(more as u64)),
    }
}

/// `2,031`
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Units of time: their seconds, their letter and their word.
const TIME_UNITS: [(u64, &str, &str); 4] = [
    (86_400, "d", "day"),
    (3600, "h", "hour"),
    (60, "m", "minute"),
    (1, "s", "second"),
];

/// How many of each unit a time has, from its largest unit on.
fn units(time: Duration) -> impl Iterator<Item = (u64, &'static str, &'static str)> {
    let mut rest = time.as_secs();
    let all = TIME_UNITS.into_iter().map(move |(seconds, letter, word)| {
        let number = rest / seconds;
        rest %= seconds;
        (number, letter, word)
    });
    all.skip_while(|(number, ..)| *number == 0)
}

/// `5d`, `2h14m`: the two largest units, as operators type them.
pub fn span(time: Duration) -> String {
    if time.as_secs() == 0 {
        return "0s".to_owned();
    }
    let named = units(time).take(2).filter(|(number, ..)| *number > 0);
    named
        .map(|(number, letter, _)| format!("{number}{letter}"))
        .collect()
}

/// `1d12h30s`: exact to the millisecond, for a setting that is read back.
pub fn exact_span(time: Duration) -> String {
    let named = units(time).filter(|(number, ..)| *number > 0);
    let text: String = named
        .map(|(number, letter, _)| format!("{number}{letter}"))
        .collect();
    match time.subsec_millis() {
        0 if text.is_empty() => "0s".to_owned(),
        0 => text,
        ms => format!("{text}{ms}ms"),
    }
}

/// `5 days`, `2 hours 14 minutes`: the two largest units, for customers and senders. From a minute on, without seconds.
pub fn span_in_words(time: Duration) -> String {
    if time.as_secs() < 60 {
        return count(time.as_secs(), "second");
    }
    let named = units(time)
        .take(2)
        .filter(|(number, letter, _)| *number > 0 && *letter != "s");
    let words: Vec<String> = named.map(|(number, _, word)| count(number, word)).collect();
    words.join(" ")
}

/// `999 B`, `1.2 kB`, `41 MB`: decimal units, as disks and mail limits are sold.
pub fn bytes(number: u64) -> String {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    if number < 1000 {
        return format!("{number} B");
    }
    let mut value = number as f64 / 1000.0;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let decimals = usize::from(value < 9.95);
    format!("{value:.decimals$} {}", UNITS[unit])
}

/// `1.5 GB`: exact to the byte and with two decimals at most, for a setting that is read back.
pub fn exact_bytes(bytes: u64) -> String {
    const UNITS: [(u64, &str); 4] = [
        (1_000_000_000_000, "TB"),
        (1_000_000_000, "GB"),
        (1_000_000, "MB"),
        (1_000, "kB"),
    ];
    // The largest unit in which the number is short.
    let unit = UNITS.iter().find(|(unit, _)| {
        bytes >= *unit && bytes / unit < 1_000_000 && bytes.is_multiple_of(unit / 100)
    });
    let Some((unit, name)) = unit else {
        return format!("{bytes} B");
    };
    let hundredths = format!("{:02}", bytes % unit / (unit / 100));
    match hundredths.trim_end_matches('0') {
        "" => format!("{} {name}", bytes / unit),
        decimals => format!("{}.{decimals} {name}", bytes / unit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noun_follows_its_number() {
        assert_eq!(count(1, "message"), "1 message");
        assert_eq!(count(0, "day"), "0 days");
        assert_eq!(count(1_234_567, "body"), "1,234,567 bodies");
        assert_eq!(count_is(1, "entry"), "1 entry is");
        assert_eq!(count_is(2, "key"), "2 keys are");
    }

    #[test]
    fn a_time_has_one_form_for_each_kind_of_reader() {
        for (ms, short, exact, words) in [
            (0, "0s", "0s", "0 seconds"),
            (1_500, "1s", "1s500ms", "1 second"),
            (90_000, "1m30s", "1m30s", "1 minute"),
            (3_900_000, "1h5m", "1h5m", "1 hour 5 minutes"),
            (86_461_000, "1d", "1d1m1s", "1 day"),
            (180_000_000, "2d2h", "2d2h", "2 days 2 hours"),
        ] {
            let time = Duration::from_millis(ms);
            assert_eq!(
                [span(time), exact_span(time), span_in_words(time)],
                [short, exact, words]
            );
        }
    }

    #[test]
    fn a_size_is_rounded_unless_it_is_read_back() {
        for (number, rounded, exact) in [
            (0, "0 B", "0 B"),
            (1000, "1.0 kB", "1 kB"),
            (9_960, "10 kB", "9.96 kB"),
            (999_600, "1.0 MB", "999.6 kB"),
            (41_200_001, "41 MB", "41200001 B"),
        ] {
            assert_eq!([bytes(number), exact_bytes(number)], [rounded, exact]);
        }
    }
}
