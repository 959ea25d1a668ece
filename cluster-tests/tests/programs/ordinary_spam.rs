//! A healthy Postfix with rspamd refuses spam and a mistyped name, before and after an outage. The settings are the
//! defaults, and no person has anything to do.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Postfix, Rspamd, Zone, need_programs, pass};

use crate::{
    BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, message, send_from, wait_until_queued,
};

const SPAMMER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 66));

/// Each spam filter rejects a message with this line.
const GTUBE: &str = "XJS*C4JDBQADN1.NSBN3*2IDNEN*GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X";

fn listed(sandbox: &Sandbox, state: &str) -> usize {
    let list = sandbox.ask("n1", &["mail", "list", state]).stdout;
    String::from_utf8_lossy(&list)
        .matches(r#""received_at""#)
        .count()
}

/// Waits for the tries that are due, and demands that they raise no alarm.
fn keeps_quietly(sandbox: &Sandbox, refused: usize) {
    sandbox.settle();
    wait_for("the end of the tries", || {
        (listed(sandbox, "--queued") == 0 && listed(sandbox, "--refused") == refused).then_some(())
    });
    for word in [
        "refused",
        "refuses_nodes",
        "waiting",
        "stalled",
        "expiring",
        "missed",
    ] {
        let list = sandbox
            .ask("n1", &["domain", "list", "--state", word])
            .stdout;
        assert!(!String::from_utf8_lossy(&list).contains(DOMAIN), "{word}");
    }
}

#[test]
#[ignore = "needs root"]
fn refused_spam_raises_no_alarm_and_a_sender_who_mistyped_hears_of_it() {
    in_its_own_world(|| {
        need_programs(&["postfix", "rspamd"]);
        have_address(SENDERS_SERVER);
        have_address(SPAMMER);
        let zone = Zone::new(TTL);
        zone.says(SENDERS_ZONE);
        let rspamd = Rspamd::start(zone.address());
        let primary =
            Postfix::with_mailbox(JOE, &format!("smtpd_milters = inet:{}", rspamd.milter()));
        primary.start();
        let mut senders = Mailbox::new();
        senders.come_up();
        let (dns, relay) = (zone.address().to_string(), senders.address().to_string());
        let sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--dns", &dns, "--relay", &relay],
        );
        let give = |client: IpAddr, to: &str, subject: &str, text: &str| {
            let reply = send_from(
                client,
                sandbox.node("n2").smtp,
                BOB,
                to,
                &message(BOB, subject, text),
            );
            assert!(reply.starts_with("250"), "{reply}");
        };
        let spam = |subject: &str| {
            give(SPAMMER, JOE, &format!("{subject}-gtube"), GTUBE);
            give(SPAMMER, JOE, &format!("{subject}-forged"), "Buy.");
            give(
                SPAMMER,
                "sales@example.test",
                &format!("{subject}-guess"),
                "Buy.",
            );
        };

        spam("idle");
        keeps_quietly(&sandbox, 3);
        pass(&sandbox, "11m");
        keeps_quietly(&sandbox, 3);
        pass(&sandbox, "60m");
        keeps_quietly(&sandbox, 0);
        assert_eq!(listed(&sandbox, "--dropped"), 3);
        assert_eq!(primary.log().matches("milter-reject").count(), 2 * 7);

        primary.stop();
        spam("outage");
        give(SENDERS_SERVER, "jeo@example.test", "typo", "Hello.");
        give(SENDERS_SERVER, JOE, "real", "Hello.");
        wait_for("the outage", || {
            let list = sandbox
                .ask("n1", &["domain", "list", "--state", "down"])
                .stdout;
            String::from_utf8_lossy(&list)
                .contains(DOMAIN)
                .then_some(())
        });
        primary.start();
        let real = primary.wait_for(1).remove(0);
        assert!(
            format!("{real:?}").contains("(mail.sender.test [203.0.113.7])"),
            "{real:?}"
        );
        keeps_quietly(&sandbox, 4);
        pass(&sandbox, "71m");
        let notice = senders.wait_for(1).remove(0);
        for words in ["Action: delayed", "jeo@example.test", "User unknown"] {
            assert!(notice.text.contains(words), "{notice:?}");
        }
        keeps_quietly(&sandbox, 4);

        pass(&sandbox, "1d");
        wait_until_queued(&sandbox, 0);
        assert!(senders.wait_for(2)[1].text.contains("Action: failed"));
        keeps_quietly(&sandbox, 0);
        assert_eq!(senders.received().len(), 2);
    });
}
