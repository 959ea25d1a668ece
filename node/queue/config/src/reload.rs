//! Which settings a reload applies, and which need a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Config, Courier, Log, Smtp};

impl Config {
    /// The settings in force after a running node has read `new`. Settings that need a restart keep their value,
    /// because the node has opened or announced them at its start. The certificate files are read again even if their
    /// names are the same.
    #[must_use]
    pub fn reloaded(&self, new: &Self) -> Self {
        Self {
            limits: new.limits.clone(),
            filters: new.filters.clone(),
            courier: Courier {
                connections_max: new.courier.connections_max,
                mailbox_per_minute: new.courier.mailbox_per_minute,
                ..self.courier.clone()
            },
            log: Log {
                level: new.log.level,
                addresses: new.log.addresses,
                ..self.log.clone()
            },
            smtp: Smtp {
                postmaster: new.smtp.postmaster.clone(),
                tls_cert: new.smtp.tls_cert.clone(),
                tls_key: new.smtp.tls_key.clone(),
                ..self.smtp.clone()
            },
            ..self.clone()
        }
    }

    /// A copy that may be logged, without the subscribers' keys in the zones of blocklists.
    fn redacted(&self) -> Self {
        let mut shown = self.clone();
        shown.filters.blocklists = self
            .filters
            .blocklists()
            .map(|it| it.name().to_owned())
            .collect();
        shown
    }
}

/// A setting that differs, with its values as TOML. A missing value is `(unset)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    pub old: String,
    pub new: String,
    /// The running node keeps the old value until it is restarted.
    pub needs_restart: bool,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} -> {}", self.key, self.old, self.new)?;
        if self.needs_restart {
            f.write_str(" (only after a restart)")?;
        }
        Ok(())
    }
}

/// Compares the settings in force with a file that was just read. The changes are sorted by key.
pub fn difference(old: &Config, new: &Config) -> Vec<Change> {
    let reloaded = flat(&old.reloaded(new));
    let (shown_old, shown_new) = (flat(&old.redacted()), flat(&new.redacted()));
    let (old, new) = (flat(old), flat(new));
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let value = |side: &Flat, key: &String| {
        let value = side.get(key).cloned();
        value.unwrap_or_else(|| "(unset)".to_owned())
    };
    keys.into_iter()
        .filter(|key| old.get(*key) != new.get(*key))
        .map(|key| Change {
            key: key.clone(),
            old: value(&shown_old, key),
            new: value(&shown_new, key),
            needs_restart: reloaded.get(key) != new.get(key),
        })
        .collect()
}

/// Settings by their full keys, such as `limits.connections_max`, with their values as TOML.
pub(super) type Flat = BTreeMap<String, String>;

pub(super) fn flat(config: &Config) -> Flat {
    fn walk(prefix: &str, value: &toml::Value, into: &mut Flat) {
        match value {
            toml::Value::Table(table) => {
                for (key, value) in table {
                    let key = if prefix.is_empty() {
                        key.clone()
                    } else {
                        format!("{prefix}.{key}")
                    };
                    walk(&key, value, into);
                }
            }
            value => {
                into.insert(prefix.to_owned(), value.to_string());
            }
        }
    }
    let mut into = Flat::new();
    if let Ok(value) = toml::Value::try_from(config) {
        walk("", &value, &mut into);
    }
    into
}
