//! The mail of a tour. In `letters.txt`, each message follows a line `=== CLIENT SENDER RECIPIENT…`.

use std::io;
use std::net::{IpAddr, SocketAddr};

use jiff::Zoned;
use jiff::fmt::rfc2822;
use tokio::net::TcpSocket;

use crate::smtp_wire::Wire;

const LETTERS: &str = include_str!("messages.txt");

/// Sends the messages to the nodes in turn, as a load balancer at `proxy` would pass them on. The cluster has the first `sent`.
pub(super) async fn send(proxy: IpAddr, nodes: &[SocketAddr], sent: usize) -> io::Result<()> {
    let now = Zoned::now();
    let letters = LETTERS
        .replace(
            "{now}",
            &rfc2822::to_string(&now).map_err(io::Error::other)?,
        )
        .replace(
            "{tomorrow}",
            &now.tomorrow()
                .map_err(io::Error::other)?
                .strftime("%Y%m%d")
                .to_string(),
        );
    for (letter, node) in letters
        .split("=== ")
        .skip(1 + sent)
        .zip(nodes.iter().cycle())
    {
        let socket = TcpSocket::new_v4()?;
        socket.bind((proxy, 0).into())?;
        let mut wire = Wire::new(socket.connect(*node).await?)?;
        for said in dialogue(letter) {
            wire.write(said.as_bytes()).await?;
            let reply = wire.reply().await?;
            if !reply.is_positive() {
                return Err(io::Error::other(format!("{node} answers: {}", reply.text)));
            }
        }
    }
    Ok(())
}

/// What the client says. Each part gets one reply.
fn dialogue(letter: &str) -> Vec<String> {
    let (envelope, text) = letter.split_once('\n').unwrap_or_default();
    let mut words = envelope.split(' ');
    let [client, sender] = [(); 2].map(|()| words.next().unwrap_or_default());
    let (_, domain) = sender.split_once('@').unwrap_or_default();
    let text = text.replace('\n', "\r\n");
    let mut said = vec![
        format!("PROXY TCP4 {client} 127.0.0.1 40000 25\r\n"),
        format!("EHLO mail.{domain}\r\n"),
        format!("MAIL FROM:<{sender}> BODY=8BITMIME\r\n"),
    ];
    said.extend(words.map(|name| format!("RCPT TO:<{name}@{}>\r\n", super::DOMAIN)));
    said.extend([
        format!("BDAT {} LAST\r\n{text}", text.len()),
        "QUIT\r\n".to_owned(),
    ]);
    said
}
