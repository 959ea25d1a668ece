//! The nodes ask rspamd about mail. The primary judges itself while it is up. While it is down, spam is marked or
//! refused.

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Received, Rspamd, Zone, need_programs, pass};

use crate::{
    BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, configure, message, send_from,
    wait_until_it_says,
};

/// The text that every spam filter takes for spam.
const GTUBE: &str = "XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X";

const MARK: &str = "X-Spam-Status: Yes, score=15.00";

#[test]
#[ignore = "needs root"]
fn spam_is_left_to_a_primary_that_is_up_and_marked_or_refused_while_it_is_down() {
    in_its_own_world(|| {
        need_programs(&["rspamd"]);
        have_address(SENDERS_SERVER);
        let zone = Zone::new(TTL);
        zone.says(SENDERS_ZONE);
        let rspamd = Rspamd::start(zone.address());
        let mut primary = Mailbox::new();
        primary.come_up();
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &["--dns", &dns]);
        configure(&sandbox, |text| {
            format!("{text}\n[filters]\nrspamd = \"{}\"\n", rspamd.address())
        });
        let filter = |what: &str| {
            let set = ["domain", "set", DOMAIN, "--probe", "10m", "--filter", what];
            sandbox.must("n1", &set);
            wait_for("the new policy", || {
                let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
                (shown["policy"]["filter"] == what).then_some(())
            });
        };
        let give = |subject: &str, text: &str| {
            let mail = message(BOB, subject, text);
            send_from(SENDERS_SERVER, sandbox.node("n1").smtp, BOB, JOE, &mail)
        };
        let expect = |subject: &str, text: &str, code: &str| {
            let reply = give(subject, text);
            assert!(reply.starts_with(code), "{subject}: {reply}");
        };

        filter("mark");
        wait_until_it_says(&sandbox, "The primary has been up for");
        pass(&sandbox, "2m");
        expect("honest", "Hello.", "250");
        expect("left-to-the-primary", GTUBE, "451");
        primary.wait_for(1);

        // The first message that cannot be delivered shows that the primary is down.
        primary.go_away();
        expect("late", "Hello.", "250");
        wait_until_it_says(&sandbox, "The primary has been down for");
        expect("marked", GTUBE, "250");
        filter("refuse");
        expect("refused", GTUBE, "554");
        expect("later", "Hello.", "250");

        // A filter that is away refuses no mail.
        drop(rspamd);
        expect("unfiltered", GTUBE, "250");
        primary.come_up();
        let arrived = primary.wait_for(5);
        let mut subjects: Vec<&str> = arrived.iter().map(Received::subject).collect();
        subjects.sort_unstable();
        assert_eq!(
            subjects,
            ["honest", "late", "later", "marked", "unfiltered"]
        );
        for mail in &arrived {
            let is_marked = mail.text.contains(MARK);
            assert_eq!(is_marked, mail.subject() == "marked", "{mail:?}");
        }
    });
}
