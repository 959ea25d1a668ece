use std::sync::Arc;

use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient, Timestamp};
use holdfast_net::listen::Listener;
use holdfast_net::tls;
use holdfast_net::tls::Trust;
use holdfast_smtp::client::{Protocol, RcptStatus};
use holdfast_smtp::login::Login;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, DuplexStream};

use super::*;

struct Pieces(Vec<Result<Bytes, String>>);

impl Content for Pieces {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.0.remove(0).map(Some)
    }
}

fn tls_server() -> tls::SmtpServer {
    tls::smtp_server(tls::Identity::self_signed("mail.example").unwrap()).unwrap()
}

fn mail(len: u64) -> Mail {
    let body = BodyRef {
        id: MessageId::new(Timestamp(1), 1),
        len,
        digest: [0; 32],
    };
    let to = Address::parse("a@x.y", false).unwrap();
    Mail {
        envelope: Arc::new(Envelope::new(body, vec![Recipient::new(to)])),
        recipients: vec![0],
        only_ask: false,
    }
}

fn connection(stream: DuplexStream, wait_max: Duration) -> Connection {
    let session = Session::new(Options::new("mx.example", Tls::Never));
    Connection {
        driver: Driver::new(session, wait_max),
        stream: Box::new(stream),
        address: SocketAddr::from(([127, 0, 0, 1], 25)),
        host: String::new(),
        client: None,
        client_known: ClientKnown::AsWanted,
        round_trip: Duration::ZERO,
        is_client_optional: false,
        has_others: false,
        chunking_failures: Arc::default(),
        return_to: None,
    }
}

