//! Interprets and validates the keys and values of one domain in a file for `domain apply`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::ValueEnum;
use holdfast_config::nearest;
use holdfast_config::notation::{self, NoSpan};
use holdfast_mail::{Domain, Network};
use holdfast_operations::domains::recipients;
use holdfast_operations::domains::settings::{NETWORKS_MAX, SETTINGS, Setting, together};
use holdfast_proto::ledger::Policy;
use holdfast_recipient_files::clean;

use super::{Field, Mistake, Row, Value};
use crate::domain::change::Subscription;
use crate::domain::flags;
use crate::domain::route::{Route, YesNo};

/// An exported file has the keys in `FIRST`, then those of [`SETTINGS`], then those in `LAST`.
const FIRST: [&str; 2] = ["name", "primary"];
const LAST: [&str; 14] = [
    "plan",
    "extra_steps",
    "follow_plan",
    "protocol",
    "tls",
    "login",
    "secret_file",
    "pin",
    "hosts",
    "tell_client",
    "client_certificate",
    "private_addresses",
    "pickup_acl",
    "listed",
];

/// The key for a file with the recipients, as an alternative to `listed`.
const LISTED_FILE: &str = "listed_file";

/// Keys for free text, which is ignored.
const REMARKS: [&str; 6] = ["remark", "remarks", "note", "notes", "comment", "comments"];

/// The wanted settings of one domain. Settings that the file does not name stay as they are.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) line: usize,
    pub(crate) name: Domain,
    pub(crate) primary: Option<String>,
    pub(crate) settings: Policy,
    pub(crate) subscription: Subscription,
    pub(crate) route: Route,
    /// `anybody`, `nobody`, or networks.
    pub(crate) pickup_acl: Option<Vec<String>>,
    /// The whole list of recipients, as the nodes keep it.
    pub(crate) listed: Option<NameList>,
    pub(crate) listed_file: Option<PathBuf>,
}

/// Local parts, one on each line. A set of strings would take several times the memory.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NameList(String);

impl NameList {
    fn new(names: BTreeSet<String>) -> Self {
        Self(Vec::from_iter(names).join("\n"))
    }

    pub(crate) fn to_set(&self) -> BTreeSet<String> {
        self.0.split('\n').map(str::to_owned).collect()
    }
}

/// Every key, in the order in which files are written.
pub(crate) fn keys() -> Vec<String> {
    let settings = SETTINGS.iter().map(key_of);
    let first = FIRST.iter().map(ToString::to_string);
    let last = LAST.iter().chain([&LISTED_FILE]).map(ToString::to_string);
    first.chain(settings).chain(last).collect()
}

/// The key of a setting: `quota_messages` for `--quota-messages`.
pub(crate) fn key_of(setting: &Setting) -> String {
    setting.name.replace('-', "_")
}

impl Entry {
    /// Interprets a row, or returns all its mistakes.
    pub(super) fn from_row(row: Row) -> Result<Self, Vec<Mistake>> {
        let mut fields: Vec<Field> = row.fields.into_iter().map(with_plain_key).collect();
        fields.retain(|field| !REMARKS.contains(&field.key.as_str()));
        let mut mistakes = named_twice(&fields);
        let name = match name(row.line, &fields) {
            Ok(name) => name,
            Err(mistake) => {
                mistakes.push(mistake);
                return Err(mistakes);
            }
        };
        let mut entry = Self {
            line: row.line,
            name,
            primary: None,
            settings: Policy::default(),
            subscription: Subscription::default(),
            route: Route::default(),
            pickup_acl: None,
            listed: None,
            listed_file: None,
        };
        for field in fields.iter().filter(|field| field.key != "name") {
            if let Err(mistake) = entry.set_field(field) {
                mistakes.push(mistake);
            }
        }
        if let Some(why) = entry.contradiction() {
            mistakes.push(Mistake::new(row.line, why));
        }
        if mistakes.is_empty() {
            Ok(entry)
        } else {
            Err(mistakes)
        }
    }

