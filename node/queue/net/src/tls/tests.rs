use std::time::Duration;

use holdfast_mail::NodeId;
use rustls::{HandshakeKind, NamedGroup, SupportedProtocolVersion};
use tokio::net::TcpStream;

use super::*;
use crate::authority::Authority;

const CLUSTER: [u8; 16] = [7; 16];

fn signed(by: &Authority, node: u64, above: &[&[u8]], trusts: &[&Authority]) -> Credentials {
    let (key, request) = authority::request().unwrap();
    let list = |list: &[&[u8]]| list.iter().map(|der| der.to_vec()).collect();
    let trusts: Vec<&[u8]> = trusts.iter().map(|ca| &ca.certificate[..]).collect();
    Credentials {
        certificate: by.sign_node(&request, NodeId(node), CLUSTER).unwrap(),
        key,
        above: list(above),
        authorities: list(&trusts),
    }
}

/// Whether the server and the client accept each other.
async fn shake(server: &ClusterServer, client: &ClusterClient, name: &str) -> (bool, bool) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let accepts = async {
        let (stream, _) = listener.accept().await.unwrap();
        server.accept(stream).await.is_ok()
    };
    let connects = async {
        let stream = TcpStream::connect(address).await.unwrap();
        let connector = TlsConnector::from(client.config());
        let stream = connector.connect(name, stream).await;
        stream.is_ok()
    };
    let (accepted, connected) = tokio::join!(accepts, connects);
    (accepted, connected)
}

#[tokio::test]
async fn while_an_authority_is_replaced_a_node_that_trusts_only_the_old_one_still_speaks_to_all() {
    let old = Authority::create(CLUSTER).unwrap();
    let (new, cross) = Authority::create_after(&old, CLUSTER).unwrap();
    let (old_ca, new_ca) = (&old.certificate[..], &new.certificate[..]);
    let name = authority::node_name(NodeId(1), CLUSTER);

    let moved = signed(&new, 1, &[&cross, old_ca], &[&old, &new]);
    let server = ClusterServer::for_nodes(&moved).unwrap();
    let behind = signed(&old, 2, &[old_ca], &[&old]);
    let behind = ClusterClient::new(&behind).unwrap();
    assert_eq!(shake(&server, &behind, &name).await, (true, true));
    // Join tokens from before the rotation, during it, and after it.
    let [fingerprint, next] = [old_ca, new_ca].map(|ca| authority::fingerprint(ca).unwrap());
    for pins in [vec![fingerprint], vec![fingerprint, next], vec![next]] {
        let joiner = pinned_client(pins).unwrap();
        assert_eq!(shake(&server, &joiner, "join.example").await, (true, true));
    }

    // Nodes no longer trust the old authority after it is retired.
    let alone = signed(&new, 1, &[new_ca], &[&new]);
    server.show(&alone).unwrap();
    let joiner = pinned_client(vec![fingerprint]).unwrap();
    assert!(!shake(&server, &joiner, "join.example").await.1);
    let stale = signed(&old, 2, &[old_ca], &[&old, &new]);
    let stale = ClusterClient::new(&stale).unwrap();
    assert!(!shake(&server, &stale, &name).await.0);
}

#[tokio::test]
async fn connections_end_when_an_authority_is_trusted_no_more_and_not_when_one_is_added() {
    let old = Authority::create(CLUSTER).unwrap();
    let (new, _) = Authority::create_after(&old, CLUSTER).unwrap();
    let ca = &old.certificate[..];
    let server = ClusterServer::for_nodes(&signed(&old, 1, &[ca], &[&old])).unwrap();
    let outdated = server.shown.load().outdated.clone();
    server.show(&signed(&new, 1, &[ca], &[&old, &new])).unwrap();
    assert!(!outdated.load(Ordering::Relaxed));
    server.show(&signed(&new, 1, &[ca], &[&new])).unwrap();
    assert!(outdated.load(Ordering::Relaxed));
    assert!(!server.shown.load().outdated.load(Ordering::Relaxed));
}

#[tokio::test]
async fn people_must_show_a_certificate_and_speak_only_to_the_cluster_that_gave_it() {
    let ca = Authority::create(CLUSTER).unwrap();
    let node = signed(&ca, 1, &[&ca.certificate], &[&ca]);
    let server = ClusterServer::for_people(&node).unwrap();
    let pin = authority::fingerprint(&ca.certificate).unwrap();
    let (key, request) = authority::request().unwrap();
    let life = Duration::from_secs(60);
    let ann = ca.sign_person(&request, "ann", CLUSTER, life).unwrap();
    let ann = person_client(pin, &ann, &key).unwrap();
    assert_eq!(shake(&server, &ann, "people.example").await, (true, true));
    let nobody = pinned_client(vec![pin]).unwrap();
    assert!(!shake(&server, &nobody, "people.example").await.0);

    let other = Authority::create([8; 16]).unwrap();
    let node = signed(&other, 1, &[&other.certificate], &[&other]);
    let stranger = ClusterServer::for_people(&node).unwrap();
    assert_eq!(
        shake(&stranger, &ann, "people.example").await,
        (false, false)
    );
}

