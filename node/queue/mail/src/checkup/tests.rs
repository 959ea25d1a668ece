use super::*;

fn mx(list: &[(u16, &str)]) -> Mail {
    let exchanger = |(preference, host): &(u16, &str)| Exchanger {
        preference: *preference,
        host: (*host).to_owned(),
    };
    Mail::Exchangers(list.iter().map(exchanger).collect())
}

fn host(address: &str) -> Host {
    Host {
        addresses: vec![address.parse().unwrap()],
        ..Host::default()
    }
}

fn silent_host() -> Host {
    Host {
        unknown: Some("timed out".to_owned()),
        ..Host::default()
    }
}

fn changed(change: impl FnOnce(&mut Evidence)) -> Evidence {
    let mut evidence = good();
    change(&mut evidence);
    evidence
}

fn good() -> Evidence {
    Evidence {
        was_primary_first: false,
        domain: Domain::parse("a.example").unwrap(),
        primary: Some("mail.a.example".to_owned()),
        leaves: Leaves::Delivered,
        ours: vec!["mx1.ours.example".to_owned(), "mx2.ours.example".to_owned()],
        out_of_service: Vec::new(),
        former: vec!["mx0.ours.example".to_owned()],
        is_first_mx: false,
        hosts_wanted: 1,
        mail: mx(&[(10, "mail.a.example"), (20, "mx1.ours.example")]),
        hosts: [
            ("mail.a.example".to_owned(), host("192.0.2.1")),
            ("mx1.ours.example".to_owned(), host("192.0.2.2")),
            ("mx2.ours.example".to_owned(), host("192.0.2.3")),
        ]
        .into(),
        greeted: Ok(()),
        me: "mx1.ours.example".to_owned(),
        my_pointers: vec![(
            "192.0.2.2".parse().unwrap(),
            Ok(vec!["MX1.ours.example.".to_owned()]),
        )],
        mta_sts: Sts::None,
        untrusted: Vec::new(),
        unverified: Vec::new(),
    }
}

#[test]
fn a_domain_is_protected_by_the_nodes_that_senders_can_use() {
    let judged = |change: &dyn Fn(&mut Evidence)| {
        let found = protection(&changed(change))?;
        let fault = found.fault.map(|it| it.what).unwrap_or_default();
        Ok::<_, String>((found.nodes.len(), fault))
    };
    let has = |change: &dyn Fn(&mut Evidence), nodes: usize, part: &str| {
        let (count, fault) = judged(change).unwrap();
        assert!(count == nodes && fault.contains(part), "{count}, {fault}");
    };
    assert_eq!(judged(&|_| {}), Ok((1, String::new())));
    has(&|it| it.mail = Mail::NoRecord, 0, "has no MX record");
    has(
        &|it| it.mail = mx(&[(10, "mail.a.example")]),
        0,
        "no MX record of",
    );
    has(
        &|it| it.mail = mx(&[(20, "mx0.ours.example")]),
        0,
        "a stranger",
    );
    let both = [(20, "mx0.ours.example"), (20, "mx1.ours.example")];
    has(&|it| it.mail = mx(&both), 1, "a stranger");
    has(
        &|it| it.mta_sts = sts("enforce", "mx: mail.a.example"),
        0,
        "does not name mx1",
    );
    let testing = judged(&|it| it.mta_sts = sts("testing", "mx: mail.a.example"));
    assert_eq!(testing, Ok((1, String::new())));
    let node = || "mx1.ours.example".to_owned();
    has(
        &|it| it.untrusted = vec![(node(), "DANE")],
        0,
        "DANE does not allow",
    );
    has(
        &|it| drop(it.hosts.insert(node(), Host::default())),
        0,
        "has no address",
    );
    // What the DNS does not say is neither good nor bad.
    assert!(judged(&|it| drop(it.hosts.insert(node(), silent_host()))).is_err());
    assert!(judged(&|it| it.mail = Mail::Unknown("timeout".to_owned())).is_err());
    assert!(judged(&|it| it.mta_sts = Sts::Unknown("timeout".to_owned())).is_err());
}

