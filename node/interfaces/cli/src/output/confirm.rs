//! Asks for confirmation before a change that cannot be undone.
//!
//! A person at a terminal is always asked. Without a terminal, a change that can lose mail needs `--yes`.

use std::io::{self, IsTerminal, Write};

use crate::failure::{Exit, Failure};

/// Whether a command can lose mail if it is run by mistake.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stake {
    Mail,
    NoMail,
}

impl Stake {
    pub(crate) fn of_messages(messages: u64) -> Self {
        if messages > 0 {
            Self::Mail
        } else {
            Self::NoMail
        }
    }
}

pub(crate) fn is_at_a_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Returns whether a command without `--yes` goes on. `follows` has its consequences, with the amount of mail.
pub(crate) fn confirmed(failed: &str, follows: &str, stake: Stake) -> Result<bool, Failure> {
    if is_at_a_terminal() {
        eprint!("{follows} Type yes: ");
        io::stderr().flush()?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        return Ok(answer.trim().eq_ignore_ascii_case("yes"));
    }
    match stake {
        Stake::NoMail => Ok(true),
        Stake::Mail => Err(Failure::new(failed, "this needs a confirmation")
            .exit(Exit::Refused)
            .fix(format!("add --yes. {follows}"))),
    }
}
