//! How long no node accepts mail after the leader is killed.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::child::{signal_to, wait_for};
use crate::holdfast::Sandbox;
use crate::mix::Contents;
use crate::network::SITES;
use crate::report::{Better, Report};
use crate::senders::{in_parallel, timed};
use crate::session::Session;
use crate::{DOMAIN, MESSAGE_BYTES, Options, Server};

/// Each `wan_profile`, with a round trip that it is meant for, in milliseconds.
const PROFILES: [(&str, u64); 3] = [("lan", 6), ("regional", 50), ("global", 300)];

/// The time that a node gets after its start to open its connections.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// The clusters are nearly idle, so they run at the same time.
pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    for (name, binary) in options.binaries() {
        let pauses = in_parallel(PROFILES.into_iter().map(|(profile, round_trip)| {
            move || {
                let round_trips = [[round_trip; SITES]; SITES];
                let mut sandbox =
                    Sandbox::start_with_profile(binary, scratch, round_trips, profile)?;
                let rounds = (0..options.rounds).map(|_| kill_the_leader(&mut sandbox));
                rounds.collect::<io::Result<Vec<_>>>()
            }
        }))?;
        for ((profile, round_trip), pauses) in PROFILES.into_iter().zip(pauses) {
            let key = format!("election, {profile}, round trip {round_trip} ms: pause, s");
            for pause in pauses {
                to.add(&key, Better::Less, name, pause.as_secs_f64());
            }
        }
    }
    Ok(())
}

/// Returns the time from the kill to a follower's next 250. Then all nodes run again.
fn kill_the_leader(sandbox: &mut Sandbox) -> io::Result<Duration> {
    sleep(SETTLING_TIME);
    let (leader, follower) = (sandbox.leader()?, sandbox.follower()?);
    // The followers' timers begin at the leader's last sign of life. This makes it recent, which is the worst case.
    send(follower)?;
    signal_to(sandbox.pid(leader), Signal::KILL)?;
    let pause = timed(|| wait_for("a 250 without the leader", || Ok(send(follower).is_ok())))?;
    sandbox.serve_until_ready(leader)?;
    Ok(pause)
}

fn send(node: SocketAddr) -> io::Result<()> {
    let contents = Contents::of_size(MESSAGE_BYTES);
    let mut session = Session::begin(TcpStream::connect(node)?)?;
    let to = format!("user@{DOMAIN}");
    session.send_to("sender@elsewhere.example", &to, contents.get(0))?;
    session.quit()
}