/// A primary that says each reply once it has read the text before it. Returns the stream, which stays open.
async fn primary<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    script: Vec<(&'static str, &'static str)>,
) -> S {
    let mut seen = Vec::new();
    for (until, reply) in script {
        while !seen.ends_with(until.as_bytes()) {
            let mut byte = [0];
            if stream.read(&mut byte).await.unwrap() == 0 {
                return stream;
            }
            seen.push(byte[0]);
        }
        stream.write_all(reply.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
    }
    stream
}

async fn deliver(
    script: Vec<(&'static str, &'static str)>,
    buffer: usize,
    content: Vec<Result<Bytes, String>>,
) -> SmtpResult {
    deliver_within(Duration::MAX, script, buffer, content).await
}

async fn deliver_within(
    wait_max: Duration,
    script: Vec<(&'static str, &'static str)>,
    buffer: usize,
    content: Vec<Result<Bytes, String>>,
) -> SmtpResult {
    let (ours, theirs) = tokio::io::duplex(buffer);
    tokio::spawn(primary(theirs, script));
    let mut connection = connection(ours, wait_max);
    let Connection { driver, stream, .. } = &mut connection;
    assert_eq!(
        driver.drive(&mut **stream, &mut NoContent).await,
        Step::Idle
    );
    let len = content
        .iter()
        .flatten()
        .map(|piece| piece.len() as u64)
        .sum();
    connection
        .send(mail(len), &mut Pieces(content))
        .await
        .unwrap()
}

const OPENING: [(&str, &str); 3] = [
    ("", "220 hi\r\n"),
    ("EHLO mx.example\r\n", "250-hi\r\n250 PIPELINING\r\n"),
    ("DATA\r\n", "250 ok\r\n250 ok\r\n354 ok\r\n"),
];

#[tokio::test]
async fn a_message_goes_through_a_narrow_connection() {
    let mut script = OPENING.to_vec();
    script.push(("\r\n.\r\n", "250 taken\r\n"));
    let content = vec![Ok(Bytes::from(vec![b'x'; 100_000])), Ok("\r\n".into())];
    let outcome = deliver(script, 16, content).await;
    assert_eq!(outcome.results[0].fate, RcptStatus::Delivered);
    assert_eq!(outcome.results[0].reply, "250 taken");
}

#[tokio::test]
async fn a_primary_that_says_nothing_after_the_dot_leaves_doubt() {
    let mut script = OPENING.to_vec();
    script.push(("\r\n.\r\n", "25"));
    script.push(("never", ""));
    let wait_max = Duration::from_millis(200);
    let outcome = deliver_within(wait_max, script, 4096, vec![Ok("x\r\n".into())]).await;
    assert!(outcome.in_doubt && outcome.connection_failed);
}

#[tokio::test]
async fn content_that_ends_with_an_error_never_gets_its_dot() {
    let mut script = OPENING.to_vec();
    script.push(("\r\n.\r\n", "250 taken\r\n"));
    let content = vec![Ok("x\r\n".into()), Err("damaged".to_owned())];
    let outcome = deliver(script, 4096, content).await;
    assert_eq!(outcome.results[0].fate, RcptStatus::Deferred);
    assert!(!outcome.in_doubt && outcome.connection_failed);
}

#[tokio::test]
async fn a_refusal_in_the_middle_of_a_message_is_heard() {
    let mut script = OPENING.to_vec();
    script.push(("xxx", "552 too big\r\n"));
    script.push(("never", ""));
    let content = vec![Ok(Bytes::from(vec![b'x'; 1_000_000]))];
    let outcome = deliver(script, 64, content).await;
    assert_eq!(outcome.results[0].fate, RcptStatus::Refused);
    assert_eq!(outcome.results[0].reply, "552 too big");
}

/// Under TLS, a part of what was written waits in a buffer of this node.
#[tokio::test]
async fn a_primary_that_stops_reading_under_tls_is_heard_and_keeps_no_connection() {
    let server = tls_server();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.address().unwrap();
    let wait_max = Duration::from_secs(20);
    for (answer, fate) in [
        ("552 5.3.4 too big\r\n", RcptStatus::Refused),
        ("", RcptStatus::Deferred),
    ] {
        let in_clear = vec![
            ("", "220 hi\r\n"),
            ("EHLO mx.example\r\n", "250-hi\r\n250 STARTTLS\r\n"),
            ("STARTTLS\r\n", "220 go on\r\n"),
        ];
        let under_tls = vec![OPENING[1], OPENING[2], ("xxx", answer)];
        let serving = async {
            let (plain, _) = listener.accept().await;
            let plain = primary(plain, in_clear).await;
            primary(server.accept(plain).await.unwrap(), under_tls).await
        };
        let delivering = async {
            let dialing = Dialing::new("mx.example", wait_max, wait_max);
            let mut connection = open(&dialing, address, "mail.example").await.unwrap();
            connection.driver.wait_max = Duration::from_secs(3);
            let piece = Bytes::from(vec![b'x'; 1 << 20]);
            let content = Pieces(vec![Ok(piece); 32]);
            connection.send(mail(32 << 20), &mut { content }).await
        };
        let both = async { tokio::join!(serving, delivering) };
        let (_open, outcome) = timeout(wait_max, both).await.expect("the session ends");
        assert_eq!(outcome.unwrap().results[0].fate, fate, "{answer}");
    }
}

/// Serves one connection under STARTTLS after another, and says what it heard in clear and
/// under TLS. Ends with the listener's owner.
async fn tls_primary(
    listener: Listener,
    server: tls::SmtpServer,
    heard: Arc<Mutex<Vec<(bool, String)>>>,
) {
    loop {
        let (plain, _) = listener.accept().await;
        let server = server.clone();
        let heard = heard.clone();
        tokio::spawn(async move {
            let mut plain = plain;
            if talk(&mut plain, false, &heard).await {
                // A client that does not trust the certificate disconnects.
                if let Ok(mut encrypted) = server.accept(plain).await {
                    talk(&mut encrypted, true, &heard).await;
                }
            }
        });
    }
}

/// Whether TLS is to begin.
async fn talk(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    encrypted: bool,
    heard: &Mutex<Vec<(bool, String)>>,
) -> bool {
    let mut stream = tokio::io::BufReader::new(stream);
    if !encrypted {
        let _gone = stream.write_all(b"220 hi\r\n").await;
    }
    loop {
        let mut line = String::new();
        if !matches!(stream.read_line(&mut line).await, Ok(1..)) {
            return false;
        }
        let line = line.trim_end().to_owned();
        heard.lock().push((encrypted, line.clone()));
        let reply = match line.as_str() {
            "STARTTLS" => "220 go on",
            "DATA" => "354 go on",
            line if line.contains("HLO") && encrypted => "250-hi\r\n250 AUTH PLAIN",
            line if line.contains("HLO") => "250-hi\r\n250 STARTTLS",
            line if line.starts_with("AUTH") => "235 welcome",
            "hi" => continue,
            _ => "250 ok",
        };
        let _gone = stream.write_all(format!("{reply}\r\n").as_bytes()).await;
        let _gone = stream.flush().await;
        if line == "STARTTLS" {
            return true;
        }
    }
}

#[tokio::test]
async fn mail_and_secrets_go_only_to_the_key_that_was_pinned() {
    let identity = tls::Identity::self_signed("mail.example").unwrap();
    let key = identity.key().unwrap();
    let server = tls::smtp_server(identity).unwrap();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.address().unwrap();
    let heard = Arc::new(Mutex::new(Vec::new()));
    let primary = tokio::spawn(tls_primary(listener, server, heard.clone()));
    let wait_max = Duration::from_secs(10);
    let dialing = |security| Dialing {
        security,
        protocol: Protocol::Lmtp,
        login: Some(Login {
            user: "us".to_owned(),
            secret: "secret".to_owned(),
        }),
        ..Dialing::new("mx.example", wait_max, wait_max)
    };
    for trust in [Trust::Key([7; 32]), Trust::Roots] {
        let opened = open(
            &dialing(Security::Required(trust.clone())),
            address,
            "mail.example",
        )
        .await;
        let Err(why) = opened else {
            panic!("{trust:?} was trusted")
        };
        assert!(matches!(why, Unavailable::Handshake { .. }), "{why}");
    }
    let said = |word: &str| {
        let heard = heard.lock();
        heard.iter().filter(|(_, line)| line.contains(word)).count()
    };
    assert_eq!((said("AUTH"), said("MAIL")), (0, 0), "{heard:?}");

    let right = dialing(Security::Required(Trust::Key(key)));
    let mut connection = open(&right, address, "mail.example").await.unwrap();
    let content = Pieces(vec![Ok("hi\r\n".into())]);
    let outcome = connection.send(mail(4), &mut { content }).await.unwrap();
    assert_eq!(outcome.results[0].fate, RcptStatus::Delivered);
    connection.quit().await;
    primary.abort();
    let heard = heard.lock();
    let auth = "AUTH PLAIN AHVzAHNlY3JldA==".to_owned();
    assert!(heard.contains(&(true, auth)), "{heard:?}");
    assert!(heard.contains(&(true, "LHLO mx.example".to_owned())));
}

#[tokio::test]
async fn a_server_that_hangs_up_as_soon_as_tls_works_gets_mail_in_clear() {
    let server = tls_server();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.address().unwrap();
    let primary = tokio::spawn(async move {
        let heard = Mutex::default();
        loop {
            let (mut plain, _) = listener.accept().await;
            if talk(&mut plain, false, &heard).await {
                drop(server.accept(plain).await);
            }
        }
    });
    let wait_max = Duration::from_secs(10);
    let dialing = Dialing::new("mx.example", wait_max, wait_max);
    let connection = open(&dialing, address, "mail.example").await.unwrap();
    assert!(!connection.is_encrypted());
    connection.quit().await;
    primary.abort();
}

/// The first line of the header is empty, so an ordinary server reads and refuses an empty command.
#[tokio::test]
async fn a_server_that_does_not_expect_a_proxy_header_gets_mail_without_it() {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.address().unwrap();
    let primary = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await;
            let _gone = stream.write_all(b"220 hi\r\n").await;
            let mut begin = [0; 4];
            let _gone = stream.read_exact(&mut begin).await;
            let reply: &[u8] = match &begin {
                b"EHLO" => b"250 hi\r\n",
                _ => b"500 bad syntax\r\n500 bad syntax\r\n",
            };
            let _gone = stream.write_all(reply).await;
            tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await });
        }
    });
    let wait_max = Duration::from_secs(10);
    let client = OriginalClient {
        address: "203.0.113.9".parse().unwrap(),
        helo: "client.example".to_owned(),
    };
    let dialing = Dialing {
        client_info: ClientInfo::Proxy(Some(client)),
        ..Dialing::new("mx.example", wait_max, wait_max)
    };
    let connection = open(&dialing, address, "mail.example").await.unwrap();
    assert!(connection.is_ready() && !connection.has_named_client());
    let why = connection.client_refusal().unwrap();
    assert!(why.contains("500 bad syntax"), "{why}");
    assert!(connection.is_for(None), "no other session would say more");
    primary.abort();
}

