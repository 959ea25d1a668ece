//! Machines with long lines between them. The lines delay and drop IP packets, so the kernel's TCP meets them as it
//! would on the internet. Only the processor limits their speed.
//!
//! Each machine is a network namespace with two devices. A TUN device leads to the other machines, and this process
//! carries its packets. A veth pair without delay leads to the benchmark, which is the senders, and
//! the primary unless that has a machine of its own.

use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tun_tap::{Iface, Mode};

use crate::child::{Guard, run};
use crate::senders::joined;

/// The sites with a node. They come first.
pub(crate) const SITES: usize = 3;

/// Between the sites, milliseconds.
pub(crate) type RoundTrips<const N: usize = SITES> = [[u64; N]; N];

/// Debian's default. It is set on the routes, because a namespace inherits the default of its host, and may not be
/// allowed to change it. A program can still choose another one for an open connection.
const CONGESTION_CONTROL: &str = "cubic";

const PACKET_BYTES_MAX: usize = 1500;

/// Where the last byte of the destination stands in an IPv4 header.
const DESTINATION_AT: usize = 19;

pub(crate) struct Network {
    pub(crate) machines: Vec<Machine>,
    /// The share of the packets to and from each site that are dropped.
    losses: Arc<Mutex<Vec<f64>>>,
}

pub(crate) struct Machine {
    /// A process that keeps the namespace.
    keeper: Guard,
    /// Its address for the other machines.
    pub(crate) far: Ipv4Addr,
    /// Its address for the benchmark, and the benchmark's for it.
    pub(crate) near: Ipv4Addr,
    pub(crate) gateway: Ipv4Addr,
}

/// A packet, and when it arrives.
type InTransit = (Instant, Vec<u8>);

impl Network {
    pub(crate) fn start<const N: usize>(round_trips: RoundTrips<N>) -> io::Result<Self> {
        let started: io::Result<Vec<_>> = (0..N).map(Machine::start).collect();
        let (machines, devices): (Vec<_>, Vec<_>) = started?.into_iter().unzip();
        let losses = Arc::new(Mutex::new(vec![0.0; N]));
        for (from, device) in devices.iter().enumerate() {
            let lines = Vec::from_iter(devices.iter().cloned().map(line_to));
            let (device, losses) = (device.clone(), losses.clone());
            thread::spawn(move || carry(&device, from, &lines, &round_trips[from], &losses));
        }
        Ok(Self { machines, losses })
    }

    /// From now on the site's line drops so many of 100 packets, in each direction.
    pub(crate) fn set_loss(&self, site: usize, percent: f64) {
        self.losses.lock()[site] = percent / 100.0;
    }
}

/// Puts each packet that a machine sends on its line. Ends when the machine is gone.
fn carry(
    device: &Iface,
    from: usize,
    lines: &[Sender<InTransit>],
    round_trips: &[u64],
    losses: &Mutex<Vec<f64>>,
) {
    let mut packet = [0; PACKET_BYTES_MAX];
    while let Ok(bytes) = device.recv(&mut packet) {
        let to = usize::from(packet[DESTINATION_AT]).wrapping_sub(1);
        let is_ipv4 = packet[0] >> 4 == 4;
        let Some(line) = lines.get(to).filter(|_| is_ipv4) else {
            continue;
        };
        let loss = {
            let losses = losses.lock();
            losses[from] + losses[to]
        };
        if fastrand::f64() >= loss {
            let due = Instant::now() + Duration::from_millis(round_trips[to]) / 2;
            let _machine_is_gone = line.send((due, packet[..bytes].to_vec()));
        }
    }
}

fn line_to(device: Arc<Iface>) -> Sender<InTransit> {
    let (line, in_transit) = channel::<InTransit>();
    thread::spawn(move || {
        in_transit.iter().try_for_each(|(due, packet)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            device.send(&packet).map(drop)
        })
    });
    line
}

impl Machine {
    fn start(site: usize) -> io::Result<(Self, Arc<Iface>)> {
        static MACHINES: AtomicU8 = AtomicU8::new(0);
        let number = MACHINES.fetch_add(1, Ordering::Relaxed);
        let machine = Self {
            keeper: new_namespace()?,
            far: Ipv4Addr::new(10, 8, 0, site as u8 + 1),
            near: Ipv4Addr::new(10, 9, number, 2),
            gateway: Ipv4Addr::new(10, 9, number, 1),
        };
        let Self {
            far, near, gateway, ..
        } = machine;
        let pid = machine.keeper.0.id();
        let device = Iface::without_packet_info(&format!("far{number}"), Mode::Tun)?;
        for line in [
            format!("link set far{number} netns {pid}"),
            format!("link add near{number} up type veth peer name near netns {pid}"),
            format!("address add {gateway}/24 dev near{number}"),
        ] {
            run(Command::new("ip").args(line.split(' ')))?;
        }
        for line in [
            "link set lo up".to_owned(),
            "link set near up".to_owned(),
            format!("address add {near}/24 dev near"),
            format!("route add 10.9.0.0/16 via {gateway}"),
            format!("link set far{number} up txqueuelen 10000"),
            format!("address add {far}/32 dev far{number}"),
            format!("route add 10.8.0.0/24 dev far{number} congctl {CONGESTION_CONTROL}"),
        ] {
            run(machine.command("ip").args(line.split(' ')))?;
        }
        Ok((machine, Arc::new(device)))
    }

    /// Opens a port of this machine. A socket stays in the namespace in which it was made.
    pub(crate) fn listen(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let namespace = File::open(format!("/proc/{}/ns/net", self.keeper.0.id()))?;
        thread::scope(|scope| {
            joined(scope.spawn(|| {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
                TcpListener::bind(address)
            }))
        })
    }

    /// A command that runs on this machine.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.keeper.0.id().to_string()]);
        command.arg(program);
        command
    }
}

/// The process ends with its input, so also if the benchmark is killed.
fn new_namespace() -> io::Result<Guard> {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo && exec cat"]);
    let mut keeper = Guard(
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?,
    );
    // The line comes from inside the namespace.
    let output = keeper.0.stdout.as_mut();
    output
        .ok_or(io::ErrorKind::BrokenPipe)?
        .read_exact(&mut [0])?;
    Ok(keeper)
}
