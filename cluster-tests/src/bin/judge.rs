//! Applies the rules to kept histories. `ops/dev/judge` builds and runs it.

use std::io::{self, Write};
use std::process::ExitCode;
use std::{env, fs};

use holdfast_cluster_tests::history::History;
use holdfast_cluster_tests::invariants::{self, RULES};

const USAGE: &str = "usage: ops/dev/judge FILE…
       ops/dev/judge --cut RULE FILE";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let ended = match &arguments[..] {
        [option, rule, file] if option == "--cut" => cut(rule, file),
        files @ [_, ..] if !files.iter().any(|file| file.starts_with('-')) => judge(files),
        _ => Err(USAGE.to_owned()),
    };
    ended.unwrap_or_else(|why| {
        eprintln!("{why}");
        ExitCode::from(2)
    })
}

fn read(file: &str) -> Result<History, String> {
    let text = fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
    text.parse().map_err(|error| format!("{file}: {error}"))
}

/// A reader that has left, such as `head`, is no error.
fn print(text: &str) -> Result<(), String> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn judge(files: &[String]) -> Result<ExitCode, String> {
    let mut is_broken = false;
    for file in files {
        let history = read(file)?;
        let report = invariants::check(&history);
        let limits = if history.is_alone() {
            "alone, so with strict limits"
        } else {
            "beside other tests, so with wide limits"
        };
        let count = history.events.len();
        print(&format!("{file}: {count} events, {limits}\n{report}"))?;
        is_broken |= report.is_broken();
    }
    Ok(ExitCode::from(u8::from(is_broken)))
}

/// Prints a case for `cluster-tests/cases/`.
fn cut(name: &str, file: &str) -> Result<ExitCode, String> {
    let Some((_, rule)) = RULES.iter().find(|(known, _)| *known == name) else {
        let names: Vec<&str> = RULES.iter().map(|(name, _)| *name).collect();
        let names = names.join("\n  ");
        return Err(format!(
            "no rule is called \"{name}\". The rules are:\n  {names}"
        ));
    };
    let (alarm, rest) = invariants::cut(&read(file)?, *rule)
        .ok_or_else(|| format!("{file} does not break the rule \"{name}\""))?;
    let alarm = alarm.replace('\n', "\n# ");
    print(&format!(
        "# {alarm}\n# expect broken: {name}\n{}",
        rest.json_lines()
    ))?;
    Ok(ExitCode::SUCCESS)
}