#[tokio::test]
async fn whatever_letters_a_host_has_in_its_name_it_gets_tls() {
    let server = tls_server();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.address().unwrap();
    let primary = tokio::spawn(tls_primary(listener, server, Arc::default()));
    let wait_max = Duration::from_secs(10);
    let dialing = Dialing::new("mx.example", wait_max, wait_max);
    for host in [
        "mail.bücher.example",
        "mail.xn--bcher-kva.example",
        "my_host.example",
        "127.0.0.1",
    ] {
        let connection = open(&dialing, address, host).await.unwrap();
        assert!(connection.is_encrypted(), "{host}");
        connection.quit().await;
    }
    primary.abort();
}

/// Offers a message to a server with CHUNKING, which then plays `rest`. `None`: the caller has stopped waiting.
async fn offer_chunk(
    failures: &Arc<ChunkingFailures>,
    rest: &[(&'static str, &'static str)],
) -> Option<SmtpResult> {
    let envelope = [
        OPENING[0],
        ("EHLO mx.example\r\n", "250-hi\r\n250 CHUNKING\r\n"),
        ("<>\r\n", "250 ok\r\n"),
        ("<a@x.y>\r\n", "250 ok\r\n"),
    ];
    let (ours, theirs) = tokio::io::duplex(1_024);
    tokio::spawn(primary(theirs, [&envelope[..], rest].concat()));
    let wait_max = Duration::from_secs(10);
    let dialing = Dialing::new("mx.example", wait_max, wait_max);
    let address = SocketAddr::from(([127, 0, 0, 1], 25));
    let opening = Connection::reversed(Box::new(ours), address, &dialing, failures.clone());
    let mut connection = opening.await.unwrap();
    let mut content = Pieces(vec![Ok("hi\r\n".into())]);
    timeout(wait_max, connection.send(mail(4), &mut content))
        .await
        .ok()?
}