    fn set_field(&mut self, field: &Field) -> Result<(), Mistake> {
        let Field {
            key, value, line, ..
        } = field;
        let keys = keys();
        if !keys.contains(key) {
            let known: Vec<&str> = keys.iter().map(String::as_str).collect();
            let text = match nearest(key, &known) {
                Some(near) => format!("unknown key `{key}`; did you mean `{near}`?"),
                None => format!(
                    "unknown key `{key}`; known are {}; text for people belongs in `remarks`, or under another title",
                    known.join(", ")
                ),
            };
            return Err(Mistake::new(field.key_line, text));
        }
        let taken = match value {
            Value::Text(text) if key != "listed" && key != "pickup_acl" => {
                let text = text.trim();
                self.set(key, text)
                    .map_err(|why| format!("{key} = {text:?}: {why}"))
            }
            _ => self
                .set_list(key, value)
                .map_err(|why| format!("{key}: {why}")),
        };
        taken.map_err(|text| Mistake::new(*line, text))
    }

    fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        if text.is_empty() {
            return Err("there is no value; write one, or remove the line".to_owned());
        }
        if text.contains('\n') {
            return Err(
                "the value goes on in the next line; is a quote (\") missing before that?"
                    .to_owned(),
            );
        }
        // Look for an ambiguous span before the text is lowercased: `1M` may mean a month, and `1m` is a minute.
        let parsed_span = notation::span(&clean(text));
        // Plans, logins, pins and paths keep their case.
        let whole = Some(text.to_owned());
        let text = &plain(text);
        if let Some(setting) = SETTINGS.iter().find(|setting| key_of(setting) == key) {
            let is_bare = text.bytes().all(|byte| byte.is_ascii_digit());
            if setting.value == "BYTES" && is_bare {
                return Err(format!(
                    "the unit is missing; write \"{text} MB\", or \"{text} B\" for bytes"
                ));
            }
            if let Err(why @ NoSpan::Ambiguous(_)) = parsed_span
                && setting.value == "TIME"
            {
                return Err(why.or(""));
            }
            self.settings = together([self.settings, setting.parse(text)?]);
            return Ok(());
        }
        let is_none = text == "none";
        match key {
            "primary" => self.primary = Some(text.clone()),
            "plan" if is_none => self.subscription.plan = Some(text.clone()),
            "plan" => self.subscription.plan = whole,
            "extra_steps" => {
                let steps = text.parse::<u32>();
                let steps = steps.map_err(|_| "not a number such as 2")?;
                self.subscription.extra_steps = Some(steps);
            }
            "follow_plan" => self.subscription.follow_plan = word::<YesNo>(text)? == YesNo::Yes,
            "protocol" => self.route.protocol = Some(word(text)?),
            "tls" => self.route.tls = Some(word(text)?),
            "login" if is_none => self.route.no_login = true,
            "login" => self.route.login = whole,
            "secret_file" => self.route.secret_file = whole.map(PathBuf::from),
            "pin" if is_none => self.route.no_pin = true,
            "pin" => self.route.pin = whole,
            "hosts" => self.route.hosts = Some(word(text)?),
            "tell_client" => self.route.tell_client = Some(word(text)?),
            "client_certificate" => self.route.client_certificate = Some(word(text)?),
            "private_addresses" => self.route.private_addresses = Some(word(text)?),
            LISTED_FILE => self.listed_file = whole.map(PathBuf::from),
            _ => return Err("unknown key".to_owned()),
        }
        Ok(())
    }

    fn set_list(&mut self, key: &str, value: &Value) -> Result<(), String> {
        let texts = match value {
            Value::List(texts) => texts.clone(),
            Value::Text(text) => {
                let texts = text.split(|c: char| c.is_whitespace() || ",;".contains(c));
                let texts = texts.filter(|text| !text.is_empty());
                texts.map(str::to_owned).collect()
            }
        };
        let texts: Vec<String> = texts.iter().map(|text| clean(text)).collect();
        match key {
            "pickup_acl" => self.pickup_acl = Some(pickup_acl(&texts)?),
            // With an empty list, a domain takes mail for every address.
            "listed" if texts.is_empty() => {
                return Err(
                    "the list is empty; remove the line, or write: recipients = \"any\"".to_owned(),
                );
            }
            "listed" => {
                let names = texts.iter().map(|name| {
                    let name = recipients::parse(name.trim(), &self.name);
                    name.map(|name| name.to_lowercase())
                });
                let names: Result<BTreeSet<String>, _> = names.collect();
                self.listed = Some(NameList::new(names.map_err(|why| why.to_string())?));
            }
            _ => return Err("takes one value, not a list".to_owned()),
        }
        Ok(())
    }

    /// Says why the entry's keys conflict, if they do.
    fn contradiction(&self) -> Option<&'static str> {
        let has_of_plans = flags::texts(&self.settings)
            .any(|(name, _)| flags::of_plans().any(|of_plans| of_plans == name));
        if self.subscription.follow_plan && has_of_plans {
            return Some(
                "follow_plan has the plan's quota, hold, keep_finished, when_full, probe, ping and send_recipients in force; name none of them",
            );
        }
        if self.listed.is_some() && self.listed_file.is_some() {
            return Some("name either `listed` or `listed_file`");
        }
        (self.route.secret_file.is_some() && self.route.login.is_none())
            .then_some("secret_file needs a login; write: login = \"NAME\"")
    }
}

