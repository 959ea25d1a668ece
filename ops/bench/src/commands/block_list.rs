//! What a long block list costs the mail that it does not block.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;

use crate::holdfast::Sandbox;
use crate::report::{Better, HOLDFAST, Report};
use crate::senders::{Senders, timed};
use crate::session::Session;
use crate::{DOMAIN, Options, Server, machine, rate};

const ENTRIES: usize = 10_000;
const ENTRIES_PER_COMMAND: usize = 1_000;

/// Two nodes take turns: one has the list, and the other none.
pub(crate) fn measure(options: &Options, scratch: &Path, to: &mut Report) -> io::Result<()> {
    let start = || Sandbox::start_nodes(&options.holdfast, scratch, 1, &[]);
    let mut nodes = [(ENTRIES, start()?), (0, start()?)];
    fill(&nodes[0].1, ENTRIES)?;
    let mut session = Session::begin(TcpStream::connect(nodes[0].1.addresses()[0])?)?;
    if (session.send_to(&entry(0), &format!("ann@{DOMAIN}"), b".\r\n")).is_ok() {
        return Err(io::Error::other("the list blocks nothing"));
    }
    let messages = options.messages;
    for _ in 0..options.rounds {
        nodes.reverse();
        for (entries, node) in &nodes {
            machine::wait_until_quiet()?;
            let before = node.cpu_time()?;
            let took = timed(|| Senders::usual(messages).send(&node.addresses()))?;
            let cpu_ms = (node.cpu_time()? - before).as_secs_f64() * 1e3 / messages as f64;
            let title = |what| format!("{entries} entries in the block list: {what}");
            to.add(
                &title("accept, 1/s"),
                Better::More,
                HOLDFAST,
                rate(messages, took),
            );
            to.add(&title("CPU a message, ms"), Better::Less, HOLDFAST, cpu_ms);
        }
    }
    Ok(())
}

pub(super) fn fill(sandbox: &Sandbox, entries: usize) -> io::Result<()> {
    for entries in Vec::from_iter((0..entries).map(entry)).chunks(ENTRIES_PER_COMMAND) {
        let mut arguments = vec!["sender", "block"];
        arguments.extend(entries.iter().map(String::as_str));
        sandbox.ask(&arguments)?;
    }
    Ok(())
}

/// Addresses, domains and networks of several sizes, in turn.
fn entry(number: usize) -> String {
    match number % 3 {
        0 => format!("news{number}@blocked.example"),
        1 => format!("blocked{number}.example"),
        _ => {
            let network = Ipv4Addr::from_bits(10 << 24 | (number as u32) << 8);
            format!("{network}/{}", 24 + number / 3 % 9)
        }
    }
}
