//! Invitations: a member makes a token that works once, and a new node redeems it.

use std::collections::VecDeque;
use std::error::Error as _;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, Member, query};
use holdfast_mail::{Advised, NodeId, Timestamp, own_sentences};
use holdfast_net::node_finder::NodeFinder;
use holdfast_net::{authority, grpc};
use holdfast_system::random;
use prost::Message;
use tokio::time::Instant;

use super::identity::Identity;
use super::{MembershipError, STEP_TIME_MAX, level, propose};
use crate::WanProfile;
use crate::handle::Replica;

pub(super) const TOKEN_PREFIX: &str = "holdfast1.";

/// How long a node repeats its request to join while too many others ask.
const BUSY_RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(1);

impl Replica {
    /// The logged time, which is the base for the expiry of any token or link that the ledger checks. This commits an
    /// entry, because [`Self::time`] can be hours off in a quiet cluster, after a start or after the clocks were set
    /// back.
    pub async fn time_for_tokens(&self) -> Result<Timestamp, MembershipError> {
        propose(self, Command::Note).await?;
        // A node that is behind, as with a full disk, must still invite its successor. It then uses its own estimate of
        // the time.
        self.read_barrier().await;
        Ok(self.time())
    }
}

/// Makes a new single-use token. The cluster stores only its hash.
pub async fn invite(
    replica: &Replica,
    ttl: Duration,
    given_by: impl FnOnce(Command) -> Command,
) -> Result<(String, Timestamp), MembershipError> {
    let (token_id, secret): ([u8; 16], [u8; 32]) = (random(), random());
    let expires_at = replica.time_for_tokens().await?.plus(ttl);
    let command = Command::Invite {
        token_id,
        secret_hash: hash(&secret),
        expires_at,
    };
    propose(replica, given_by(command)).await?;
    let pin = |ca: &[u8]| {
        authority::fingerprint(ca).map_err(|e| MembershipError::Certificate(e.to_string()))
    };
    let view = replica.view();
    let unread = |e: holdfast_ledger::KvError| MembershipError::refused(e.0);
    let known = query::cluster(&view).map_err(unread)?;
    let known = known.ok_or_else(|| MembershipError::refused("this node is still catching up"))?;
    // A token that is made during a rotation of the authority is valid before and after it.
    let next = query::rotation(&view).map_err(unread)?;
    let next = next.map(|rotation| rotation.authority.to_vec());
    let token = wire::Token {
        cluster_id: replica.cluster_id().to_vec().into(),
        ca_fingerprint: pin(&known.ca_certificate)?.to_vec().into(),
        next_ca_fingerprint: next.unwrap_or_default().into(),
        token_id: token_id.to_vec().into(),
        secret: secret.to_vec().into(),
        addresses: replica
            .members()
            .into_iter()
            .map(|m| m.cluster_address)
            .collect(),
    };
    Ok((
        format!(
            "{TOKEN_PREFIX}{}",
            URL_SAFE_NO_PAD.encode(token.encode_to_vec())
        ),
        expires_at,
    ))
}

pub(super) fn hash(secret: &[u8]) -> [u8; 32] {
    *blake3::hash(secret).as_bytes()
}

