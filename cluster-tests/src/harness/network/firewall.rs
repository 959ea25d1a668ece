//! Links that let only some packets through. The kernel filters them, with and without relays.

use super::{address, cluster_address, line, namespace};
use crate::faults::partition::Link;
use crate::harness::world::must;
use crate::history::Fault;

/// What happens on the way from one machine to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    /// The first machine's connections are reset, open ones too. Those that the second machine opens work.
    Refuses,
    /// Packets above this many bytes vanish, and no ICMP says so.
    DropsAbove(u16),
    /// So many of 100 packets vanish, by chance.
    Loses(u8),
}

impl Filter {
    /// The packets of the nodes must fit through this.
    pub const TUNNEL: Self = Self::DropsAbove(1400);
    /// Heartbeats fit, and mail does not.
    pub const SMALL_PACKETS: Self = Self::DropsAbove(1000);

    pub fn fault(self) -> Fault {
        match self {
            Self::Refuses => Fault::LinkRefused,
            Self::DropsAbove(_) => Fault::SmallPackets,
            Self::Loses(_) => Fault::BadLines,
        }
    }

    pub(crate) fn set(self, (from, to): Link, is_on: bool) {
        let change = if is_on { "-A" } else { "-D" };
        let between = format!("-s {} -d {}", address(from), address(to));
        match self {
            Self::Refuses => {
                let port = cluster_address(to).port();
                let rule = format!("-p tcp --dport {port} -j REJECT --reject-with tcp-reset");
                run_at(
                    from,
                    &format!("iptables -w {change} OUTPUT {between} {rule}"),
                );
            }
            Self::DropsAbove(bytes) => {
                if is_on {
                    // A virtual line passes many segments as one packet. A real one does not.
                    run_at(from, "ip link set eth0 gso_max_segs 1");
                    run(&format!("ip link set {} gso_max_segs 1", line(to)));
                }
                let rule = format!("-m length ! --length 0:{bytes} -j DROP");
                let command = format!("iptables -w -t raw {change} PREROUTING {between} {rule}");
                run(&command);
                // The answers that a relay carries have both addresses only when they arrive.
                run_at(to, &command);
            }
            Self::Loses(percent) => {
                let share = f64::from(percent) / 100.0;
                let rule = format!("-m statistic --mode random --probability {share} -j DROP");
                run_at(
                    to,
                    &format!("iptables -w -t raw {change} PREROUTING {between} {rule}"),
                );
            }
        }
    }
}

fn run_at(machine: u8, command: &str) {
    let space = namespace(machine);
    run(&format!("nsenter --net=/run/netns/{space} {command}"));
}

fn run(command: &str) {
    let words = Vec::from_iter(command.split(' '));
    must(words[0], &words[1..]);
}
