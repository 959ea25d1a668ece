//! Mail goes under the TLS that its receiver asks for, or stays queued.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{
    Certificate, Exim, Haproxy, Mailbox, Postfix, SignedZone, need_programs, send,
};

use crate::{BOB, DOMAIN, JOE, add_by_mx, restart_with, wait_until_described};

/// Each domain, the address of its mail exchanger, and the words of `domain show` if its mail must stay queued.
const CASES: [(&str, u8, Option<&str>); 16] = [
    ("no-policy", PLAIN, None),
    ("own-key", SELF_SIGNED, None),
    ("old-certificate", VERSION_1, None),
    ("old-tls", VERSION_1_TLS_12, None),
    ("own-authority", CERTIFIED, None),
    ("common-name", COMMON_NAME, None),
    (
        "old-ciphers",
        CBC,
        Some("have no cipher or version of TLS in common"),
    ),
    (
        "other-name",
        CERTIFIED,
        Some("is not valid for mx.other-name.test"),
    ),
    (
        "other-key",
        CERTIFIED,
        Some("does not fit the server's TLSA records"),
    ),
    (
        "stripped",
        PLAIN,
        Some("(DANE), but 192.0.2.1:25: nothing was sent"),
    ),
    ("forged", SELF_SIGNED, Some("or its signatures are wrong")),
    ("sts", CERTIFIED, None),
    ("sts-testing", PLAIN, None),
    (
        "sts-stripped",
        PLAIN,
        Some("TLS is demanded by the MTA-STS policy of sts-stripped.test"),
    ),
    (
        "sts-uncertified",
        SELF_SIGNED,
        Some("the TLS handshake failed"),
    ),
    (
        "sts-other-host",
        CERTIFIED,
        Some("does not name mx.sts-other-host.test"),
    ),
];

/// These domains name their MX host as the primary. The others have `--primary mx`.
const NAMED: [&str; 4] = ["own-key", "other-key", "sts", "sts-stripped"];

/// The last part of an address of Postfix: without TLS, with a certificate of its own, with one of the authority.
const PLAIN: u8 = 1;
const SELF_SIGNED: u8 = 2;
const CERTIFIED: u8 = 3;
const VERSION_1: u8 = 4;
const VERSION_1_TLS_12: u8 = 5;
const COMMON_NAME: u8 = 6;
const CBC: u8 = 7;

/// A digest that is changed after the zone was signed.
const SIGNED: &str = "abababababababababababababababababababababababababababababababab";

/// A certificate for the key of `own`, as OpenSSL signs one by default: of version 1, and so with only a common name.
fn with_common_name(own: &Certificate, host: &str, authority: &Certificate) -> Certificate {
    let [file, all] = [&own.file, &own.all].map(|it| format!("{it}.{host}"));
    let script = r#"openssl req -new -key "$0" -subj "/CN=$1" | openssl x509 -req -CA "$2" -CAkey "$3" -out "$4" &&
        cat "$0" "$4" "$2" > "$5""#;
    let arguments = [
        "-c",
        script,
        &own.key,
        host,
        &authority.file,
        &authority.key,
        &file,
        &all,
    ];
    let made = Command::new("sh")
        .args(arguments)
        .output()
        .expect("a shell");
    assert!(made.status.success(), "{made:?}");
    let key = own.key.clone();
    Certificate { file, key, all }
}

