//! Asks for confirmation before a change that cannot be undone.

use std::io::{self, IsTerminal, Write};

/// Whether to ask for confirmation. That happens only at a terminal, so that scripts without `--yes` keep working.
pub(crate) fn must_ask(yes: bool) -> bool {
    !yes && is_at_a_terminal()
}

pub(crate) fn is_at_a_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints the consequences `what`, and returns whether the person at the terminal types yes.
pub(crate) fn confirmed(what: &str) -> io::Result<bool> {
    eprint!("{what} Type yes: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("yes"))
}
