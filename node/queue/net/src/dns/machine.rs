//! The system's resolver configuration: `/etc/resolv.conf` and `/etc/hosts`. They are read again when they change.
//!
//! A DHCP client, a VPN or an operator may change them while a node runs. A node that asks name servers which no
//! longer exist gets no answers and delivers no mail.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_resolver::caching_client::CachingClient;
use hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::RetryDnsHandle;
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::{Hosts, NameServerPool, PoolContext, TlsConfig};
use parking_lot::Mutex;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::Instant;

use super::Memory;
use super::resolv_conf::ResolvConf;
use super::servers::Servers;

/// The files are checked at most this often.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A program that writes `resolv.conf` may leave it without name servers for a while. So long, the old ones stay.
const REWRITE_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(crate) resolv_conf: PathBuf,
    /// `None`: names are looked up only in the DNS.
    pub hosts: Option<PathBuf>,
}

/// The current name servers and hosts of the files.
pub(crate) struct Machine {
    files: Files,
    memory: Memory,
    read: Mutex<Read>,
}

/// The result of the last read.
struct Read {
    checked_at: Instant,
    stamp: Stamp,
    /// Why the current files could not be used, and since when.
    fault: Option<(String, Instant)>,
    sources: Arc<Sources>,
}

pub(crate) struct Sources {
    cached: CachingClient<RetryDnsHandle<Servers>>,
    request: DnsRequestOptions,
    /// The same name servers without the cache, which would drop the flags of an answer.
    pub(super) servers: Servers,
    hosts: Hosts,
}

/// Changes when a file is written, replaced, made or removed.
type Stamp = Vec<Option<[i64; 4]>>;

impl Machine {
    /// # Errors
    /// `resolv.conf` cannot be read.
    pub(crate) fn read(files: Files, memory: Memory) -> io::Result<Self> {
        let stamp = files.stamp();
        let sources = Arc::new(files.read(memory, false)?);
        Ok(Self {
            files,
            memory,
            read: Mutex::new(Read {
                checked_at: Instant::now(),
                stamp,
                fault: None,
                sources,
            }),
        })
    }

    /// The current sources. If the files cannot be used, the old ones stay.
    pub(crate) fn sources(&self) -> Arc<Sources> {
        let mut read = self.read.lock();
        if read.checked_at.elapsed() >= CHECK_EVERY {
            read.checked_at = Instant::now();
            let stamp = self.files.stamp();
            if stamp != read.stamp {
                self.read_again(&mut read, stamp);
            }
        }
        read.sources.clone()
    }

    fn read_again(&self, read: &mut Read, stamp: Stamp) {
        let file = self.files.resolv_conf.display();
        let since = read
            .fault
            .as_ref()
            .map_or_else(Instant::now, |(_, since)| *since);
        match self
            .files
            .read(self.memory, since.elapsed() < REWRITE_TIME_MAX)
        {
            Ok(sources) => {
                tracing::info!("{file} or the hosts file has changed and was read again");
                read.sources = Arc::new(sources);
                read.stamp = stamp;
                read.fault = None;
            }
            Err(error) => {
                let fault = error.to_string();
                if read.fault.as_ref().is_none_or(|(known, _)| *known != fault) {
                    tracing::warn!(
                        "{file} has changed but cannot be used: {fault}. This node continues with the old name servers"
                    );
                }
                read.fault = Some((fault, since));
            }
        }
    }
}

impl Files {
    fn stamp(&self) -> Stamp {
        let of = |path: &PathBuf| {
            let file = std::fs::metadata(path).ok()?;
            Some([
                file.mtime(),
                file.mtime_nsec(),
                file.size().cast_signed(),
                file.ino().cast_signed(),
            ])
        };
        std::iter::once(&self.resolv_conf)
            .chain(&self.hosts)
            .map(of)
            .collect()
    }

    fn read(&self, memory: Memory, needs_a_server: bool) -> io::Result<Sources> {
        let file = ResolvConf::read(&self.resolv_conf)?;
        if needs_a_server && !file.names_a_server {
            return Err(io::Error::other("it names no server yet"));
        }
        let hosts = self.hosts.as_deref().map(hosts).unwrap_or_default();
        Sources::new(file.config, file.options, memory, hosts)
    }
}

/// Reads the hosts file. If it cannot be read, only the DNS is asked.
fn hosts(path: &Path) -> Hosts {
    let mut hosts = Hosts::default();
    let read = std::fs::File::open(path).and_then(|file| hosts.read_hosts_conf(file));
    if let Err(error) = read {
        tracing::debug!("cannot read hosts from {}: {error}", path.display());
    }
    hosts
}

impl Sources {
    pub(crate) fn new(
        config: ResolverConfig,
        mut options: ResolverOpts,
        memory: Memory,
        hosts: Hosts,
    ) -> io::Result<Self> {
        // `in_hosts_file` reads the hosts file, for both families at once.
        options.use_hosts_file = ResolveHosts::Never;
        let cache_size = match memory {
            Memory::Kept => options.cache_size,
            Memory::None => 0,
        };
        // No name server is asked over TLS.
        let unused_tls = ClientConfig::builder_with_provider(crate::tls::provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let tls = TlsConfig { config: unused_tls };
        let context = Arc::new(PoolContext::new(options.clone(), tls));
        let runtime = TokioRuntimeProvider::default();
        let pool = |server| NameServerPool::from_config([server], context.clone(), runtime.clone());
        let servers = Servers::new(config.name_servers.into_iter().map(pool));
        let repeated = RetryDnsHandle::new(servers.clone(), options.attempts);
        let mut request = DnsRequestOptions::default();
        request.use_edns = options.edns0;
        let cached = CachingClient::new(cache_size, repeated, options.preserve_intermediates);
        Ok(Self {
            cached,
            request,
            servers,
            hosts,
        })
    }

    /// Asks the cache, and then the name servers.
    pub(super) fn lookup(
        &self,
        name: Name,
        kind: RecordType,
    ) -> BoxFuture<'_, Result<Lookup, NetError>> {
        Box::pin(async move {
            let query = Query::query(name, kind);
            self.cached.lookup(query, self.request).await
        })
    }

    /// The addresses of the host in the hosts file, if it is there. Then the DNS is not asked, not even for the
    /// other address family.
    pub(crate) fn in_hosts_file(&self, host: &Name) -> Option<Vec<IpAddr>> {
        let of = |kind| {
            let query = Query::query(host.clone(), kind);
            self.hosts.lookup_static_host(&query)
        };
        let found = [RecordType::AAAA, RecordType::A].map(of);
        let is_named = found.iter().any(Option::is_some);
        let records = found.iter().flatten().flat_map(|found| found.answers());
        is_named.then(|| records.filter_map(|record| record.data.ip_addr()).collect())
    }
}
