//! Judges the small histories in `cases/`, and tries the program of `ops/dev/judge`.
//!
//! A case says what is expected in lines such as `# expect broken: out of order`. The other words are `holds`,
//! `unknown`, `untimed` and `noted`. Rules that it does not name are not asked, because a case is no complete run.

use std::fs;
use std::path::Path;
use std::process::Command;

use holdfast_cluster_tests::history::History;
use holdfast_cluster_tests::invariants::{RULES, Verdict};

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cases");

fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Holds { .. } => "holds",
        Verdict::Unknown => "unknown",
        Verdict::Untimed { .. } => "untimed",
        Verdict::Noted { .. } => "noted",
        Verdict::Broken { .. } => "broken",
    }
}

fn assert_as_expected(name: &str, case: &str) {
    let history: History = case
        .parse()
        .unwrap_or_else(|error| panic!("{name}: {error}"));
    let lines = case.lines().filter_map(|line| line.split_once("# expect "));
    let expectations: Vec<&str> = lines.map(|(_, rest)| rest.trim()).collect();
    assert!(!expectations.is_empty(), "{name} expects nothing");
    for expectation in expectations {
        let (expected, rule) = expectation.split_once(": ").unwrap_or_default();
        let Some((_, check)) = RULES.iter().find(|(known, _)| *known == rule) else {
            panic!("{name}: \"{expectation}\" names no rule");
        };
        let verdict = check(&history);
        assert_eq!(word(&verdict), expected, "{name}: {rule}: {verdict:?}");
    }
}

#[test]
fn each_case_gets_the_verdict_that_it_expects() {
    let files: Vec<_> = fs::read_dir(CASES)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(!files.is_empty());
    for file in files {
        assert_as_expected(&file.to_string_lossy(), &fs::read_to_string(&file).unwrap());
    }
}

/// The exit code, and all that the program has printed.
fn judge(arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_judge"));
    let ran = command.current_dir(CASES).args(arguments).output().unwrap();
    let said = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
    (ran.status.code().unwrap(), said)
}

const RULE: &str = "early or missing bounce";
const LAWFUL: &str = "bounce-after-a-lost-250.txt";
const BROKEN: &str = "bounce-after-a-second-delivery.txt";

#[test]
fn the_program_says_what_it_found_in_words_and_by_its_exit_code() {
    for (arguments, code, words) in [
        (&[LAWFUL][..], 0, "early or missing bounce: no, in 1 cases"),
        (&[BROKEN, LAWFUL], 1, "early or missing bounce: BROKEN"),
        (&["../Cargo.toml"], 2, "../Cargo.toml: line 1: "),
        (&["absent.jsonl"], 2, "absent.jsonl: "),
        (&["--cut", RULE, LAWFUL], 2, "does not break"),
        (&["--cut", "bounce", BROKEN], 2, RULE),
        (&["--cut", BROKEN], 2, "usage"),
        (&[], 2, "usage"),
    ] {
        let (ended, said) = judge(arguments);
        assert!(
            ended == code && said.contains(words),
            "{arguments:?}: {ended}\n{said}"
        );
    }
}

#[test]
fn a_cut_is_a_shorter_case() {
    let (code, cut) = judge(&["--cut", RULE, BROKEN]);
    assert_eq!(code, 0, "{cut}");
    assert_as_expected("the cut", &cut);
    let whole = fs::read_to_string(Path::new(CASES).join(BROKEN)).unwrap();
    let events = |text: &str| text.parse::<History>().unwrap().events.len();
    assert!(events(&cut) < events(&whole), "{cut}");
}
