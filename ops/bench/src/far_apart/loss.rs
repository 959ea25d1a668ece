//! Three sites that are 100 ms apart, and the line of one loses packets. The senders are at a good site that does not
//! lead.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::child::wait_for;
use crate::holdfast::Sandbox;
use crate::mix::{Contents, REAL_MIX};
use crate::network::{RoundTrips, SITES};
use crate::report::{Better, Report};
use crate::senders::{Senders, in_parallel};
use crate::session::Session;
use crate::{DOMAIN, Options, Server};

const ROUND_TRIPS: RoundTrips = [[100; SITES]; SITES];

/// Of 100 packets.
const LOSSES: [f64; 3] = [0.5, 2.0, 5.0];

/// The site that leads at first, and the follower whose line is bad.
const FIRST_LEADER: usize = 0;
const FOLLOWER: usize = 2;

/// The sizes of the mix.
const SIZES: [(&str, usize); 4] = [
    ("10 KiB", 10 << 10),
    ("75 KiB", 75 << 10),
    ("600 KiB", 600 << 10),
    ("5 MB", 5_000_000),
];

/// How long messages of one size are sent, one after the other, and the pause between them.
const SENDING_TIME: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(100);

/// A longer wait for a 250, or for a node that catches up, counts as infinite.
const WAIT_MAX: Duration = Duration::from_secs(12);

/// The time that a cluster gets to measure its lines and to move its leader.
const SETTLING_TIME: Duration = Duration::from_secs(170);

/// The least time without mail before the message that follows a pause.
const QUIET_TIME: Duration = Duration::from_secs(20);

/// The clusters of one version. They live through all rounds.
struct Version {
    name: &'static str,
    /// Its lines lose packets only while a figure is measured.
    clean: Sandbox,
    /// One for each of [`LOSSES`], whose first leader has had that loss from the start.
    lossy: Vec<Sandbox>,
    /// The waits on clean lines in this round.
    clean_waits: Vec<f64>,
    quiet_since: Instant,
}

pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let start = |(name, binary)| move || Version::start(name, binary, scratch);
    let mut versions = in_parallel(options.binaries().map(start))?;
    let settled = Instant::now() + SETTLING_TIME;
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        versions.rotate_left(1);
        for version in &mut versions {
            version.on_clean_lines(to)?;
            version.with_a_bad_follower(to)?;
            version.when_the_loss_begins(to)?;
        }
        sleep(settled.saturating_duration_since(Instant::now()));
        for version in &versions {
            version.with_a_bad_leader(to)?;
        }
    }
    Ok(())
}

impl Version {
    fn start(name: &'static str, binary: &Path, scratch: &Path) -> io::Result<Self> {
        let start = || Sandbox::start_far_apart(binary, scratch, ROUND_TRIPS);
        let lossy = in_parallel(LOSSES.into_iter().map(|percent| {
            move || start().inspect(|sandbox| sandbox.set_loss(FIRST_LEADER, percent))
        }))?;
        Ok(Self {
            name,
            clean: start()?,
            lossy,
            clean_waits: Vec::new(),
            quiet_since: Instant::now(),
        })
    }

    fn on_clean_lines(&mut self, to: &mut Report) -> io::Result<()> {
        sleep(QUIET_TIME.saturating_sub(self.quiet_since.elapsed()));
        let node = good_follower(&self.clean, FOLLOWER)?;
        let wait = wait_for_250(node, &Contents::of_size(3_000_000))?;
        to.add(
            "no loss: 3 MB after a pause, ms",
            Better::Less,
            self.name,
            wait,
        );
        to.note(self.name, "between sites", self.clean.congestion_control()?);
        self.clean_waits = self.waits(&self.clean, FOLLOWER, "no loss", to)?;
        let took = catch_up(&mut self.clean, 0.0)?;
        to.add("no loss: catching up, s", Better::Less, self.name, took);
        Ok(())
    }

    fn with_a_bad_follower(&mut self, to: &mut Report) -> io::Result<()> {
        for percent in LOSSES {
            let case = format!("{percent} % at a follower");
            self.clean.set_loss(FOLLOWER, percent);
            self.waits(&self.clean, FOLLOWER, &case, to)?;
            let took = catch_up(&mut self.clean, percent)?;
            to.add(
                &format!("{case}: catching up, s"),
                Better::Less,
                self.name,
                took,
            );
        }
        Ok(())
    }

