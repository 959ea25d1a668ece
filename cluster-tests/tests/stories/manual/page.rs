//! Types the commands of a page's `console` blocks, and follows the directions in its comments.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::PATIENCE;

use super::output;
use super::world::{Command, World};

pub(super) const BLOCK: &str = "```console";

/// A command with one of these words changes nothing. It is repeated until the cluster is as far as the page.
const READING: [&str; 12] = [
    "audit", "check", "doctor", "events", "grep", "list", "log", "outages", "show", "status",
    "trace", "usage",
];

const REPEAT_EVERY: Duration = Duration::from_millis(500);

/// With `BLESS`, the page's output is expected to differ.
const BLESS_PATIENCE: Duration = Duration::from_secs(3);

fn is_blessing() -> bool {
    std::env::var_os("BLESS").is_some()
}

pub(super) fn play(path: &Path, mut world: World) {
    let page = fs::read_to_string(path).expect("a page");
    assert!(page.contains(BLOCK), "the page shows no output");
    let mut played = String::new();
    let mut lines = page.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        played += line;
        if let Some(direction) = line.strip_prefix("<!-- test: ") {
            eprint!("{line}");
            world.follow(direction.trim_end_matches(" -->\n"));
        } else if line.trim() == BLOCK {
            while let Some(typed) = lines.next_if(|line| !line.starts_with("```")) {
                eprint!("{typed}");
                let is_output =
                    |line: &&str| !line.starts_with("```") && Command::parse(line).is_none();
                let shown = String::from_iter(std::iter::from_fn(|| lines.next_if(is_output)));
                let command = Command::parse(typed.trim_end()).expect(typed);
                played += typed;
                played += &enter(&mut world, command, shown);
            }
        }
    }
    if played != page {
        fs::write(path, played).expect("the page is written");
    }
}

/// Returns the output that the page is to show.
fn enter(world: &mut World, command: Command<'_>, shown: String) -> String {
    let mut before_pipe = command.line.split(' ').take_while(|word| *word != "|");
    let only_reads = before_pipe.any(|word| READING.contains(&word));
    let patience = if is_blessing() {
        BLESS_PATIENCE
    } else {
        PATIENCE
    };
    let began = Instant::now();
    loop {
        let printed = world.run(command);
        if let Some(ids) = output::compare(&shown, &printed.text)
            && (!printed.has_failed || shown.contains("error:"))
        {
            world.ids.extend(ids);
            return shown;
        }
        if !only_reads || began.elapsed() > patience {
            assert!(
                is_blessing(),
                "the page shows:\n{shown}\nthe command printed (failed: {}):\n{}",
                printed.has_failed,
                printed.text
            );
            let lines = printed.text.lines();
            return String::from_iter(lines.flat_map(|line| [line.trim_end(), "\n"]));
        }
        sleep(REPEAT_EVERY);
    }
}
