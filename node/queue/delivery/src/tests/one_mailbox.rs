//! Messages of one sender to one mailbox, over real connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_fixtures::node::{self, TIME_MAX};
use holdfast_fixtures::primary::{Heard, Session};
use holdfast_ledger::Route;
use holdfast_net::TcpConnection;
use holdfast_net::listen::Listener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::one_node;
use crate::Options;

/// What the primary does with a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Accepts,
    IsSlow,
    BreaksAtData,
    Defers,
    Hangs,
}

/// The treatment of each transaction, by its number.
type Script = fn(usize) -> Treatment;

/// Reports the number of each message that it accepts.
async fn primary(listener: Listener, script: Script, messages: mpsc::UnboundedSender<usize>) {
    let transactions = Arc::new(AtomicUsize::new(0));
    loop {
        let (stream, _) = listener.accept().await;
        let transactions = Arc::clone(&transactions);
        let messages = messages.clone();
        let next = move || script(transactions.fetch_add(1, Ordering::Relaxed));
        tokio::spawn(serve(stream, next, messages));
    }
}

async fn serve(
    stream: TcpConnection,
    next: impl Fn() -> Treatment,
    messages: mpsc::UnboundedSender<usize>,
) -> io::Result<()> {
    let mut session = Session::greet(stream).await?;
    let mut treatment = None;
    while let Ok(heard) = session.hear().await
        && !heard.is("QUIT")
    {
        let reply = match (&heard, treatment) {
            _ if heard.is("DATA") && *treatment.insert(next()) == Treatment::BreaksAtData => break,
            (Heard::Content(_), Some(Treatment::Hangs)) => continue,
            (Heard::Content(_), Some(Treatment::Defers)) => "451 4.7.1 Greylisted",
            (Heard::Content(text), how) => {
                if how == Some(Treatment::IsSlow) {
                    sleep(Duration::from_millis(100)).await;
                }
                let message = text.lines().rev().find_map(|line| line.parse().ok());
                let _gone = messages.send(message.expect("its number"));
                heard.usual()
            }
            _ => heard.usual(),
        };
        session.say(reply).await?;
    }
    Ok(())
}

/// Queues so many messages. Returns the first `awaited` that arrive.
async fn arrivals(messages: usize, awaited: usize, script: Script) -> Vec<usize> {
    let dir = tempfile::tempdir().unwrap();
    let listener = node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    for message in 0..messages {
        one_node::accept_text(&cluster, "", &message.to_string()).await;
    }
    let (accepted, mut heard) = mpsc::unbounded_channel();
    let primary = tokio::spawn(primary(listener, script, accepted));
    let stop = CancellationToken::new();
    let delivery = one_node::deliver(&cluster, Options::default(), &stop);
    let mut came = Vec::new();
    while came.len() < awaited {
        came.extend(
            timeout(TIME_MAX, heard.recv())
                .await
                .expect("it comes in time"),
        );
    }
    delivery.abort();
    let _cancelled = delivery.await;
    primary.abort();
    cluster.stop().await;
    came
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_arrive_in_order_although_some_are_slow_and_connections_break() {
    let script = |transaction| match transaction {
        12 | 13 | 30 => Treatment::BreaksAtData,
        _ if transaction % 5 == 0 => Treatment::IsSlow,
        _ => Treatment::Accepts,
    };
    assert_eq!(arrivals(40, 40, script).await, Vec::from_iter(0..40));
}

/// It takes the 20 seconds after which a message hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_message_that_is_deferred_or_hangs_is_overtaken() {
    let script = |transaction| match transaction {
        1 => Treatment::Defers,
        3 => Treatment::Hangs,
        _ => Treatment::Accepts,
    };
    let mut came = arrivals(6, 5, script).await;
    assert_eq!(came[..2], [0, 2]);
    came.retain(|message| *message != 1);
    assert_eq!(came, [0, 2, 4, 5]);
}
