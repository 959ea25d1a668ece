//! An operator begins with one machine, makes the usual mistakes, upgrades it, and grows to three.

use holdfast_cluster_tests::harness::{Network, Server, in_its_own_world};
use holdfast_cluster_tests::story::send;

use super::install_page::{Internet, enter, lines_to_paste, wait_until_it_says};
use holdfast_cluster_tests::story::package::{self, FILE};

const SETUP: &str = "holdfast setup mx1.holdfast.example --region eu --postmaster ops@example.org";

#[test]
#[ignore = "needs systemd; needs root"]
fn one_node_keeps_mail_through_a_restart_and_grows_to_three() {
    in_its_own_world(|| {
        let _network = Network::new(3);
        let (mut internet, servers) = Internet::with_three_machines();
        servers.iter().for_each(package::install);
        let first = &servers[0];
        setup_is_repeated_after_each_mistake(first);

        let said = enter(
            first,
            "holdfast domain add example.org --primary mail.example.org",
        );
        let (_, records) = said.split_once("in its DNS zone:\n").expect("a block");
        assert_eq!(records.trim(), "example.org. MX 20 mx1.holdfast.example.");
        internet.publish(records);
        let queued = send(
            (first.address(), 25).into(),
            "bob@sender.example",
            "ann@example.org",
            "kept",
        );
        assert_eq!(queued.code, 250, "{queued:?}");
        assert!(enter(first, "holdfast drill run --duration 3s").contains("primary-outage"));

        // The steps of an upgrade, as the refusal of the drain names them.
        let stop = "systemctl stop 'holdfast*.socket' holdfast.service";
        fails(first, "holdfast node drain mx1", stop);
        first.must(&format!("{stop} && systemctl start holdfast"));
        wait_until_it_says(
            first,
            "holdfast cluster finalize-upgrade",
            "Nothing to finalize",
        );
        internet.primary.come_up();
        assert_eq!(internet.primary.wait_for(1)[0].subject(), "kept");

        let lines = lines_to_paste(&enter(first, SETUP));
        a_cluster_that_was_created_by_mistake_is_not_taken_for_a_join(&servers[1], &lines[0]);
        a_firewall_is_named_and_uses_up_no_token(&servers[..2], &lines[0]);
        servers[2].must("systemd-run --unit web --socket-property ListenStream=80 sleep 1000");
        assert!(enter(&servers[2], &format!("{} 2>&1", lines[1])).contains("port 80 is in use"));
        for (server, line) in servers[1..].iter().zip(&lines) {
            enter(server, line);
            enter(server, line);
        }
        assert_eq!(lines_to_paste(&enter(first, SETUP)), [""; 0]);
        fails(
            first,
            "holdfast doctor --cluster",
            "no drill has tested the failure of a node",
        );
        a_zone_with_one_node_is_pointed_out(first, &mut internet);
        the_new_nodes_have_the_clusters_settings(&servers, &mut internet);
    });
}

fn fails(server: &Server, line: &str, words: &str) {
    let ran = server.run(line);
    let said = package::said(&ran);
    assert!(
        !ran.status.success() && said.contains(words),
        "{line}\n{said}"
    );
}

fn setup_is_repeated_after_each_mistake(server: &Server) {
    fails(
        server,
        "holdfast setup mx1.holdfast.exmaple",
        "A or AAAA record",
    );
    fails(
        server,
        &format!("{SETUP} --join holdfast1.torn"),
        "a part of the token is missing",
    );
    server.must(&format!("test ! -e {FILE}"));

    server.must("systemd-run --unit other-mta --socket-property ListenStream=25 sleep 1000");
    fails(server, SETUP, "port 25");
    server.must("systemctl stop other-mta.socket");
    let file = server.must(&format!(
        "echo 'history.keep = \"7d\"' >>{FILE}; cat {FILE}"
    ));
    fails(server, "holdfast setup mx2.holdfast.example", "smtp.name");
    assert!(enter(server, SETUP).contains("cannot tolerate a node failure"));
    assert_eq!(server.must(&format!("cat {FILE}")), file);

    server.must(&format!("mv {FILE} /root/file"));
    fails(server, SETUP, "has the data of a node");
    server.must(&format!("mv /root/file {FILE}"));
}

