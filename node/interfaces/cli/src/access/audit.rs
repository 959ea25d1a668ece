//! `holdfast audit`: who changed what, when, and from where.

use clap::Args;
use holdfast_admin_proto::{Audited, Empty};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
use holdfast_mail::own_sentences::is_by;
use serde_json::json;

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

const EXAMPLES: &str = r#"Examples:
  holdfast audit --domain example.org
  holdfast audit --by ann --json"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Audit {
    /// Only changes that concern this domain
    #[arg(long)]
    pub(crate) domain: Option<String>,
    /// Only changes by this person: an account, a user of a node's machine, or a name in `access list`
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

pub(crate) async fn run(global: &Global, which: Audit, output: Output) -> Result<Exit, Failure> {
    let failed = "the audit log could not be read";
    let mut client = client::connect(global).await?;
    let mut pages = client::untimed(failed, client.audit(Empty {}).await)?;
    let wanted = |entry: &&Audited| {
        let domain = which.domain.as_deref().map(Domain::parse);
        let by = which.by.as_deref();
        domain.is_none_or(|domain| domain.is_ok() && domain == Domain::parse(&entry.domain))
            && by.is_none_or(|name| is_by(name, &entry.by))
    };
    let columns = ["WHEN", "WHO", "FROM", "DOMAIN", "WHAT", "MESSAGES"];
    let mut list = output.list("audit/v1", &columns, &["MESSAGES"]);
    while let Some(page) = client::next(failed, &mut pages).await? {
        for entry in page.entries.iter().filter(wanted) {
            let value = json!({
                "at": output::rfc3339(entry.at_ms),
                "by": entry.by,
                "from": entry.from,
                "what": entry.what,
                "domain": entry.domain,
                "messages": entry.ids,
            });
            let row = [
                output::rfc3339(entry.at_ms).unwrap_or_default(),
                output::plain(&entry.by),
                output::plain(&entry.from),
                to_unicode(&entry.domain).into_owned(),
                output::plain(&entry.what),
                match entry.ids.len() {
                    0 => String::new(),
                    count => count.to_string(),
                },
            ];
            list.add(|| value, row)?;
        }
    }
    list.end("No such change yet.")?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_found_by_each_name_in_it_and_by_no_role() {
        for (entry, names) in [
            ("ann (operator)", &["ann"][..]),
            ("root (uid 0)", &["root", "uid 0"]),
            ("ann (root (uid 0)), at n1", &["ann", "root", "uid 0"]),
            ("bob (ann (admin)), at n1", &["bob", "ann"]),
            ("operator (uid 11)", &["operator", "uid 11"]),
            ("uid 4711, at n1", &["uid 4711"]),
            ("ann@example.org", &["ann@example.org"]),
        ] {
            for name in [
                "ann",
                "an",
                "bob",
                "root",
                "operator",
                "admin",
                "n1",
                "uid 0",
                "uid 11",
                "uid 4711",
                "ann@example.org",
            ] {
                assert_eq!(is_by(name, entry), names.contains(&name), "{name}: {entry}");
            }
        }
    }
}
