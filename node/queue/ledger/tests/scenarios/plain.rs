//! Reads a command that has no syntax of its own: its name, and a word for each field.

use std::collections::VecDeque;

use holdfast_ledger::customers::inbox::USUAL_END;
use holdfast_ledger::{Command, Seq, Values};
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp};

use crate::Stage;
use crate::words::{at, domain, epoch, millis, node};

pub(crate) fn command(stage: &mut Stage, verb: &str, words: &[&str]) -> Option<Command> {
    let words = words.iter().copied().collect();
    let mut line = Line { stage, words };
    Command::of_values(verb, &mut line).filter(|_| line.words.is_empty())
}

struct Line<'a> {
    stage: &'a mut Stage,
    words: VecDeque<&'a str>,
}

impl<'a> Line<'a> {
    fn word(&mut self) -> &'a str {
        self.words.pop_front().expect("a word for each field")
    }
}

impl Values for Line<'_> {
    fn flag(&mut self) -> bool {
        let word = self.word();
        assert!(["yes", "no"].contains(&word), "not yes or no: {word}");
        word == "yes"
    }

    fn number(&mut self) -> u64 {
        let word = self.word();
        word.parse().unwrap_or_else(|_| millis(word))
    }

    fn text(&mut self) -> String {
        Some(self.word())
            .filter(|it| *it != "-")
            .unwrap_or_default()
            .to_owned()
    }

    fn domain(&mut self) -> Domain {
        domain(self.word())
    }

    fn node(&mut self) -> NodeId {
        node(self.word())
    }

    fn message(&mut self) -> MessageId {
        let name = self.word();
        self.stage.name(name, self.stage.clock)
    }

    fn seq(&mut self) -> Seq {
        Seq(epoch(self.word()))
    }

    fn time(&mut self) -> Timestamp {
        match self.word() {
            "usual" => USUAL_END,
            word => at(word),
        }
    }

    fn length(&mut self) -> usize {
        let list = self.word();
        let others = self.words.len();
        for item in list.rsplit(',').filter(|_| list != "none") {
            self.words.push_front(item);
        }
        self.words.len() - others
    }
}

#[test]
fn a_command_in_plain_words_is_the_one_in_its_own_syntax() {
    let mut stage = Stage::default();
    for (plain, own) in [
        ("acquire_lease a.test 2 5s", "acquire a.test by 2 for 5s"),
        ("answered abc m yes", "answered m as abc yes"),
        ("invite t s 1h", "invite t secret s until 1h"),
        ("raise_level 11 1,2", "raise to 11 by 1,2"),
        (
            "set_recipients a.test x,y none no",
            "recipients a.test add x,y",
        ),
    ] {
        assert_eq!(stage.command(plain), stage.command(own), "{plain}");
    }
}