/// `Quota messages` and `quota-messages` are `quota_messages`.
pub(crate) fn plain_key(key: &str) -> String {
    let key = clean(key).trim().to_lowercase();
    match &key[..] {
        "domain" | "domain name" => "name".to_owned(),
        "lifetime" | "queue lifetime" => "hold".to_owned(),
        "askers" => "pickup_acl".to_owned(),
        key => key.replace(|c: char| c.is_whitespace() || c == '-', "_"),
    }
}

/// Whether a column is the user's own, and is ignored. A title that resembles a key is not ignored, so that a typing
/// error gives a message and does not lose the setting.
pub(crate) fn is_ignored_column(title: &str) -> bool {
    let title = plain_key(title);
    let resembles = |key: &str| {
        let typos_max = match key.len().min(title.len()) {
            0..=3 => 0,
            4..=7 => 1,
            _ => 2,
        };
        // The title begins with the key, as `quota_(gb)` and `primary_server` do.
        let extends_key = !["name", "domain"].contains(&key)
            && title
                .strip_prefix(key)
                .is_some_and(|rest| rest.starts_with('_'));
        extends_key || strsim::osa_distance(key, &title) <= typos_max
    };
    let keys = keys();
    !title.is_empty()
        && !REMARKS.contains(&title.as_str())
        && !keys
            .iter()
            .map(String::as_str)
            .chain(["lifetime"])
            .any(resembles)
}

fn with_plain_key(field: Field) -> Field {
    let key = plain_key(&field.key);
    // A setting may have the name of its flag too.
    let setting = SETTINGS.iter().find(|setting| setting.flag() == key);
    let key = setting.map_or(key, key_of);
    Field { key, ..field }
}

fn named_twice(fields: &[Field]) -> Vec<Mistake> {
    let mut keys = BTreeSet::new();
    let again = fields.iter().filter(|field| !keys.insert(&field.key));
    let mistakes = again.map(|field| {
        let text = format!("`{}` is there twice; leave one of them out", field.key);
        Mistake::new(field.key_line, text)
    });
    mistakes.collect()
}

fn name(line: usize, fields: &[Field]) -> Result<Domain, Mistake> {
    let field = fields.iter().find(|field| field.key == "name");
    let Some(field) = field else {
        let text = "the domain has no name; write: name = \"example.org\"";
        return Err(Mistake::new(line, text));
    };
    let name = match &field.value {
        Value::Text(text) => Domain::parse(clean(text).trim()).ok(),
        Value::List(_) => None,
    };
    name.filter(|name| !name.is_literal()).ok_or_else(|| {
        let text = match &field.value {
            Value::Text(text) => format!("{:?} is not", text.trim()),
            Value::List(_) => "a list is not".to_owned(),
        };
        Mistake::new(
            field.line,
            format!("{text} a domain name such as example.org"),
        )
    })
}

