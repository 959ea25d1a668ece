//! A hosting server keeps the cluster in sync, by the recipe of `ops/manual/guides/sync.md`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Output};
use std::thread;

use holdfast_cluster_tests::harness::{
    Sandbox, have_address, in_its_own_world, node_binary, wait_for, wait_for_many,
};
use holdfast_cluster_tests::story::{Hook, Mailbox, Postfix, need_programs, pass, send};
use tempfile::NamedTempFile;

use crate::deferred_queue::name_server;
use crate::{BOB, DOMAIN};

const PRIMARY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25)), 25);

const ZONE: &str = "host.test. A 192.0.2.25
shop.test. MX 10 host.test.
alias.test. MX 10 mail.alias.test.
mail.alias.test. A 192.0.2.25
all.test. MX 10 host.test.
parked.test. MX 10 host.test.
gone.test. MX 10 host.test.
late.test. MX 10 n1.holdfast.test.
elsewhere.test. MX 10 filter.test.
elsewhere.test. MX 15 host.test.
elsewhere.test. MX 20 n1.holdfast.test.
example.test. MX 10 host.test.
filter.test. A 192.0.2.99
";

const DOMAINS: &str =
    "shop.test OK\nall.test OK\nparked.test OK\nelsewhere.test OK\nexample.test OK\n";
const MAILBOXES: &str =
    "ann@shop.test mail/\njoe@shop.test mail/\nboss@all.test mail/\neve@example.test mail/\n";
const ALIASES: &str = "alias.test anything
@alias.test @shop.test
info@shop.test ann@shop.test, joe@shop.test
away@shop.test someone@outside.test
@all.test boss@all.test
root ann@shop.test
";

struct Hoster {
    postfix: Postfix,
    sandbox: Sandbox,
}

impl Hoster {
    fn set_tables(&self, more_domains: &str, more_mailboxes: &str) {
        let postfix = &self.postfix;
        postfix.write_table("domains", &format!("{DOMAINS}{more_domains}"));
        postfix.write_table("mailboxes", &format!("{MAILBOXES}{more_mailboxes}"));
        postfix.write_table("virtual", ALIASES);
    }

    fn export(&self) -> Output {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/manual/guides/sync.md");
        let page = fs::read_to_string(page).expect("the page");
        let (_, section) = page.split_once("### Postfix").expect("the section");
        let recipe = section.split("\n\n").find(|it| it.starts_with("    "));
        let file = NamedTempFile::new().expect("a file");
        fs::write(&file, recipe.expect("a recipe")).expect("a file");
        // The start of the crontab's line, with the environment that cron gives it.
        let mut lines = page.lines();
        let start = lines.find_map(|line| line.split_once("/etc/holdfast-feed.sh >"));
        let command = format!("{}{}", start.expect("the line").0, file.path().display());
        Command::new("/bin/sh")
            .args(["-c", &command])
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("MAIL_CONFIG", self.postfix.etc())
            .output()
            .expect("a shell")
    }

    fn exports_every_name_that_postfix_accepts(&self) {
        let lines_with = |setting: &str, usual: &str| {
            self.postfix.command("postconf", &[setting]);
            let exported = String::from_utf8(self.export().stdout).expect("text");
            self.postfix.command("postconf", &[usual]);
            Vec::from_iter(exported.lines().map(|it| it.trim().to_owned()))
        };
        let usual = "virtual_mailbox_maps = hash:$config_directory/mailboxes";
        let by_dovecot = lines_with("virtual_mailbox_maps =", usual);
        assert!(
            by_dovecot.contains(&"@shop.test".to_owned()),
            "{by_dovecot:?}"
        );
        self.postfix
            .write_table("canonical", "ann.lee@shop.test ann@shop.test\n");
        let renamed = lines_with(
            "canonical_maps = hash:$config_directory/canonical",
            "canonical_maps =",
        );
        let has = |line: &str| renamed.iter().any(|it| it == line);
        assert!(
            has("ann.lee@shop.test") && !has("@shop.test"),
            "{renamed:?}"
        );
    }