const CHUNK: &str = "BDAT 4 LAST\r\nhi\r\n";

#[tokio::test(start_paused = true)]
async fn after_a_firewall_has_masked_cut_or_swallowed_bdat_the_server_gets_data() {
    for (firewall, in_doubt) in [
        (
            (CHUNK, "500 5.3.3 what?\r\n500 5.3.3 what?\r\n"),
            Some(false),
        ),
        ((CHUNK, "504 5.6.0 no such content\r\n"), Some(false)),
        ((CHUNK, ""), Some(true)),
        (("never", ""), None),
    ] {
        let failures = Arc::default();
        let first = offer_chunk(&failures, &[firewall]).await;
        assert_eq!(first.as_ref().map(|it| it.in_doubt), in_doubt, "{first:?}");
        if let Some(first) = first {
            assert_eq!(first.results[0].fate, RcptStatus::Deferred);
            assert_eq!(first.is_untried, !first.in_doubt);
        }
        let data = [("DATA\r\n", "354 go on\r\n"), ("\r\n.\r\n", "250 ok\r\n")];
        let second = offer_chunk(&failures, &data).await.expect("DATA");
        assert_eq!(second.results[0].fate, RcptStatus::Delivered);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_answers_about_the_message_keeps_getting_bdat() {
    let failures = Arc::default();
    for (reply, fate) in [
        ("554 spam\r\n", RcptStatus::Refused),
        ("451 later\r\n", RcptStatus::Deferred),
        ("250 ok\r\n", RcptStatus::Delivered),
    ] {
        let outcome = offer_chunk(&failures, &[(CHUNK, reply)]).await;
        assert_eq!(outcome.expect("BDAT").results[0].fate, fate);
    }
}
