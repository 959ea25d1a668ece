//! A customer whose domain has an umlaut. Some programs write the name as people do, and others as the DNS has it. Both
//! can ask for the queued mail.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Secure, send};

use crate::{BOB, DOMAIN, apart, subjects};

const NAMES: [&str; 2] = ["grün.test", "xn--grn-ioa.test"];
const PASSWORD: &str = "correct horse battery";

fn ask(address: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the node listens");
    stream.write_all(text.as_bytes()).expect("it hears");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    answer
}

#[test]
#[ignore = "needs ops/test"]
fn a_customer_asks_for_mail_under_either_name_of_the_domain() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let [people, dns] = NAMES;
        let nowhere = mailbox.address().to_string();
        sandbox.set_up("n1", &["domain", "add", people, "--primary", &nowhere]);
        sandbox.must("n1", &["domain", "set", dns, "--atrn", "yes"]);
        let file = sandbox.folder().expect("a folder").join("password");
        std::fs::write(&file, PASSWORD).expect("a file");
        let file = file.to_str().expect("a path");
        let account = format!("ann@{people}");
        let add = ["account", "add", &account, "--domain", dns];
        sandbox.must("n1", &[&add[..], &["--password-file", file]].concat());
        let add = ["account", "token", "add", &account, "--scope", "fetch"];
        let token = sandbox.must("n2", &add);
        let token = token["token"].as_str().expect("a token");

        let node = sandbox.node("n2");
        let fingered = node.finger.expect("finger");
        let atrn = node.atrn.expect("an ATRN port");
        for (count, (name, other)) in [(1, (people, dns)), (2, (dns, people))] {
            let to = format!("joe@{dns}");
            assert_eq!(send(node.smtp, BOB, &to, name).code, 250);

            // The leader may answer before this node has applied the entry.
            wait_for("the message", || {
                let listed = sandbox.ask("n2", &["mail", "list", "--domain", dns]);
                (!listed.stdout.is_empty()).then_some(())
            });

            let reported = ask(fingered, &format!("{name}\r\n"));
            assert!(reported.starts_with(&format!("{dns}: ")), "{reported}");
            assert!(reported.contains("delivery was started"), "{reported}");
            for (form, answered) in [("", ""), ("@", "@"), ("#", "")] {
                let session = format!("EHLO smtp.test\r\nETRN {form}{name}\r\nQUIT\r\n");
                let reported = ask(node.smtp, &session);
                let started = format!("node {answered}{dns} started");
                assert!(reported.contains(&started), "{reported}");
            }

            // As fetchmail signs in, and by password. Then the mail comes over the call.
            let user = format!("ann@{name}");
            let mut session = Secure::connect(atrn);
            session.ask("EHLO mailbox.test");
            let answer = session.prove((&user, token));
            assert!(answer.starts_with("235"), "{answer}");
            let call = mailbox.call(atrn, (&user, PASSWORD), other);
            assert!(call.answer.starts_with("250"), "{}", call.answer);
            let received = mailbox.wait_for(count);
            assert_eq!(subjects(&received).last(), Some(&name));
        }
    });
}
