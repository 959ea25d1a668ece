//! Lists of recipients keep themselves, and a source that fails costs no mail.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Output;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{
    Certificate, Directory, FileServer, Graph, Hook, Mailbox, Zone, need_programs, offer, pass,
};
use serde_json::{Value, json};

use crate::people::inbox::{between, fill_in, web};
use crate::{BOB, DOMAIN, NAME, PASSWORD, add_account, apart};

/// The answer to RCPT.
fn answer(sandbox: &Sandbox, node: &str, name: &str) -> u16 {
    offer(
        sandbox.node(node).smtp,
        BOB,
        &format!("{name}@{DOMAIN}"),
        100,
    )
    .code
}

/// With this setting, the replies show whether the list is in doubt.
fn reject_unlisted(sandbox: &Sandbox) {
    sandbox.set_up("n1", &["domain", "set", DOMAIN, "--unlisted", "reject"]);
}

fn source(sandbox: &Sandbox, arguments: &[&str]) -> Output {
    sandbox.ask("n1", &[&["domain", "source", DOMAIN], arguments].concat())
}

fn fails(fetched: &Output, why: &str) {
    let said = String::from_utf8_lossy(&fetched.stdout);
    assert!(
        fetched.status.code() == Some(3) && said.contains(why),
        "{why}: {fetched:?}"
    );
}

fn person(name: &str, more: &str) -> String {
    format!(
        "dn: cn={name},dc=example,dc=test\nobjectClass: inetOrgPerson\nobjectClass: extensibleObject\ncn: {name}\n\
         sn: {name}\nmail: {name}@example.test\n{more}\n"
    )
}

