//! A typical sender. It keeps a message until a node answers 250, and tries the next mail exchanger otherwise.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_smtp::client::{RcptStatus, RecipientResult};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::connection::Connection;
use super::message;
use crate::demo::tally::Tally;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The wait after all exchangers have failed. Real senders wait for minutes.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// After so many messages the sender reconnects, so that connections come and go as on a real port 25.
const MESSAGES_PER_CONNECTION_MAX: u32 = 20;

/// The messages that no sender has taken yet.
#[derive(Debug)]
pub(crate) struct Outbox {
    next: AtomicU32,
    messages: u32,
    domain: String,
    exchangers: Vec<SocketAddr>,
}

impl Outbox {
    pub(crate) fn new(messages: u32, domain: &str, exchangers: Vec<SocketAddr>) -> Self {
        Self {
            next: AtomicU32::new(0),
            messages,
            domain: domain.to_owned(),
            exchangers,
        }
    }

    fn take(&self) -> Option<u32> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number < self.messages).then_some(number)
    }
}

/// Sends messages until none are left. Each one goes to the exchanger `preferred` first.
pub(crate) async fn run(outbox: Arc<Outbox>, tally: Arc<Tally>, preferred: usize) {
    let mut connections = Vec::from_iter(outbox.exchangers.iter().map(|_| None));
    while let Some(number) = outbox.take() {
        let text = message::bytes(number, &outbox.domain);
        let to = [message::recipient(number, &outbox.domain)];
        for attempt in 0.. {
            let at = (preferred + attempt) % connections.len();
            let results = try_once(&mut connections[at], outbox.exchangers[at], &to, &text).await;
            match results.as_deref() {
                Ok([result]) if result.fate == RcptStatus::Delivered => {
                    tally.accepted(number);
                    break;
                }
                // The session defers after some 5xx replies, but a typical sender bounces after each.
                Ok([result]) if result.reply.starts_with('5') => {
                    tally.refused(number, result.reply.clone());
                    break;
                }
                // After 4xx or a lost connection, the sender must send the message again.
                _ => tally.tried_again(),
            }
            if (attempt + 1) % connections.len() == 0 {
                sleep(RETRY_DELAY).await;
            }
        }
    }
    for connection in connections.into_iter().flatten() {
        connection.quit().await;
    }
}

/// Makes one attempt. `cached` keeps the connection to the exchanger for as long as it is usable.
async fn try_once(
    cached: &mut Option<Connection>,
    exchanger: SocketAddr,
    to: &[String],
    text: &[u8],
) -> io::Result<Vec<RecipientResult>> {
    if let Some(used_up) = cached.take_if(|it| it.sent >= MESSAGES_PER_CONNECTION_MAX) {
        used_up.quit().await;
    }
    let mut connection = match cached.take() {
        Some(connection) => connection,
        None => {
            let stream = timeout(CONNECT_TIME_MAX, TcpStream::connect(exchanger)).await??;
            Connection::open(stream, "sender.test").await?
        }
    };
    // The first half of a connection's messages go by BDAT, and the others by DATA.
    if connection.sent == MESSAGES_PER_CONNECTION_MAX / 2 {
        connection.session.avoid_chunking();
    }
    let results = connection.send("demo@sender.test", to, text).await?;
    *cached = connection.session.is_idle().then_some(connection);
    Ok(results)
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use tokio::net::TcpListener;

    use super::*;
    use crate::demo::primary;

    #[tokio::test]
    async fn a_message_arrives_as_it_was_sent_by_data_and_by_bdat() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let arrived = Arc::new(Mutex::new(Vec::new()));
        let into = Arc::clone(&arrived);
        let primary = tokio::spawn(primary::serve(
            listener,
            Arc::new(move |to: &str, text: &[u8]| into.lock().push((to.to_owned(), text.to_vec()))),
        ));
        // The first exchanger is down, so all messages go to the second.
        let dead = TcpListener::bind("127.0.0.1:0")
            .await
            .unwrap()
            .local_addr()
            .unwrap();
        let tally = Arc::new(Tally::new(25));
        let outbox = Arc::new(Outbox::new(25, "example.test", vec![dead, address]));
        run(outbox, Arc::clone(&tally), 0).await;
        primary.abort();
        assert_eq!(tally.summary().accepted, 25);
        assert_eq!(tally.summary().tried_again, 25);
        let arrived = arrived.lock();
        assert_eq!(arrived.len(), 25);
        for (to, text) in arrived.iter() {
            let number = message::number(to).unwrap();
            assert!(*text == message::bytes(number, "example.test"), "{to}");
        }
    }
}
