//! Delivery to a primary that accepts TLS and breaks each session under it when a message comes.

use std::io;

use holdfast_fixtures::node::{self, TIME_MAX};
use holdfast_fixtures::primary::{Heard, Session};
use holdfast_ledger::Route;
use holdfast_net::listen::Listener;
use holdfast_net::tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::one_node;
use crate::Options;

/// Reports for each message whether it came under TLS.
async fn primary(listener: Listener, messages: mpsc::UnboundedSender<bool>) {
    let identity = tls::Identity::self_signed("primary.example").unwrap();
    let server = tls::smtp_server(identity).unwrap();
    loop {
        let (mut stream, _) = listener.accept().await;
        let server = server.clone();
        let messages = messages.clone();
        tokio::spawn(async move {
            if serve(&mut stream, false, &messages).await? {
                let mut stream = server.accept(stream).await?;
                serve(&mut stream, true, &messages).await?;
            }
            io::Result::Ok(())
        });
    }
}

/// Serves one session. Returns whether TLS begins.
async fn serve(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    is_encrypted: bool,
    messages: &mpsc::UnboundedSender<bool>,
) -> io::Result<bool> {
    let mut session = Session::new(stream);
    if !is_encrypted {
        session.say("220 primary.example").await?;
    }
    while let Ok(heard) = session.hear().await {
        let reply = match heard {
            Heard::Content(_) => {
                let _gone = messages.send(false);
                heard.usual()
            }
            _ if heard.is("DATA") && is_encrypted => {
                let _gone = messages.send(true);
                break;
            }
            _ if heard.is("STARTTLS") => {
                return session.say("220 2.0.0 go on").await.map(|()| true);
            }
            _ if heard.is("EHLO") && !is_encrypted => "250-primary.example\r\n250 STARTTLS",
            _ => heard.usual(),
        };
        session.say(reply).await?;
    }
    Ok(false)
}

/// Each broken session is followed by a longer pause. All of them take some 15 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_breaks_every_session_under_tls_arrives_in_clear_text() {
    let dir = tempfile::tempdir().unwrap();
    let listener = node::any_port();
    let cluster = one_node::start(dir.path(), &listener, Route::default()).await;
    one_node::accept_message(&cluster, "").await;

    let (messages, mut heard) = mpsc::unbounded_channel();
    let primary = tokio::spawn(primary(listener, messages));
    let stop = CancellationToken::new();
    let delivery = one_node::deliver(&cluster, Options::default(), &stop);
    let mut broken = 0;
    while timeout(TIME_MAX, heard.recv()).await.unwrap().unwrap() {
        broken += 1;
    }
    assert_eq!(broken, 3);
    stop.cancel();
    delivery.await.unwrap();
    primary.abort();
    cluster.stop().await;
}
