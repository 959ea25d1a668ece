//! The mail of a tour. In `messages.txt`, each message follows a line `=== CLIENT SENDER RECIPIENT…`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use holdfast_smtp::client::RcptStatus;
use jiff::fmt::rfc2822;
use jiff::{SignedDuration, ZonedDateTime};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use super::DOMAIN;
use crate::demo::connection::Connection;

const MESSAGES: &str = include_str!("messages.txt");

/// The mail of the past outage is made from these: a sender, a mailbox and a subject. Ann gets none of it.
const EVERYDAY_MAIL: [(&str, &str, &str); 7] = [
    ("shop@storefront.example", "orders", "New order"),
    (
        "tracking@parcelexpress.example",
        "elif",
        "Delivery of parcel",
    ),
    ("billing@nordrad.example", "grace", "Invoice"),
    ("fleet@citycouriers.example", "ben", "Repair request"),
    ("sales@hayate-gears.example", "keiko", "Quotation"),
    ("bookings@storefront.example", "hugo", "Service booking"),
    (
        "office@marsh-accounts.example",
        "marta",
        "Question about receipt",
    ),
];

/// Sends the everyday messages with these numbers, at a time when the nodes' clocks have this offset.
pub(super) async fn send_everyday(
    proxy: IpAddr,
    nodes: &[SocketAddr],
    numbers: Range<usize>,
    offset_ms: i64,
) -> io::Result<()> {
    let then = ZonedDateTime::now().saturating_add(SignedDuration::from_millis(offset_ms));
    let date = rfc2822::to_string(&then).map_err(io::Error::other)?;
    let messages = Vec::from_iter(numbers.map(|number| {
        let (sender, mailbox, subject) = EVERYDAY_MAIL[number % EVERYDAY_MAIL.len()];
        let reference = 4_100 + number;
        format!(
            "198.51.100.30 {sender} {mailbox}\nFrom: {sender}\nTo: {mailbox}@{DOMAIN}\nSubject: {subject} {reference}\n\
             Date: {date}\nMessage-ID: <{reference}.{sender}>\n\nPlease quote {reference} in your answer.\n"
        )
    }));
    send(proxy, nodes, messages.iter().map(String::as_str)).await
}

/// Sends the mail of the present outage. Skips the first `sent` messages, which the cluster has already.
pub(super) async fn send_present(
    proxy: IpAddr,
    nodes: &[SocketAddr],
    sent: usize,
) -> io::Result<()> {
    let now = ZonedDateTime::now();
    let date = rfc2822::to_string(&now).map_err(io::Error::other)?;
    let tomorrow = now.tomorrow().map_err(io::Error::other)?;
    let messages = MESSAGES
        .replace("{now}", &date)
        .replace("{tomorrow}", &tomorrow.strftime("%Y%m%d").to_string());
    send(proxy, nodes, messages.split("=== ").skip(1 + sent)).await
}

/// Sends the messages to the nodes in turn, as a load balancer at `proxy` would pass them on.
async fn send<'a>(
    proxy: IpAddr,
    nodes: &[SocketAddr],
    messages: impl Iterator<Item = &'a str>,
) -> io::Result<()> {
    for (message, node) in messages.zip(nodes.iter().cycle()) {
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
        if let Some(other) = results.iter().find(|it| it.fate != RcptStatus::Delivered) {
            return Err(io::Error::other(format!("{node} answers: {}", other.reply)));
        }
        connection.quit().await;
    }
    Ok(())
}