    /// The loss is too short to move the leader.
    fn when_the_loss_begins(&mut self, to: &mut Report) -> io::Result<()> {
        let leader = self.clean.leader()?;
        self.clean.set_loss(leader, 2.0);
        self.waits(&self.clean, leader, "2 % at the leader, at first", to)?;
        self.clean.set_loss(leader, 0.0);
        self.quiet_since = Instant::now();
        Ok(())
    }

    fn with_a_bad_leader(&self, to: &mut Report) -> io::Result<()> {
        for (percent, sandbox) in LOSSES.iter().zip(&self.lossy) {
            let case = format!("{percent} % at the leader");
            let waits = self.waits(sandbox, FIRST_LEADER, &case, to)?;
            for (((size, _), wait), clean) in SIZES.iter().zip(waits).zip(&self.clean_waits) {
                let key = format!("{case}: {size}, times that without loss");
                to.add(&key, Better::Less, self.name, wait / clean);
            }
            let has_moved = sandbox.leader()? != FIRST_LEADER;
            let key = format!("{case}: another site leads now");
            to.add(
                &key,
                Better::More,
                self.name,
                f64::from(u8::from(has_moved)),
            );
        }
        Ok(())
    }

    /// The median wait for each size. The largest comes alone, and the others at the same time.
    fn waits(
        &self,
        sandbox: &Sandbox,
        bad_site: usize,
        case: &str,
        to: &mut Report,
    ) -> io::Result<Vec<f64>> {
        let node = good_follower(sandbox, bad_site)?;
        let [smaller @ .., (_, largest)] = SIZES;
        let send = |(_, bytes)| move || median_wait(node, bytes);
        let mut waits = in_parallel(smaller.into_iter().map(send))?;
        waits.push(median_wait(node, largest)?);
        for ((size, _), wait) in SIZES.iter().zip(&waits) {
            to.add(
                &format!("{case}: {size}, ms"),
                Better::Less,
                self.name,
                *wait,
            );
        }
        Ok(waits)
    }
}

fn good_follower(sandbox: &Sandbox, bad_site: usize) -> io::Result<SocketAddr> {
    let leader = sandbox.leader()?;
    let site = (0..SITES).find(|site| ![leader, bad_site].contains(site));
    Ok(sandbox.addresses()[site.ok_or(io::ErrorKind::NotFound)?])
}

fn median_wait(node: SocketAddr, bytes: usize) -> io::Result<f64> {
    let contents = Contents::of_size(bytes);
    let begin = Instant::now();
    let mut waits = Vec::new();
    while waits.is_empty() || begin.elapsed() < SENDING_TIME {
        waits.push(wait_for_250(node, &contents)?);
        sleep(PAUSE);
    }
    waits.sort_by(f64::total_cmp);
    Ok(waits[waits.len() / 2])
}

/// Milliseconds.
fn wait_for_250(node: SocketAddr, contents: &Contents) -> io::Result<f64> {
    let stream = TcpStream::connect(node)?;
    let mut session = Session::begin(stream.try_clone()?)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    let to = format!("user@{DOMAIN}");
    match session.send_to("sender@elsewhere.example", &to, contents.get(0)) {
        Ok(wait) => session.quit().map(|()| wait.as_secs_f64() * 1e3),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(f64::INFINITY),
        Err(error) => Err(error),
    }
}

/// The follower misses 100 messages of the mix. Returns the seconds from its start until it has them. Its line is clean
/// afterwards.
fn catch_up(sandbox: &mut Sandbox, percent: f64) -> io::Result<f64> {
    sandbox.stop(FOLLOWER)?;
    let senders = Senders {
        contents: &REAL_MIX,
        sessions: 20,
        ..Senders::usual(100)
    };
    senders.send(&[sandbox.addresses()[FIRST_LEADER]])?;
    let needed = sandbox.applied(FIRST_LEADER)?;
    sandbox.set_loss(FOLLOWER, percent);
    let begin = Instant::now();
    sandbox.serve(FOLLOWER)?;
    let has_all = || Ok(sandbox.applied(FOLLOWER)? >= needed);
    wait_for("a follower's mail", || {
        Ok(has_all()? || begin.elapsed() > WAIT_MAX)
    })?;
    let took = begin.elapsed();
    sandbox.set_loss(FOLLOWER, 0.0);
    wait_for("a follower's mail", has_all)?;
    Ok(if took > WAIT_MAX {
        f64::INFINITY
    } else {
        took.as_secs_f64()
    })
}