fn faults(evidence: &Evidence) -> Vec<String> {
    let found = judge(evidence);
    let bad = found
        .iter()
        .filter(|finding| finding.weight != Weight::Good);
    bad.inspect(|finding| assert!(!finding.fix.is_empty(), "{finding:?}"))
        .map(|finding| finding.what.clone())
        .collect()
}

fn sts(mode: &str, lines: &str) -> Sts {
    let text = format!("version: STSv1\nmode: {mode}\nmax_age: 86400\n{lines}\n");
    Sts::Policy(sts::Policy::parse(&text).unwrap())
}

#[test]
fn a_good_domain_has_no_faults() {
    assert_eq!(faults(&good()), Vec::<String>::new());
    assert_eq!(judge(&good()).len(), 2);
    for mta_sts in [
        sts("enforce", "mx: mail.a.example\nmx: mx1.ours.example"),
        sts("none", ""),
    ] {
        let evidence = Evidence { mta_sts, ..good() };
        assert_eq!(faults(&evidence), Vec::<String>::new());
        assert_eq!(judge(&evidence).len(), 3);
    }
}

#[test]
fn each_fault_is_found_and_has_a_fix() {
    let alias = Host {
        alias_of: Some("real.a.example".to_owned()),
        ..host("192.0.2.1")
    };
    let with_host = |host| {
        let hosts = [("mail.a.example".to_owned(), host)];
        changed(|it| it.hosts = good().hosts.into_iter().chain(hosts).collect())
    };
    let with_mail = |mail| Evidence { mail, ..good() };
    for (evidence, said) in [
        (with_mail(Mail::NoDomain), "does not exist"),
        (with_mail(Mail::NoRecord), "has no MX record"),
        (
            with_mail(Mail::Unknown("time out".into())),
            "cannot be asked",
        ),
        (with_mail(mx(&[(0, ".")])), "accepts no mail at all"),
        (
            with_mail(mx(&[(10, "mail.a.example")])),
            "no mail comes here",
        ),
        (
            with_mail(mx(&[(20, "mx1.ours.example")])),
            "name only our nodes",
        ),
        (
            with_mail(mx(&[(20, "mail.a.example"), (20, "mx1.ours.example")])),
            "although the primary is up",
        ),
        (
            with_mail(mx(&[(10, "other.example"), (20, "mx1.ours.example")])),
            "queued mail goes to mail.a.example",
        ),
        (
            with_mail(mx(&[
                (10, "mail.a.example"),
                (15, "192.0.2.9"),
                (20, "mx1.ours.example"),
            ])),
            "names the address 192.0.2.9",
        ),
        (with_host(alias), "is an alias (CNAME) of real.a.example"),
        (with_host(Host::default()), "mail.a.example has no address"),
        (
            changed(|it| it.greeted = Err("refused".into())),
            "does not answer: refused",
        ),
        (
            changed(|it| it.me = "mx3.ours.example".into()),
            "mx3.ours.example has no address",
        ),
        (
            changed(|it| it.hosts_wanted = 3),
            "list only 1 of our nodes, and should list 2: while it is down",
        ),
        (
            Evidence {
                my_pointers: vec![(
                    "192.0.2.2".parse().unwrap(),
                    Ok(vec!["x.isp.example".into()]),
                )],
                ..good()
            },
            "leads back to x.isp.example",
        ),
        (
            changed(|it| it.mta_sts = sts("enforce", "mx: mail.a.example")),
            "does not name mx1.ours.example: senders",
        ),
        (
            changed(|it| it.mta_sts = sts("testing", "mx: *.ours.example")),
            "does not name mail.a.example: once",
        ),
        (
            changed(|evidence| {
                evidence.my_pointers = vec![("192.0.2.2".parse().unwrap(), Err("timed out".into()))]
            }),
            "192.0.2.2 cannot be looked up in the DNS: timed out",
        ),
        (
            changed(|it| it.mta_sts = Sts::Unknown("timed out".into())),
            "the DNS cannot be asked for the record _mta-sts.a.example: timed out",
        ),
        (
            changed(|it| it.mta_sts = Sts::Unusable("404 Not Found".into())),
            "no policy that senders could use: 404",
        ),
    ] {
        let found = faults(&evidence);
        assert!(
            found.iter().any(|what| what.contains(said)),
            "{said}: {found:?}"
        );
    }
}