#[test]
#[ignore = "needs root"]
fn a_directory_gives_its_people_aliases_and_groups_whichever_node_leads() {
    in_its_own_world(|| {
        need_programs(&["slapd"]);
        let mut entries: String = (0..1_200)
            .map(|number| person(&format!("p{number}"), ""))
            .collect();
        entries += &person(
            "ann",
            "proxyAddresses: smtp:Ann.Lee@example.test\nproxyAddresses: sip:phone@example.test\nmailLocalAddress: boss@example.test\n",
        );
        entries += "dn: cn=sales,dc=example,dc=test\nobjectClass: groupOfNames\nobjectClass: extensibleObject\ncn: sales\n\
                    member: cn=ann,dc=example,dc=test\nmail: sales@example.test\n";
        let mut directory = Directory::start(&entries);
        let primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        reject_unlisted(&sandbox);
        let file = sandbox.folder().expect("a folder").join("secret");
        let pin = directory.pin();
        let set = |url: &str, secret: &str, options: &[&str]| {
            fs::write(&file, secret).expect("a file");
            let login = [
                url,
                "--login",
                Directory::LOGIN.0,
                "--secret-file",
                file.to_str().expect("a path"),
            ];
            source(&sandbox, &[&login[..], options].concat())
        };
        let url = directory.url("ldaps");
        let secret = Directory::LOGIN.1;
        let trusted = ["--private", "--pin", &pin];
        assert_eq!(
            set(&url, secret, &["--pin", &pin]).status.code(),
            Some(2),
            "a private address"
        );
        fails(&set(&url, secret, &["--private"]), "pin its key");
        fails(
            &set(&url, "guessed", &trusted),
            "the name or the secret is wrong",
        );
        fails(
            &set(&url.replace("dc=example", "dc=typo"), secret, &trusted),
            "base DN",
        );
        let strict = Directory::start_with("TLSVerifyClient demand", "");
        fails(
            &set(
                &strict.url("ldaps"),
                secret,
                &["--private", "--pin", &strict.pin()],
            ),
            "may want a client certificate",
        );
        assert_eq!(answer(&sandbox, "n1", "ann"), 250, "before there is a list");
        for url in [url, directory.url("ldap")] {
            let set = set(&url, secret, &trusted);
            assert!(set.status.success(), "{set:?}");
        }
        let names = ["p0", "p1199", "ann.lee", "boss", "sales", "phone", "joe"];
        assert_eq!(
            names.map(|name| answer(&sandbox, "n1", name)),
            [250, 250, 250, 250, 250, 550, 550]
        );

        // The directory is down, and then has a new person. No person asks for these fetches.
        let leader = sandbox.leader().expect("a leader");
        sandbox.kill(&leader);
        let node = sandbox.alive()[0].clone();
        directory.stop();
        pass(&sandbox, "61m");
        wait_for("a failed fetch", || {
            (answer(&sandbox, &node, "joe") == 451).then_some(())
        });
        assert_eq!(answer(&sandbox, &node, "sales"), 250);
        directory.add(&person("joe", ""));
        pass(&sandbox, "6m");
        wait_for("a good fetch", || {
            (answer(&sandbox, &node, "phone") == 550).then_some(())
        });
        assert_eq!(answer(&sandbox, &node, "joe"), 250);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn whatever_a_url_answers_no_recipient_is_rejected_for_it() {
    apart(|| {
        let server = FileServer::start();
        let primary = Mailbox::new();
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let zone = Zone::new(Duration::from_secs(1));
        zone.says("inside.example.test. A 127.0.0.1");
        let sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--dns", &zone.address().to_string()],
        );
        reject_unlisted(&sandbox);
        sandbox.must(
            "n1",
            &[
                "notify",
                "add",
                &hook.url("/"),
                "--private-addresses",
                "allow",
            ],
        );
        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "2s"]);
        let list = "Name;Mail\nAnn;ann@example.test\nJoe;joe@example.test\nSue;sue@example.test\n";
        server.answers("moved", "200 OK", list);
        server.answers("list", "302 Found\r\nLocation: /moved", "");
        let url = server.url("list");
        let pin = server.pin();
        fails(
            &source(
                &sandbox,
                &[
                    &url.replace("127.0.0.1", "inside.example.test"),
                    "--pin",
                    &pin,
                ],
            ),
            "has no public address",
        );
        let set = source(&sandbox, &[&url, "--pin", &pin, "--private"]);
        assert!(set.status.success(), "{set:?}");
        let answers = || ["ann", "sue", "new"].map(|name| answer(&sandbox, "n1", name));
        assert_eq!(answers(), [250, 250, 550]);

        for (head, body, why) in [
            ("502 Bad Gateway", "", "502"),
            ("200 OK", "", "empty"),
            ("200 OK", "Unauthorized", "may be an error"),
            (
                "200 OK",
                "<html>Write to webmaster@example.test</html>",
                "web page",
            ),
            (
                "302 Found\r\nLocation: http://127.0.0.1/",
                "",
                "no usable URL",
            ),
            ("302 Found\r\nLocation: /list", "", "too often"),
            ("200 OK", "ann@example.test\n", "lacks 2 of"),
        ] {
            server.answers("list", head, body);
            fails(&source(&sandbox, &["--fetch"]), why);
            assert_eq!(answers(), [250, 250, 451], "{why}");
        }
        hook.wait_for("/", "recipients.fetch_failed");

        // The others have really left.
        assert!(
            source(&sandbox, &["--fetch", "--confirm-removal"])
                .status
                .success()
        );
        assert_eq!(answers(), [250, 550, 550]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_list_in_pages_comes_whole_from_the_second_server_of_a_company_with_its_own_certificates() {
    apart(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Certificate::make(folder.path(), "ca.example.test", None);
        let client = Certificate::make(folder.path(), "backup.example.test", None).in_version_1();
        let server = FileServer::start_with(Some(&authority), &["-Verify", "1"]);
        let zone = Zone::new(Duration::from_secs(1));
        zone.says("www.example.test. A 127.0.0.1");
        let sandbox = Sandbox::start_with(
            1,
            DOMAIN,
            Mailbox::new().address(),
            &["--dns", &zone.address().to_string()],
        );
        reject_unlisted(&sandbox);
        let page = |name: &str, more: &str| {
            format!(r#"{{"value": [{{"mail": "{name}@example.test"}}]{more}}}"#)
        };
        server.answers(
            "list",
            "200 OK",
            &page("ann", r#", "@odata.nextLink": "second""#),
        );
        server.answers(
            "second",
            "200 OK\r\nLink: </third>; rel=\"next\"",
            &page(r"o\u0027brien", ""),
        );
        server.answers("third", "200 OK", &page("sue", ""));
        let url = server.url("list").replace("127.0.0.1", "www.example.test");
        let second = url.split('/').nth(2).expect("a server");
        let first = format!(
            "https://www.example.test:{}/list",
            Mailbox::new().address().port()
        );
        let trusting = ["--private", "--authority", &authority.file];

        fails(
            &source(&sandbox, &[&url, "--private"]),
            "name its authority",
        );
        fails(
            &source(&sandbox, &[&[&*url][..], &trusting].concat()),
            "may want a client certificate",
        );
        let set = source(
            &sandbox,
            &[
                &[
                    &first,
                    "--next-server",
                    second,
                    "--client-certificate",
                    &client.all,
                ][..],
                &trusting,
            ]
            .concat(),
        );
        assert!(
            set.status.success() && !String::from_utf8_lossy(&set.stdout).contains("PRIVATE"),
            "{set:?}"
        );
        let answers = || ["o'brien", "sue", "joe", "new"].map(|name| answer(&sandbox, "n1", name));
        assert_eq!(answers(), [250, 250, 550, 550]);

        // What a list that is not whole has, counts. What it lacks, does not.
        for (body, why) in [
            (
                page("joe", r#", "next": "https://far.example/4""#),
                "not on the same server",
            ),
            (page("joe", r#", "next": "/list""#), "circle"),
            (
                page("joe", r#", "meta": {"has_more": true}"#),
                "further pages",
            ),
            (page("j%C3%BCrgen", ""), "escape"),
            (page("new", "")[..30].to_owned(), "cut off"),
        ] {
            server.answers("third", "200 OK", &body);
            fails(&source(&sandbox, &["--fetch"]), why);
            assert_eq!(answers(), [250, 250, 250, 451], "{why}");
        }

        // An answer in another form adds names, and is no failure.
        server.answers("list", "200 OK", &page("new", r#", "weiter": "abc""#));
        let fetched = source(&sandbox, &["--fetch"]);
        assert!(
            fetched.status.success()
                && String::from_utf8_lossy(&fetched.stdout).contains(r#""only_adds":true"#),
            "{fetched:?}"
        );
        assert_eq!(answers(), [250; 4]);
        sandbox.must("n1", &["domain", "recipients", DOMAIN, "--remove", "new"]);

        // The company moves to SCIM. At first, its second page is an error.
        let scim = |name: &str, start: usize| {
            page(
                name,
                &format!(r#", "totalResults": 2, "startIndex": {start}"#),
            )
        };
        server.answers("list", "200 OK", &scim("kim", 1));
        server.answers("list?startIndex=2", "200 OK", r#"{"success": false}"#);
        fails(&source(&sandbox, &["--fetch"]), "page 2 has failed");
        let answers = || ["kim", "sue", "new"].map(|name| answer(&sandbox, "n1", name));
        assert_eq!(answers(), [250, 250, 451]);
        server.answers("list?startIndex=2", "200 OK", &scim("sue", 2));
        let fetched = source(&sandbox, &["--fetch", "--confirm-removal"]);
        assert!(fetched.status.success(), "{fetched:?}");
        assert_eq!(answers(), [250, 250, 550]);

        // A header counts the licences. Only the operator can know that.
        for name in ["list", "list?page=2"] {
            server.answers(
                name,
                "200 OK\r\nX-Total-Count: 50",
                "kim@example.test\nsue@example.test\n",
            );
        }
        fails(&source(&sandbox, &["--fetch"]), "says 50");
        assert_eq!(answers(), [250, 250, 451]);
        let declaring = [&url, "--whole", "--client-certificate", &client.all];
        let declared = source(&sandbox, &[&declaring[..], &trusting].concat());
        assert!(
            String::from_utf8_lossy(&declared.stdout).contains(r#""whole":true"#),
            "{declared:?}"
        );
        assert_eq!(answers(), [250, 250, 550]);

        the_company_moves_to_microsoft_365(&sandbox, &authority);
    });
}

fn the_company_moves_to_microsoft_365(sandbox: &Sandbox, certificate: &Certificate) {
    let object = |name: &str| {
        json!({"id": name, "mail": format!("{name}@{DOMAIN}"), "userType": "Member", "accountEnabled": true,
               "proxyAddresses": [format!("smtp:{name}.alias@{DOMAIN}")]})
    };
    let graph = Graph::start(certificate);
    let has = |path: &str, names: &str| graph.has(path, names.split(' ').map(object).collect());
    has("users", "kim sue tom uma");
    has("groups", "sales");
    has("groups/sales/transitiveMembers", "kim tom uma");
    has("contacts", "agent");
    let file = sandbox.folder().expect("a folder").join("secret");
    let (url, token_url, pin) = (graph.url(), graph.token_url(), certificate.pin());
    let (client, secret) = Graph::CLIENT;
    let set = |secret: &str, options: &[&str]| {
        fs::write(&file, secret).expect("a file");
        let mut arguments = vec![url.as_str(), "--private", "--pin", &pin];
        arguments.extend(["--token-url", token_url.as_str(), "--login", client]);
        arguments.extend(["--secret-file", file.to_str().expect("a path")]);
        source(sandbox, &[&arguments[..], options].concat())
    };
    let answers = || ["uma.alias", "sales", "agent", "new"].map(|it| answer(sandbox, "n1", it));
    fails(&set("expired", &[]), "invalid_client");
    assert!(set(secret, &[]).status.success());
    assert_eq!(answers(), [250, 250, 250, 451]);
    let whole = set(secret, &["--whole"]);
    assert!(whole.status.success(), "{whole:?}");
    assert!(!format!("{whole:?} {:?}", sandbox.ask("n1", &["audit"])).contains(secret));
    assert_eq!(answers(), [250, 250, 250, 550]);

    add_account(sandbox);
    let admin = web(sandbox, "n1").sign_in(NAME, PASSWORD);
    let path = |rest: &str| format!("/d/{DOMAIN}/inboxes{rest}");
    fill_in(&admin, &path(""), &[("do", "on")]);
    let page = admin.get(&path("/people")).body;
    let field = |name| {
        (
            name,
            between(&page, &format!("name=\"{name}\" value=\""), '"'),
        )
    };
    let consent = [
        field("key"),
        field("source"),
        ("missing", "0"),
        ("do", "follow"),
    ];
    assert_eq!(admin.send_form(&path("/source"), &consent).code, 303);
    let shows = |rest: &str, text: &str| admin.get(&path(rest)).body.contains(text);
    wait_for("the people", || {
        shows("/people", "Last update").then_some(())
    });
    assert!(shows("/group?address=sales", ">kim, tom, uma<"));

    // Uma leaves. That counts only when all collections can be read.
    has("users", "kim sue tom");
    graph.has("groups", Value::Null);
    fails(&source(sandbox, &["--fetch"]), "Directory.Read.All");
    assert_eq!(answers(), [250, 250, 250, 451]);
    assert!(shows("/group?address=sales", ">kim, tom, uma<"));
    has("groups", "sales");
    assert!(source(sandbox, &["--fetch"]).status.success());
    assert_eq!(answers(), [550, 250, 250, 550]);
    assert!(shows("/group?address=sales", ">kim, tom<"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_webhook_that_is_busy_or_gone_is_left_alone() {
    apart(|| {
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let sandbox = Sandbox::start(1, DOMAIN, Mailbox::new().address());
        for (path, format) in [("/busy", "json"), ("/gone", "json"), ("/teams", "teams")] {
            let add = [
                "notify",
                "add",
                &hook.url(path),
                "--domain",
                DOMAIN,
                "--format",
                format,
                "--private-addresses",
                "allow",
            ];
            sandbox.must("n1", &add);
        }
        let counts = || ["/busy", "/gone"].map(|it| hook.requests(it).len());
        let says = || {
            String::from_utf8_lossy(&sandbox.ask("n1", &["domain", "show", DOMAIN]).stdout)
                .into_owned()
        };
        sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "20h"]);
        // A short pause is not announced.
        pass(&sandbox, "16m");
        let card = hook.wait_for("/teams", "paused").json();
        assert_eq!(card["attachments"][0]["content"]["type"], "AdaptiveCard");
        wait_for("the problem", || {
            says().contains("target_gone").then_some(())
        });
        wait_for("the refusal", || {
            String::from_utf8_lossy(
                &sandbox
                    .ask("n1", &["notify", "log", "--domain", DOMAIN])
                    .stdout,
            )
            .contains("429")
            .then_some(())
        });
        pass(&sandbox, "1h");
        sandbox.must("n1", &["domain", "pause", DOMAIN, "--end"]);
        wait_for("the next notice", || {
            (hook.requests("/teams").len() > 1).then_some(())
        });
        assert_eq!(counts(), [1, 1]);
        pass(&sandbox, "61m");
        wait_for("the second attempt", || (counts() == [2, 1]).then_some(()));
    });
}
