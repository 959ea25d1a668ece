//! Reads `resolv.conf`, with the rules of resolv.conf(5) that the resolver library lacks.

use std::io;
use std::path::Path;

use hickory_resolver::config::{ConnectionConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::system_conf::parse_resolv_conf;

pub(super) struct ResolvConf {
    pub(super) config: ResolverConfig,
    pub(super) options: ResolverOpts,
    /// Otherwise `config` has the name server on this machine.
    pub(super) names_a_server: bool,
}

impl ResolvConf {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::parse(""),
            bytes => Self::parse(&String::from_utf8_lossy(&bytes?)),
        }
    }

    fn parse(text: &str) -> io::Result<Self> {
        // The library fails without a valid server. So this machine is added, and removed again if there is another.
        let parsed = parse_resolv_conf(format!("{text}\nnameserver 127.0.0.1\n"));
        let (mut config, options) = parsed.map_err(io::Error::other)?;
        let names_a_server = config.name_servers.len() > 1;
        if names_a_server {
            config.name_servers.pop();
        }
        if text.lines().any(demands_tcp) {
            for server in &mut config.name_servers {
                server.connections = vec![ConnectionConfig::tcp()];
            }
        }
        Ok(Self {
            config,
            options,
            names_a_server,
        })
    }
}

fn demands_tcp(line: &str) -> bool {
    let mut words = line
        .split_whitespace()
        .take_while(|word| !word.starts_with(['#', ';']));
    words.next() == Some("options") && words.any(|word| word == "use-vc")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(read: io::Result<ResolvConf>) -> String {
        let mut words = Vec::new();
        for server in read.unwrap().config.name_servers {
            words.push(server.ip.to_string());
            words.extend(
                server
                    .connections
                    .iter()
                    .map(|it| format!("{:?}", it.protocol)),
            );
        }
        words.join(" ")
    }

    #[test]
    fn the_default_server_is_this_machine_and_use_vc_means_tcp() {
        for (text, expected) in [
            ("search a.example", "127.0.0.1 Udp Tcp"),
            ("nameserver nonsense", "127.0.0.1 Udp Tcp"),
            ("options use-vc", "127.0.0.1 Tcp"),
            ("nameserver ::1\n# options use-vc", "::1 Udp Tcp"),
            (
                "options edns0\tuse-vc\nnameserver ::1\nnameserver 192.0.2.1",
                "::1 Tcp 192.0.2.1 Tcp",
            ),
        ] {
            assert_eq!(servers(ResolvConf::parse(text)), expected, "{text}");
        }
        let missing = ResolvConf::read(Path::new("/nonexistent/resolv.conf"));
        assert_eq!(servers(missing), "127.0.0.1 Udp Tcp");
    }
}
