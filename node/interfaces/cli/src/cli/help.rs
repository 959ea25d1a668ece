//! The layout of the help: commands are grouped by task, `-h` shows the common options, and `--help` shows all.

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, CommandFactory, FromArgMatches};

use crate::cli::Cli;

/// For each command with many subcommands: the headings of its help, and the subcommands below each.
const GROUPS: &[(&str, &[(&str, &str)])] = &[
    (
        "holdfast",
        &[
            ("See what happens", "status events top doctor audit"),
            ("Domains and their mail", "domain mail sender notify"),
            ("Customers and bills", "account plan usage brand"),
            (
                "Run the cluster",
                "setup serve config cluster node snapshot drill access",
            ),
            ("Try it on this machine", "dev demo"),
        ],
    ),
    (
        "holdfast cluster",
        &[
            ("Members", "status init invite join leave transfer-leader"),
            (
                "Settings, DNS and certificates",
                "settings dns acme rotate-ca",
            ),
            (
                "Upgrade and recovery",
                "finalize-upgrade recover nodes-back",
            ),
        ],
    ),
    (
        "holdfast domain",
        &[
            ("Every day", "list show add set check"),
            ("Its DNS and its history", "dns outages"),
            ("Recipients", "recipients source verify-cache"),
            (
                "The customer's server",
                "setup pause restart-probation cancel-server-change route pickup-acl signing",
            ),
            ("Many domains", "apply feeds export from-postfix"),
            (
                "Orders, and their end",
                "prove suspend cancel resume remove erase",
            ),
        ],
    ),
    (
        "holdfast mail",
        &[
            ("Every day", "list show trace export deliver"),
            ("Stop mail", "hold release delete undelete"),
            ("Mail that the primary refused", "requeue bounce discard"),
            ("Finished mail", "redeliver dismiss purge"),
        ],
    ),
];

/// The options that `-h` shows for commands with many options. The first entry that is a prefix of the command counts.
const SHORT_HELP: &[(&str, &str)] = &[
    (
        "holdfast domain add",
        "primary lifetime quota recipients while-up filter plan dry-run",
    ),
    (
        "holdfast domain set",
        "primary lifetime quota recipients while-up filter plan dry-run tls",
    ),
    (
        "holdfast domain route",
        "protocol tls login secret-file tell-client",
    ),
    (
        "holdfast domain source",
        "login secret-file every fetch remove",
    ),
    (
        "holdfast mail list",
        "domain from to queued refused on-hold finished since limit",
    ),
    (
        "holdfast mail trace",
        "from to client message-id since until",
    ),
    (
        "holdfast mail export",
        "mbox maildir domain to search queued finished",
    ),
    ("holdfast mail deliver", "all domain from to older dry-run"),
    (
        "holdfast mail redeliver",
        "domain from to bounced delivered missed since dry-run yes",
    ),
    (
        "holdfast mail",
        "domain from to older queued on-hold delivered missed since dry-run yes",
    ),
    (
        "holdfast plan",
        "price lifetime quota step step-price hosts reading dry-run",
    ),
];

/// The global options that `-h` shows.
const SHORT_HELP_GLOBAL: &str = "config json";

/// What administrators of other mail servers type from habit, and the commands that do it here.
const HABITS: &[(&str, &str)] = &[
    ("mailq", "holdfast mail list"),
    ("flush", "holdfast mail deliver --all"),
    (
        "queue postqueue",
        "holdfast mail list; to try all queued mail now: holdfast mail deliver --all",
    ),
    (
        "postsuper",
        "holdfast mail hold, release, delete or requeue",
    ),
    (
        "log maillog",
        "holdfast mail trace --to ADDRESS; for the node's log: journalctl -u holdfast",
    ),
    ("postcat", "holdfast mail export ID"),
    (
        "postconf",
        "holdfast domain export; for this node: holdfast config check",
    ),
];

/// Verbs that people look for below `node`.
const NODE_HABITS: &[(&str, &str)] = &[
    ("list ls status", "holdfast cluster status"),
    ("add join", "holdfast cluster invite"),
    ("remove rm delete leave", "holdfast cluster leave NODE"),
];

/// Parses the command line. After printing help or a usage error, exits as clap does.
pub(crate) fn parse() -> Cli {
    let mut command = with_help_layout(Cli::command(), "holdfast");
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let mut matches = matches.unwrap_or_else(|error| with_habit(error).exit());
    if let Err(error) = super::empty_values::check(&command, &matches) {
        error.exit();
    }
    let parsed = Cli::from_arg_matches_mut(&mut matches);
    parsed.unwrap_or_else(|error| error.format(&mut command).exit())
}

/// Replaces clap's guess at a similar word by the right command, if the unknown word is a habit.
fn with_habit(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let mut before = std::env::args_os().take_while(|it| it != typed.as_str());
    let habits = if before.any(|it| it == "node") {
        NODE_HABITS
    } else {
        HABITS
    };
    let habit = habits
        .iter()
        .find(|(words, _)| words.split(' ').any(|it| it == typed));
    if let Some((_, right)) = habit {
        error.remove(ContextKind::SuggestedSubcommand);
        let tip = ContextValue::StyledStrs(vec![format!("run: {right}").into()]);
        error.insert(ContextKind::Suggested, tip);
    }
    error
}