/// Redeems a token. Talks only to nodes whose CA matches the token. `member.id` is ignored, because the cluster
/// allocates the id. Returns this node's identity and the addresses of the other members.
pub fn redeem<'a>(
    token: &'a str,
    member: &'a Member,
    profile: WanProfile,
    finder: &'a NodeFinder,
) -> BoxFuture<'a, Result<(Identity, Vec<wire::Member>), MembershipError>> {
    Box::pin(async move {
        let token = read_token(token)?;
        let fingerprint: [u8; 32] = token.ca_fingerprint[..]
            .try_into()
            .map_err(|_| MembershipError::TornToken)?;
        let cluster_id: [u8; 16] = token.cluster_id[..]
            .try_into()
            .map_err(|_| MembershipError::TornToken)?;
        let (key, certificate_request) =
            authority::request().map_err(|e| MembershipError::Certificate(e.to_string()))?;
        let pins = std::iter::once(fingerprint).chain(token.next_ca_fingerprint[..].try_into());
        let client = holdfast_net::tls::pinned_client(pins.collect())
            .map_err(|e| MembershipError::Certificate(e.to_string()))?;
        let request = wire::JoinRequest {
            token_id: token.token_id.clone(),
            secret: token.secret.clone(),
            name: member.name.clone(),
            region: member.region.clone(),
            cluster_address: member.cluster_address.clone(),
            smtp_name: member.smtp_name.clone(),
            smtp_address: member.smtp_address.clone(),
            certificate_request: certificate_request.into(),
            level: level::known(),
            wan_profile: profile.word().into(),
        };
        let mut failures = Vec::new();
        let advice = |status: &tonic::Status| own_sentences::advised(status.message());
        let mut in_doubt = false;
        let mut busy_reason = None;
        let ask_again_until = Instant::now() + BUSY_RETRY_TIME_MAX;
        let mut addresses: VecDeque<&String> = token.addresses.iter().collect();
        while let Some(address) = addresses.pop_front() {
            let channel = grpc::channel(address, "join.holdfast.internal", &client, finder);
            let mut members = wire::members_client::MembersClient::new(channel);
            let reply =
                tokio::time::timeout(STEP_TIME_MAX * 2, members.join(request.clone())).await;
            match reply {
                Ok(Ok(reply)) => {
                    let reply = reply.into_inner();
                    if reply.cluster_id[..] != cluster_id[..] {
                        return Err(MembershipError::refused(
                            "the node that answered belongs to another cluster than the token",
                        ));
                    }
                    let identity = Identity {
                        cluster_id,
                        node_id: NodeId(reply.node_id),
                        incarnation: random(),
                        certificate: reply.certificate.to_vec(),
                        key,
                        ca_certificate: reply.ca_certificate.to_vec(),
                        ca_key: None,
                    };
                    return Ok((identity, reply.members));
                }
                Ok(Err(status)) if was_not_sent(&status) => {
                    failures.push(status.message().to_owned())
                }
                Ok(Err(status)) if is_transport_error(&status) => {
                    in_doubt = true;
                    let why = status.message();
                    failures.push(format!("the connection to {address} broke off: {why}"));
                }
                Ok(Err(status)) => match status.code() {
                    tonic::Code::Unavailable => failures.push(status.message().to_owned()),
                    tonic::Code::ResourceExhausted => {
                        busy_reason = Some(status.message().to_owned());
                        if Instant::now() < ask_again_until {
                            addresses.push_back(address);
                            tokio::time::sleep(BUSY_RETRY_DELAY).await;
                        }
                    }
                    // The earlier request without an answer has probably used the token.
                    tonic::Code::PermissionDenied if in_doubt => break,
                    tonic::Code::DeadlineExceeded => {
                        return Err(MembershipError::InDoubt(advice(&status)));
                    }
                    tonic::Code::Unknown | tonic::Code::Internal | tonic::Code::Cancelled => {
                        in_doubt = true;
                        failures.push(format!("{address} did not finish it: {}", status.message()));
                    }
                    _ => {
                        return Err(MembershipError::Refused(advice(&status)));
                    }
                },
                Err(_) => {
                    in_doubt = true;
                    failures.push(format!("{address} did not answer in time"));
                }
            }
        }
        let why = failures.join("; ");
        if in_doubt {
            return Err(MembershipError::InDoubt(Advised::new(
                format!("{why}; the token may be used up"),
                format!(
                    "where `holdfast cluster status` shows {name} as joining, remove it with `holdfast cluster leave \
                     {name}`; then join with a new token",
                    name = member.name
                ),
            )));
        }
        if let Some(why) = busy_reason {
            return Err(MembershipError::refused(why));
        }
        Err(MembershipError::Unreachable {
            addresses: token.addresses.join(", "),
            why,
        })
    })
}

/// The id of the cluster that has made a token.
pub fn cluster_of(token: &str) -> Result<Vec<u8>, MembershipError> {
    Ok(read_token(token)?.cluster_id.to_vec())
}

/// Extracts the token from pasted text. E-mail breaks long lines, quotes them, and puts them into brackets.
fn read_token(text: &str) -> Result<wire::Token, MembershipError> {
    let is_of_a_token = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let text: String = text.chars().filter(is_of_a_token).collect();
    let (_, text) = text
        .split_once(TOKEN_PREFIX)
        .ok_or(MembershipError::NotAToken)?;
    // A full stop after the token ends a sentence.
    let text = text.trim_end_matches('.');
    let bytes = URL_SAFE_NO_PAD.decode(text).ok();
    let token = bytes.and_then(|bytes| wire::Token::decode(&bytes[..]).ok());
    let token = token.filter(|token| !token.addresses.is_empty());
    token.ok_or(MembershipError::TornToken)
}

/// Whether the status comes from the connection, not from the other node.
fn is_transport_error(status: &tonic::Status) -> bool {
    status.source().is_some()
}