#[test]
fn hosts_are_told_apart_by_their_addresses_and_not_only_by_their_names() {
    let with = |found: Host, primary: Option<&str>| {
        let first = "mx.a.example";
        let mut evidence = good();
        evidence.mail = mx(&[(10, first), (20, "mx1.ours.example")]);
        evidence.hosts.insert(first.to_owned(), found);
        evidence.primary = primary.map(str::to_owned);
        evidence
    };
    for (found, primary, said) in [
        // The primary's address under another name.
        (host("192.0.2.1"), Some("mail.a.example"), None),
        (host("192.0.2.1"), Some("192.0.2.1"), None),
        (host("192.0.2.9"), None, None),
        (
            host("192.0.2.9"),
            Some("192.0.2.1"),
            Some("queued mail goes to 192.0.2.1: another server"),
        ),
        (
            host("192.0.2.9"),
            Some("mail.a.example"),
            Some("queued mail goes to mail.a.example: another server"),
        ),
        (
            silent_host(),
            Some("192.0.2.1"),
            Some("did not say whether the first MX"),
        ),
        // The customer's name for one of the cluster's nodes.
        (
            host("192.0.2.3"),
            Some("mail.a.example"),
            Some("name only our nodes"),
        ),
    ] {
        let reported = faults(&with(found, primary));
        match said {
            None => assert_eq!(reported, Vec::<String>::new(), "{primary:?}"),
            Some(said) => assert!(
                reported.iter().any(|it| it.contains(said)),
                "{said}: {reported:?}"
            ),
        }
    }
}

#[test]
fn another_first_mx_is_a_fault_only_if_the_primary_was_first_before() {
    for (was_primary_first, weight) in [(false, Weight::Warning), (true, Weight::Fault)] {
        let mut evidence = good();
        evidence.was_primary_first = was_primary_first;
        evidence.mail = mx(&[
            (5, "new.example"),
            (10, "mail.a.example"),
            (20, "mx1.ours.example"),
        ]);
        evidence
            .hosts
            .insert("new.example".to_owned(), host("192.0.2.9"));
        let worst = judge(&evidence).remove(0);
        assert_eq!(worst.weight, weight);
        assert!(
            worst.fix.contains("domain set a.example --primary mx"),
            "{worst:?}"
        );
    }
}

#[test]
fn a_host_that_cannot_be_looked_up_may_be_one_of_our_nodes() {
    for silent_one in ["backup.a.example", "mx1.ours.example"] {
        let mut evidence = good();
        evidence.mail = mx(&[(10, "mail.a.example"), (20, "backup.a.example")]);
        evidence
            .hosts
            .insert("backup.a.example".to_owned(), host("192.0.2.2"));
        assert_eq!(faults(&evidence), Vec::<String>::new());
        evidence.hosts.insert(silent_one.to_owned(), silent_host());
        let reported = judge(&evidence);
        assert!(
            reported.iter().all(|it| it.weight != Weight::Fault),
            "{reported:?}"
        );
        let said = "does not say whether an MX record of a.example names one of our nodes";
        assert!(
            reported.iter().any(|it| it.what.contains(said)),
            "{reported:?}"
        );
    }
}

