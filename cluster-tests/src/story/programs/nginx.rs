//! A real nginx, in front of a mail server or of a web application.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, folder};
use crate::harness::free_port;
use crate::story::Certificate;

/// It stops when this is dropped.
pub struct Nginx {
    _running: Running,
    _folder: TempDir,
    address: SocketAddr,
}

impl Nginx {
    /// An SMTP proxy, as in Mailu. It answers EHLO and MAIL itself, and connects to its server at RCPT.
    pub fn in_front_of(server: SocketAddr) -> Self {
        let (address, router) = (free_address(), free_address());
        let (host, port) = (server.ip(), server.port());
        let http = format!(
            "server {{
    listen {router};
    add_header Auth-Status OK;
    add_header Auth-Server {host};
    add_header Auth-Port {port};
    return 200;
  }}"
        );
        let mail = format!(
            "mail {{
  server_name mail.example.test;
  auth_http {router}/;
  proxy_pass_error_message on;
  server {{ listen {address}; protocol smtp; smtp_auth none; xclient off; }}
}}"
        );
        Self::start(address, &http, &mail)
    }

    /// Passes HTTPS requests on to the URL `application`. The client must name `host` in its handshake (SNI).
    pub fn with_https(application: &str, host: &str, certificate: &Certificate) -> Self {
        let (address, Certificate { file, key, .. }) = (free_address(), certificate);
        let http = format!(
            "server {{ listen {address} ssl default_server; ssl_reject_handshake on; }}
  server {{
    listen {address} ssl;
    server_name {host};
    ssl_certificate {file};
    ssl_certificate_key {key};
    location / {{ proxy_pass {application}; }}
  }}"
        );
        Self::start(address, &http, "")
    }

    fn start(address: SocketAddr, http: &str, mail: &str) -> Self {
        let folder = folder("nginx");
        let path = folder.path().display();
        let temporary_files = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {path};"))
            .concat();
        let settings = format!(
            "load_module /usr/lib/nginx/modules/ngx_mail_module.so;
daemon off;
master_process off;
pid {path}/pid;
events {{}}
http {{
  access_log off;
  {temporary_files}
  {http}
}}
{mail}
"
        );
        let file = folder.path().join("nginx.conf");
        fs::write(&file, settings).expect("nginx.conf");
        let mut command = Command::new("nginx");
        Self {
            _running: Running::start(command.args(["-e", "stderr", "-c"]).arg(file), &[address]),
            _folder: folder,
            address,
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
