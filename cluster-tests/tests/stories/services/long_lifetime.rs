//! SecurityMinded: mail is queued for 30 days, on one server and "two more elsewhere". The customer's own server
//! and one of the nodes are down at the same time.

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{
    BOB, DOMAIN, JOE, SENDERS, apart, bounces_of, kill_in_the_middle, queued, subjects,
    wait_until_queued,
};

#[test]
#[ignore = "needs ops/test"]
fn mail_is_queued_for_thirty_days_with_the_primary_and_one_backup_down() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut senders = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--lifetime", "30d", "--probe", "15m"];
        let set = [&["domain", "set", DOMAIN], &policy[..]].concat();
        sandbox.must("n1", &set);
        let bobs = senders.address().to_string();
        sandbox.set_up("n1", &["domain", "add", SENDERS, "--primary", &bobs]);

        let give = |sandbox: &Sandbox, node: &str, subject: &str| {
            send(sandbox.node(node).smtp, BOB, JOE, subject).code
        };
        // "Your domain records will show your mail server plus … our secondary mail servers."
        let [first, second, third] = exchangers(&sandbox);
        assert_eq!(give(&sandbox, &first, "one"), 250);
        sandbox.kill(&first);
        assert_eq!(give(&sandbox, &second, "two"), 250);
        assert_eq!(give(&sandbox, &third, "three"), 250);
        let shown = sandbox.must(&third, &["domain", "show", DOMAIN]);
        let says = shown["says"].to_string();
        assert!(says.contains("checked every 15m"), "{says}");

        // 29 days later another node is killed during a delivery.
        pass(&sandbox, "29d");
        assert_eq!(queued(&sandbox, &second), 3);
        sandbox.restart(&first);
        sandbox.wait_until_healthy();
        kill_in_the_middle(&mut sandbox, &mut mailbox, 3);
        let received = mailbox.wait_for(3);
        assert_eq!(subjects(&received), ["one", "two", "three"]);
        let other = sandbox.alive()[0].clone();
        wait_until_queued(&sandbox, &other, 0);

        // Mail that waits for more than 30 days returns to its sender, once.
        mailbox.go_away();
        assert_eq!(give(&sandbox, &other, "four"), 250);
        senders.come_up();
        pass(&sandbox, "31d");
        let returned = bounces_of(&sandbox, &other, &senders);
        assert_eq!(
            (returned[0].from.as_str(), returned[0].to[0].as_str()),
            ("", BOB)
        );
        assert!(
            returned[0].text.contains("Subject: four"),
            "{}",
            returned[0].text
        );
        assert!(returned[0].text.contains(JOE));
        mailbox.come_up();
        assert_eq!(
            mailbox.received().len(),
            3,
            "what has bounced is not delivered too"
        );
    });
}

/// The nodes' host names that the customer adds to the zone, with the names of the nodes here.
fn exchangers(sandbox: &Sandbox) -> [String; 3] {
    let lines = sandbox.must("n2", &["domain", "dns", DOMAIN]);
    let lines = lines["records"].as_array().expect("lines").iter();
    let hosts = lines.filter_map(|line| {
        let (_, host) = line.as_str()?.split_once(" MX 20 ")?;
        Some(host.strip_suffix(".holdfast.test.")?.to_owned())
    });
    let hosts: Vec<String> = hosts.collect();
    hosts.try_into().expect("three hosts of ours")
}
