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