#[test]
fn a_domain_without_a_reachable_server_may_pass() {
    let ours = mx(&[(20, "mx1.ours.example")]);
    let silent = || Err("the customer is not signed in".to_owned());
    for (leaves, greeted) in [
        (Leaves::SignedIn, silent()),
        (Leaves::SignedIn, Ok(())),
        (Leaves::DeliveredOrFetched, silent()),
        (Leaves::SignedInAtHost, silent()),
    ] {
        let evidence = Evidence {
            leaves,
            greeted,
            mail: ours.clone(),
            ..good()
        };
        assert_eq!(faults(&evidence), Vec::<String>::new(), "{leaves:?}");
        let nowhere = Evidence {
            mail: mx(&[(10, "mail.a.example")]),
            ..evidence
        };
        assert!(faults(&nowhere)[0].contains("no mail comes here"));
    }
    // A customer whose server can be reached names it first.
    for leaves in [Leaves::DeliveredOrFetched, Leaves::SignedInAtHost] {
        let fetched = Evidence {
            leaves,
            mail: ours.clone(),
            ..good()
        };
        assert!(faults(&fetched)[0].contains("name only our nodes"));
    }
    // A server with its own host name keeps its address.
    let at_host = changed(|it| it.leaves = Leaves::SignedInAtHost);
    assert_eq!(faults(&at_host), Vec::<String>::new());
    // A changing address may belong to another customer later.
    let signed_in_only = changed(|it| it.leaves = Leaves::SignedIn);
    assert!(faults(&signed_in_only)[0].contains("its address now belongs to another customer"));
}

#[test]
fn a_zone_needs_a_node_that_takes_mail_and_no_name_that_was_given_up() {
    let down = |mail| Evidence {
        out_of_service: vec!["mx1.ours.example".to_owned()],
        mail,
        ..good()
    };
    let (primary, mx1) = ((10, "mail.a.example"), (20, "mx1.ours.example"));
    let alone = faults(&down(mx(&[primary, mx1])));
    assert!(alone[0].starts_with("our own mx1.ours.example cannot accept mail"));
    let two = down(mx(&[primary, mx1, (20, "mx2.ours.example")]));
    assert!(judge(&two).iter().all(|it| it.weight != Weight::Fault));

    let mut old = changed(|it| it.mail = mx(&[primary, mx1, (20, "mx0.ours.example")]));
    assert!(faults(&old)[0].contains("mx0.ours.example is no longer a node of ours"));
    let mx2 = old.hosts["mx2.ours.example"].clone();
    old.hosts.insert("mx0.ours.example".to_owned(), mx2);
    assert!(faults(&old).is_empty(), "the name leads to another node");
}

#[test]
fn the_nodes_may_be_first_if_the_domain_has_chosen_that() {
    let first = |list: &[(u16, &str)]| {
        faults(&Evidence {
            is_first_mx: true,
            mail: mx(list),
            ..good()
        })
    };
    let ours = (10, "mx1.ours.example");
    assert!(first(&[ours]).is_empty());
    assert!(first(&[ours, (20, "mail.a.example")]).is_empty());
    assert!(first(&[ours, (10, "mail.a.example")])[0].contains("meant to be first"));
    assert!(first(&[(10, "mail.a.example")])[0].contains("no MX record"));
}

#[test]
fn protection_is_not_known_while_the_policy_or_the_certificate_cannot_be_read() {
    assert_eq!(protection(&good()).map(|it| it.fault), Ok(None));
    let mta_sts = Sts::Unusable("no answer in time".into());
    assert!(protection(&changed(|it| it.mta_sts = mta_sts)).is_err());
    let unverified = vec!["mx1.ours.example".to_owned()];
    assert!(protection(&changed(|it| it.unverified = unverified)).is_err());
}

