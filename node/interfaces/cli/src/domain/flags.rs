//! A flag for each row of the table of settings (`holdfast_operations::domains::settings`).

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use holdfast_operations::domains::settings::{self, SETTINGS, Setting};
use holdfast_proto::ledger::Policy as Change;
use serde_json::Value;

use crate::cli::values::time_span;

/// The settings that were given as options. With `OF_PLANS`, only the settings of a plan have options.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Settings<const OF_PLANS: bool>(pub(crate) Change);

impl<const OF_PLANS: bool> Settings<OF_PLANS> {
    fn rows() -> impl Iterator<Item = &'static Setting> {
        SETTINGS
            .iter()
            .filter(|setting| setting.in_plans() || !OF_PLANS)
    }
}

impl<const OF_PLANS: bool> Args for Settings<OF_PLANS> {
    fn augment_args(command: Command) -> Command {
        Self::rows().fold(command, |command, setting| command.arg(flag(setting)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const OF_PLANS: bool> FromArgMatches for Settings<OF_PLANS> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let named = Self::rows().filter_map(|setting| matches.get_one::<Change>(setting.name));
        Ok(Self(settings::together(named.copied())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let Self(named) = Self::from_arg_matches(matches)?;
        self.0 = settings::together([self.0, named]);
        Ok(())
    }
}

fn flag(setting: &'static Setting) -> Arg {
    let flag = Arg::new(setting.name)
        .long(setting.flag())
        .value_name(setting.value)
        .help(setting.help);
    let words = setting.words();
    if words.is_empty() {
        return flag.value_parser(move |text: &str| parse(setting, text));
    }
    // The value is `refuse`. `reject` is an alias, because that is the word for what our own port does.
    let known = |word: &&'static str| {
        PossibleValue::new(*word).aliases((*word == "refuse").then_some("reject"))
    };
    let has_alias = words.contains(&"refuse");
    let words = PossibleValuesParser::new(words.iter().map(known));
    flag.value_parser(words.try_map(move |word: String| match word.as_str() {
        "reject" if has_alias => setting.parse("refuse"),
        word => setting.parse(word),
    }))
}

/// Also reads the times of ISO 8601 (`PT36H`), which the table does not know.
fn parse(setting: &Setting, text: &str) -> Result<Change, String> {
    match time_span(text).ok().filter(|_| setting.value == "TIME") {
        Some(time) => setting.parse(&format!("{}ms", time.as_millis())),
        None => setting.parse(text),
    }
}

/// Names of the settings that every plan has too.
pub(crate) fn of_plans() -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .filter(|it| it.in_every_plan())
        .map(|it| it.name)
}

/// The settings that a policy has, each with its name and its value as it is typed.
pub(crate) fn texts(policy: &Change) -> impl Iterator<Item = (&'static str, String)> {
    SETTINGS
        .iter()
        .filter_map(move |setting| Some((setting.name, setting.text(policy)?)))
}

pub(crate) fn as_json(policy: &Change) -> Value {
    SETTINGS
        .iter()
        .filter_map(|setting| Some((setting.key, setting.json(policy)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_typed_in_several_notations() {
        let hold = SETTINGS
            .iter()
            .find(|setting| setting.name == "hold")
            .unwrap();
        let ms = |text: &str| parse(hold, text).map(|change| change.lifetime_ms);
        for text in ["36h", "PT36H", "1d12h", "1.5d", "36 hours"] {
            assert_eq!(ms(text), Ok(Some(129_600_000)), "{text}");
        }
        assert_eq!(ms("quota"), Ok(Some(0)));
        for text in ["", "5", "-5d", "PT1S", "never", "1M"] {
            assert!(ms(text).is_err(), "{text}");
        }
    }
}
