//! The certificate that this node presents to other nodes, and the authorities that it trusts.
//!
//! The identity says which node this is, and never changes; the certificate does. The newest credentials are in one
//! file, so that certificate, key and authorities always change together.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdfast_cluster_proto as wire;
use holdfast_net::authority;
use holdfast_net::tls::{ClusterClient, ClusterServer, Credentials, TlsError};
use prost::Message;

use crate::membership::identity::{Identity, write_synced};
use crate::rpc::peers::Peers;

/// This node's credentials, and all TLS settings that use them.
pub(crate) struct NodeCredentials {
    data_dir: PathBuf,
    now: ArcSwap<Credentials>,
    nodes: ClusterServer,
    people: ClusterServer,
    client: ClusterClient,
}

impl NodeCredentials {
    pub(crate) fn open(data_dir: &Path, identity: &Identity) -> Result<Self, TlsError> {
        let credentials = read(data_dir, identity);
        credentials.check()?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            nodes: ClusterServer::for_nodes(&credentials)?,
            people: ClusterServer::for_people(&credentials)?,
            client: ClusterClient::new(&credentials)?,
            now: ArcSwap::from_pointee(credentials),
        })
    }

    pub(crate) fn now(&self) -> Arc<Credentials> {
        self.now.load_full()
    }

    /// Whether less than a sixth of the certificate's life is left. It should have been renewed long ago.
    pub(crate) fn is_late(&self) -> bool {
        let now = i64::try_from(holdfast_system::now().0 / 1000).unwrap_or(i64::MAX);
        let life = authority::life_of_node(&self.now.load().certificate);
        life.is_ok_and(|(begins, ends)| ends - now < (ends - begins) / 6)
    }

    /// The TLS settings of the listener for other nodes.
    pub(crate) fn nodes(&self) -> ClusterServer {
        self.nodes.clone()
    }

    /// The TLS settings of the listener for remote operators.
    pub(crate) fn people(&self) -> ClusterServer {
        self.people.clone()
    }

    pub(crate) fn client(&self) -> ClusterClient {
        self.client.clone()
    }

    /// Stores `credentials`, and uses them for new connections.
    pub(crate) async fn change(&self, credentials: Credentials, peers: &Peers) -> io::Result<()> {
        // Checked first, because a node must not store credentials that it cannot use after a restart.
        ClusterServer::for_nodes(&credentials).map_err(io::Error::other)?;
        let data_dir = self.data_dir.clone();
        let written = credentials.clone();
        holdfast_system::blocking(move || write(&data_dir, &written)).await??;
        for server in [&self.nodes, &self.people] {
            server.show(&credentials).map_err(io::Error::other)?;
        }
        self.client.show(&credentials).map_err(io::Error::other)?;
        self.now.store(Arc::new(credentials));
        peers.reconnect();
        Ok(())
    }
}

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("identity").join("credentials")
}

/// The credentials of the last renewal, or those that the node got when it joined.
pub fn read(data_dir: &Path, identity: &Identity) -> Credentials {
    let path = file(data_dir);
    let renewed = match fs::read(&path) {
        Ok(bytes) => usable(&bytes, identity),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return joined_with(identity),
        Err(error) => Err(error.to_string()),
    };
    match renewed {
        Ok(renewed) => renewed,
        Err(why) => {
            tracing::error!(
                "{} cannot be used ({why}); this node uses the certificate that it got when it joined",
                path.display()
            );
            joined_with(identity)
        }
    }
}

fn usable(bytes: &[u8], identity: &Identity) -> Result<Credentials, String> {
    let renewed = wire::Credentials::decode(bytes).map_err(|error| error.to_string())?;
    let us = (identity.node_id, identity.cluster_id);
    if authority::named_node(&renewed.certificate) != Some(us) {
        return Err("it is another node's".to_owned());
    }
    let credentials = Credentials {
        certificate: renewed.certificate.into(),
        key: renewed.key.into(),
        above: renewed.above.into_iter().map(Into::into).collect(),
        authorities: renewed.authorities.into_iter().map(Into::into).collect(),
    };
    credentials.check().map_err(|error| error.to_string())?;
    Ok(credentials)
}

