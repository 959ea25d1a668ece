//! A real nginx as an SMTP proxy, as in Mailu. It answers EHLO and MAIL itself, and connects to its server at RCPT.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::debian::{Running, folder};
use crate::harness::free_port;

/// It stops when this is dropped.
pub struct Nginx {
    _running: Running,
    _folder: TempDir,
    address: SocketAddr,
}

impl Nginx {
    pub fn in_front_of(server: SocketAddr) -> Self {
        let folder = folder("nginx");
        let [address, router] =
            [(); 2].map(|()| SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
        let (path, host, port) = (folder.path().display(), server.ip(), server.port());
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
  server {{
    listen {router};
    add_header Auth-Status OK;
    add_header Auth-Server {host};
    add_header Auth-Port {port};
    return 200;
  }}
}}
mail {{
  server_name mail.example.test;
  auth_http {router}/;
  proxy_pass_error_message on;
  server {{ listen {address}; protocol smtp; smtp_auth none; xclient off; }}
}}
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
