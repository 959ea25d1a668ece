//! Genuine and forged mail arrives while the primary is down. The nodes check the senders, because the primary can no
//! longer do that when the mail reaches it.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world};
use holdfast_cluster_tests::story::{
    Delivered, Mailbox, Postfix, Rspamd, Zone, need_programs, pass,
};

use crate::{
    BOB, DOMAIN, JOE, SENDERS_SERVER, SENDERS_ZONE, TTL, message, send_from, wait_until_queued,
};

/// A server of mailing lists, and one that forges senders.
const LISTS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));
const FORGER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 66));

/// The address that a mailing list sends from, so that it gets the notifications.
const LIST: &str = "news-bounces@lists.test";

const LISTS_ZONE: &str = "lists.test. TXT v=spf1 ip4:203.0.113.9 -all
lists.test. MX 10 mail.lists.test.
mail.lists.test. A 203.0.113.9
9.113.0.203.in-addr.arpa. PTR mail.lists.test.
";

/// What Holdfast and rspamd call the same result.
const RESULTS: [(&str, &str); 3] = [
    ("spf=pass", "R_SPF_ALLOW("),
    ("dkim=pass", "R_DKIM_ALLOW("),
    ("dmarc=pass", "DMARC_POLICY_ALLOW("),
];

/// Signs the mail of sender.test with `dkimsign` (RFC 6376).
struct Signer {
    key: PathBuf,
}

impl Signer {
    fn new(folder: &Path) -> Self {
        let key = folder.join("dkim.key");
        // The record of a longer key does not fit one string of a TXT record.
        let made = Command::new("openssl")
            .args(["genrsa", "-out"])
            .arg(&key)
            .arg("1024")
            .output()
            .expect("openssl");
        assert!(made.status.success(), "{made:?}");
        Self { key }
    }

    /// The line for the zone.
    fn record(&self) -> String {
        let shown = Command::new("openssl")
            .args(["rsa", "-pubout", "-in"])
            .arg(&self.key)
            .output()
            .expect("openssl");
        let pem = String::from_utf8_lossy(&shown.stdout);
        let key: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
        format!("s1._domainkey.sender.test. TXT v=DKIM1; k=rsa; p={key}\n")
    }

    fn sign(&self, message: &str) -> String {
        let mut signer = Command::new("dkimsign")
            .args(["s1", "sender.test"])
            .arg(&self.key)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("dkimsign");
        let mut input = signer.stdin.take().expect("a pipe");
        input.write_all(message.as_bytes()).expect("a pipe");
        drop(input);
        let signed = signer.wait_with_output().expect("a signature");
        assert!(signed.status.success(), "{signed:?}");
        String::from_utf8(signed.stdout).expect("a message")
    }
}

/// The node's results are those that the primary's rspamd finds itself.
fn assert_agreed(mail: &Delivered) {
    let ours = mail.field("Authentication-Results");
    let theirs = mail.field("X-Spamd-Result");
    for (result, symbol) in RESULTS {
        assert_eq!(ours.contains(result), theirs.contains(symbol), "{mail:?}");
    }
    assert!(ours.contains(".holdfast.test; "), "{mail:?}");
    assert!(
        ours.contains("dmarc=pass header.from=sender.test"),
        "{mail:?}"
    );
}

#[test]
#[ignore = "needs root"]
fn genuine_mail_arrives_with_a_result_that_the_primary_shares_and_forged_senders_get_no_notice() {
    in_its_own_world(|| {
        need_programs(&["postfix", "rspamd", "dkimsign"]);
        for client in [SENDERS_SERVER, LISTS, FORGER] {
            have_address(client);
        }
        let folder = tempfile::tempdir().expect("a folder");
        let signer = Signer::new(folder.path());
        let zone = Zone::new(TTL);
        zone.says(&[SENDERS_ZONE, LISTS_ZONE, &signer.record()].concat());
        let rspamd = Rspamd::start(zone.address());
        let milter = format!("smtpd_milters = inet:{}", rspamd.milter());
        let primary = Postfix::with_mailbox(JOE, &milter);
        primary.start();
        // All notifications go through this relay.
        let mut notices = Mailbox::new();
        notices.come_up();
        let (dns, relay) = (zone.address().to_string(), notices.address().to_string());
        let options = ["--dns", &dns, "--relay", &relay];
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &options);
        // The primary's refusals count at once.
        sandbox.must("n1", &["domain", "set", DOMAIN, "--probation", "none"]);
        let give = |node: &str, client: IpAddr, from: &str, to: &str, mail: &str| {
            let reply = send_from(client, sandbox.node(node).smtp, from, to, mail);
            assert!(reply.starts_with("250"), "{reply}");
        };
        let signed = |subject: &str| signer.sign(&message(BOB, subject, "Hello."));

        give("n1", SENDERS_SERVER, BOB, JOE, &signed("before"));
        primary.wait_for(1);
        primary.stop();

        // Genuine mail: signed by its server, without a signature, and through a mailing list.
        give("n1", SENDERS_SERVER, BOB, JOE, &signed("signed"));
        let plain = message(BOB, "unsigned", "Hello.");
        give("n2", SENDERS_SERVER, BOB, JOE, &plain);
        give("n3", LISTS, LIST, JOE, &signed("list"));
        // Forged mail names the same sender. The owner of the domain asks to reject it.
        for node in ["n1", "n2", "n3"] {
            let forged = message(BOB, &format!("forged-{node}"), "Hello.");
            give(node, FORGER, BOB, JOE, &forged);
        }
        // Its sender is authenticated, and there is no such user.
        give(
            "n1",
            SENDERS_SERVER,
            BOB,
            "ann@example.test",
            &signed("unknown"),
        );
        wait_until_queued(&sandbox, 7);

        primary.start();
        let arrived = primary.wait_for(4);
        arrived.iter().for_each(assert_agreed);
        let mut subjects: Vec<String> = arrived.iter().map(Delivered::subject).collect();
        subjects.sort_unstable();
        assert_eq!(subjects, ["before", "list", "signed", "unsigned"]);

        // Only the authenticated sender is told of a refusal. The forged mail is dropped, and stays listed.
        let reported = notices.wait_for(1);
        assert_eq!(reported[0].to, [BOB]);
        assert!(
            reported[0].text.contains("ann@example.test"),
            "{reported:?}"
        );
        wait_until_queued(&sandbox, 0);
        let dropped = sandbox.ask("n1", &["mail", "list", "--dropped"]).stdout;
        let dropped = String::from_utf8_lossy(&dropped);
        assert_eq!(
            dropped.matches(r#""silence":"forged""#).count(),
            3,
            "{dropped}"
        );
        pass(&sandbox, "6d");
        sandbox.settle();
        assert_eq!(notices.received().len(), 1, "{:?}", notices.received());
        assert_eq!(primary.messages().len(), 4);
    });
}
