//! The mail of a tour. In `messages.txt`, each message follows a line `=== CLIENT SENDER RECIPIENT…`.

use std::io;
use std::net::{IpAddr, SocketAddr};

use holdfast_smtp::client::Fate;
use jiff::Zoned;
use jiff::fmt::rfc2822;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use super::DOMAIN;
use crate::demo::connection::Connection;

const MESSAGES: &str = include_str!("messages.txt");

/// Sends the messages to the nodes in turn, as a load balancer at `proxy` would pass them on. Skips the first `sent`
/// messages, which the cluster has already.
pub(super) async fn send(proxy: IpAddr, nodes: &[SocketAddr], sent: usize) -> io::Result<()> {
    let now = Zoned::now();
    let date = rfc2822::to_string(&now).map_err(io::Error::other)?;
    let tomorrow = now.tomorrow().map_err(io::Error::other)?;
    let messages = MESSAGES
        .replace("{now}", &date)
        .replace("{tomorrow}", &tomorrow.strftime("%Y%m%d").to_string());
    let unsent = messages.split("=== ").skip(1 + sent);
    for (message, node) in unsent.zip(nodes.iter().cycle()) {
        let (envelope, text) = message.split_once('\n').unwrap_or_default();
        let text = text.replace('\n', "\r\n");
        let mut words = envelope.split(' ');
        let client = words.next().unwrap_or_default();
        let sender = words.next().unwrap_or_default();
        let recipients = Vec::from_iter(words.map(|name| format!("{name}@{DOMAIN}")));
        let (_, domain) = sender.split_once('@').unwrap_or_default();

        let socket = TcpSocket::new_v4()?;
        socket.bind((proxy, 0).into())?;
        let mut stream = socket.connect(*node).await?;
        let header = format!("PROXY TCP4 {client} 127.0.0.1 40000 25\r\n");
        stream.write_all(header.as_bytes()).await?;
        let mut connection = Connection::open(stream, &format!("mail.{domain}")).await?;
        let results = connection
            .send(sender, &recipients, text.as_bytes())
            .await?;
        if let Some(other) = results.iter().find(|it| it.fate != Fate::Delivered) {
            return Err(io::Error::other(format!("{node} answers: {}", other.reply)));
        }
        connection.quit().await;
    }
    Ok(())
}
