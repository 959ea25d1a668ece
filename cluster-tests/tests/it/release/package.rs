//! The package on a server with systemd: units, example file and program match, and after a mistake, messages say what
//! to type.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};

use holdfast_cluster_tests::harness::{PATIENCE, Server, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::package::{FILE, install, log, said};

/// A server with the package.
fn server() -> Server {
    let server = Server::boot();
    install(&server);
    server
}

fn use_the_example(server: &Server) {
    server.must(&format!(
        "cp /usr/share/doc/holdfast/examples/holdfast.toml {FILE}"
    ));
    // The names in the example lead to this machine.
    server.must("echo 127.0.0.1 fra1.holdfast.example mx1.holdfast.example >>/etc/hosts");
}

/// What a client gets after it has sent `says`, which may be empty.
fn hear(ip: IpAddr, port: u16, says: &str) -> String {
    let mut client = TcpStream::connect((ip, port)).expect("systemd holds the port open");
    client.set_read_timeout(Some(PATIENCE)).expect("a socket");
    client.write_all(says.as_bytes()).expect("it is taken");
    let mut heard = [0; 256];
    let count = client.read(&mut heard).unwrap_or_default();
    String::from_utf8_lossy(&heard[..count]).into_owned()
}

/// The line in an error that should be typed as root.
fn advice(text: &str) -> &str {
    let (_, line) = text.rsplit_once("as root: ").expect("a line to type");
    line.split(['(', '\n']).next().unwrap_or_default()
}

#[test]
#[ignore = "needs systemd; needs root"]
fn every_socket_unit_works_with_the_example_file_as_it_is() {
    in_its_own_world(|| {
        let server = server();
        let early = server.run("systemctl start holdfast");
        assert!(!early.status.success(), "it has no file yet");
        use_the_example(&server);

        // Files that root writes into the data directory would prevent the service from starting.
        let serve = format!("holdfast serve --config {FILE}");
        let as_root = said(&server.run(&serve));
        assert!(as_root.contains("systemctl start holdfast"), "{as_root}");

        let units = server.must("cd /usr/lib/systemd/system && echo holdfast-*.socket");
        assert_eq!(units.split_whitespace().count(), 7, "{units}");
        server.must("systemctl enable --now holdfast-smtp.socket holdfast.service");
        server.must("holdfast cluster init");
        // The sockets are enabled as the configuration file says.
        let all = units.trim();
        server.must(&format!(
            "systemctl enable {all} && systemctl restart holdfast"
        ));
        wait_for("mail to be taken", || {
            let ready = server.run("holdfast status");
            ready.status.success().then_some(())
        });
        let user = server.must("stat -c %U /proc/$(systemctl show -P MainPID holdfast)");
        assert_eq!(user, "holdfast\n");

        let mail = "220 mx1.holdfast.example ";
        for ip in [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()] {
            for (port, says, answer) in [
                (25, "", mail),
                (587, "", mail),
                (366, "", mail),
                (79, "example.org\r\n", "example.org: "),
                (80, "GET / HTTP/1.0\r\n\r\n", "HTTP/1."),
            ] {
                let heard = hear(ip, port, says);
                assert!(heard.starts_with(answer), "{ip} port {port}: {heard}");
            }
            for port in [465, 443] {
                let to = std::net::SocketAddr::from((ip, port));
                let shown = server.run(&format!("openssl s_client -connect {to} </dev/null"));
                assert!(said(&shown).contains("BEGIN CERTIFICATE"), "{to}");
            }
        }
        // No client is refused while the node is stopped: the first connection starts it.
        server.must("systemctl stop holdfast.service");
        assert!(hear(Ipv4Addr::LOCALHOST.into(), 25, "").starts_with(mail));

        // The node and `holdfast doctor` name files that root has left there.
        server.must("systemctl stop 'holdfast*.socket' holdfast.service");
        server.must("touch /var/lib/holdfast/identity/of-root");
        let refused = server.run("systemctl start holdfast");
        assert!(!refused.status.success());
        let why = log(&server);
        let doctor = said(&server.run(&format!("holdfast doctor --config {FILE}")));
        let chown = "chown -R holdfast: /var/lib/holdfast";
        assert_eq!(advice(&why).trim(), chown, "{why}");
        assert!(doctor.contains(&format!("fix: {chown}")), "{doctor}");
        server.must(chown);
        let started = server.run("systemctl start holdfast");
        assert!(started.status.success(), "{}", log(&server));
        assert!(hear(Ipv6Addr::LOCALHOST.into(), 25, "").starts_with(mail));
    });
}

#[test]
#[ignore = "needs systemd; needs root"]
fn a_port_without_its_unit_is_told_with_the_line_that_opens_it() {
    in_its_own_world(|| {
        let server = server();
        use_the_example(&server);
        server.must(&format!(
            "printf 'finger.listen = \"0.0.0.0:79\"\\n' >>{FILE}"
        ));
        server.must("systemctl enable holdfast-smtp.socket holdfast");
        let refused = server.run("systemctl start holdfast");
        assert!(!refused.status.success());
        let why = log(&server);
        let fix = "systemctl enable holdfast-finger.socket && systemctl restart holdfast";
        assert!(why.contains(fix), "{why}");
        server.must(fix);
        assert_eq!(server.must("systemctl is-active holdfast"), "active\n");
    });
}

#[test]
#[ignore = "needs systemd; needs root"]
fn the_error_for_a_data_dir_on_another_volume_names_the_line_that_allows_it() {
    in_its_own_world(|| {
        let server = server();
        use_the_example(&server);
        server.must(&format!(
            "install -d -o holdfast /mnt/volume/mail && sed -i s,/var/lib/holdfast,/mnt/volume/mail, {FILE}"
        ));
        server.must("systemctl enable holdfast-smtp.socket holdfast");
        assert!(!server.run("systemctl start holdfast").status.success());
        let (why, line) = (log(&server), "ReadWritePaths=/mnt/volume/mail");
        assert!(why.contains(line), "{why}");
        server.must(&format!(
            "printf '[Service]\\n{line}\\n' >/etc/systemd/system/holdfast.service.d/override.conf && systemctl daemon-reload"
        ));
        server.must("systemctl restart holdfast && holdfast cluster init");
    });
}

/// The rights that certbot sets: the folders and the key are only for root.
const AS_CERTBOT: &str = "umask 022 && mkdir -p /etc/letsencrypt && cd /etc/letsencrypt && \
     mkdir -m 700 live archive && mkdir live/mx1 archive/mx1 && \
     openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=of-certbot \
     -keyout archive/mx1/privkey1.pem -out archive/mx1/fullchain1.pem 2>/dev/null && \
     chmod 600 archive/mx1/privkey1.pem && \
     ln -s ../../archive/mx1/privkey1.pem live/mx1/privkey.pem && \
     ln -s ../../archive/mx1/fullchain1.pem live/mx1/fullchain.pem";

#[test]
#[ignore = "needs systemd; needs root"]
fn who_names_certbots_files_is_told_how_to_open_them_and_a_member_takes_mail_without() {
    in_its_own_world(|| {
        let server = server();
        use_the_example(&server);
        server.must(AS_CERTBOT);
        let live = "/etc/letsencrypt/live/mx1";
        let lines = format!(
            "smtp.tls_cert = \"{live}/fullchain.pem\"\\nsmtp.tls_key = \"{live}/privkey.pem\""
        );
        server.must(&format!("printf '{lines}\\n' >>{FILE}"));
        server.must("systemctl enable holdfast-smtp.socket holdfast");
        let refused = server.run("systemctl start holdfast");
        assert!(!refused.status.success());
        let why = log(&server);
        let doctor = said(&server.run(&format!("holdfast doctor --config {FILE}")));
        assert!(doctor.contains(advice(&why).trim()), "{why}{doctor}");
        server.must(advice(&why));
        server.must("systemctl start holdfast");
        server.must("holdfast cluster init");
        let shown = || {
            let ask = "openssl s_client -starttls smtp -connect 127.0.0.1:25 </dev/null";
            said(&server.run(ask))
        };
        wait_for("certbot's certificate", || {
            shown().contains("of-certbot").then_some(())
        });

        // A member whose key cannot be read still accepts mail, and uses the key as soon as it can read it.
        server.must("chmod 600 /etc/letsencrypt/archive/mx1/privkey1.pem");
        server.must("systemctl restart holdfast");
        let reported = wait_for("another certificate", || {
            let reported = shown();
            reported.contains("BEGIN CERTIFICATE").then_some(reported)
        });
        assert!(!reported.contains("of-certbot"), "{reported}");
        server.must(advice(&log(&server)));
        wait_for("certbot's certificate", || {
            shown().contains("of-certbot").then_some(())
        });
    });
}
