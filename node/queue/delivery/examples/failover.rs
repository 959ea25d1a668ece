//! The replicated queue alone: three replicas accept a message, one stops, and another delivers the message.
//!
//! Run it with `cargo run -p holdfast-delivery --example failover`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use holdfast_cluster::acceptor::{Outcome, Sender};
use holdfast_cluster::{Options, Replica, WanProfile, membership};
use holdfast_context::{Cluster, Sources};
use holdfast_ledger::{Command, Member, Primary, Reply};
use holdfast_mail::{Address, Domain, Envelope, NodeId, Recipient};
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::listen::Listener;
use tokio::runtime::Runtime;
use tokio::time::Instant;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MESSAGE: &str = "Subject: failover\r\n\r\nThis message outlives its node.\r\n";
const TIME_MAX: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let primary = TcpListener::bind("127.0.0.1:0")?;
    // n1 has a runtime of its own, so that its tasks and sockets can end as if its process did.
    let first = Runtime::new()?;
    let others = Runtime::new()?;
    let n1 = first.block_on(start("n1", dir.path(), None))?;
    let n2 = others.block_on(start("n2", dir.path(), Some(&n1)))?;
    let n3 = others.block_on(start("n3", dir.path(), Some(&n1)))?;
    first.block_on(accept(&n1, primary.local_addr()?.port()))?;
    first.block_on(n1.stop());
    drop(first);
    println!("n1 has stopped");

    // The primary is an address, so the name server never has to answer.
    let name_server = UdpSocket::bind("127.0.0.1:0")?;
    for replica in [&n2, &n3] {
        let _entered = others.enter();
        let resolver = Resolver::new(&[name_server.local_addr()?], Memory::None)?;
        let sources = Sources {
            resolver: resolver.clone(),
            history: None,
            traces: None,
        };
        let cluster = Cluster::new(replica.clone(), sources);
        let options = holdfast_delivery::Options::default();
        let stop = tokio_util::sync::CancellationToken::new();
        others.spawn(holdfast_delivery::run(
            options,
            cluster,
            resolver.into(),
            stop,
        ));
    }
    let (mailbox, delivered) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in primary.incoming().flatten() {
            let mailbox = mailbox.clone();
            std::thread::spawn(move || serve_smtp(&stream, &mailbox).is_ok());
        }
    });
    let session = delivered.recv_timeout(TIME_MAX)?;
    println!("the primary has received:\n{session}");
    assert!(session.contains("EHLO n2.example") || session.contains("EHLO n3.example"));
    assert!(session.contains("RCPT TO:<ann@example.org>") && session.contains(MESSAGE));
    others.block_on(n2.stop());
    others.block_on(n3.stop());
    Ok(())
}

/// Starts a replica. It joins the cluster of `inviter`, or founds a new one.
async fn start(name: &str, dir: &Path, inviter: Option<&Replica>) -> Result<Replica> {
    let listener = Listener::bind("127.0.0.1:0".parse()?)?;
    let options = Options {
        data_dir: dir.join(name),
        member: Member {
            id: NodeId(0),
            name: name.into(),
            region: "here".into(),
            cluster_address: listener.address()?.to_string(),
            smtp_name: format!("{name}.example"),
            smtp_address: format!("{name}.example:25"),
        },
        finder: Default::default(),
        profile: WanProfile::Lan,
        snapshot_every: holdfast_cluster::SNAPSHOT_EVERY,
        disk_free_min: 0,
        fatal: Arc::new(|why| panic!("{why}")),
        flush_times: Default::default(),
    };
    let Some(inviter) = inviter else {
        let (identity, bootstrap) = holdfast_cluster::found(&options.member)?;
        let stores = holdfast_cluster::create(&options, identity).await?;
        return Ok(holdfast_cluster::start(options, stores, listener, Some(bootstrap)).await?);
    };
    let (token, _) = membership::invite(inviter, TIME_MAX, |command| command).await?;
    let (identity, members) =
        membership::redeem(&token, &options.member, options.profile, &options.finder).await?;
    let stores = holdfast_cluster::create(&options, identity).await?;
    let replica = holdfast_cluster::start(options, stores, listener, None).await?;
    membership::promote(&replica, &members).await?;
    println!("{name} has joined {}, and votes", inviter.me().name);
    Ok(replica)
}

/// Adds a domain whose primary listens on `port`, and queues a message for it.
async fn accept(replica: &Replica, port: u16) -> Result<()> {
    let host = "127.0.0.1".into();
    let command = Command::SetDomain {
        domain: Domain::parse("example.org")?,
        primary: Primary { host, port },
        must_be_new: false,
        must_exist: false,
    };
    let reply = replica.propose(command, Instant::now() + TIME_MAX).await?;
    assert_eq!(reply, Reply::Done);
    let recipient = Recipient::new(Address::parse("ann@example.org", false)?);
    let envelope = |body| Envelope::new(body, vec![recipient]);
    let mut draft = replica.acceptor().begin();
    draft.write(MESSAGE.into())?;
    let outcome = draft.commit(Sender::default(), envelope).await;
    assert!(matches!(outcome, Outcome::Accepted(_)));
    println!("{} has accepted the message", replica.me().name);
    Ok(())
}

/// Accepts every message, and sends all that the client has said to `mailbox`.
fn serve_smtp(mut stream: &TcpStream, mailbox: &mpsc::Sender<String>) -> Result<()> {
    let mut session = String::new();
    stream.write_all(b"220 primary.example\r\n")?;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        match line.as_str() {
            "DATA" => stream.write_all(b"354 go on\r\n")?,
            "." => {
                stream.write_all(b"250 accepted\r\n")?;
                mailbox.send(std::mem::take(&mut session))?;
            }
            _ if session.contains("\nDATA\r\n") => {}
            _ => stream.write_all(b"250 ok\r\n")?,
        }
        session += &format!("{line}\r\n");
    }
    Ok(())
}

#[test]
fn another_replica_delivers_what_a_stopped_one_has_accepted() {
    main().unwrap();
}
