//! Delivery to a primary that accepts TLS and breaks each session under it when a message comes.

use std::io;

use holdfast_ledger::Route;
use holdfast_net::listen::Listener;
use holdfast_net::tls;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::one_node;
use super::one_node::TIME_MAX;
use crate::delivery::Options;

/// Reports for each message whether it came under TLS.
async fn primary(listener: Listener, messages: mpsc::UnboundedSender<bool>) {
    let identity = tls::Identity::self_signed("primary.example").unwrap();
    let server = tls::smtp_server(identity).unwrap();
    loop {
        let (mut stream, _) = listener.accept().await;
        let (server, messages) = (server.clone(), messages.clone());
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
    let mut stream = BufReader::new(stream);
    if !is_encrypted {
        stream.write_all(b"220 primary.example\r\n").await?;
    }
    let mut is_content = false;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(false);
        }
        let line = line.trim_end();
        if is_content && line != "." {
            continue;
        }
        is_content = line == "DATA";
        let reply = match line {
            "DATA" if is_encrypted => {
                let _gone = messages.send(true);
                return Ok(false);
            }
            "DATA" => "354 go on",
            "." => {
                let _gone = messages.send(false);
                "250 2.0.0 ok"
            }
            "STARTTLS" => "220 2.0.0 go on",
            _ if line.starts_with("EHLO") && !is_encrypted => "250-primary.example\r\n250 STARTTLS",
            _ => "250 2.0.0 ok",
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
        stream.flush().await?;
        if line == "STARTTLS" {
            return Ok(true);
        }
    }
}

/// Each broken session is followed by a longer pause. All of them take some 15 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_breaks_every_session_under_tls_arrives_in_clear_text() {
    let dir = tempfile::tempdir().unwrap();
    let listener = one_node::any_port();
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
