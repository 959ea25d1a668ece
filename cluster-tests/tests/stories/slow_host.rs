//! A host that sends nothing for a while, and greets only after the domain has got another server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::thread;

use holdfast_cluster_tests::harness::{PATIENCE, Sandbox, free_port, listen};
use holdfast_cluster_tests::story::{Mailbox, send};

use crate::{BOB, DOMAIN, JOE, apart, subjects, wait_until_queued};

/// Accepts connections and returns them before any greeting.
fn mute(address: &str) -> mpsc::Receiver<TcpStream> {
    let listener = listen(address.parse().expect("an address"));
    let (taken, connections) = mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if taken.send(stream).is_err() {
                return;
            }
        }
    });
    connections
}

/// Greets, accepts every command, and returns the client's lines when the client closes.
fn greet(mut stream: &TcpStream) -> Vec<String> {
    let mut heard = Vec::new();
    if stream.write_all(b"220 old.example.test ESMTP\r\n").is_err() {
        return heard;
    }
    for line in BufReader::new(stream).lines() {
        let Ok(line) = line else { break };
        let answer: &[u8] = match line.as_str() {
            "DATA" => b"354 go on\r\n",
            _ => b"250 ok\r\n",
        };
        heard.push(line);
        if stream.write_all(answer).is_err() {
            break;
        }
    }
    heard
}

#[test]
fn a_host_that_greets_when_mail_goes_to_another_gets_none_and_does_not_hold_it_up() {
    apart(|| {
        let old = format!("127.0.0.1:{}", free_port());
        let mut new = Mailbox::new();
        new.come_up();
        let sandbox = Sandbox::start(3, DOMAIN, old.parse().expect("an address"));
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        wait_until_queued(&sandbox, "n1", 1);
        // The host was down, so this connection is a probe, which takes the first message along.
        let connections = mute(&old);
        let probe = connections.recv_timeout(PATIENCE).expect("a probe");
        let primary = new.address().to_string();
        sandbox.must("n2", &["domain", "set", DOMAIN, "--primary", &primary]);
        let heard = greet(&probe);
        assert!(
            !heard.iter().any(|line| line.starts_with("MAIL")),
            "{heard:?}"
        );
        assert_eq!(subjects(&new.wait_for(1)), ["one"]);

        // This must also be true for a host that was never down and for which a message is already waiting.
        sandbox.must("n3", &["domain", "set", DOMAIN, "--primary", &old]);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "two").code, 250);
        let _silent = connections.recv_timeout(PATIENCE).expect("a connection");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--primary", &primary]);
        assert_eq!(subjects(&new.wait_for(2)), ["one", "two"]);
    });
}