    /// Returns the exit code, and all that cron would mail.
    fn sync(&self, options: &[&str]) -> (Option<i32>, String) {
        let exported = self.export();
        assert!(exported.status.success(), "{exported:?}");
        let feed = NamedTempFile::new().expect("a file");
        fs::write(&feed, exported.stdout).expect("a file");
        let mut apply = Command::new(node_binary());
        apply.args(["domain", "apply", "--feed", "-", "--primary", "host.test"]);
        apply
            .args(options)
            .arg("--config")
            .arg(&self.sandbox.node("n2").config);
        let ran = apply
            .stdin(fs::File::open(&feed).expect("the feed"))
            .output();
        let ran = ran.expect("the holdfast binary runs");
        let printed = String::from_utf8([ran.stdout, ran.stderr].concat());
        (ran.status.code(), printed.expect("text"))
    }

    fn answer_to(&self, address: &str) -> u16 {
        send(self.sandbox.node("n2").smtp, BOB, address, address).code
    }

    fn state(&self, domain: &str) -> String {
        self.sandbox.must("n2", &["domain", "show", domain])["problems"].to_string()
    }
}

#[test]
#[ignore = "needs root"]
fn domains_and_recipients_follow_a_postfix_and_a_stale_list_loses_no_mail() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        have_address(PRIMARY.ip());
        let postfix = Postfix::with_mailbox("ann@shop.test", "");
        for (parameter, table) in [
            ("virtual_mailbox_domains", "domains"),
            ("virtual_mailbox_maps", "mailboxes"),
            ("virtual_alias_maps", "virtual"),
        ] {
            postfix.command(
                "postconf",
                &[&format!("{parameter} = hash:$config_directory/{table}")],
            );
        }
        postfix.listen(PRIMARY, "");
        let zone = name_server(ZONE, &postfix.etc());
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(3, DOMAIN, Mailbox::new().address(), &["--dns", &dns]);
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let added = sandbox.must(
            "n2",
            &[
                "notify",
                "add",
                &hook.url("/"),
                "--private-addresses",
                "allow",
            ],
        );
        hook.trust(added["secret"].as_str().expect("a secret"));
        let hoster = Hoster { postfix, sandbox };
        assert!(!hoster.export().status.success(), "the tables are missing");
        hoster.set_tables("", "");
        hoster.exports_every_name_that_postfix_accepts();

        let (_, planned) = hoster.sync(&["--dry-run"]);
        for line in [
            "elsewhere.test is skipped: its first MX",
            "example.test is skipped: its primary is 127.0.0.1",
            "4 new, 0 changed, 0 unchanged, 2 skipped",
        ] {
            assert!(planned.contains(line), "{planned}");
        }
        // Two runs at once.
        hoster
            .sandbox
            .must("n2", &["plan", "add", "basic", "--price", "5.00 EUR"]);
        let runs = thread::scope(|scope| {
            let runs = [(); 2].map(|()| scope.spawn(|| hoster.sync(&["--plan", "basic"])));
            runs.map(|run| run.join().expect("a run"))
        });
        assert!(runs.iter().all(|(code, _)| *code == Some(0)), "{runs:?}");
        let on_plan = hoster
            .sandbox
            .ask("n2", &["domain", "list", "--plan", "basic"]);
        assert_eq!(String::from_utf8_lossy(&on_plan.stdout).lines().count(), 4);
        assert_eq!(hoster.sync(&[]), (Some(0), String::new()));
        let skipped = hook.wait_for("/", "domain.skipped");
        assert!(
            skipped.body.contains("holdfast domain add elsewhere.test"),
            "{}",
            skipped.body
        );

        // A domain whose DNS fails does not stop the others.
        zone.says(&format!("{ZONE}broken.test. MX SERVFAIL"));
        let (domains, mailboxes) = (
            "late.test OK\nbroken.test OK\n",
            "kim@late.test mail/\nlou@shop.test mail/\n",
        );
        hoster.set_tables(domains, mailboxes);
        let (code, second) = hoster.sync(&[]);
        assert!(code == Some(0) && !second.contains("broken"), "{second}");
        let (_, planned) = hoster.sync(&["--dry-run"]);
        let skipped = "broken.test is skipped: its MX records cannot be checked";
        assert!(planned.contains(skipped), "{planned}");

        // The server is down, and has a mailbox that no run has seen.
        hoster.set_tables(domains, &format!("{mailboxes}new@shop.test mail/\n"));
        let queued = "ann@shop.test lou@shop.test info@shop.test lou@alias.test any@all.test kim@late.test away@shop.test";
        for address in queued.split(' ') {
            assert_eq!(hoster.answer_to(address), 250, "{address}");
        }
        for address in ["invented@shop.test", "invented@alias.test", "new@shop.test"] {
            assert_eq!(hoster.answer_to(address), 451, "{address}");
        }
        assert_eq!(hoster.answer_to("someone@outside.test"), 454);
        hoster.postfix.start();
        assert_eq!(send(PRIMARY, BOB, "new@shop.test", "the retry").code, 250);
        for domain in ["shop.test", "alias.test", "all.test", "late.test"] {
            hoster
                .sandbox
                .must("n2", &["mail", "deliver", "--domain", domain]);
        }
        // info@ has two mailboxes, and away@ has none.
        wait_for_many(8, "messages", || hoster.postfix.messages().len());

        a_move_is_noticed(&hoster, &hook, &|records| zone.says(records));
        a_list_without_its_feed_is_noticed(&hoster, &hook);
    });
}

