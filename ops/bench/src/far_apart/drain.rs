//! A backlog for a primary that stands in one place, 10, 90 and 170 ms from the sites of the nodes.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use crate::holdfast::{Sandbox, domain_entry};
use crate::mix::REAL_MIX;
use crate::network::{Network, RoundTrips, SITES};
use crate::primary::{self, Arrivals};
use crate::report::{Better, POSTFIX, Report};
use crate::senders::Senders;
use crate::{DOMAIN, Options, Server, machine, postfix, rate};

/// The nodes are as far apart as in `regions`. The last site has the primary.
const ROUND_TRIPS: RoundTrips<{ SITES + 1 }> = [
    [0, 82, 162, 10],
    [82, 0, 240, 90],
    [162, 240, 0, 170],
    [10, 90, 170, 0],
];

/// Holdfast's default for one server.
const CONNECTIONS: usize = 10;

const MANY_DOMAINS: usize = 500;

/// Postfix keeps delivering from a distant site, and there gets this part of the backlog. Its rate is steady, and low.
const DISTANT_SHARE: usize = 10;

/// Postfix would take minutes for some backlogs. Its rate is that of this first time.
const POSTFIX_TIME_MAX: Duration = Duration::from_secs(25);

#[derive(clap::Args)]
#[command(next_help_heading = "Options of `drain`")]
pub(crate) struct Backlogs {
    /// Messages of one backlog.
    #[arg(long, default_value_t = 10_000, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1_000..=100_000))]
    backlog: usize,
    /// The backlogs to measure; all when left out.
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<Case>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// The mix, and the node at 10 ms begins.
    Near,
    /// The mix, and the node at 90 ms begins.
    Middle,
    /// The mix, and the node at 170 ms begins.
    Far,
    /// The mix in 500 domains. All nodes begin, and Postfix is at 10 ms.
    Domains,
    /// Messages of 10 KiB, and the node at 10 ms begins.
    Small,
}

impl Case {
    fn site(self) -> usize {
        match self {
            Self::Near | Self::Domains | Self::Small => 0,
            Self::Middle => 1,
            Self::Far => 2,
        }
    }

    fn title(self) -> String {
        let ms = ROUND_TRIPS[SITES][self.site()];
        match self {
            Self::Domains => format!("drain the mix in {MANY_DOMAINS} domains"),
            Self::Small => format!("drain 10 KiB from {ms} ms"),
            Self::Near | Self::Middle | Self::Far => format!("drain the mix from {ms} ms"),
        }
    }

    fn send(self, to: &[SocketAddr], domains: &[String], messages: usize) -> io::Result<()> {
        let usual = Senders::usual(messages);
        let senders = Senders {
            contents: if self == Self::Small {
                usual.contents
            } else {
                &REAL_MIX
            },
            // A prime, so that each domain has many mailboxes.
            mailboxes: 997,
            sessions: 200,
            domains,
            ..usual
        };
        senders.send(to)?;
        machine::wait_until_quiet()
    }
}

/// Each backlog has a new cluster, or a new Postfix.
pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let Backlogs { backlog, cases } = &options.drain;
    let cases = if cases.is_empty() {
        Case::value_variants()
    } else {
        cases
    };
    let versions = options
        .binaries()
        .map(|(name, binary)| (name, Some(binary)));
    let mut order: Vec<_> = versions.chain([(POSTFIX, None)]).collect();
    order.retain(|(name, _)| !options.leaves_out(name));
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        order.rotate_left(1);
        for &case in cases {
            for &(name, binary) in &order {
                let arrivals = match binary {
                    Some(binary) => at_cluster(binary, scratch, case, *backlog)?,
                    None => at_postfix(scratch, case, *backlog)?,
                };
                let title = case.title();
                let per_second = rate(arrivals.messages, arrivals.took);
                to.add(&format!("{title}, 1/s"), Better::More, name, per_second);
                let connections = arrivals.connections_max as f64;
                to.add(
                    &format!("{title}: connections"),
                    Better::Less,
                    name,
                    connections,
                );
            }
        }
    }
    Ok(())
}

fn at_cluster(binary: &Path, scratch: &Path, case: Case, messages: usize) -> io::Result<Arrivals> {
    let sandbox = Sandbox::start_far_apart(binary, scratch, ROUND_TRIPS)?;
    let network = sandbox.network.as_ref().ok_or(io::ErrorKind::NotFound)?;
    let nodes = sandbox.node_ids()?;
    let domains = domains(case, |domain| {
        first_holder(domain, &nodes) == Some(case.site())
    });
    let primary = primary_address(network);
    let entries = domains.iter().map(|name| domain_entry(name, primary));
    sandbox.apply_domains(&entries.collect::<String>())?;
    // All nodes know the domains by then.
    std::thread::sleep(Duration::from_secs(2));
    case.send(&sandbox.addresses(), &domains, messages)?;
    let arrivals = primary::receive(
        &network.machines[SITES].listen(primary)?,
        messages,
        Duration::MAX,
    )?;
    let wanted = network.machines[case.site()].far.into();
    if case != Case::Domains && arrivals.first_client != Some(wanted) {
        return Err(io::Error::other("another node has begun to deliver"));
    }
    Ok(arrivals)
}

fn at_postfix(scratch: &Path, case: Case, backlog: usize) -> io::Result<Arrivals> {
    let messages = backlog / if case.site() > 0 { DISTANT_SHARE } else { 1 };
    let network = Network::start(ROUND_TRIPS)?;
    let primary = primary_address(&network);
    let machine = &network.machines[case.site()];
    let mut postfix = postfix::Instance::start_at(machine, scratch, primary, CONNECTIONS)?;
    case.send(&postfix.addresses(), &domains(case, |_| true), messages)?;
    let listener = network.machines[SITES].listen(primary)?;
    postfix.release()?;
    primary::receive(&listener, messages, POSTFIX_TIME_MAX)
}

fn primary_address(network: &Network) -> SocketAddr {
    (network.machines[SITES].far, 2525).into()
}

/// Many domains, or one for which `is_wanted` holds.
fn domains(case: Case, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let names = (0..MANY_DOMAINS).map(|number| format!("d{number}.{DOMAIN}"));
    match case {
        Case::Domains => names.collect(),
        _ => names.filter(|name| is_wanted(name)).take(1).collect(),
    }
}

/// The node that requests a domain's lease first, as in `node/queue/context/src/rank.rs`.
fn first_holder(domain: &str, nodes: &[u64]) -> Option<usize> {
    let hash = |id: u64| *blake3::hash(&[&id.to_be_bytes(), domain.as_bytes()].concat()).as_bytes();
    (0..nodes.len()).max_by_key(|node| hash(nodes[*node]))
}
