//! Asks for confirmation before a change that cannot be undone.

use std::io::{self, IsTerminal, Write};

/// Whether to ask before a change that names what it removes. Scripts are not asked: most are older than the question.
pub(crate) fn must_ask(yes: bool) -> bool {
    !yes && is_at_a_terminal()
}

/// Whether a person can answer.
pub(crate) fn is_at_a_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks the person at the terminal. `what` says what follows, in sentences.
pub(crate) fn confirmed(what: &str) -> io::Result<bool> {
    eprint!("{what} Type yes: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}