/// Normalizes a value. Spreadsheets capitalize words, and write yes as TRUE.
fn plain(text: &str) -> String {
    match clean(text).trim().to_lowercase().as_str() {
        "true" => "yes".to_owned(),
        "false" => "no".to_owned(),
        text => text.to_owned(),
    }
}

/// Parses a value as the option of the same name does.
fn word<T: ValueEnum>(text: &str) -> Result<T, String> {
    T::from_str(text, true).map_err(|_| {
        let words = T::value_variants().iter();
        let words = words.filter_map(ValueEnum::to_possible_value);
        let words: Vec<String> = words.map(|word| format!("`{}`", word.get_name())).collect();
        format!("not one of {}", words.join(", "))
    })
}

/// Checks the networks, and writes them as the nodes do, so that they can be compared.
fn pickup_acl(texts: &[String]) -> Result<Vec<String>, String> {
    if texts.is_empty() {
        return Err(
            "the list is empty; write \"nobody\", or networks such as 192.0.2.0/24".to_owned(),
        );
    }
    if texts.len() > NETWORKS_MAX {
        return Err(format!(
            "a domain has at most {NETWORKS_MAX} networks; write larger ones, such as 192.0.2.0/24"
        ));
    }
    if let [text] = texts
        && let word @ ("anybody" | "nobody") = plain(text).as_str()
    {
        return Ok(vec![word.to_owned()]);
    }
    let networks = texts.iter().map(|text| {
        let network = Network::parse(text.trim());
        network
            .map(|network| network.to_string())
            .map_err(|why| format!("{text:?} is not `anybody` or `nobody`, and as a network {why}"))
    });
    networks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(key: &str, value: Value) -> Field {
        Field {
            key: key.to_owned(),
            key_line: 1,
            value,
            line: 1,
        }
    }

    fn entry(fields: Vec<Field>) -> Result<Entry, Vec<Mistake>> {
        let name = named("name", Value::Text("a.example".to_owned()));
        let fields = std::iter::once(name).chain(fields).collect();
        Entry::from_row(Row { line: 1, fields })
    }

    /// A valid value for the key.
    fn example(key: &str) -> &'static str {
        if let Some(setting) = SETTINGS.iter().find(|setting| key_of(setting) == key) {
            let texts = setting.words().iter().chain(&["1d", "1 GB", "7", "-"]);
            let mut texts = texts.copied();
            return texts.find(|text| setting.parse(text).is_ok()).unwrap();
        }
        match key {
            "extra_steps" => "2",
            "follow_plan" | "client_certificate" => "TRUE",
            "protocol" => "LMTP",
            "tls" => "verified",
            "hosts" => "direct",
            "tell_client" => "xclient",
            "private_addresses" => "allow",
            "pickup_acl" => "nobody",
            _ => "x",
        }
    }

    #[test]
    fn every_key_is_taken() {
        for key in keys().iter().filter(|key| *key != "name") {
            let mut fields = vec![named(key, Value::Text(example(key).to_owned()))];
            if key == "secret_file" {
                fields.push(named("login", Value::Text("x".to_owned())));
            }
            assert_ne!(entry(fields).unwrap(), entry(Vec::new()).unwrap(), "{key}");
        }
    }

    #[test]
    fn the_queue_lifetime_has_two_keys() {
        let field = |key| named(key, Value::Text("30d".to_owned()));
        let [new, released] = ["Lifetime", "hold"].map(|key| entry(vec![field(key)]).unwrap());
        assert_eq!(new, released);
        assert!(entry(vec![field("lifetime"), field("hold")]).is_err());
    }

    #[test]
    fn what_makes_no_sense_together_is_a_mistake() {
        for keys in [
            ["follow_plan", "quota"],
            ["listed", "listed_file"],
            ["secret_file", "hold"],
        ] {
            let fields = keys.map(|key| named(key, Value::Text(example(key).to_owned())));
            assert_eq!(entry(fields.into()).unwrap_err().len(), 1, "{keys:?}");
        }
    }
}