fn a_cluster_that_was_created_by_mistake_is_not_taken_for_a_join(server: &Server, line: &str) {
    enter(server, "holdfast setup mx2.holdfast.example");
    fails(server, line, "empty its data_dir");
    server.must("systemctl stop 'holdfast*.socket' holdfast.service && rm -r /var/lib/holdfast/*");
}

/// `line` joins the second machine to the first one.
fn a_firewall_is_named_and_uses_up_no_token(servers: &[Server], line: &str) {
    for (number, closed) in (1..).zip(servers) {
        closed.must("iptables -A INPUT -p tcp --dport 7400 -j DROP");
        let said = package::said(&servers[1].run(line));
        for words in [
            &format!("[2001:db8:{number}::1]:7400 (no answer)"),
            &format!("198.51.100.{number}:7400 (no answer)"),
            "a firewall probably blocks port 7400",
        ] {
            assert!(
                said.contains(words) && !said.contains("may have joined"),
                "{said}"
            );
        }
        closed.must("iptables -F");
    }
}

fn a_zone_with_one_node_is_pointed_out(server: &Server, internet: &mut Internet) {
    let (show, doctor) = (
        "holdfast domain show example.org",
        "holdfast doctor --cluster",
    );
    let says = |line: &str, words: &str| package::said(&server.run(line)).contains(words);
    enter(server, "holdfast domain check example.org");
    let fault = "fault      domains      1 domain, 0 not protected, 1 with MX records missing (example.org)";
    wait_until_it_says(server, doctor, fault);
    assert!(says(
        show,
        "MX records are missing for mx2.holdfast.example, mx3.holdfast.example"
    ));
    assert!(says(
        "holdfast domain list",
        " protected (1 of 3 MX records)"
    ));
    assert!(says(
        "holdfast domain list --json",
        r#""missing_mx_hosts":["mx2.holdfast.example","#
    ));

    enter(server, "holdfast plan add small --price '5 EUR' --hosts 1");
    assert!(!says("holdfast domain set example.org --plan small", "MX"));
    assert!(!says(show, "MX records are missing") && !says(doctor, "MX records missing"));
    let said = enter(server, "holdfast domain set example.org --plan none");
    let (_, records) = said.split_once("in its DNS zone:\n").expect(&said);
    let records = Vec::from_iter(records.lines().filter(|it| it.contains(" MX ")));
    assert_eq!(records.len(), 2, "{said}");

    for (record, state) in records
        .iter()
        .zip([" protected (2 of 3 MX records)\n", " protected\n"])
    {
        internet.publish(&format!("{record}\n"));
        wait_until_it_says(
            server,
            "holdfast domain check example.org; holdfast domain list",
            state,
        );
    }
}

/// Only the first machine's file names a postmaster, and the third machine had a web server when it was set up.
fn the_new_nodes_have_the_clusters_settings(servers: &[Server], internet: &mut Internet) {
    let mut mails = internet.primary.received().len();
    let mut postmaster_at = |server: &Server| {
        let node = (server.address(), 25).into();
        assert_eq!(
            send(node, "bob@sender.example", "postmaster", "hello").code,
            250
        );
        mails += 1;
        internet.primary.wait_for(mails)[mails - 1].to.clone()
    };
    assert_eq!(postmaster_at(&servers[2]), ["ops@example.org"]);
    let said = enter(
        &servers[2],
        "holdfast cluster settings --postmaster it@example.org",
    );
    assert!(said.contains("mx1 uses its own value"), "{said}");
    assert_eq!(postmaster_at(&servers[2]), ["it@example.org"]);
    assert_eq!(postmaster_at(&servers[0]), ["ops@example.org"]);

    let has_port_80 = |server: &Server| {
        server
            .run("systemctl is-enabled holdfast-acme.socket")
            .status
            .success()
    };
    assert_eq!(
        Vec::from_iter(servers.iter().map(has_port_80)),
        [true, true, false]
    );
}
