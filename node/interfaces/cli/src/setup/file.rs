//! The file of a new node. All that it needs is derived from the node's MX name.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_config::Config;
use holdfast_mail::Domain;
use holdfast_mail::auth::dmarc::registered;
use holdfast_net::node_finder::NodeFinder;

use super::FAILED;
use super::service::{PORT_80_IS_TAKEN, Service};
use crate::client::{self, FILE_DEFAULT};
use crate::failure::{Exit, Failure};

#[derive(Args, Debug, Default)]
pub(super) struct Inputs {
    /// The node's name in customers' MX records, such as mx1.holdfast.example
    #[arg(value_name = "MX-NAME", value_parser = mx_name)]
    mx_name: String,
    /// Its failure domain, such as a data centre [default: not known]
    #[arg(long)]
    region: Option<String>,
    /// What operators call the node [default: its MX name without the domain]
    #[arg(long)]
    name: Option<String>,
    /// Where the other nodes connect to it [default: its MX name, port 7400]
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Who gets mail to `<postmaster>`, in a domain that the cluster will protect; the other nodes use it too
    #[arg(long, value_name = "ADDRESS")]
    postmaster: Option<String>,
}

fn mx_name(text: &str) -> Result<String, String> {
    let text = text.trim_end_matches('.');
    let is_host = |it: &Domain| {
        !it.is_literal() && text.contains('.') && text.parse::<std::net::IpAddr>().is_err()
    };
    match Domain::parse(text).ok().filter(is_host) {
        Some(name) => Ok(name.as_str().to_ascii_lowercase()),
        None => {
            Err("an MX record needs a whole host name, such as mx1.holdfast.example".to_owned())
        }
    }
}

pub(super) struct NodeFile {
    pub(super) path: PathBuf,
    pub(super) config: Config,
    pub(super) is_new: bool,
}

impl NodeFile {
    /// Writes the file, or else checks that the one that exists agrees with the inputs.
    pub(super) async fn provide(
        path: &Path,
        inputs: &Inputs,
        service: Service,
    ) -> Result<Self, Failure> {
        let lists_port_80 = service == Service::ByHand && !is_port_80_taken();
        let text = inputs.text(path, service, lists_port_80);
        let wanted = Config::parse(&text, path);
        let mut config =
            wanted.map_err(|error| Failure::new(FAILED, error.what).exit(Exit::Usage))?;
        let is_new = !path.try_exists().map_err(|error| unwritten(path, &error))?;
        if is_new {
            check_no_data(path, &config)?;
            // Without systemd the file may be for an image, which has no name yet.
            if service == Service::Systemd {
                check_address(&config).await?;
            }
            create(path, &text).map_err(|error| unwritten(path, &error))?;
            if service == Service::ByHand && !lists_port_80 {
                eprintln!("warning: {PORT_80_IS_TAKEN}");
            }
        } else {
            let found = client::read_config(path)?;
            inputs.check_agreement(path, &config, &found)?;
            config = found;
        }
        let path = path.to_owned();
        Ok(Self {
            path,
            config,
            is_new,
        })
    }

    pub(super) fn summary(&self) -> String {
        let Config {
            name,
            region,
            smtp,
            cluster,
            ..
        } = &self.config;
        let verb = if self.is_new { "Wrote" } else { "Kept" };
        format!(
            "{verb} {}: node {name}, MX host name {}, address {}, region {region}.",
            self.path.display(),
            smtp.name,
            cluster.address
        )
    }
}

impl Inputs {
    fn text(&self, path: &Path, service: Service, lists_port_80: bool) -> String {
        let line = |key: &str, value: &str| format!("{key} = {}\n", toml::Value::from(value));
        let optional = |key: &str, value: &Option<String>, example: &str| match value {
            Some(value) => line(key, value),
            None => format!("# {}", line(key, example)),
        };
        let is_usual = path == Path::new(FILE_DEFAULT);
        let name = self
            .name
            .clone()
            .unwrap_or_else(|| node_name(&self.mx_name));
        let mut lines = vec![
            "# One Holdfast node. All settings: `man holdfast.toml`.\n".to_owned(),
            line(
                "data_dir",
                if is_usual {
                    "/var/lib/holdfast"
                } else {
                    "data"
                },
            ),
            line("name", &name),
            optional("region", &self.region, "eu"),
            line("smtp.name", &self.mx_name),
            optional(
                "smtp.postmaster",
                &self.postmaster,
                "postmaster@example.org",
            ),
            line(
                "cluster.address",
                self.address.as_ref().unwrap_or(&self.mx_name),
            ),
            "log.addresses = true\n".to_owned(),
        ];
        if service == Service::Systemd {
            // systemd makes this folder at each start.
            lines.push(line("admin.socket", client::SOCKET_DEFAULT));
        }
        if lists_port_80 {
            lines.push("acme.listen = [\"0.0.0.0:80\", \"[::]:80\"]\n".to_owned());
        }
        if is_usual {
            lines.push(line("metrics.listen", "127.0.0.1:9400"));
        }
        lines.concat()
    }

