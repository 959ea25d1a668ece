//! `holdfast domain from-postfix`: converts the relay domains of a Postfix backup MX into a file for `domain apply`.
//!
//! The rule: the file follows each setting that decides which mail Postfix accepts and where it goes, or a line names
//! that setting with its value. The line is a problem if the difference can cost mail. Where a recipient list cannot be
//! complete, the file accepts more.
//!
//! [`machine`] reads files, runs Postfix's programs and asks the DNS. The conversion does no I/O itself, and begins in
//! [`relay`].

mod addresses;
mod domains;
mod machine;
mod main_cf;
mod master_cf;
mod primary;
mod relay;
mod report;
mod restrictions;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod transport;

use std::path::PathBuf;

use clap::Args;
use holdfast_net::dns::Exchangers;

use crate::domain::print_keys;
use crate::failure::{Exit, Failure};
use crate::output::{Output, count, plain};
use machine::{FOLDER, Machine};
use main_cf::Parameters;
use table::Tables;

#[derive(Args, Debug)]
pub(crate) struct FromPostfix {
    /// Postfix's folder, or a copy of it; or a file that `postconf -n` has written; - for standard input
    #[arg(default_value = FOLDER)]
    from: PathBuf,
    /// Read a table of SQL, LDAP or patterns from a file with a key and its value in each line
    #[arg(long, value_name = "TABLE=FILE", value_parser = export)]
    table: Vec<(String, PathBuf)>,
}

/// Looks up the MX records of a name.
type LookUp<'a> = Box<dyn Fn(&str) -> Result<Exchangers, String> + 'a>;

/// The configuration of a Postfix.
struct Postfix<'a> {
    parameters: Parameters,
    /// Empty: master.cf is not available.
    services: Vec<master_cf::Service>,
    exchangers: LookUp<'a>,
    tables: &'a dyn Tables,
}

fn export(text: &str) -> Result<(String, PathBuf), &'static str> {
    match text.rsplit_once('=') {
        Some((table, file)) if table.contains(':') => {
            Ok((table::unproxied(table).to_owned(), file.into()))
        }
        _ => Err("write it as in: mysql:/etc/postfix/domains.cf=domains.txt"),
    }
}

pub(crate) fn run(asked: &FromPostfix, output: Output) -> Result<Exit, Failure> {
    let machine = Machine::new(&asked.from, &asked.table);
    let postfix = machine.postfix().map_err(|why| {
        Failure::new("Postfix's settings are not known", why)
            .fix("name Postfix's folder, or - and pass it what `postconf -n` prints")
    })?;
    let (mut domains, mut report) = relay::protected(&postfix);
    if postfix.services.is_empty() {
        report.note("master.cf was not read. Its options can overrule these settings.");
    }
    for domain in &mut domains {
        // In JSON, the key for the lifetime is `hold`, as in an export.
        if output.is_json()
            && let Some(lifetime) = domain.remove("lifetime")
        {
            domain.insert("hold".to_owned(), lifetime);
        }
        print_keys(domain, output)?;
    }
    for line in report.lines() {
        eprintln!("{}", plain(&line));
    }
    if domains.is_empty() {
        eprintln!("There is no domain to convert.");
    }
    if report.problems() == 0 {
        return Ok(Exit::Done);
    }
    eprintln!(
        "The file is not complete: {} can lose mail that Postfix accepts. See the manual's page \
         moving-from-postfix.md.",
        count(report.problems() as u64, "problem")
    );
    Ok(Exit::Unhealthy)
}