/// An operator's certificate is not accepted from a server, for any name.
#[tokio::test]
async fn a_person_cannot_pass_for_a_node() {
    let ca = Authority::create(CLUSTER).unwrap();
    let (key, request) = authority::request().unwrap();
    let life = Duration::from_secs(60);
    let person = Credentials {
        certificate: ca.sign_person(&request, "node-1", CLUSTER, life).unwrap(),
        key,
        above: vec![ca.certificate.clone()],
        authorities: vec![ca.certificate.clone()],
    };
    let server = ClusterServer::for_nodes(&person).unwrap();
    let node = signed(&ca, 2, &[&ca.certificate], &[&ca]);
    let client = ClusterClient::new(&node).unwrap();
    let name = authority::node_name(NodeId(1), CLUSTER);
    assert!(!shake(&server, &client, &name).await.1);
    let pin = authority::fingerprint(&ca.certificate).unwrap();
    let joiner = pinned_client(vec![pin]).unwrap();
    assert!(!shake(&server, &joiner, "join.example").await.1);
}

#[tokio::test]
async fn a_primary_that_asks_for_a_certificate_gets_ours() {
    let ca = Authority::create(CLUSTER).unwrap();
    let node = signed(&ca, 1, &[&ca.certificate], &[&ca]);
    let server = ClusterServer::for_people(&node).unwrap();
    let (key, request) = authority::request().unwrap();
    let life = Duration::from_secs(60);
    let certificate = ca.sign_person(&request, "mx1", CLUSTER, life).unwrap();
    let own = Identity {
        chain: vec![CertificateDer::from(certificate)],
        key: PrivatePkcs8KeyDer::from(key).into(),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    for (identity, is_known) in [(Some(&own), true), (None, false)] {
        let accepts = async {
            let (stream, _) = listener.accept().await.unwrap();
            server.accept(stream).await.is_ok()
        };
        let connects = async {
            let stream = TcpStream::connect(address).await.unwrap();
            client_as(
                identity,
                TcpConnection::Socket(stream),
                "mail.example",
                Trust::Anyone,
            )
            .await
        };
        let (accepted, _connection) = tokio::join!(accepts, connects);
        assert_eq!(accepted, is_known);
    }
}

/// RFC 8446 section 9.1.
#[tokio::test]
async fn a_sender_with_only_the_mandatory_algorithms_can_use_a_self_signed_certificate() {
    let mut provider = aws_lc_rs::default_provider();
    provider.kx_groups = vec![aws_lc_rs::kx_group::SECP256R1];
    provider.cipher_suites = vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256];
    let schemes = provider.signature_verification_algorithms.mapping;
    let mandatory = rustls::SignatureScheme::ECDSA_NISTP256_SHA256;
    let at = schemes.iter().position(|it| it.0 == mandatory).unwrap();
    provider.signature_verification_algorithms.mapping = &schemes[at..=at];
    greet(provider, &rustls::version::TLS13).await;
}

/// The client sends a key share for the first of its groups.
#[tokio::test]
async fn a_sender_needs_one_hello_whichever_group_it_prefers() {
    use aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    use rustls::version::{TLS12, TLS13};

    for (groups, version) in [
        (vec![X25519, SECP256R1, SECP384R1], &TLS13),
        (vec![SECP256R1, SECP384R1, X25519], &TLS13),
        (vec![SECP384R1, X25519], &TLS13),
        (vec![SECP384R1], &TLS13),
        (vec![X25519MLKEM768, X25519, SECP384R1], &TLS13),
        (vec![X25519MLKEM768, SECP384R1, X25519], &TLS13),
        (vec![X25519, SECP256R1, SECP384R1], &TLS12),
        (vec![SECP384R1, SECP256R1], &TLS12),
    ] {
        let expected = (HandshakeKind::Full, groups[0].name());
        let provider = CryptoProvider {
            kx_groups: groups,
            ..aws_lc_rs::default_provider()
        };
        assert_eq!(greet(provider, version).await, expected, "{version:?}");
    }
}

/// Connects to the SMTP listener's TLS. Returns the kind of the handshake, and the group of its key exchange.
async fn greet(
    provider: CryptoProvider,
    version: &'static SupportedProtocolVersion,
) -> (HandshakeKind, NamedGroup) {
    let provider = Arc::new(provider);
    let verifier = Verifier {
        accepted: Accepted::Server(Trust::Anyone, "mx.example".into()),
        provider: provider.clone(),
        has_certificate: AtomicBool::new(false),
    };
    let sender = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let sender = TlsConnector::from(Arc::new(sender));
    let node = smtp_server(Identity::self_signed("mx.example").unwrap()).unwrap();

    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let name = server_name("mx.example").unwrap();
    let (accepted, connected) = tokio::join!(node.0.accept(ours), sender.connect(name, theirs));
    let (_accepted, connected) = (accepted.unwrap(), connected.unwrap());
    let (_, session) = connected.get_ref();
    let group = session.negotiated_key_exchange_group().unwrap();
    (session.handshake_kind().unwrap(), group.name())
}
