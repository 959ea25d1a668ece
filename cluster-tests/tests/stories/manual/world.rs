//! The machines of the manual's examples, and the Internet around them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Network, RentedAddresses, SENDERS_ADDRESS, Server, have_address, run_outside, wait_for,
    wait_without_failing,
};
use holdfast_cluster_tests::story::{Mailbox, Zone, package, send};

const MACHINES: u8 = 5;
const DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 53));
const PRIMARY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25));
/// The mail server of example.net and sender.example. The nodes see the test at this address too.
const OUTSIDE: IpAddr = IpAddr::V4(SENDERS_ADDRESS);

/// A line of a page such as `mx2# holdfast status`, or `other# swaks …` for a host that is no node.
#[derive(Clone, Copy)]
pub(super) struct Command<'a> {
    machine: Option<u8>,
    pub(super) line: &'a str,
}

impl<'a> Command<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (host, line) = text.split_once("# ")?;
        let machine = match host {
            "other" => None,
            _ => Some(host.strip_prefix("mx")?.parse().ok()?),
        };
        Some(Self { machine, line })
    }
}

pub(super) struct Printed {
    /// Standard output and standard error.
    pub(super) text: String,
    pub(super) has_failed: bool,
}

pub(super) struct World {
    /// The real id or token for each one that the page has shown.
    pub(super) ids: BTreeMap<String, String>,
    /// A machine boots when it is first used.
    machines: BTreeMap<u8, Server>,
    primary: Mailbox,
    outside: Mailbox,
    zone: Zone,
    records: String,
    _network: Network,
}

impl World {
    /// The machines have only the package.
    pub(super) fn empty() -> Self {
        let network = Network::new(MACHINES);
        for address in [DNS, PRIMARY, OUTSIDE] {
            have_address(address);
        }
        let mut world = Self {
            ids: BTreeMap::new(),
            machines: BTreeMap::new(),
            primary: Mailbox::at((PRIMARY, 25).into()),
            outside: Mailbox::at((OUTSIDE, 25).into()),
            zone: Zone::at((DNS, 53).into(), Duration::ZERO),
            records: String::new(),
            _network: network,
        };
        world.primary.come_up();
        world.outside.come_up();
        world.publish(&format!(
            "example.org. MX 10 mail.example.org.
             mail.example.org. A {PRIMARY}
             example.net. MX 10 mail.example.net.
             mail.example.net. A {OUTSIDE}
             sender.example. MX 10 mail.example.net.
             sender.example. TXT v=spf1 ip4:{OUTSIDE} -all"
        ));
        for number in 1..=MACHINES {
            world.publish(&RentedAddresses::of(number).records());
        }
        world
    }

    /// Three nodes protect example.org, as at the end of the tutorial.
    pub(super) fn with_cluster() -> Self {
        let mut world = Self::empty();
        let founded = world.must("mx1# holdfast setup mx1.holdfast.example --region eu");
        let words = founded.split_whitespace();
        let tokens = words.filter(|word| word.starts_with("holdfast1."));
        for ((name, region), token) in [("mx2", "us"), ("mx3", "ap")].into_iter().zip(tokens) {
            world.must(&format!(
                "{name}# holdfast setup {name}.holdfast.example --region {region} --join {token}"
            ));
        }
        for number in 1..=3 {
            world.publish(&format!("example.org. MX 20 mx{number}.holdfast.example."));
        }
        world.wait_until("Healthy", "mx1# holdfast status");
        world.must("mx1# holdfast domain add example.org --primary mail.example.org");
        world.must("mx1# holdfast domain check example.org");
        world.wait_until(" protected", "mx1# holdfast domain list");
        world
    }

    /// Does what a comment `<!-- test: … -->` says.
    pub(super) fn follow(&mut self, direction: &str) {
        match Vec::from_iter(direction.split(' '))[..] {
            ["the", "primary", "goes", "down"] => self.primary.go_away(),
            ["the", "primary", "comes", "back"] => self.primary.come_up(),
            ["the", "primary", "lacks", mailbox] => self.primary.lacks(mailbox),
            ["the", "primary", "has", count, "message" | "messages"] => {
                let count = count.parse().expect(direction);
                assert_eq!(self.primary.wait_for(count).len(), count);
            }
            ["send", from, to, ref subject @ ..] => {
                let node = (RentedAddresses::of(1).ipv4, 25);
                let answer = send(node.into(), from, to, &subject.join(" "));
                eprintln!("{}", answer.text);
            }
            ["publish", ref record @ ..] => self.publish(&record.join(" ")),
            ["copy", file, "from", from, "to", to] => {
                let encoded = self.must(&format!("{from}# base64 --wrap=0 {file}"));
                self.must(&format!("{to}# echo {encoded} | base64 --decode >{file}"));
            }
            ["until", ..] => {
                let rest = direction.trim_start_matches("until \"");
                let (words, command) = rest.split_once("\" ").expect(direction);
                self.wait_until(words, command);
            }
            _ => drop(self.must(direction)),
        }
    }

    pub(super) fn run(&mut self, command: Command<'_>) -> Printed {
        let mut line = command.line.to_owned();
        for (shown, real) in &self.ids {
            line = line.replace(shown, real);
        }
        if line.contains(" CODE") {
            line = line.replace("CODE", &self.mailed_code());
        }
        let ran = match command.machine {
            Some(number) => {
                let machine = self.machines.entry(number).or_insert_with(|| boot(number));
                machine.run(&format!("exec 2>&1; cd; {line}"))
            }
            None => run_outside(DNS, &line),
        };
        Printed {
            text: package::said(&ran),
            // With 3, the answer names a problem.
            has_failed: !matches!(ran.status.code(), Some(0 | 3)),
        }
    }

    fn must(&mut self, command: &str) -> String {
        let printed = self.run(Command::parse(command).expect(command));
        assert!(!printed.has_failed, "{command}\n{}", printed.text);
        printed.text
    }

    fn wait_until(&mut self, words: &str, command: &str) {
        let mut text = String::new();
        let found = wait_without_failing(|| {
            text = self.run(Command::parse(command).expect(command)).text;
            text.contains(words).then_some(()).ok_or(())
        });
        assert!(found.is_some(), "{command} lacks {words:?}:\n{text}");
    }

    fn publish(&mut self, records: &str) {
        self.records += records;
        self.records.push('\n');
        self.zone.says(&self.records);
    }

    fn mailed_code(&self) -> String {
        wait_for("a message with a code", || {
            self.outside.received().iter().rev().find_map(|mail| {
                let (_, rest) = mail.text.split_once("Your code: ")?;
                rest.split_whitespace().next().map(str::to_owned)
            })
        })
    }
}

fn boot(machine: u8) -> Server {
    let server = Server::rent(machine, DNS);
    package::install(&server);
    server
}
