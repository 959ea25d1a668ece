//! Any command of the ledger's list whose fields are plain values.

use holdfast_ledger::{Command, Seq, Values, level};
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp};

use super::command::{domain, epoch, id, node, seq};
use super::{HOUR_MS, Log};
use crate::choices::Choices;

pub(super) fn command(choices: &mut Choices<'_>, now: u64, log: &Log) -> Option<Command> {
    let verb = Command::VERBS[choices.below(Command::VERBS.len() as u64) as usize];
    let command = Command::of_values(verb, &mut Chosen { choices, now, log })?;
    // No node proposes a level that it does not know.
    (command.level() <= level::NEWEST).then_some(command)
}

struct Chosen<'a, 'bytes> {
    choices: &'a mut Choices<'bytes>,
    now: u64,
    log: &'a Log,
}

impl Values for Chosen<'_, '_> {
    fn flag(&mut self) -> bool {
        self.choices.flag()
    }

    fn number(&mut self) -> u64 {
        match self.choices.below(10) {
            7 => HOUR_MS,
            8 => epoch(self.choices, self.log),
            9 => u64::MAX,
            small => small,
        }
    }

    fn text(&mut self) -> String {
        ["", "ann", "small", "No Name"][self.choices.below(4) as usize].to_owned()
    }

    fn domain(&mut self) -> Domain {
        domain(self.choices)
    }

    fn node(&mut self) -> NodeId {
        node(self.choices, self.log)
    }

    fn message(&mut self) -> MessageId {
        id(self.choices, self.now)
    }

    fn seq(&mut self) -> Seq {
        seq(self.choices, self.log)
    }

    fn time(&mut self) -> Timestamp {
        Timestamp(self.now.saturating_add(self.number()))
    }

    fn length(&mut self) -> usize {
        self.choices.below(3) as usize
    }
}
