//! The start of every run: three nodes with a domain and no mail.

use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::{Command, Primary, Reply, query};
use holdfast_mail::{Domain, NodeId};
use holdfast_net::authority;
use holdfast_net::simulated::Switch;
use holdfast_system::simulated::enter;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::disk::copy;
use super::host::{listener, machine, member, options, scratch, step};
use super::senders::{DOMAIN, propose};
use super::{BEGIN, HOSTS};
use crate::{Identity, Replica, membership};

/// The data of the nodes, as after a crash.
pub(crate) struct Template {
    pub(super) dir: tempfile::TempDir,
    pub(super) identities: Vec<Identity>,
}

pub(super) fn template() -> Template {
    template_of(HOSTS)
}

pub(super) fn template_of(count: usize) -> Template {
    let dir = scratch();
    let switch = Switch::install(1);
    let fatal = Arc::default();
    let hosts: Vec<_> = (0..count)
        .map(|host| machine(host, BEGIN - 3_600_000, host as u64))
        .collect();
    let identities: Arc<Mutex<Vec<Identity>>> = Arc::default();
    let replicas: Arc<Mutex<Vec<Replica>>> = Arc::default();
    for (host, (runtime, machine)) in hosts.iter().enumerate() {
        let dir = dir.path().join(host.to_string());
        let options = options(host, &dir, crate::SNAPSHOT_EVERY, &fatal);
        let identities = identities.clone();
        let replicas = replicas.clone();
        enter(Some(machine.clone()));
        let made = runtime.spawn(async move {
            if host == 0 {
                let (identity, bootstrap) = crate::found(&member(0, NodeId(1))).unwrap();
                identities.lock().push(identity.clone());
                let stores = crate::create(&options, identity).await.unwrap();
                let replica = crate::start(options, stores, listener(), Some(bootstrap))
                    .await
                    .unwrap();
                for other in 1..count {
                    let identity = admit(&replica, other).await;
                    identities.lock().push(identity);
                }
                propose(&replica, set_domain(DOMAIN)).await.unwrap();
                replicas.lock().push(replica);
            } else {
                // The nodes join one after the other.
                while replicas.lock().len() < host {
                    sleep(Duration::from_millis(50)).await;
                }
                let identity = identities.lock()[host].clone();
                let stores = crate::create(&options, identity).await.unwrap();
                let replica = crate::start(options, stores, listener(), None)
                    .await
                    .unwrap();
                let members = replicas.lock()[0].members();
                let members = Vec::from_iter(members.iter().map(membership::codec::member_to_wire));
                membership::promote(&replica, &members).await.unwrap();
                replicas.lock().push(replica);
            }
        });
        enter(None);
        drop(made);
    }
    let mut left = 120_000;
    while replicas.lock().len() < count || left % 5_000 != 0 {
        assert!(
            left > 0,
            "the nodes did not find together: {:?}",
            fatal.lock()
        );
        left -= 1;
        switch.advance(1);
        hosts.iter().for_each(|host| step(host, 0, 1));
    }
    for replica in replicas.lock().drain(..) {
        replica.0.store.write_out();
    }
    let identities = identities.lock().clone();
    // A copy as after a crash, because running nodes have files open.
    let still = scratch();
    copy(dir.path(), still.path());
    for (runtime, _) in hosts {
        runtime.shutdown_background();
    }
    Switch::uninstall();
    Template {
        dir: still,
        identities,
    }
}

/// Does what `admission::admit` does, without a network call.
async fn admit(replica: &Replica, host: usize) -> Identity {
    let secret = [u8::try_from(host).unwrap(); 32];
    let token_id = [secret[0]; 16];
    let secret_hash = *blake3::hash(&secret).as_bytes();
    let invite = Command::Invite {
        token_id,
        secret_hash,
        expires_at: crate::now().plus(Duration::from_secs(3600)),
    };
    propose(replica, invite).await.unwrap();
    let redeem = Command::Redeem {
        token_id,
        secret_hash,
        member: member(host, NodeId(0)),
    };
    let Ok(Reply::Member(node_id)) = propose(replica, redeem).await else {
        panic!("not admitted");
    };
    let known = query::cluster(&replica.view()).unwrap().unwrap();
    let (key, request) = authority::request().unwrap();
    let (ca, ca_key) = (&known.ca_certificate, &known.ca_key);
    let certificate = authority::sign(ca, ca_key, &request, node_id, known.id).unwrap();
    Identity {
        cluster_id: known.id,
        node_id,
        incarnation: holdfast_system::random(),
        certificate,
        key,
        ca_certificate: known.ca_certificate,
        ca_key: None,
    }
}

pub(crate) fn set_domain(name: &str) -> Command {
    Command::SetDomain {
        domain: Domain::parse(name).unwrap(),
        primary: Primary {
            host: "127.0.0.1".into(),
            port: 1,
        },
        must_be_new: false,
        must_exist: false,
    }
}
