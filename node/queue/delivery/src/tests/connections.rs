//! Delivery to a primary that accepts one connection at a time, and to one that says nothing.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_fixtures::node::{self, TIME_MAX};
use holdfast_fixtures::primary::{Heard, Session};
use holdfast_ledger::{ClientInfo, Route};
use holdfast_net::TcpConnection;
use holdfast_net::listen::Listener;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::one_node;
use crate::{GRACE_DEFAULT, Options};

/// Reports the original client of each message.
async fn primary(listener: Listener, messages: mpsc::UnboundedSender<Ipv4Addr>) {
    let connections = Arc::new(AtomicUsize::new(0));
    loop {
        let (mut stream, _) = listener.accept().await;
        let connections = Arc::clone(&connections);
        let messages = messages.clone();
        tokio::spawn(async move {
            let others = connections.fetch_add(1, Ordering::Relaxed);
            let served = serve(&mut stream, others, &messages).await;
            connections.fetch_sub(1, Ordering::Relaxed);
            served
        });
    }
}

async fn serve(
    stream: &mut TcpConnection,
    others: usize,
    messages: &mpsc::UnboundedSender<Ipv4Addr>,
) -> io::Result<()> {
    let mut header = [0; 16];
    stream.read_exact(&mut header).await?;
    let mut addresses = vec![0; usize::from(header[15])];
    stream.read_exact(&mut addresses).await?;
    if others > 0 {
        return stream
            .write_all(b"421 4.7.0 too many connections\r\n")
            .await;
    }
    let mut session = Session::greet(stream).await?;
    while let Ok(heard) = session.hear().await
        && !heard.is("QUIT")
    {
        if let Heard::Content(_) = heard {
            let client = addresses.first_chunk::<4>().expect("a client");
            let _gone = messages.send(Ipv4Addr::from(*client));
        }
        session.say(heard.usual()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_accepts_one_connection_gets_the_mail_of_all_clients() {
    let dir = tempfile::tempdir().unwrap();
    let listener = node::any_port();
    let route = Route {
        client_info: ClientInfo::Proxy,
        ..Route::default()
    };
    let cluster = one_node::start(dir.path(), &listener, route).await;
    let clients = [1, 2, 3].map(|host| Ipv4Addr::new(192, 0, 2, host));
    for client in clients {
        one_node::accept_message(&cluster, &client.to_string()).await;
    }
    let (messages, mut heard) = mpsc::unbounded_channel();
    let primary = tokio::spawn(primary(listener, messages));
    let stop = CancellationToken::new();
    let options = Options {
        connections_max: Arc::new(AtomicUsize::new(1)),
        ..Options::default()
    };
    let delivery = one_node::deliver(&cluster, options, &stop);
    for client in clients {
        let came = timeout(TIME_MAX, heard.recv()).await;
        assert_eq!(came.expect("it comes in time"), Some(client));
    }
    stop.cancel();
    delivery.await.unwrap();
    primary.abort();
    cluster.stop().await;
}

/// Another node may be able to deliver, and waits for the lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_does_not_wait_for_a_silent_primary() {
    for replies in [&["220 primary.example", "250 primary.example"][..], &[]] {
        let dir = tempfile::tempdir().unwrap();
        let listener = node::any_port();
        let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
        one_node::accept_message(&cluster, "").await;
        let stop = CancellationToken::new();
        let delivery = one_node::deliver(&cluster, Options::default(), &stop);
        let (stream, _) = timeout(TIME_MAX, listener.accept()).await.unwrap();
        let mut session = Session::new(stream);
        for reply in replies {
            session.say(reply).await.unwrap();
            session.hear().await.unwrap();
        }
        stop.cancel();
        let ended = timeout(GRACE_DEFAULT / 2, delivery).await;
        ended.expect("it ends before its grace").unwrap();
        cluster.stop().await;
    }
}
