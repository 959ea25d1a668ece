//! The twin test with a real Postfix on both sides. One server has two domains, and only one of them lists the node. With
//! default settings, the node must make nothing worse. `operations/src/watch/month/twin/` has the rules, and plays a month.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Postfix, Zone, need_programs, pass, send, send_over};
use socket2::{Socket, Type};

use crate::{BOB, DOMAIN, SENDERS_SERVER, SENDERS_ZONE, TTL};

const WITH: &str = "with.test";
const WITHOUT: &str = "without.test";

const PRIMARY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25)), 25);
const SPAMMER: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 66));

/// The server of the person whose address the spammer uses.
const STRANGER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(198, 51, 100, 77)), 25);

const ZONE: &str = "with.test. MX 10 mail.example.test.
with.test. MX 20 n1.holdfast.test.
without.test. MX 10 mail.example.test.
stranger.test. MX 10 mx.stranger.test.
mx.stranger.test. A 198.51.100.77
mail.example.test. A 192.0.2.25
n1.holdfast.test. A 127.0.0.1
";

/// Only the node may write in the domains' names, as after `domain setup`. It connects from the server's own address.
const PRIMARY_SETTINGS: &str = "virtual_mailbox_domains = with.test without.test
virtual_mailbox_maps = inline:{ ann@with.test=mail/, ann@without.test=mail/ }
smtpd_sender_restrictions = check_sender_access hash:$config_directory/greylist,
 check_client_access inline:{ 192.0.2.25=OK }, check_sender_access inline:{ with.test=REJECT, without.test=REJECT }";

#[test]
#[ignore = "needs root"]
fn a_domain_that_lists_the_node_is_no_worse_off_than_its_twin() {
    in_its_own_world(|| {
        need_programs(&["postfix", "policyd-spf"]);
        for address in [PRIMARY.ip(), SENDERS_SERVER, SPAMMER, STRANGER.ip()] {
            have_address(address);
        }
        let zone = Zone::at((Ipv4Addr::LOCALHOST, 53).into(), TTL);
        zone.says(&format!("{SENDERS_ZONE}{ZONE}"));
        let primary = Postfix::with_mailbox("ann@with.test", PRIMARY_SETTINGS);
        primary.write_table("greylist", &format!("{BOB} DEFER_IF_PERMIT Greylisted\n"));
        primary.check_spf();
        primary.listen(PRIMARY, "");
        primary.start();
        let sender = Postfix::new(&format!(
            "myhostname = mail.sender.test\nmynetworks = 127.0.0.0/8\ninet_interfaces = {SENDERS_SERVER}\n\
             smtp_bind_address = {SENDERS_SERVER}"
        ));
        sender.start();
        let mut stranger = Mailbox::at(STRANGER);
        stranger.come_up();
        let options = ["--dns", "127.0.0.1:53", "--smtp-port", "25"];
        let sandbox = Sandbox::start_with(1, DOMAIN, Mailbox::new().address(), &options);
        sandbox.set_up(
            "n1",
            &["domain", "add", WITH, "--primary", "mail.example.test"],
        );
        let node = sandbox.node("n1").smtp;

        // An honest sender is greylisted. Spammers try once, and prefer the backup.
        for (domain, spammers_host) in [(WITH, node), (WITHOUT, PRIMARY)] {
            let ann = format!("ann@{domain}");
            assert_eq!(
                send(sender.address(), BOB, &ann, &format!("order for {domain}")).code,
                250
            );
            let boss = format!("boss@{domain}");
            for (from, to) in [
                (&boss[..], &ann[..]),
                ("victim@stranger.test", &format!("ghost@{domain}")),
            ] {
                let socket = Socket::new(socket2::Domain::IPV4, Type::STREAM, None).unwrap();
                socket.bind(&SocketAddr::new(SPAMMER, 0).into()).unwrap();
                socket.connect(&spammers_host.into()).unwrap();
                send_over(&socket.into(), from, to, &format!("spam for {domain}"));
            }
        }
        let tries = || sender.log().matches(" status=").count();
        wait_for("the first tries", || (tries() == 2).then_some(()));
        // Postfix notices a changed table by itself.
        primary.write_table("greylist", "");
        wait_for("the sender's queue to be empty", || {
            sender.command("postqueue", &["-f"]);
            sender
                .command("postqueue", &["-j"])
                .is_empty()
                .then_some(())
        });
        // What the node has accepted is tried, and then ends.
        wait_for("the node's queue to be empty", || {
            let is_empty = sandbox.must("n1", &["domain", "show", WITH])["held_messages"] == 0;
            if !is_empty {
                pass(&sandbox, "6h");
                sandbox.settle();
            }
            is_empty.then_some(())
        });
        sandbox.settle();
        wait_for("the primary's queue to be empty", || {
            primary
                .command("postqueue", &["-j"])
                .is_empty()
                .then_some(())
        });
        let subjects = Vec::from_iter(primary.messages().iter().map(|mail| mail.subject()));
        let has = |subject: &str| subjects.iter().any(|it| it == subject);
        assert!(
            has("order for without.test") && !has("spam for without.test"),
            "{subjects:?}"
        );
        let rules = [
            (
                "what arrives without us also arrives with us",
                has("order for with.test"),
            ),
            ("no second way in", !has("spam for with.test")),
            ("no backscatter", stranger.received().is_empty()),
        ];
        let broken = Vec::from_iter(
            rules
                .into_iter()
                .filter(|(_, holds)| !holds)
                .map(|(rule, _)| rule),
        );
        assert!(broken.is_empty(), "{broken:?}");

        // In an outage, the node accepts at the first try. The primary offers XCLIENT by now, so SPF passes there.
        primary.stop();
        assert_eq!(
            send(sender.address(), BOB, "ann@with.test", "in the outage").code,
            250
        );
        wait_for("the node to accept", || {
            sender.log().contains("queued on 1 of 1").then_some(())
        });
        primary.command("postconf", &["smtpd_authorized_xclient_hosts = 192.0.2.25"]);
        primary.start();
        primary.wait_for(3);
    });
}
