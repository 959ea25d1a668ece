//! Pages show times in one way, `portal/src/web/time/`, so that all times of a page are on the reader's clock.

use crate::{files, is_source, read, without_unit_tests};

const PORTAL: &str = "node/interfaces/portal/";

/// The one way, and the answers for programs.
const EXEMPT: [&str; 3] = ["src/web/time/", "templates/time_zone.html", "src/api/"];

/// Other ways to write a time, each with the files that need it for another purpose.
const OTHER_WAYS: [(&str, &[&str]); 8] = [
    // A column of a CSV file.
    ("rfc3339", &["src/customer/inbox_admin/sheet.rs"]),
    // A time that reaches a page as a string stays in UTC.
    (".minute()", &[]),
    ("Timestamp::minute", &[]),
    (".civil()", &[]),
    ("strftime", &[]),
    ("toLocale", &[]),
    ("DateTimeFormat", &[]),
    ("<time ", &[]),
];

#[test]
fn pages_show_times_in_one_way() {
    let mut found = Vec::new();
    for path in files(PORTAL.trim_end_matches('/')) {
        if is_source(&path) || path.ends_with(".html") || path.ends_with(".js") {
            found.extend(faults(
                &path[PORTAL.len()..],
                without_unit_tests(&read(&path)),
            ));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_rule_finds_a_second_clock() {
    for text in [
        "Since (UTC)",
        "{{ at.rfc3339() }}",
        "{{ at.minute() }}",
        "<input type=\"datetime-local\">",
    ] {
        assert_eq!(faults("templates/a.html", text).len(), 1, "{text}");
    }
    assert!(faults("templates/a.html", "{{ at|time }}").is_empty());
}

fn faults(path: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    if EXEMPT.iter().any(|exempt| path.starts_with(exempt)) {
        return found;
    }
    for (way, allowed) in OTHER_WAYS {
        if text.contains(way) && !allowed.contains(&path) {
            found.push(format!(
                "{path} has `{way}`: use a filter of web/filters.rs"
            ));
        }
    }
    if path.ends_with(".html") && text.contains("UTC") {
        found.push(format!("{path} names UTC, but its reader has another zone"));
    }
    if text.contains("datetime-local") && !text.contains("time_zone.html") {
        found.push(format!("{path} asks for a time: include time_zone.html"));
    }
    found
}
