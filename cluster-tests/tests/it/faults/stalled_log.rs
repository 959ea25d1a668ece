//! Mail does not wait for the reader of the log.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use holdfast_cluster_tests::harness::{Sandbox, apart, node_binary, wait_for};
use holdfast_cluster_tests::story::{Mailbox, send};

/// A stream like that to the journal, which takes no more bytes. Also returns its reader.
fn full_stream() -> (OwnedFd, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    let error = std::iter::repeat_with(|| writer.write(b"a line\n")).find_map(Result::err);
    assert_eq!(error.unwrap().kind(), ErrorKind::WouldBlock);
    writer.set_nonblocking(false).unwrap();
    (writer.into(), reader)
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_whose_log_is_not_read_accepts_mail_and_stops() {
    apart(|| {
        let mut sandbox = Sandbox::start(1, "example.test", Mailbox::new().address());
        sandbox.terminate("n1");
        assert!(sandbox.log("n1").contains(": stopped"), "the last line");

        let n1 = sandbox.node("n1");
        let (log, _stalled_reader) = full_stream();
        let mut command = Command::new(node_binary());
        command.args(["serve", "--die-with-parent", "--config"]);
        command.arg(&n1.config).stdout(Stdio::null()).stderr(log);
        let mut node = command.spawn().unwrap();
        wait_for("the port", || TcpStream::connect(n1.smtp).ok());
        wait_for("an accepted message", || {
            let answer = send(n1.smtp, "ann@sender.test", "joe@example.test", "hello");
            (answer.code == 250).then_some(())
        });
        let reported = Command::new("kill").arg(node.id().to_string()).status();
        assert!(reported.unwrap().success());
        wait_for("the end", || node.try_wait().unwrap());
        assert!(node.wait().unwrap().success());
    });
}