fn joined_with(identity: &Identity) -> Credentials {
    Credentials {
        certificate: identity.certificate.clone(),
        key: identity.key.clone(),
        above: vec![identity.ca_certificate.clone()],
        authorities: vec![identity.ca_certificate.clone()],
    }
}

/// Writes the credentials durably, and either completely or not at all.
fn write(data_dir: &Path, credentials: &Credentials) -> io::Result<()> {
    let bytes = |list: &[Vec<u8>]| list.iter().map(|der| der.clone().into()).collect();
    let credentials = wire::Credentials {
        certificate: credentials.certificate.clone().into(),
        key: credentials.key.clone().into(),
        above: bytes(&credentials.above),
        authorities: bytes(&credentials.authorities),
    };
    let path = file(data_dir);
    let new = path.with_extension("new");
    write_synced(&new, &credentials.encode_to_vec())?;
    fs::rename(&new, &path)?;
    match path.parent() {
        Some(dir) => fs::File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;
    use holdfast_net::authority::Authority;

    use super::*;

    fn identity(ca: &Authority, node: NodeId) -> Identity {
        let cluster_id = [1; 16];
        let (key, request) = authority::request().unwrap();
        Identity {
            cluster_id,
            node_id: node,
            incarnation: [2; 16],
            certificate: ca.sign_node(&request, node, cluster_id).unwrap(),
            key,
            ca_certificate: ca.certificate.clone(),
            ca_key: None,
        }
    }

    #[test]
    fn the_last_renewal_counts_and_before_it_what_the_node_joined_with() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::create([1; 16]).unwrap();
        let identity = identity(&ca, NodeId(3));
        identity.write(dir.path()).unwrap();
        assert!(read(dir.path(), &identity) == joined_with(&identity));

        let (key, request) = authority::request().unwrap();
        let renewed = Credentials {
            certificate: ca.sign_node(&request, NodeId(3), [1; 16]).unwrap(),
            key,
            ..joined_with(&identity)
        };
        write(dir.path(), &renewed).unwrap();
        assert!(read(dir.path(), &identity) == renewed);
        assert!(NodeCredentials::open(dir.path(), &identity).is_ok());
    }

    /// After a copy or damage of the directory, the node must not act as another node.
    #[test]
    fn credentials_of_another_node_are_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::create([1; 16]).unwrap();
        let (ours, other) = (identity(&ca, NodeId(3)), identity(&ca, NodeId(4)));
        ours.write(dir.path()).unwrap();
        write(dir.path(), &joined_with(&other)).unwrap();
        assert!(read(dir.path(), &ours) == joined_with(&ours));
        fs::write(file(dir.path()), b"\xff").unwrap();
        assert!(read(dir.path(), &ours) == joined_with(&ours));
    }

    #[test]
    fn a_bit_that_changed_in_a_certificate_or_a_key_is_noticed_at_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::create([1; 16]).unwrap();
        let whole = identity(&ca, NodeId(3));
        for place in 0..whole.certificate.len() {
            let mut rotten = whole.clone();
            rotten.certificate[place] ^= 1;
            assert!(
                NodeCredentials::open(dir.path(), &rotten).is_err(),
                "byte {place}"
            );
        }
        let mut rotten = whole.clone();
        let last = rotten.key.len() - 1;
        rotten.key[last] ^= 1;
        assert!(NodeCredentials::open(dir.path(), &rotten).is_err());
        assert!(NodeCredentials::open(dir.path(), &whole).is_ok());
        // Renewed credentials that are damaged count as missing.
        whole.write(dir.path()).unwrap();
        let mut renewed = joined_with(&whole);
        renewed.certificate[200] ^= 1;
        write(dir.path(), &renewed).unwrap();
        assert!(read(dir.path(), &whole) == joined_with(&whole));
    }

    #[test]
    fn a_new_identity_in_a_directory_leaves_no_credentials_of_the_one_before() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::create([1; 16]).unwrap();
        let identity = identity(&ca, NodeId(3));
        identity.write(dir.path()).unwrap();
        write(dir.path(), &joined_with(&identity)).unwrap();
        identity.write(dir.path()).unwrap();
        assert!(!file(dir.path()).exists());
    }
}