#[test]
#[ignore = "needs root"]
fn dane_and_mta_sts_are_obeyed_and_a_policy_that_fails_keeps_the_mail() {
    in_its_own_world(|| {
        need_programs(&["postfix", "haproxy", "unbound", "ldns-signzone"]);
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Certificate::make(folder.path(), "authority.test", None);
        let certify = |host: &str| Certificate::make(folder.path(), host, Some(&authority));
        let own = Certificate::make(folder.path(), "own.test", None);
        let old = own.in_version_1();
        let host = |last: u8, port| SocketAddr::from(([192, 0, 2, last], port));

        let primary = Postfix::with_mailbox(
            JOE,
            &format!(
                "virtual_alias_maps = regexp:{{ {{/^{JOE}/ {JOE}}} {{/^[^@]*[.]test/ yes}} {{/^to@/ {JOE}}} }}\n\
                      virtual_alias_domains = regexp:{{ {{!/^{DOMAIN}/ yes}} }}"
            ),
        );
        let tls = |it: &Certificate| {
            format!(
                "-o smtpd_tls_security_level=may -o smtpd_tls_chain_files={}",
                it.all
            )
        };
        for (last, options) in [
            (PLAIN, String::new()),
            (SELF_SIGNED, tls(&own)),
            (VERSION_1, tls(&old)),
            (
                VERSION_1_TLS_12,
                tls(&old) + " -o smtpd_tls_protocols=!TLSv1.3",
            ),
            (
                COMMON_NAME,
                tls(&with_common_name(&own, "mx.common-name.test", &authority)),
            ),
            (
                CBC,
                tls(&own)
                    + " -o smtpd_tls_protocols=!TLSv1.3 -o smtpd_tls_exclude_ciphers=AESGCM,CHACHA20",
            ),
            (CERTIFIED, tls(&certify("mx.sts.test"))),
        ] {
            have_address(host(last, 25).ip());
            primary.listen(host(last, 25), &options);
        }
        primary.start();

        let (own_key, of_authority) = (own.tlsa(), authority.tlsa());
        // This mail exchanger is an alias, so the records of its target count.
        let mut records = format!(
            "_25._tcp.mx.own-key.test. TLSA 3 {own_key}
_25._tcp.mx.old-certificate.test. TLSA 3 {own_key}
_25._tcp.mx.old-tls.test. TLSA 3 {own_key}
_25._tcp.mx.other-key.test. TLSA 3 {own_key}
_25._tcp.mx.stripped.test. TLSA 3 {own_key}
_25._tcp.mx.forged.test. TLSA 3 1 1 {SIGNED}
_25._tcp.mx.old-ciphers.test. TLSA 3 {own_key}
_25._tcp.mx.common-name.test. TLSA 2 {of_authority}
_25._tcp.mx.other-name.test. TLSA 2 {of_authority}
_25._tcp.mx.sts.test. TLSA 2 {of_authority}
mx.own-authority.test. CNAME mx.sts.test.
"
        );
        let (mut certificates, mut policies) = (String::new(), String::new());
        for (name, last, _) in CASES {
            writeln!(records, "{name}.test. MX 10 mx.{name}.test.").unwrap();
            if name != "own-authority" {
                writeln!(records, "mx.{name}.test. A 192.0.2.{last}").unwrap();
            }
            if !name.starts_with("sts") {
                continue;
            }
            writeln!(
                records,
                "_mta-sts.{name}.test. TXT \"v=STSv1; id=1\"\nmta-sts.{name}.test. A 192.0.2.1"
            )
            .unwrap();
            write!(
                certificates,
                " crt {}",
                certify(&format!("mta-sts.{name}.test")).all
            )
            .unwrap();
            let mode = if name == "sts-testing" {
                "testing"
            } else {
                "enforce"
            };
            let named = if name == "sts-other-host" {
                "sts"
            } else {
                name
            };
            let policy =
                format!("version: STSv1\\nmode: {mode}\\nmx: *.{named}.test\\nmax_age: 86400\\n");
            let asked = format!("if {{ hdr(host) mta-sts.{name}.test }}");
            writeln!(
                policies,
                "  http-request return content-type text/plain string \"{policy}\" {asked}"
            )
            .unwrap();
        }
        let web = host(PLAIN, 443);
        let policy_host = Haproxy::start(
            &format!("frontend web\n  mode http\n  bind {web} ssl{certificates}\n{policies}"),
            &[web],
        );
        // The forger has the server's key, but not the zone's.
        let zone = SignedZone::start(&records, &[(SIGNED, &own_key["1 1 ".len()..])]);

        let dns = zone.address().to_string();
        let mut sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
        restart_with(
            &mut sandbox,
            str::to_owned,
            &[("SSL_CERT_FILE", authority.file.clone())],
        );
        for (name, ..) in CASES {
            let domain = format!("{name}.test");
            add_by_mx(&sandbox, &domain);
            if NAMED.contains(&name) {
                let host = format!("mx.{domain}");
                sandbox.must("n1", &["domain", "set", &domain, "--primary", &host]);
            }
            let answer = send(
                sandbox.node("n1").smtp,
                BOB,
                &format!("to@{name}.test"),
                name,
            );
            assert_eq!(answer.code, 250, "{name}");
        }
        let mut expected = Vec::new();
        for (name, _, why) in CASES {
            match why {
                Some(words) => wait_until_described(&sandbox, &format!("{name}.test"), words),
                None => expected.push(name),
            }
        }
        let arrived = primary.wait_for(expected.len());
        let mut subjects: Vec<String> = arrived.iter().map(|mail| mail.subject()).collect();
        subjects.sort_unstable();
        expected.sort_unstable();
        assert_eq!(subjects, expected);

        // The policy outlasts a restart, although its host is gone.
        wait_for("the policy to be stored", || {
            let shown = sandbox.must("n1", &["domain", "show", "sts-stripped.test"]);
            (!shown["problems"].to_string().contains("unchecked")).then_some(())
        });
        drop(policy_host);
        restart_with(
            &mut sandbox,
            str::to_owned,
            &[("SSL_CERT_FILE", authority.file.clone())],
        );
        let checked = sandbox
            .ask("n1", &["domain", "check", "sts-stripped.test"])
            .stdout;
        let checked = String::from_utf8_lossy(&checked);
        assert!(
            checked.contains("TLS is demanded by the MTA-STS policy"),
            "{checked}"
        );

        // An operator's choice wins.
        sandbox.must(
            "n1",
            &[
                "domain",
                "set",
                "sts-stripped.test",
                "--tls",
                "opportunistic",
            ],
        );
        assert_eq!(
            primary.wait_for(expected.len() + 1).len(),
            expected.len() + 1
        );
    });
}

