//! The server that gets the canaries, in the place of a customer's server.
//!
//! It listens on the loopback address, so that no firewall is in the way. It notes the canaries and drops all messages.
//! Each node has its own sink. In a `node-blocked` drill, the sink of the blocked node refuses the canaries.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use holdfast_cluster::now;
use holdfast_cluster_proto::Receipt;
use holdfast_context::Cluster;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_mail::{MessageId, mutant};
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::{Named, Options, Question, Session};
use holdfast_transport::smtp_io::server::{SessionHandler, serve};
use tokio::sync::watch;

/// The header field with the drill and the number of a canary.
pub(super) const FIELD: &str = "Holdfast-Canary: ";

/// Bytes of a message that are searched for the field. Trace fields come before it.
const SEARCHED_BYTES_MAX: usize = 8 << 10;

/// The largest message, bytes. A canary has some hundred.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Sessions at a time. The delivery opens no more.
const SESSIONS_MAX: usize = 32;

pub(super) fn listen(cluster: &Cluster) -> io::Result<Listener> {
    let listener = Listener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
    cluster.fault_injector().set_sink(listener.address()?);
    Ok(listener)
}

/// Accepts canaries until the future is dropped.
pub(super) async fn run(cluster: Cluster, listener: Listener) {
    let (_running, stop) = watch::channel(false);
    let port = Port {
        cluster,
        stop,
        connections: ConnectionCounter::default(),
    };
    accept::serve(listener, Arc::new(port), std::future::pending()).await;
}

struct Port {
    cluster: Cluster,
    stop: watch::Receiver<bool>,
    connections: ConnectionCounter,
}

impl ConnectionHandler for Port {
    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        let limits = ConnectionLimits {
            all_max: SESSIONS_MAX,
            each_max: SESSIONS_MAX,
        };
        let entered = self.connections.enter(client, limits);
        entered.map_err(|_| Vec::new())
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        let session = Session::new(Options::new(DRILL_DOMAIN, MESSAGE_BYTES_MAX, false));
        let mut handler = CanarySession {
            cluster: self.cluster.clone(),
            content: Vec::new(),
        };
        if let Err(error) = serve(stream, session, None, &mut handler, self.stop.clone()).await {
            tracing::debug!(peer = %client, "a canary's session broke off: {error}");
        }
    }
}

struct CanarySession {
    cluster: Cluster,
    /// The beginning of the message.
    content: Vec<u8>,
}

impl SessionHandler for CanarySession {
    fn replica(&self) -> Option<holdfast_cluster::Replica> {
        None
    }

    async fn ask(&mut self, question: Question, _session: &Session) -> Option<Reply> {
        Some(match question {
            Question::Rcpt(_) if self.cluster.fault_injector().is_blocked() => blocklist_reply(),
            Question::Mail(_) | Question::Rcpt(_) | Question::Content => {
                Reply::new(250, 0, 0, "Ok")
            }
            Question::Message => {
                let content = std::mem::take(&mut self.content);
                // A node keeps the receipts of one drill, so a late canary would replace those of the next.
                if let Some((drill, canary)) = canary(&content)
                    && (!super::has_ended(&self.cluster, drill) || mutant("ended-drill-goes-on"))
                {
                    let at_ms = now().0;
                    let receipt = Receipt { canary, at_ms };
                    self.cluster.fault_injector().received(drill, receipt);
                }
                // A message that is no canary is accepted and dropped too.
                Reply::new(250, 0, 0, "taken")
            }
            Question::Etrn(_) | Question::Login(_) | Question::Proof(_) | Question::Atrn(_) => {
                Reply::new(502, 5, 1, "nothing of the kind here")
            }
        })
    }

    async fn body(&mut self, bytes: Vec<u8>) {
        let room = SEARCHED_BYTES_MAX.saturating_sub(self.content.len());
        self.content.extend(bytes.iter().take(room));
    }

    fn rejected(&mut self, _reply: &Reply, _: Option<Named>) {}

    fn reset(&mut self) {
        self.content.clear();
    }
}

fn blocklist_reply() -> Reply {
    Reply::new(554, 7, 1, "this address is on a blocklist, in a drill")
}

/// The drill and the number in the header of a canary.
fn canary(content: &[u8]) -> Option<(MessageId, u64)> {
    let text = String::from_utf8_lossy(content);
    let header = text.lines().take_while(|line| !line.is_empty());
    let mut fields = header.filter_map(|line| line.strip_prefix(FIELD));
    let (drill, number) = fields.next()?.split_once(' ')?;
    Some((drill.parse().ok()?, number.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;
    use holdfast_mail::answer::{Demand, Subject};

    use super::*;

    #[test]
    fn the_refusal_is_about_the_node_and_ends_no_canary() {
        let subject = Subject::of_recorded(&blocklist_reply().to_string(), false);
        assert_eq!(subject, Some(Subject::Us(Demand::Reputation)));
    }

    #[test]
    fn a_canary_is_known_by_its_header_alone() {
        let drill = MessageId::new(Timestamp(7), 7);
        let message = |header: &str, body: &str| {
            canary(format!("Received: by us\r\n{header}\r\n\r\n{body}\r\n").as_bytes())
        };
        let field = format!("{FIELD}{drill} 12");
        assert_eq!(message(&field, "chirp"), Some((drill, 12)));
        assert_eq!(message("Subject: canary", &field), None);
        assert_eq!(message(&format!("{FIELD}{drill}"), ""), None);
    }
}