/// Whether there was no connection to send the request over.
fn was_not_sent(status: &tonic::Status) -> bool {
    let mut cause = status.source();
    while let Some(it) = cause {
        if it.is::<tonic::ConnectError>() {
            return true;
        }
        cause = it.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::tests::Alone;

    /// Accepts one connection to `node`, and cuts it as soon as `is_time` is true. Nothing that the node sends
    /// after the TLS handshake gets through.
    async fn cut_line(node: &str, mut is_time: impl FnMut() -> bool + Send + 'static) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut node = tokio::net::TcpStream::connect(node).await.unwrap();
        tokio::spawn(async move {
            let (mut caller, _) = listener.accept().await.unwrap();
            let (mut to_node, mut from_node) = ([0; 4096], [0; 4096]);
            // In TLS 1.3, the handshake ends with the caller's second flight.
            let (mut has_answered, mut is_secured) = (false, false);
            while !is_time() {
                tokio::select! {
                    read = caller.read(&mut to_node) => {
                        let read = read.unwrap();
                        is_secured = has_answered;
                        node.write_all(&to_node[..read]).await.unwrap();
                    }
                    read = node.read(&mut from_node) => {
                        let read = read.unwrap();
                        has_answered = true;
                        if !is_secured {
                            caller.write_all(&from_node[..read]).await.unwrap();
                        }
                    }
                    () = tokio::time::sleep(Duration::from_millis(20)) => {}
                }
            }
        });
        address
    }

    /// The token with another address.
    fn at(token: &str, address: String) -> String {
        let bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(TOKEN_PREFIX).unwrap());
        let mut token = wire::Token::decode(&bytes.unwrap()[..]).unwrap();
        token.addresses = vec![address];
        format!(
            "{TOKEN_PREFIX}{}",
            URL_SAFE_NO_PAD.encode(token.encode_to_vec())
        )
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_token_is_read_as_an_email_has_it() {
        let alone = Alone::start().await;
        let (token, _) = invite(&alone.replica, STEP_TIME_MAX, |it| it)
            .await
            .unwrap();
        let known = read_token(&token).unwrap();
        let (begin, end) = token.split_at(70);
        for text in [
            format!("  {token}\n"),
            format!("<{token}>"),
            format!("\"{token}\"."),
            format!("{begin}\r\n{end}"),
            format!("> {begin}\n> {end}\n"),
            // As quoted-printable breaks a line.
            format!("Type this: {begin}=\r\n{end}"),
        ] {
            assert_eq!(read_token(&text).ok(), Some(known.clone()), "{text}");
        }
        let reported = |text: &str| read_token(text).unwrap_err().to_string();
        assert!(reported("nonsense").starts_with("not a join token"));
        assert!(reported(begin).starts_with("a part of the token is missing"));
        alone.close().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_join_whose_connection_breaks_says_whether_the_token_may_be_used_up() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        let its_own = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let member = Member {
            name: "new".into(),
            cluster_address: its_own.local_addr().unwrap().to_string(),
            smtp_name: "mx2.example".into(),
            ..replica.me().clone()
        };
        let (token, _) = invite(replica, STEP_TIME_MAX, |it| it).await.unwrap();

        let finder = NodeFinder::default();
        let join =
            async |address| redeem(&at(&token, address), &member, WanProfile::Lan, &finder).await;

        // No process listens there.
        let reported = join("127.0.0.1:1".into()).await;
        assert!(matches!(reported, Err(MembershipError::Unreachable { .. })));

        // A firewall drops the packets, as Linux does while a listen backlog is full.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _waiting = tokio::net::TcpStream::connect(silent).await.unwrap();
        let reported = join(silent.to_string()).await;
        let Err(MembershipError::Unreachable { why, .. }) = reported else {
            panic!("{:?}", reported.err());
        };
        assert!(why.contains(&format!("{silent} (no answer)")), "{why}");
        assert!(why.contains("firewall"), "{why}");

        // The node is admitted, but the answer is lost.
        let seen = replica.clone();
        let line = cut_line(&replica.me().cluster_address, move || {
            seen.members().len() == 2
        });
        let reported = join(line.await).await;
        let Err(MembershipError::InDoubt(reported)) = reported else {
            panic!("{:?}", reported.err());
        };
        assert_eq!(replica.members().len(), 2);
        let reported = reported.text();
        assert!(reported.contains("the token may be used up"), "{reported}");
        assert!(
            reported.contains("holdfast cluster leave new"),
            "{reported}"
        );
        alone.close().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_token_counts_from_logged_time_after_a_fast_clock_was_corrected() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        let hour = Duration::from_secs(3600);
        let ahead = crate::now().plus(9 * hour);
        replica.0.peers.clock.logged(ahead);
        let (_, expires_at) = invite(replica, hour, |command| command).await.unwrap();
        let logged = query::now(&replica.view()).unwrap();
        assert!(logged >= ahead);
        assert!(expires_at.since(logged).abs_diff(hour) < hour / 10);
    }
}
