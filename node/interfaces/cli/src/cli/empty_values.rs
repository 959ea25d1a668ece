//! Refuses an empty value in each command that can change something. It is usually a shell variable that is not set, and
//! a node would take it for "all".

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// The commands that change nothing, by their last word. A command that is not listed counts as a change.
const READING: &str = "audit check dns doctor events export from-postfix inspect list log outages show status top trace usage";

/// Options that select nothing, and whose empty value clears a setting or leaves it out.
const MAY_BE_EMPTY: [(&str, &str); 6] = [
    ("brand", "name logo colour contact"),
    ("account token add", "label"),
    ("setup", "region name postmaster"),
    ("domain source", "login scope token-url pin"),
    ("domain route", "pin"),
    ("domain set", "pin"),
];

pub(super) fn check(top: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let mut levels = vec![(top, matches)];
    while let Some((command, matches)) = levels.last()
        && let Some((name, inner)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        levels.push((command, inner));
    }
    let words = Vec::from_iter(levels[1..].iter().map(|(command, _)| command.get_name()));
    // An export that selects too much would give one customer the mail of all.
    if words.last().is_some_and(|last| is_among(last, READING)) && words != ["mail", "export"] {
        return Ok(());
    }
    let path = words.join(" ");
    let may_be_empty = |long| {
        MAY_BE_EMPTY
            .iter()
            .any(|(of, longs)| *of == path && is_among(long, longs))
    };
    for (command, matches) in levels {
        for arg in command
            .get_arguments()
            .filter(|it| !it.get_long().is_some_and(may_be_empty))
        {
            let id = arg.get_id().as_str();
            let mut values = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
            if values.any(|it| it.to_string_lossy().trim().is_empty())
                && matches.value_source(id) == Some(ValueSource::CommandLine)
            {
                let text = format!(
                    "'{arg}' has an empty value, so nothing was changed. Is a shell variable not set?\n"
                );
                return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
            }
        }
    }
    Ok(())
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory};

    use super::*;
    use crate::cli::Cli;

    /// Leaves out the parsers and the relations of all options, so that each can be tried alone.
    fn plain(command: &Command) -> Command {
        let args = command
            .get_arguments()
            .filter(|it| it.get_action().takes_values());
        let args = args.map(|arg| Arg::new(arg.get_id()).long(arg.get_long().map(leaked)));
        let inner = command
            .get_subcommands()
            .filter(|it| it.get_name() != "help");
        Command::new(leaked(command.get_name()))
            .args(args)
            .subcommands(inner.map(plain))
    }

    fn leaked(text: &str) -> &'static str {
        text.to_owned().leak()
    }

    /// Collects each command and option whose empty value is accepted.
    fn walk(top: &Command, command: &Command, path: &[&str], accepted: &mut Vec<String>) {
        for inner in command.get_subcommands() {
            walk(top, inner, &[path, &[inner.get_name()]].concat(), accepted);
        }
        let mut before = Vec::new();
        for arg in command
            .get_arguments()
            .filter(|_| !command.has_subcommands())
        {
            for empty in ["", " "] {
                let option = arg.get_long().map(|long| format!("--{long}"));
                let words = option.as_deref().map_or(before.clone(), |it| vec![it]);
                let typed = [path, &words, &[empty]].concat();
                let mut top = top.clone();
                let matches = top.try_get_matches_from_mut(&typed).unwrap();
                if check(&top, &matches).is_ok() {
                    accepted.push(path[1..].join(" "));
                }
            }
            before.extend(arg.is_positional().then_some("x"));
        }
    }

    #[test]
    fn only_these_commands_accept_any_empty_value() {
        let mut top = Cli::command();
        top.build();
        let top = plain(&top);
        let mut accepted = Vec::new();
        walk(&top, &top, &["holdfast"], &mut accepted);
        accepted.dedup();
        let (changing, reading): (Vec<_>, Vec<_>) = accepted
            .into_iter()
            .partition(|path| MAY_BE_EMPTY.iter().any(|(of, _)| of == path));
        assert_eq!(changing.len(), MAY_BE_EMPTY.len(), "{changing:?}");
        // Add a command here only if it changes nothing.
        assert_eq!(
            reading.join(", "),
            "config check, doctor, status, top, events, cluster status, cluster dns, cluster acme show, \
             cluster recover inspect, domain export, domain from-postfix, domain list, domain outages, domain show, \
             domain dns, domain check, mail list, mail show, mail trace, sender list, notify list, notify log, \
             account list, account token list, plan list, plan show, usage, snapshot inspect, drill list, drill show, \
             drill schedule list, access list, access token list, audit"
        );
    }
}
