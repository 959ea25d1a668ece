//! A script can repeat each command that creates something, with `--if-missing`.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Output;

use crate::alone::{Alone, says, text};
use crate::sessions::no_names;

/// The commands that create something, each with arguments. SILENT is a server that never answers.
const CREATE: &[(&str, &str)] = &[
    ("cluster init", ""),
    ("plan add", "basic --price 5~EUR"),
    ("domain add", "a.example --primary SILENT"),
    ("domain signing", "a.example --new-key"),
    ("domain source", "a.example https://list.example/all"),
    ("account add", "ann --domain a.example"),
    ("account add", "olga --console viewer"),
    ("account token add", "Ann --scope read"),
    ("account token add", "ann --scope read --label script"),
    ("access grant", "ann --role viewer --out DIR/ann.pem"),
    ("access token add", "billing --scope read"),
    ("notify add", "https://hooks.example/a --format json --all"),
    ("drill schedule set", "weekly --kind node-loss --every 7d"),
    ("cluster acme use", "--directory https://SILENT/ --agree"),
    ("cluster acme new-key", ""),
    ("snapshot save", "DIR/backup"),
];

/// These create something too, and have their own steps in the test.
const CREATE_TOO: &str = "cluster join, domain apply, setup";

/// These warn that the option has no effect.
const NEW_EACH_TIME: &str = "cluster invite, cluster rotate-ca, cluster recover start, account password, drill run, snapshot restore";

/// These show, change or remove what exists, or run nodes.
const CREATE_NOTHING: &str = "status, events, top, doctor, audit, usage, brand, serve, config check, demo,
    dev clock advance, dev primary,
    domain set, domain dns, domain setup, domain check, domain list, domain show, domain outages, domain recipients,
    domain verify-cache, domain pause, domain restart-probation, domain cancel-server-change, domain route,
    domain pickup-acl, domain export, domain from-postfix, domain prove, domain suspend, domain cancel, domain resume,
    domain remove, domain erase, domain feeds,
    mail list, mail show, mail trace, mail deliver, mail hold, mail release, mail delete, mail undelete, mail requeue,
    mail bounce, mail discard, mail redeliver, mail dismiss, mail purge, mail export,
    sender block, sender allow, sender remove, sender list,
    notify confirm, notify test, notify list, notify log, notify remove,
    account set, account unlock, account sign-out, account remove, account list, account token list, account token remove,
    plan set, plan list, plan show, plan remove,
    cluster status, cluster leave, cluster transfer-leader, cluster dns, cluster acme show, cluster acme stop,
    cluster settings, cluster finalize-upgrade, cluster recover inspect, cluster nodes-back,
    node replace, node drain, node undrain, node prepare-downgrade, snapshot inspect,
    drill list, drill show, drill stop, drill schedule list, drill schedule remove,
    access list, access revoke, access token list, access token remove";

const UNCHANGED: &str = r#""schema":"holdfast.unchanged/v1","changed":false"#;

/// Another test keeps the pinned help equal to the program's tree of commands.
#[test]
fn each_command_says_whether_it_creates_something() {
    let lines = include_str!("help.txt").lines();
    let all = lines.filter_map(|line| line.strip_prefix("$ holdfast ")?.strip_suffix(" -h"));
    let all = Vec::from_iter(all);
    let is_group = |name: &str| all.iter().any(|it| it.starts_with(&format!("{name} ")));
    let commands = BTreeSet::from_iter(all.iter().copied().filter(|name| !is_group(name)));
    let mut listed = BTreeSet::from_iter(CREATE.iter().map(|(name, _)| *name));
    for list in [CREATE_TOO, NEW_EACH_TIME, CREATE_NOTHING] {
        listed.extend(list.split(',').map(str::trim));
    }
    let odd = Vec::from_iter(commands.symmetric_difference(&listed));
    assert!(odd.is_empty(), "correct the lists of this file: {odd:?}");
}

#[test]
fn a_second_run_succeeds_and_changes_nothing() {
    let dns = format!("[dns]\nservers = \"{}\"\n", no_names());
    let mut node = Alone::begin("if-missing", &dns);
    let silent = TcpListener::bind("127.0.0.1:0").expect("a socket");
    let address = silent.local_addr().expect("its address").to_string();
    let lines = CREATE.iter().map(|(name, rest)| format!("{name} {rest}"));
    let lines = Vec::from_iter(lines.map(|line| line.replace("SILENT", &address)));
    for line in &lines {
        let ran = run(&node, line);
        // The source is set, although its first fetch fails.
        let is_done = ran.status.success() || line.starts_with("domain source");
        let is_new = !text(&ran.stdout).contains(UNCHANGED);
        assert!(is_done && is_new, "{line}: {ran:?}");
    }
    let audit = text(&run(&node, "audit").stdout);
    assert!(audit.contains("a.example"), "{audit}");
    for line in &lines {
        says(&run(&node, line), 0, UNCHANGED);
    }
    says(&run(&node, "cluster join used"), 0, UNCHANGED);
    assert_eq!(text(&run(&node, "audit").stdout), audit);
    says(&run(&node, "cluster invite"), 0, "has no effect");

    let file = "name,primary\nb.example,mail.b.example:25\n";
    std::fs::write(node.folder().join("domains.csv"), file).expect("written");
    says(&run(&node, "domain apply DIR/domains.csv"), 0, "b.example");
    let audit = run(&node, "audit").stdout;
    assert!(run(&node, "domain apply DIR/domains.csv").status.success());
    assert_eq!(run(&node, "audit").stdout, audit);

    let file = std::fs::read(&node.file).expect("its file");
    says(
        &run(&node, "setup localhost.example"),
        0,
        r#""wrote_file":false"#,
    );
    assert_eq!(std::fs::read(&node.file).expect("its file"), file);

    // A file with the name is not yet the thing.
    says(&run(&node, "snapshot save DIR/domains.csv"), 1, "exists");
    let grant = "access grant bob --role viewer --out DIR/ann.pem";
    says(&run(&node, grant), 1, "exists");

    node.kill();
    says(&run(&node, "snapshot restore DIR/backup"), 5, "has data");
}

/// If the node failed between two entries, the second run would find the domain, and leave it without its settings.
#[test]
fn a_domain_gets_its_settings_and_its_plan_in_the_entry_that_adds_it() {
    let dns = format!("[dns]\nservers = \"{}\"\n", no_names());
    let node = Alone::begin("one-entry", &dns);
    for line in ["cluster init", "plan add basic --price 5~EUR"] {
        assert!(run(&node, line).status.success(), "{line}");
    }
    let applied = || {
        let status = run(&node, "cluster status").stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).expect("JSON");
        status["nodes"][0]["applied"].as_u64().expect("an index")
    };
    // The node's own checks add entries now and then.
    let mut entries = (0..50).map(|number| {
        let before = applied();
        let settings = "--primary 127.0.0.1:9 --probe 10m --plan basic";
        let added = run(&node, &format!("domain add d{number}.example {settings}"));
        says(&added, 0, "basic");
        applied() - before
    });
    assert!(entries.any(|entries| entries == 1));
}

/// A `~` is a space within an argument.
fn run(node: &Alone, line: &str) -> Output {
    let dir = node.folder().to_str().expect("a path");
    let words = line.split_whitespace().chain(["--if-missing", "--json"]);
    let words = Vec::from_iter(words.map(|word| word.replace('~', " ").replace("DIR", dir)));
    node.run(&Vec::from_iter(words.iter().map(String::as_str)))
}
