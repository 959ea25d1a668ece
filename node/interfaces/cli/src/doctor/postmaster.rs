//! Whether the node takes mail for `<postmaster>`, as RFC 5321 section 4.5.1 wants. The check asks as a sender would,
//! and sends no message.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use holdfast_config::Config;
use holdfast_smtp::client::REPLY_BYTES_MAX;
use holdfast_smtp::reply::Reply;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::Check;

const NAME: &str = "postmaster";

/// The time limit for the whole dialogue. The node may have to verify the mailbox at a primary.
const TIME_MAX: Duration = Duration::from_secs(15);

const FIX: &str = "name a mailbox that exists, in a protected domain: holdfast cluster settings --postmaster ADDRESS. \
                   smtp.postmaster in the configuration file overrides that";

/// `is_member`: the node runs, can be asked by this user, and belongs to a cluster.
pub(super) async fn check(config: &Config, is_member: bool) -> Check {
    let Some(listen) = config.smtp.listen.first().filter(|_| is_member) else {
        return Check::warn(
            NAME,
            "it is not known yet whether the node accepts mail to <postmaster>",
            "check again as root when the node runs and belongs to a cluster",
        );
    };
    let asked = tokio::time::timeout(TIME_MAX, ask(local(*listen))).await;
    judge(asked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
}

/// Where a client on this machine reaches the listener.
fn local(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => listen,
    }
}

/// The node's reply to RCPT. The client session of the `smtp` crate would not tell it from a rejection of MAIL, which
/// says nothing about the postmaster.
async fn ask(node: SocketAddr) -> io::Result<Reply> {
    let (input, mut output) = TcpStream::connect(node).await?.into_split();
    let mut input = BufReader::new(input.take(REPLY_BYTES_MAX as u64));
    let mut reply = read_reply(&mut input).await?;
    for command in ["EHLO localhost", "MAIL FROM:<>", "RCPT TO:<postmaster>"] {
        if !reply.is_positive() {
            return Err(io::Error::other(reply.to_string()));
        }
        let line = format!("{command}\r\n");
        output.write_all(line.as_bytes()).await?;
        reply = read_reply(&mut input).await?;
    }
    // The check has its result even if QUIT fails.
    let _ended = output.write_all(b"QUIT\r\n").await;
    Ok(reply)
}

/// Reads a reply, and keeps its last line.
async fn read_reply(input: impl AsyncBufRead + Unpin) -> io::Result<Reply> {
    let mut lines = input.lines();
    while let Some(line) = lines.next_line().await? {
        let (code, text) = line.split_at_checked(3).unwrap_or_default();
        let Ok(code) = code.parse() else {
            return Err(io::Error::other("a reply without code"));
        };
        if !text.starts_with('-') {
            return Ok(Reply::plain(code, text.trim()));
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

fn judge(asked: io::Result<Reply>) -> Check {
    let reply = match asked {
        Ok(reply) => reply,
        Err(error) => {
            let found = format!("the node cannot be asked about <postmaster>: {error}");
            return Check::warn(NAME, found, "see `holdfast status`, and check again");
        }
    };
    let mail = "mail to <postmaster>";
    match reply.code {
        ..400 => Check::ok(NAME, format!("{mail} is accepted")),
        400..500 => Check::warn(NAME, format!("{mail} is deferred: {reply}"), FIX),
        _ => Check::fault(NAME, format!("{mail} is rejected: {reply}"), FIX),
    }
}