    /// Only what was typed counts. The operator may have changed the rest of the file.
    fn check_agreement(&self, path: &Path, wanted: &Config, found: &Config) -> Result<(), Failure> {
        let typed = [
            ("smtp.name", true),
            ("name", self.name.is_some()),
            ("region", self.region.is_some()),
            ("cluster.address", self.address.is_some()),
            ("smtp.postmaster", self.postmaster.is_some()),
        ];
        let mut changes = holdfast_config::difference(found, wanted).into_iter();
        let Some(change) = changes
            .find(|it| typed.contains(&(&it.key, true)) && !it.old.eq_ignore_ascii_case(&it.new))
        else {
            return Ok(());
        };
        let file = path.display();
        let why = format!(
            "{file} has {} = {}, not {}. Nothing was changed",
            change.key, change.old, change.new
        );
        let fix = if holdfast_cluster::is_there(&found.data_dir) {
            "the node belongs to a cluster already. To change it, edit the file, and restart the node".to_owned()
        } else {
            format!("if the file is wrong, remove it (rm {file}), and run this command again")
        };
        Err(Failure::new(FAILED, why).exit(Exit::Refused).fix(fix))
    }
}

fn is_port_80_taken() -> bool {
    let is_in_use = |error: io::Error| error.kind() == io::ErrorKind::AddrInUse;
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).is_err_and(is_in_use)
        || TcpListener::bind((Ipv6Addr::UNSPECIFIED, 80)).is_err_and(is_in_use)
}

/// `mx1` for mx1.holdfast.example, and `mx-eu` for mx.eu.holdfast.example.
fn node_name(mx_name: &str) -> String {
    let host = mx_name
        .strip_suffix(registered(mx_name))
        .and_then(|it| it.strip_suffix('.'));
    let name = host.unwrap_or(mx_name).replace('.', "-");
    // A name of digits would be taken for the id of a node.
    if name.bytes().all(|it| it.is_ascii_digit()) {
        format!("mx{name}")
    } else {
        name
    }
}

/// A new file could give a member other names, and the cluster would take them over.
fn check_no_data(path: &Path, config: &Config) -> Result<(), Failure> {
    if !holdfast_cluster::is_there(&config.data_dir) {
        return Ok(());
    }
    let (file, dir) = (path.display(), config.data_dir.display());
    let why = format!("{dir} has the data of a node, but there is no {file}. Nothing was changed");
    let fix = "restore that node's configuration file. To start afresh, move its data away: it may have the last copy of a message";
    Err(Failure::new(FAILED, why).exit(Exit::Refused).fix(fix))
}

/// The node checks this too, but by then a mistyped name would be in its file.
async fn check_address(config: &Config) -> Result<(), Failure> {
    let address = &config.cluster.address;
    let found = NodeFinder::default().find(address).await;
    found.map(drop).map_err(|error| {
        let why = format!("the other nodes would not find {address}: {error}. Nothing was changed");
        let fix = "give the name an A or AAAA record with this machine's address, or name the address with --address";
        Failure::new(FAILED, why).exit(Exit::Refused).fix(fix)
    })
}

/// Creates the file whole or not at all, and never in the place of another one.
fn create(path: &Path, text: &str) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let folder = path.parent().ok_or(io::ErrorKind::IsADirectory)?;
    fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    // The node runs as another user. The file has no secret.
    file.as_file()
        .set_permissions(Permissions::from_mode(0o644))?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&path)?;
    fs::File::open(folder)?.sync_all()
}

fn unwritten(path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::new(
        FAILED,
        format!("{} cannot be written: {}", path.display(), error.kind()),
    );
    match error.kind() {
        io::ErrorKind::PermissionDenied => failure.fix("run this as root"),
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_name_is_its_mx_name_without_the_domain() {
        for (typed, name) in [
            ("MX1.Holdfast.Example.", "mx1"),
            ("mx.eu.holdfast.example", "mx-eu"),
            ("backup.shop.co.uk", "backup"),
            ("2.holdfast.example", "mx2"),
            ("backup-mx.example", "backup-mx-example"),
            ("mx1.grün.example", "mx1"),
        ] {
            assert_eq!(node_name(&mx_name(typed).unwrap()), name);
        }
        for wrong in [
            "mx1",
            "192.0.2.1",
            "[192.0.2.1]",
            "mx1.example:25",
            "a\"\nb.example",
            "",
        ] {
            assert!(mx_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_new_file_is_the_example_with_other_names() {
        let path = Path::new(FILE_DEFAULT);
        let inputs = Inputs {
            mx_name: "mx1.holdfast.example".into(),
            region: Some("eu".into()),
            name: Some("fra1".into()),
            address: Some("fra1.holdfast.example".into()),
            postmaster: Some("postmaster@example.org".into()),
        };
        let example = include_str!("../../../../../ops/holdfast.toml");
        let written = inputs.text(path, Service::Systemd, false);
        assert_eq!(Config::parse(&written, path), Config::parse(example, path));
    }
}