fn with_help_layout(command: Command, path: &str) -> Command {
    let usual = SHORT_HELP.iter().find(|(of, _)| path.starts_with(of));
    let command = command
        .mut_args(|it| in_short_help(it, usual.map(|(_, usual)| *usual)))
        .mut_subcommands(|inner| {
            let path = format!("{path} {}", inner.get_name());
            with_help_layout(inner, &path)
        });
    match GROUPS.iter().find(|(of, _)| *of == path) {
        Some((_, groups)) => in_groups(command, groups),
        None => command,
    }
}

fn in_short_help(option: Arg, usual: Option<&str>) -> Arg {
    let usual = if option.is_global_set() {
        Some(SHORT_HELP_GLOBAL)
    } else {
        usual
    };
    let is_rare = |(name, usual): (&str, &str)| usual.split(' ').all(|it| it != name);
    let is_hidden = option.get_long().zip(usual).is_some_and(is_rare);
    option.hide_short_help(is_hidden)
}

/// Lists the subcommands under headings. That needs a template, because clap has headings only for options.
fn in_groups(command: Command, groups: &[(&str, &str)]) -> Command {
    let width = command
        .get_subcommands()
        .map(|it| it.get_name().len())
        .max()
        .unwrap_or(0);
    let heading = *command.get_styles().get_header();
    let mut list = String::new();
    for (task, names) in groups {
        list += &format!("{heading}{task}:{heading:#}\n");
        for inner in names
            .split(' ')
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = inner.get_about().unwrap_or_default();
            list += &format!("  {:width$}  {about}\n", inner.get_name());
        }
        list.push('\n');
    }
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Global options are not included.
    const OPTIONS_MAX: usize = 9;

    fn all(command: &Command, path: &str) -> Vec<(String, Command)> {
        let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
        let below = shown.flat_map(|it| all(it, &format!("{path} {}", it.get_name())));
        [(path.to_owned(), command.clone())]
            .into_iter()
            .chain(below)
            .collect()
    }

    /// Every name that the command line accepts and its help does not show, with the reason for it.
    const HIDDEN: [(&str, &str); 11] = [
        ("holdfast sender unblock", "people guess it from `block`"),
        ("holdfast generate", "only packages run it"),
        (
            "holdfast serve --die-with-parent",
            "the sandbox starts its nodes with it",
        ),
        ("holdfast dev --level", "tests of an upgrade need it"),
        (
            "holdfast events --since",
            "its error names the right command",
        ),
        (
            "holdfast mail list NAME",
            "its error names the missing option",
        ),
        ("holdfast account delete", "a usual word for `remove`"),
        ("holdfast domain delete", "a usual word for `remove`"),
        ("holdfast mail flush", "Postfix's word for `deliver`"),
        ("holdfast brand --color", "the American spelling"),
        ("the value reject", "a usual word for `refuse`"),
    ];

    fn add_hidden_names(command: &Command, path: &str, names: &mut BTreeSet<String>) {
        for option in command.get_arguments() {
            if option.is_hide_set() {
                names.insert(match option.get_long() {
                    Some(long) => format!("{path} --{long}"),
                    None => format!("{path} NAME"),
                });
            }
            let aliases = option.get_aliases().into_iter().flatten();
            names.extend(aliases.map(|alias| format!("{path} --{alias}")));
            for value in option.get_possible_values() {
                let aliases = value.get_name_and_aliases().skip(1);
                names.extend(aliases.map(|alias| format!("the value {alias}")));
            }
        }
        for inner in command.get_subcommands() {
            let inner_path = format!("{path} {}", inner.get_name());
            names.extend(inner.get_aliases().map(|alias| format!("{path} {alias}")));
            add_hidden_names(inner, &inner_path, names);
            if inner.is_hide_set() {
                names.insert(inner_path);
            }
        }
    }

    /// A name that is replaced goes, and the changelog names its replacement.
    #[test]
    fn every_hidden_name_has_a_reason() {
        let mut names = BTreeSet::new();
        add_hidden_names(&Cli::command(), "holdfast", &mut names);
        let allowed = HIDDEN.map(|(name, _reason)| name.to_owned());
        assert_eq!(names, BTreeSet::from(allowed));
    }

    #[test]
    fn a_long_list_of_commands_has_each_in_one_group() {
        for (path, command) in all(&Cli::command(), "holdfast") {
            let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
            let mut names = Vec::from_iter(shown.map(Command::get_name));
            let Some((_, groups)) = GROUPS.iter().find(|(of, _)| *of == path) else {
                assert!(names.len() < 10, "{path} needs groups");
                continue;
            };
            let mut grouped = Vec::from_iter(groups.iter().flat_map(|(_, names)| names.split(' ')));
            names.sort_unstable();
            grouped.sort_unstable();
            assert_eq!(grouped, names, "{path}");
        }
    }

    #[test]
    fn the_short_help_has_few_options_and_they_exist() {
        let commands = all(&with_help_layout(Cli::command(), "holdfast"), "holdfast");
        for (path, command) in &commands {
            let shown = command.get_arguments().filter(|option| {
                option.get_long().is_some()
                    && !option.is_hide_short_help_set()
                    && !option.is_hide_set()
            });
            assert!(shown.count() <= OPTIONS_MAX, "{path}");
        }
        for (of, usual) in SHORT_HELP {
            let meant = commands.iter().filter(|(path, _)| path.starts_with(of));
            let known = Vec::from_iter(
                meant
                    .flat_map(|(_, it)| it.get_arguments())
                    .filter_map(Arg::get_long),
            );
            for name in usual.split(' ') {
                assert!(known.contains(&name), "{of} has no --{name}");
            }
        }
    }
}
