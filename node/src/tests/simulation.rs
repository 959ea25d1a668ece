//! The real delivery and operations in simulated clusters. Only the outside servers are a mock. The primary of the
//! simulation's own domain accepts every message, slowly. `books/` adds a customer whose mail meets many faults.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::simulation::{Shared, goes_the_same_way, play};
use holdfast_delivery as delivery;
use holdfast_mail::MessageId;
use holdfast_net::simulated;
use holdfast_transport::primary::other_nodes;
use holdfast_transport::primary::relay::Relay;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::books;

/// Much longer than any [`pause`].
const STOOD_STILL: Duration = Duration::from_secs(1);

fn start_node(replica: holdfast_cluster::Replica, history: Shared) {
    let relay = Arc::new(Relay::at("127.0.0.1", 1));
    let cluster = holdfast_fixtures::node::around(replica);
    let resolver = Arc::new(cluster.resolver().clone());
    other_nodes::answer_others(&cluster, &resolver, Some(relay.clone()));
    let mut options = delivery::Options::default();
    options.relay_via = Some(relay);
    let stop = CancellationToken::new();
    tokio::spawn(delivery::run(options, cluster.clone(), resolver, stop));
    books::start(&cluster, &history);
    let switch = simulated::switch().expect("a simulation");
    switch.set_primary(Arc::new(move |stream| {
        let history = history.clone();
        // A node that fails in the middle of a message closes the connection.
        tokio::spawn(async move { drop(serve(stream, history).await) });
    }));
}

/// A message that is arriving.
#[derive(Default)]
struct Arrival {
    /// Only the simulation's own messages name their id.
    id: Option<MessageId>,
    to: Vec<String>,
    content: Option<Vec<u8>>,
}

async fn serve(stream: DuplexStream, history: Shared) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut arrival = Arrival::default();
    stream.write_all(b"220 primary.example\r\n").await?;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        let reply = match &mut arrival.content {
            Some(_) if line == ".\r\n" => end(std::mem::take(&mut arrival), &history).await,
            Some(content) => {
                content.extend_from_slice(line.strip_prefix('.').unwrap_or(&line).as_bytes());
                continue;
            }
            None if line.starts_with("QUIT") => {
                return stream.write_all(b"221 2.0.0 bye\r\n").await;
            }
            None => answer(&mut arrival, line.trim_end(), &history).await,
        };
        stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
    }
}

async fn answer(arrival: &mut Arrival, command: &str, history: &Shared) -> &'static str {
    match &command[..4] {
        "EHLO" => "250-primary.example\r\n250-DSN\r\n250 PIPELINING",
        "MAIL" => {
            let envid = command.split(' ').find_map(|it| it.strip_prefix("ENVID="));
            *arrival = Arrival {
                id: envid.map(|id| id.parse().expect("an id")),
                ..Arrival::default()
            };
            "250 2.1.0 ok"
        }
        "RCPT" => {
            let to = command.split(['<', '>']).nth(1).expect("an address");
            let refusal = books::refusal(history, to);
            arrival.to.extend(refusal.is_none().then(|| to.to_owned()));
            refusal.unwrap_or("250 2.1.5 ok")
        }
        "DATA" if arrival.to.is_empty() => "554 5.5.1 no valid recipients",
        "DATA" => {
            // Time for another connection to overtake this one.
            for _ in 0..if arrival.id.is_none() { 4 } else { 0 } {
                pause().await;
            }
            arrival.content = Some(Vec::new());
            "354 go on"
        }
        _ => "250 2.0.0 ok",
    }
}

/// A node that fails during the pauses does not know whether the message was accepted.
async fn end(arrival: Arrival, history: &Shared) -> &'static str {
    let content = arrival.content.unwrap_or_default();
    let refusal = match arrival.id {
        Some(id) => {
            let ended = Instant::now();
            pause().await;
            // This mock runs on the node's host, and stands still with it. A real server would have accepted the
            // message at its end, and not after another node has delivered it.
            if ended.elapsed() > STOOD_STILL {
                return "451 4.3.0 later";
            }
            let mut history = history.lock();
            history.took(id, &content);
            None
        }
        None => books::arrives(history, &arrival.to, &String::from_utf8_lossy(&content)),
    };
    pause().await;
    refusal.unwrap_or("250 2.0.0 taken")
}

async fn pause() {
    let [ms] = holdfast_system::random();
    sleep(Duration::from_millis(u64::from(ms) / 4)).await;
}

#[test]
fn no_seed_loses_mail() {
    play(start_node);
}

#[test]
fn the_same_seed_goes_the_same_way() {
    goes_the_same_way(start_node);
}