#[test]
#[ignore = "needs root"]
fn a_primary_and_a_relay_may_want_tls_at_once_and_the_relay_a_login() {
    in_its_own_world(|| {
        need_programs(&["postfix", "exim4"]);
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Certificate::make(folder.path(), "authority.test", None);
        let certificate = Certificate::make(folder.path(), "localhost", Some(&authority));
        let mut relay = Exim::with_mailbox(BOB);
        relay.want_login(&certificate, "opensesame");
        relay.start();
        let password = folder.path().join("password");
        fs::write(&password, "opensesame\r\n").expect("a file");
        let primary =
            Postfix::with_mailbox(JOE, &format!("smtpd_tls_chain_files = {}", certificate.all));
        let at_once = SocketAddr::from(([192, 0, 2, 1], 465));
        have_address(at_once.ip());
        primary.listen(at_once, "-o smtpd_tls_wrappermode=yes");
        primary.start();

        let mut sandbox = Sandbox::start(1, DOMAIN, Mailbox::new().address());
        let courier = format!(
            "\n[courier]\nrelay_via = \"localhost:465\"\nrelay_user = \"holdfast\"\nrelay_password_file = \"{}\"\n",
            password.display()
        );
        restart_with(
            &mut sandbox,
            |text| format!("{text}{courier}"),
            &[("SSL_CERT_FILE", authority.file.clone())],
        );
        sandbox.must(
            "n1",
            &[
                "domain",
                "set",
                DOMAIN,
                "--primary",
                &at_once.to_string(),
                "--probation",
                "none",
            ],
        );
        for to in [JOE, "nobody@example.test"] {
            assert_eq!(send(sandbox.node("n1").smtp, BOB, to, "hello").code, 250);
            primary.wait_for(1);
        }
        let bounce = &relay.wait_for(1)[0];
        assert!(
            bounce.field("Received").contains("with esmtpsa"),
            "{bounce:?}"
        );
    });
}
