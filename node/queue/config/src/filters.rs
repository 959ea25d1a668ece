//! The settings of the spam filters for incoming mail: rspamd and DNS blocklists.

use std::path::PathBuf;

use holdfast_mail::ip::blocklist::Blocklist;
use serde::{Deserialize, Serialize};

use super::check::{Invalid, check_host_and_port, check_range};
use super::values;
use crate::notation;

/// The port of rspamd's normal worker.
const RSPAMD_PORT: u16 = 11333;

/// The filters apply only to domains with `--filter`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Filters {
    /// host:port of rspamd, which is asked by HTTP, unencrypted. Absent: not asked.
    pub rspamd: Option<String>,
    /// The file with rspamd's password. Its normal worker needs none, its controller does.
    pub rspamd_password_file: Option<PathBuf>,
    /// How long a message waits for rspamd. After that it is accepted without an answer.
    #[serde(deserialize_with = "values::count")]
    pub rspamd_seconds_max: u32,
    /// Zones of DNS blocklists (RFC 5782), each with the return codes that count, if not all do. Empty: none is asked.
    pub blocklists: Vec<String>,
}

impl Default for Filters {
    fn default() -> Self {
        Self {
            rspamd: None,
            rspamd_password_file: None,
            rspamd_seconds_max: 5,
            blocklists: Vec::new(),
        }
    }
}

impl Filters {
    pub(super) fn complete(&mut self) {
        if let Some(rspamd) = &mut self.rspamd {
            let host = rspamd.trim_start_matches("http://").trim_end_matches('/');
            *rspamd = notation::with_port(host, RSPAMD_PORT);
        }
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        if let Some(rspamd) = &self.rspamd {
            check_host_and_port("filters.rspamd", rspamd)?;
        }
        check_range(
            "filters.rspamd_seconds_max",
            self.rspamd_seconds_max.into(),
            1,
            30,
        )?;
        // The error names the entry by its number, because the text may contain a subscriber's key.
        let mut blocklists = self.blocklists.iter().zip(1..);
        blocklists.try_for_each(|(text, number)| match Blocklist::parse(text) {
            Ok(_) => Ok(()),
            Err(why) => Err(Invalid::new(
                "filters.blocklists",
                format!("entry {number} {why}"),
            )),
        })
    }

    /// The parsed blocklists. `check` has made sure that all of them are valid.
    pub fn blocklists(&self) -> impl Iterator<Item = Blocklist> {
        self.blocklists
            .iter()
            .filter_map(|text| Blocklist::parse(text).ok())
    }
}