#[test]
fn the_nodes_behind_the_mx_hosts_count_and_not_the_records() {
    let with = |addresses: &[&str], records: &[(u16, &str)]| {
        changed(|it| {
            let backup = Host {
                addresses: addresses.iter().map(|it| it.parse().unwrap()).collect(),
                ..Host::default()
            };
            it.hosts.insert("backup.old.example".to_owned(), backup);
            it.mail = mx(&[&[(10, "mail.a.example")], records].concat());
            it.hosts_wanted = 3;
        })
    };
    let says = |evidence: &Evidence, words: &str| {
        let found = judge(evidence);
        found.iter().any(|it| it.what.contains(words))
    };
    let backup = (20, "backup.old.example");

    let mut both = with(&["192.0.2.2", "192.0.2.3"], &[backup]);
    assert!(says(&both, "2 of our 2 nodes come after it"));
    assert!(judge(&both).iter().all(|it| it.weight == Weight::Good));
    assert_eq!(protection(&both).unwrap().nodes, both.ours);
    both.unverified = vec!["mx2.ours.example".to_owned()];
    assert_eq!(protection(&both).unwrap().nodes, ["mx1.ours.example"]);

    let twice = with(&["192.0.2.2"], &[backup, (20, "mx1.ours.example")]);
    assert!(says(&twice, "only 1 of our nodes"));

    let mixed = with(&["192.0.2.2", "2001:db8::9"], &[backup]);
    assert!(says(&mixed, "but also to 2001:db8::9"));
}

#[test]
fn a_record_that_only_proves_the_owner_is_no_fault() {
    let proof = "ms12345678.msv1.invalid";
    let evidence = changed(|it| {
        let (server, node) = ((10, "mail.a.example"), (20, "mx1.ours.example"));
        it.mail = mx(&[server, node, (32767, proof)]);
        it.hosts.insert(proof.to_owned(), Host::default());
        it.mta_sts = sts("enforce", "mx: mail.a.example\nmx: mx1.ours.example");
    });
    assert_eq!(faults(&evidence), Vec::<String>::new());
}

#[test]
fn a_value_without_its_final_dot_is_named_as_that() {
    let with = |name: &str, found: Host| {
        changed(|it| {
            it.mail = mx(&[(10, "mail.a.example"), (20, name)]);
            it.hosts.insert(name.to_owned(), found);
        })
    };
    let wildcard = || host("192.0.2.80");
    for (name, found, meant) in [
        (
            "mx1.ours.example.a.example",
            Host::default(),
            Some("mx1.ours.example"),
        ),
        (
            "mx1.ours.example.a.example",
            wildcard(),
            Some("mx1.ours.example"),
        ),
        (
            "mail.a.example.a.example",
            Host::default(),
            Some("mail.a.example"),
        ),
        ("mail.a.example.a.example", wildcard(), None),
        ("mx.eu.a.example", Host::default(), None),
    ] {
        let evidence = with(name, found);
        let fixes = Vec::from_iter(judge(&evidence).into_iter().map(|it| it.fix));
        let about_dot = fixes.iter().find(|fix| fix.contains("with a dot"));
        let expected = meant.map(|it| format!("end its value with a dot, as in \"{it}.\""));
        assert_eq!(about_dot, expected.as_ref(), "{name}");
        if let Some(expected) = expected {
            assert!(!fixes.iter().any(|fix| fix.contains("AAAA")), "{fixes:?}");
            assert_eq!(protection(&evidence).unwrap().fault.unwrap().fix, expected);
        }
    }
}

/// A domain's state is made of the three values on the left.
#[test]
fn what_the_cluster_records_of_a_zone_has_a_fault_if_and_only_if_the_check_finds_one() {
    let names = [
        "mail.a.example",
        "mx1.ours.example",
        "mx0.ours.example",
        "gone.a.example",
        "192.0.2.9",
    ];
    let preferences = [None, Some(10), Some(20)];
    for zone in 0..3_usize.pow(5) {
        let listed = (0..)
            .zip(names)
            .filter_map(|(at, name)| Some((preferences[zone / 3_usize.pow(at) % 3]?, name)));
        let listed = Vec::from_iter(listed);
        for mta_sts in [Sts::None, sts("enforce", "mx: mx1.ours.example")] {
            let mut evidence = Evidence {
                mail: mx(&listed),
                mta_sts,
                ..good()
            };
            evidence.hosts.insert(names[3].to_owned(), Host::default());
            assert_eq!(
                protection(&evidence).unwrap().fault.is_some()
                    || mx_order(&evidence) != MxOrder::ServerFirst
                    || fault_of_hosts(&evidence).is_some(),
                judge(&evidence)[0].weight == Weight::Fault,
                "{listed:?}"
            );
        }
    }
}
