//! A domain's settings, with the names and values of `holdfast domain set`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use holdfast_ledger::PolicyChange;
use holdfast_operations::domains::settings::{self, SETTINGS};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::web::Problem;

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn from_policy(policy: &PolicyChange) -> Self {
        let named = SETTINGS
            .iter()
            .filter_map(|it| Some((it.flag().to_owned(), it.text(policy)?)));
        Self(named.collect())
    }

    /// The settings that apply. Clients of 0.3.0 fail on a newer one, so that appears only where it is set.
    pub(super) fn in_effect(policy: &PolicyChange, own: &PolicyChange) -> Self {
        Self::from_policy(&PolicyChange {
            defer_unlisted: own.defer_unlisted,
            ask_primary: own.ask_primary,
            ..*policy
        })
    }

    pub(super) fn change(&self) -> Result<PolicyChange, Problem> {
        let parse = |(name, value): (&String, &String)| {
            // Files for `domain apply` spell the names with underscores.
            let spelt = name.replace('_', "-");
            let setting = SETTINGS
                .iter()
                .find(|it| it.flag() == spelt || it.name == spelt);
            let setting = setting.ok_or_else(|| format!("{name:?} is not a setting"))?;
            setting
                .parse(value)
                .map_err(|why| format!("`{name}`: {why}"))
        };
        let changes = self.0.iter().map(parse).collect::<Result<Vec<_>, _>>();
        Ok(settings::together(changes.map_err(Problem::Wrong)?))
    }
}

impl JsonSchema for Settings {
    fn schema_name() -> Cow<'static, str> {
        "Settings".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let properties = SETTINGS
            .iter()
            .map(|it| (it.flag(), json!({"type": "string", "description": it.help})));
        json_schema!({
            "type": "object",
            "description": "The settings of `holdfast domain set`, each as a string. A later version may answer with further ones. \
                A request with an unknown one is refused.",
            "properties": properties.collect::<BTreeMap<_, _>>(),
            "additionalProperties": {"type": "string"},
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The OpenAPI document of 0.3.0 allows only these keys, also in answers.
    const OF_0_3_0: &str = "atrn connections delay-notice delimiter deliver filter first-mx keep-delivered \
        keep-finished keep-no keep-readable keep-yes lifetime notify-after ping probation probe quota quota-messages \
        recipients send-recipients sender-check server-change when-full while-up";

    #[test]
    fn a_setting_that_is_newer_than_0_3_0_appears_only_where_it_is_set() {
        let of_domain = Settings::in_effect(
            &holdfast_ledger::Policy::default().complete(),
            &PolicyChange::default(),
        );
        let of_plan = Settings::from_policy(&holdfast_ledger::settings_of_every_plan());
        for key in of_domain.0.keys().chain(of_plan.0.keys()) {
            let is_known = OF_0_3_0.split(' ').any(|known| known == key);
            assert!(
                is_known,
                "clients of 0.3.0 fail on `{key}`; leave it out unless it is set"
            );
        }
    }
}
