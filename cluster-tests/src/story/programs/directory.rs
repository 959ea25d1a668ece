//! A company's directory: Debian's OpenLDAP. Like Active Directory, it sends a long result only in pages.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, folder, must};
use crate::harness::free_port;
use crate::story::Certificate;

pub struct Directory {
    folder: TempDir,
    certificate: Certificate,
    /// For `ldap` and for `ldaps`.
    addresses: [SocketAddr; 2],
    running: Option<Running>,
}

impl Directory {
    /// The only login that may read.
    pub const LOGIN: (&str, &str) = ("cn=backup,dc=example,dc=test", "directory secret");

    /// A running directory with these entries below `dc=example,dc=test`, as LDIF.
    pub fn start(entries: &str) -> Self {
        Self::start_with("", entries)
    }

    /// The same, with a further line for slapd.conf.
    pub fn start_with(setting: &str, entries: &str) -> Self {
        let folder = folder("slapd");
        let certificate = Certificate::make(folder.path(), "dc.example.test", None);
        let (here, Certificate { file, key, .. }) = (folder.path().display(), &certificate);
        let schemas = ["core", "cosine", "inetorgperson", "misc"]
            .map(|it| format!("include /etc/ldap/schema/{it}.schema\n"));
        let settings = format!(
            "{}attributetype ( 1.2.840.113556.1.2.210 NAME 'proxyAddresses' SYNTAX 1.3.6.1.4.1.1466.115.121.1.15 )\n\
             attributetype ( 1.2.840.113556.1.4.8 NAME 'userAccountControl' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27 )\n\
             modulepath /usr/lib/ldap\nmoduleload back_mdb\n\
             TLSCertificateFile {file}\nTLSCertificateKeyFile {key}\nsecurity tls=1\n{setting}\n\
             sizelimit size=1000 size.prtotal=unlimited\n\
             database mdb\nsuffix dc=example,dc=test\ndirectory {here}\n\
             access to * by users read by anonymous auth\n",
            schemas.concat()
        );
        fs::write(folder.path().join("slapd.conf"), settings).expect("a file");
        let mut directory = Self {
            folder,
            certificate,
            addresses: [(); 2].map(|()| (Ipv4Addr::LOCALHOST, free_port()).into()),
            running: None,
        };
        directory.replace(entries);
        directory
    }

    /// Starts it again with only these entries.
    pub fn replace(&mut self, entries: &str) {
        self.stop();
        fs::write(self.folder.path().join("data.mdb"), []).expect("an empty database");
        let (login, secret) = Self::LOGIN;
        self.add(&format!(
            "dn: dc=example,dc=test\nobjectClass: domain\ndc: example\n\n\
             dn: {login}\nobjectClass: person\ncn: backup\nsn: backup\nuserPassword: {secret}\n\n{entries}"
        ));
    }

    /// Starts it again with more entries.
    pub fn add(&mut self, entries: &str) {
        self.stop();
        let [settings, file] = ["slapd.conf", "new.ldif"]
            .map(|name| format!("{}/{name}", self.folder.path().display()));
        fs::write(&file, entries).expect("a file");
        must("/usr/sbin/slapadd", &["-q", "-f", &settings, "-l", &file]);
        let urls = format!("ldap://{} ldaps://{}", self.addresses[0], self.addresses[1]);
        let mut command = Command::new("/usr/sbin/slapd");
        self.running = Some(Running::start(
            command.args(["-d", "0", "-f", &settings, "-h", &urls]),
            &self.addresses,
        ));
    }

    pub fn stop(&mut self) {
        self.running = None;
    }

    /// For `ldap` or `ldaps`.
    pub fn url(&self, scheme: &str) -> String {
        format!(
            "{scheme}://{}/dc=example,dc=test",
            self.addresses[usize::from(scheme == "ldaps")]
        )
    }

    pub fn pin(&self) -> String {
        self.certificate.pin()
    }
}