/// The first MX of `late.test` was never its primary.
fn a_move_is_noticed(hoster: &Hoster, hook: &Hook, publish: &dyn Fn(&str)) {
    let sandbox = &hoster.sandbox;
    let is_moved = |domain| {
        sandbox.ask("n2", &["domain", "check", domain]);
        hoster.state(domain).contains("\"moved\"")
    };
    assert!(!is_moved("shop.test") && !is_moved("all.test") && !is_moved("late.test"));
    sandbox.must(
        "n2",
        &["domain", "set", "shop.test", "--notify-after", "1s"],
    );
    publish(&format!(
        "{ZONE}shop.test. MX 5 filter.test.\nall.test. MX 5 filter.test."
    ));
    wait_for("the moves", || {
        (is_moved("shop.test") && is_moved("all.test")).then_some(())
    });
    let notice = hook.wait_for("/", "holdfast domain set shop.test --primary mx");
    assert!(notice.body.contains("server.moved"), "{}", notice.body);

    sandbox.must("n2", &["domain", "set", "shop.test", "--primary", "mx"]);
    sandbox.must(
        "n2",
        &["domain", "set", "all.test", "--primary", "host.test"],
    );
    assert!(!is_moved("shop.test") && !is_moved("all.test"));
    let (_, planned) = hoster.sync(&["--dry-run"]);
    assert!(
        planned.contains("shop.test is skipped: it has --primary mx"),
        "{planned}"
    );
}

/// `shop.test` has left the feed, and the first MX of `alias.test` is still the feeding host.
fn a_list_without_its_feed_is_noticed(hoster: &Hoster, hook: &Hook) {
    let sandbox = &hoster.sandbox;
    sandbox.must("n2", &["domain", "set", "alias.test", "--primary", "mx"]);
    for _ in 0..5 {
        pass(sandbox, "5h");
        sandbox.settle();
        assert_eq!(hoster.sync(&[]).0, Some(0));
    }
    let is_outdated = |domain| hoster.state(domain).contains("list_outdated");
    assert!(is_outdated("shop.test") && !is_outdated("alias.test"));
    let notice = hook.wait_for("/", "recipients.outdated");
    assert!(
        notice.body.contains("--end-for shop.test"),
        "{}",
        notice.body
    );
    sandbox.must("n2", &["domain", "feeds", "--end-for", "shop.test"]);
    assert!(!is_outdated("shop.test"));
    let add = ["domain", "add", "gone.test", "--primary", "mx"];
    sandbox.must("n2", &add);
    sandbox.ask("n2", &["domain", "check", "gone.test"]);
    let (_, planned) = hoster.sync(&["--dry-run"]);
    assert!(
        planned.contains("gone.test is not in the feed"),
        "{planned}"
    );

    for _ in 0..2 {
        pass(sandbox, "25h");
        sandbox.settle();
    }
    let notice = hook.wait_for("/", "feed.silent");
    assert!(notice.body.contains("--end host.test"), "{}", notice.body);
    let count = |kind| {
        hook.requests("/")
            .iter()
            .filter(|it| it.body.contains(kind))
            .count()
    };
    assert_eq!((count("feed.silent"), count("recipients.outdated")), (1, 1));
    assert_eq!(sandbox.must("n2", &["domain", "feeds"])["state"], "silent");
    assert!(is_outdated("alias.test"));
    sandbox.must("n2", &["domain", "feeds", "--end", "host.test"]);
    assert!(!is_outdated("alias.test"));
}
