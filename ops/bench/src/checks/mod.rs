//! The accept rate with checks of the sender and the content. Connections are re-used.

pub(crate) mod name_server;
mod rspamd;
mod signed;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::holdfast::Sandbox;
use crate::report::{Better, HOLDFAST, POSTFIX, Report};
use crate::senders::{in_parallel, timed};
use crate::session::Session;
use crate::{DOMAIN, Options, SESSIONS, Server, postfix, rate};
use signed::Signed;

/// The address of the client. A node does not check senders with a private one, so `ops/bench/run` gives the machine
/// this address.
const CLIENT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 7);

const BESIDE_PLAIN: &str = "accept with checks; Postfix without, 1/s";
const BESIDE_CHECKING: &str = "accept with checks; Postfix with SPF and DKIM, 1/s";
const WITH_RSPAMD: &str = "accept with checks and rspamd, 1/s";

pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    TcpListener::bind((CLIENT, 0)).map_err(|error| {
        io::Error::other(format!(
            "this machine has no address {CLIENT} ({error}): use ops/bench/run"
        ))
    })?;
    let (messages, key) = signed::messages(options.messages / 2)?;
    // policyd-spf can ask no other port.
    let dns = name_server::start(53, CLIENT, key)?.to_string();
    let sandbox = Sandbox::start(&options.holdfast, scratch, &["--dns", &dns])?;
    sandbox.ask_rspamd(rspamd::start()?)?;
    let plain = postfix::Instance::start(scratch)?;
    let checking = postfix::Instance::start(scratch)?.with_checks()?;
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let ours = checked(&sandbox, "off", 3, &messages)?;
        for (key, theirs) in [(BESIDE_PLAIN, &plain), (BESIDE_CHECKING, &checking)] {
            to.add(key, Better::More, HOLDFAST, ours);
            to.add(key, Better::More, POSTFIX, send(theirs, &messages)?);
        }
        to.add(
            WITH_RSPAMD,
            Better::More,
            HOLDFAST,
            checked(&sandbox, "mark", 4, &messages)?,
        );
    }
    checking.must_have_passed(options.rounds * messages.len())
}

/// The rate with this setting of the filter. Each message must get so many good results.
fn checked(
    sandbox: &Sandbox,
    filter: &str,
    results: usize,
    messages: &[Signed],
) -> io::Result<f64> {
    sandbox.set_domain(&["--sender-check", "mark", "--filter", filter])?;
    let before = sandbox.good_results()?;
    let rate = send(sandbox, messages)?;
    let found = sandbox.good_results()? - before;
    let expected = results * messages.len();
    if found != expected as f64 {
        return Err(io::Error::other(format!(
            "{found} good results instead of {expected}"
        )));
    }
    Ok(rate)
}

/// Sends the messages in as many sessions as the other steps have. Returns the rate.
fn send(server: &dyn Server, messages: &[Signed]) -> io::Result<f64> {
    // The work of the last load ends, and no answer of the DNS stays in a cache.
    thread::sleep(Duration::from_secs(name_server::TTL.into()));
    let addresses = &server.addresses();
    let mailbox = &format!("user@{DOMAIN}");
    let sessions = (0..SESSIONS).map(|first| {
        move || {
            let mut session = Session::begin(connect(addresses[first % addresses.len()])?)?;
            for one in messages.iter().skip(first).step_by(SESSIONS) {
                session.send_to(&one.sender, mailbox, one.data.as_bytes())?;
            }
            session.quit()
        }
    });
    Ok(rate(messages.len(), timed(|| in_parallel(sessions))?))
}

fn connect(node: SocketAddr) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((CLIENT, 0)).into())?;
    socket.connect(&node.into())?;
    Ok(socket.into())
}
