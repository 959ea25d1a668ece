//! A mistaken change of a lifetime or a list costs no mail.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};

use crate::alone::{Alone, says, text};
use crate::sessions::no_names;

const DAY_MS: u64 = 86_400_000;

/// A node with a clock that the test moves, and a.example, whose primary is down.
struct Operator(Alone);

impl Operator {
    fn start(name: &str) -> Self {
        let dns = no_names();
        let more = format!("sandbox_clock = \"clock\"\n[dns]\nservers = [\"{dns}\"]\n");
        let operator = Self(Alone::begin(name, &more));
        operator.says("cluster init", 0, "created");
        let add = "domain add a.example --primary 127.0.0.1:9 --sender-check off";
        operator.says(add, 0, "added");
        operator
    }

    /// `FILE` stands for the file of [`Self::write`].
    fn run(&self, command: &str) -> std::process::Output {
        let file = self.0.folder().join("domains.toml");
        let command = command.replace("FILE", file.to_str().expect("a path"));
        self.0.run(&command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn says(&self, command: &str, exit: i32, words: &str) {
        says(&self.run(command), exit, words);
    }

    #[track_caller]
    fn json(&self, command: &str) -> Value {
        let ran = self.run(&format!("{command} --json"));
        serde_json::from_slice(&ran.stdout).unwrap_or_else(|_| panic!("{}", text(&ran.stderr)))
    }

    fn write(&self, keys: &str) {
        let domains = format!("[[domain]]\nname = \"a.example\"\n{keys}\n");
        fs::write(self.0.folder().join("domains.toml"), domains).expect("written");
    }

    fn export(&self, list: &str) {
        self.write("recipients = \"listed\"\nlisted_file = \"list.csv\"");
        fs::write(self.0.folder().join("list.csv"), list).expect("written");
    }

    fn answer_for(&self, name: &str) -> String {
        let to = format!("{name}@a.example");
        self.0.send("ann@sender.example", &to, "Hello")[..3].to_owned()
    }

    fn set_clock(&self, ahead_ms: u64) {
        let [new, clock] = ["clock.new", "clock"].map(|file| self.0.folder().join(file));
        fs::write(&new, ahead_ms.to_string()).expect("written");
        fs::rename(new, clock).expect("renamed");
    }

    /// Queues a message under a plan of 30 days, and lets six days pass.
    fn has_old_mail(&self) {
        self.says("plan add long --price 5EUR --lifetime 30d", 0, "added");
        self.says("plan add cheap --price 1EUR --lifetime 5d", 0, "added");
        self.says("domain set a.example --plan long", 0, "changed");
        assert_eq!(self.answer_for("joe"), "250");
        self.set_clock(6 * DAY_MS);
        self.waits_for("mail list", |mail| {
            mail["age_ms"].as_u64() >= Some(6 * DAY_MS)
        });
    }

    #[track_caller]
    fn waits_for(&self, command: &str, is_so: impl Fn(&Value) -> bool) {
        let came = (0..600).any(|_| {
            sleep(Duration::from_millis(100));
            is_so(&self.json(command))
        });
        assert!(came, "{}", self.json(command));
    }

    fn waits_until_nothing_is_queued(&self) {
        self.waits_for("domain show a.example", |it| it["held_messages"] == 0);
    }
}

fn users(count: u32) -> String {
    (0..count).map(|n| format!("user{n}@a.example\n")).collect()
}

/// Each command that shortens the lifetime from 30 days to 5, and the command that it names to undo that.
const COMMANDS: [(&str, &str); 5] = [
    (
        "domain set a.example --plan cheap",
        "domain set a.example --plan long",
    ),
    (
        "domain set a.example --plan none",
        "domain set a.example --plan long",
    ),
    (
        "plan set long --lifetime 5d",
        "plan set long --lifetime 30d",
    ),
    (
        "domain set a.example --lifetime 5d",
        "domain set a.example --lifetime 30d",
    ),
    ("domain apply FILE", "domain set a.example --lifetime 30d"),
];

#[test]
fn every_command_tells_of_a_shorter_lifetime_and_its_way_back_works() {
    let operator = Operator::start("shorter");
    operator.has_old_mail();
    operator.write("hold = \"5d\"");
    let grace = || operator.json("domain show a.example")["shortened"].clone();
    let follow = (
        "domain set a.example --plan cheap --follow-plan",
        "domain set a.example --plan long --lifetime 30d",
    );
    for (shortening, back) in COMMANDS.into_iter().chain([follow]) {
        let foreseen = &operator.json(&format!("{shortening} --dry-run"))["shortened"];
        for key in ["messages", "domains", "in_grace"] {
            assert_eq!(foreseen[key], 1, "{shortening}: {foreseen}");
        }
        assert_eq!(grace(), Value::Null, "{shortening}");
        operator.says(
            shortening,
            0,
            &format!("To undo the change: holdfast {back}\n"),
        );
        assert_eq!(grace()["in_grace"], 1, "{shortening}");
        operator.says(back, 0, "changed");
        assert_eq!(grace(), Value::Null, "{shortening}");
    }
    operator.says(
        "domain apply FILE",
        0,
        "affects 1 queued message of 1 domain",
    );
    operator.says(
        "domain apply FILE --expire-now",
        0,
        "The first expires at once.",
    );
    operator.waits_until_nothing_is_queued();
}

#[test]
fn the_grace_of_a_plan_is_ended_by_the_option_alone() {
    let operator = Operator::start("plan-grace");
    operator.has_old_mail();
    operator.says(
        "plan set long --lifetime 5d",
        0,
        "plan set long --expire-now",
    );
    operator.says("domain show a.example", 0, "grace period keeps 1 message");
    operator.says(
        "plan set long --expire-now",
        0,
        "The first expires at once.",
    );
    operator.waits_until_nothing_is_queued();
}

#[test]
fn a_failed_export_rejects_nobody_and_the_next_good_one_mends_the_list() {
    let operator = Operator::start("export");
    let whole = users(2_000);
    let other: String = whole.replace("user", "other");
    for failed in ["Unauthorized\n", &users(500), &other] {
        operator.export(&whole);
        assert_eq!(operator.json("domain apply FILE")["lost_names"], 0);
        operator.export(failed);
        let foreseen = operator.json("domain apply FILE --dry-run")["lost_names"].clone();
        assert!(foreseen.as_u64() >= Some(1_500), "{foreseen}");
        operator.says("domain apply FILE", 0, "a.example --confirm-removal");
        let again = operator.json("domain apply FILE");
        assert_eq!(
            (&again["changed"], &again["lost_names"]),
            (&json!(false), &foreseen)
        );
        assert_eq!(operator.answer_for("user1999"), "250");
        assert_eq!(operator.answer_for("stranger"), "451");
    }
    operator.says("domain recipients a.example --lost", 0, "user1999\n");
    operator.says(
        "domain apply FILE --confirm-removal",
        0,
        "2,000 lost names is confirmed",
    );
    assert_eq!(operator.answer_for("user1999"), "451");
    // In two steps.
    operator.says("domain recipients a.example --clear", 0, "2,000 lost names");
    operator.says(
        "domain recipients a.example --add joe",
        0,
        "2,000 lost names",
    );
    assert_eq!(operator.answer_for("other7"), "250");
    operator.says(
        "domain recipients a.example --confirm-removal",
        0,
        "is confirmed",
    );
    assert_eq!(operator.answer_for("other7"), "451");
}

#[test]
fn much_finished_mail_goes_with_its_domain_and_only_with_it() {
    const SENDERS: u64 = 5;
    const EACH: u64 = 220;
    let operator = Operator::start("removal");
    scope(|scope| {
        for _ in 0..SENDERS {
            scope.spawn(|| (0..EACH).for_each(|_| assert_eq!(operator.answer_for("joe"), "250")));
        }
    });
    let discard = "mail discard --domain a.example --queued --yes";
    operator.says(discard, 0, "");
    assert_eq!(operator.answer_for("joe"), "250");
    operator.says("domain remove a.example", 5, "was not removed");
    operator.says(discard, 0, "");
    let all = SENDERS * EACH + 1;
    let words = "cannot be redelivered: 1,101 messages";
    operator.says("domain remove a.example --dry-run", 0, words);
    operator.says("domain remove a.example", 5, words);
    assert_eq!(
        operator.json("domain remove a.example --yes")["finished_messages"],
        all
    );
    operator.says("audit", 0, "finished mail of a.example purged");
    operator.says("domain add a.example --primary 127.0.0.1:9", 0, "added");
    assert_eq!(
        operator.json("domain remove a.example")["finished_messages"],
        0
    );
}

#[test]
fn a_slip_neither_purges_a_former_customers_mail_nor_shortens_a_month_to_a_minute() {
    let operator = Operator::start("slips");
    operator.write("lifetime = \"2m\"");
    for command in [
        "domain set a.example --lifetime 1m",
        "domain add b.example --primary 127.0.0.1:9 --lifetime 59m",
        "plan add short --price 5EUR --lifetime 1m",
        "domain apply FILE",
    ] {
        operator.says(command, 5, "for a month, write 30d");
        operator.says(&format!("{command} --yes"), 0, "");
    }
    operator.says("domain apply FILE", 0, "Nothing to change");
    operator.says("domain set a.example --lifetime 1h", 0, "changed");

    assert_eq!(operator.answer_for("joe"), "250");
    let id = operator.json("mail list")["id"]
        .as_str()
        .expect("an id")
        .to_owned();
    for command in [
        format!("mail discard {id} --queued"),
        format!("mail bounce {id} --queued"),
        "domain cancel a.example".to_owned(),
    ] {
        operator.says(&command, 5, "1 message");
    }
    operator.says("domain cancel a.example --yes", 0, "cancelled");
    operator.set_clock(2 * DAY_MS);
    let is_retired = (0..600).any(|_| {
        sleep(Duration::from_millis(100));
        text(&operator.run("domain show a.example").stderr).contains("is retired")
    });
    assert!(is_retired, "{}", operator.json("domain show a.example"));
    operator.says(&format!("mail purge {id}"), 5, "1 message");
    operator.says("domain remove a.example", 5, "1 message");
    for words in ["domain resume a.example", "domain erase a.example"] {
        operator.says("domain add a.example --primary 127.0.0.1:9", 5, words);
    }
    assert_eq!(
        operator.json("mail list --finished --domain a.example")["id"],
        id
    );
}

#[test]
fn mail_that_changes_between_the_question_and_the_answer_is_spared_with_that_reason() {
    let operator = Operator::start("question");
    assert_eq!(operator.answer_for("joe"), "250");
    let listed = operator.json("mail list");
    let id = listed["id"].as_str().expect("an id");
    let (program, file) = (env!("CARGO_BIN_EXE_holdfast"), operator.0.file.display());
    let line = format!("'{program}' mail bounce {id} --queued --config '{file}'");
    let mut terminal = Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script(1) runs");
    let mut screen = BufReader::new(terminal.stdout.as_mut().expect("a screen"));
    let mut question = Vec::new();
    while !question.ends_with(b"Type yes:") {
        let read = screen.read_until(b':', &mut question).expect("text");
        assert!(read > 0, "{}", text(&question));
    }
    operator.says(&format!("mail delete {id}"), 0, "1 message");
    let mut keys = terminal.stdin.take().expect("a keyboard");
    keys.write_all(b"yes\n").expect("written");
    let ended = terminal.wait_with_output().expect("its end");
    says(&ended, 6, "has changed since the question");
}
