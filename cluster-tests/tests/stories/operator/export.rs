//! An admin gets mail out, another program reads it, and the customer learns of it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, send_text, send_to_all};
use serde_json::{Value, json};

use super::console::{Operator, form_key, switch_on};
use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart};

const OTHER: &str = "eve@other.test";

const TEXT: &str =
    "From here on\r\n>From a quote\r\n\r\nFrom bob Mon Jan  4 09:00:00 2027\r\nGrüße\r\n";

/// Prints the envelope and the stored bytes of each message, as `reference/export.md` says to get them.
const READER: &str = r#"
import json, mailbox, os, re, sys
is_maildir = os.path.isdir(sys.argv[1])
box = (mailbox.Maildir if is_maildir else mailbox.mbox)(sys.argv[1], create=False)
found = {}
for key in box.keys():
    message, data = box[key], box.get_file(key).read()
    if not is_maildir:
        data = re.sub(rb"(?m)^>(>*From )", rb"\1", data).replace(b"\n", b"\r\n")
    stored = re.split(rb"(?m)^X-Holdfast-Id:.*\n", data, maxsplit=1)[1]
    envelope = [message["Return-Path"], *message.get_all("X-Envelope-To")]
    found[message["X-Holdfast-Id"]] = {"envelope": envelope, "stored": stored.decode()}
assert len(found) == len(box)
print(json.dumps(found))
"#;

fn read_with_python(path: &Path) -> Value {
    let mut python = Command::new("python3");
    let ran = python.args(["-c", READER]).arg(path).output();
    let ran = ran.expect("Python runs");
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{errors}");
    serde_json::from_slice(&ran.stdout).expect("JSON")
}

/// Standard output and standard error of `mail export ID`.
fn export_one(sandbox: &Sandbox, id: &str) -> (String, String) {
    let ran = sandbox.ask("n1", &["mail", "export", id]);
    let [message, errors] = [ran.stdout, ran.stderr].map(|it| String::from_utf8(it).expect("text"));
    assert!(ran.status.success(), "{errors}");
    (message, errors)
}

#[test]
#[ignore = "needs ops/test"]
fn an_admin_exports_mail_unchanged_and_on_record_also_without_a_quorum() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.go_away();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let console = Web::new(switch_on(&mut sandbox, "n1"));
        sandbox.add_queue("other.test", &mailbox.address().to_string());
        add_account(&sandbox);
        let smtp = sandbox.node("n1").smtp;
        send_text(smtp, BOB, JOE, TEXT);
        send_to_all(smtp, BOB, &[JOE, OTHER], "For two customers");
        let listed = sandbox.ask("n1", &["mail", "list", "--domain", DOMAIN]);
        let listed = serde_json::Deserializer::from_slice(&listed.stdout).into_iter::<Value>();
        let id = |mail: Value| mail["id"].as_str().expect("an id").to_owned();
        let ids = Vec::from_iter(listed.map(|mail| id(mail.expect("JSON"))));
        assert_eq!(ids.len(), 2);

        let (stored, errors) = export_one(&sandbox, &ids[0]);
        assert!(
            stored.ends_with(TEXT) && errors.is_empty(),
            "{stored}{errors}"
        );
        let (shared, _) = export_one(&sandbox, &ids[1]);
        let envelope = [format!("<{BOB}>"), format!("<{JOE}>")];
        let expected = json!({
            &ids[0]: {"envelope": envelope, "stored": stored},
            &ids[1]: {"envelope": envelope, "stored": shared},
        });
        assert!(!shared.contains(OTHER), "{shared}");
        for (option, mode) in [("--mbox", 0o600), ("--maildir", 0o700)] {
            let path = sandbox.folder().expect("a folder").join(&option[2..]);
            let name = path.to_str().expect("a path");
            let export = ["mail", "export", "--domain", DOMAIN, option, name];
            let said = sandbox.must("n1", &export);
            assert_eq!(
                [&said["messages"], &said["audited"]],
                [&json!(2), &json!(true)]
            );
            assert!(!sandbox.ask("n1", &export).status.success(), "it exists");
            assert_eq!(fs::metadata(&path).expect("it").mode() & 0o777, mode);
            assert_eq!(read_with_python(&path), expected, "{option}");
        }

        for (name, role) in [("olga", "operator"), ("ada", "admin")] {
            let session = Operator::add(&sandbox, name, role).session(&console);
            let web = console.clone().with_cookie(&session);
            let page = web.get(&format!("/trace?id={}", ids[0])).body;
            assert_eq!(page.contains("Download the message"), role == "admin");
            assert_eq!(web.send_form("/download", &[("id", &ids[0])]).code, 403);
            let reply = web.send_form("/download", &[("key", &form_key(&web)), ("id", &ids[0])]);
            match role {
                "admin" => assert_eq!((reply.code, &reply.body), (200, &stored)),
                _ => assert_eq!(reply.code, 403),
            }
        }

        let portal = Web::new(sandbox.node("n1").portal.expect("a portal"));
        let log = portal
            .sign_in(NAME, PASSWORD)
            .get(&format!("/d/{DOMAIN}/log"))
            .body;
        assert_eq!(log.matches("mail exported").count(), 5, "{log}");
        assert!(
            log.contains(&ids[0]) && !log.contains("other.test"),
            "{log}"
        );

        sandbox.kill("n2");
        sandbox.kill("n3");
        wait_for("the loss of the quorum", || {
            let status = sandbox.ask("n1", &["cluster", "status"]);
            (!status.status.success()).then_some(())
        });
        let (message, errors) = export_one(&sandbox, &ids[0]);
        assert_eq!(message, stored);
        for warning in ["may be behind", "cannot record this export"] {
            assert!(errors.contains(warning), "{errors}");
        }
        assert!(sandbox.log("n1").contains("mail exported"));
        wait_for("each export in the trace", || {
            let trace = sandbox.ask("n1", &["mail", "trace", &ids[0]]).stdout;
            let trace = String::from_utf8_lossy(&trace);
            let exports = trace.lines().filter(|it| it.contains("for an export"));
            (exports.count() == 5).then_some(())
        });
    });
}
