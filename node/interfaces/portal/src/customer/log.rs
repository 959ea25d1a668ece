//! The page "Log": the audit's entries about a domain, and the sign-ins of its accounts.

use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::Response;
use holdfast_ledger::customers::allowance::Allowance;
use holdfast_ledger::customers::notice::{Target, shown_address};
use holdfast_ledger::query::{self, Audited, DomainRecord};
use holdfast_ledger::{Act, Disposal, KvError, KvRead};
use holdfast_mail::Timestamp;
use holdfast_operations::audit;
use holdfast_operations::notices::targets::id_of;

use super::session::SignedIn;
use crate::Portal;
use crate::page::{Frame, Problem, count, render};
use crate::web::filters;

const SHOWN_MAX: usize = 200;

struct Line {
    at: Timestamp,
    by: String,
    from: String,
    what: String,
}

#[derive(Template)]
#[template(path = "customer/log.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
    /// Entries up to this time may be missing.
    lost_until: Option<Timestamp>,
    has_older: bool,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let lines = lines(&portal.cluster.view(), &record)?;
    let lost_until = Allowance::read(&portal.cluster.view(), &record.name)?.audit_lost_until();
    render(&Page {
        lost_until: lost_until.filter(|at| *at >= record.created_at),
        has_older: lines.len() == SHOWN_MAX,
        frame: Frame::new(&who, record.name.as_str(), "log"),
        lines,
    })
}

/// The newest entries first. Entries older than the domain's record belong to a former owner, and stay hidden.
fn lines(view: &dyn KvRead, record: &DomainRecord) -> Result<Vec<Line>, KvError> {
    let all = query::audit(view)?;
    let targets = query::targets(view, Some(&record.name))?;
    // Whether an account that signed in has the domain now.
    let mut has_domain = BTreeMap::new();
    let mut lines = Vec::new();
    for entry in all.iter().rev() {
        if entry.at < record.created_at || lines.len() == SHOWN_MAX {
            break;
        }
        if entry.domain == record.name.as_str() {
            lines.push(with_addresses(line(entry), &targets));
        } else if let Some(what) = audit::signed_in(entry) {
            let is_theirs = match has_domain.get(&entry.by) {
                Some(known) => *known,
                None => {
                    let account = query::account(view, &entry.by)?;
                    let is_theirs = account.is_some_and(|it| it.domains.contains(&record.name));
                    has_domain.insert(entry.by.clone(), is_theirs);
                    is_theirs
                }
            };
            if is_theirs {
                let what = what.to_owned();
                lines.push(Line {
                    what,
                    ..line(entry)
                });
            }
        }
    }
    Ok(lines)
}

/// The audit names a target of notices by its id, and the page Notices by its address. A removed target keeps its id.
/// The entry that added it has both.
fn with_addresses(mut line: Line, targets: &[Target]) -> Line {
    for target in targets {
        let address = shown_address(target);
        if !line.what.contains(&address) {
            line.what = line.what.replace(&id_of(target), &address);
        }
    }
    line
}

fn line(entry: &Audited) -> Line {
    Line {
        at: entry.at,
        by: entry.by.clone(),
        from: entry.from.clone(),
        what: match entry.act {
            Act::Disposed(how) if !entry.messages.is_empty() => {
                disposal(how, entry.messages.len() as u64)
            }
            _ => entry.what.clone(),
        },
    }
}

fn disposal(how: Disposal, messages: u64) -> String {
    let done = match how {
        Disposal::Hold => "put on hold",
        Disposal::Release => "released",
        Disposal::Delete => "deleted",
        Disposal::Undelete => "restored",
        Disposal::Requeue => "tried again",
        Disposal::Bounce => "bounced",
        Disposal::Discard => "permanently removed",
        Disposal::Redeliver => "queued again",
        Disposal::Dismiss => "dismissed",
        Disposal::Purge => "removed from the finished mail",
    };
    format!("{} {done}", count(messages, "message"))
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::account::AccountChange;
    use holdfast_ledger::{Batch, Command, MemoryKv, Primary, Reply, apply_batch};
    use holdfast_mail::Domain;
    use holdfast_operations::Person;

    use super::*;

    fn shown(kv: &MemoryKv, domain: &Domain) -> Vec<(String, String)> {
        let record = query::domain(kv, domain).unwrap().unwrap();
        let lines = lines(kv, &record).unwrap();
        lines.into_iter().map(|it| (it.by, it.what)).collect()
    }

    #[test]
    fn a_new_customer_does_not_see_the_log_of_a_former_one() {
        let mut kv = MemoryKv::new();
        let domain = Domain::parse("a.example").unwrap();
        let mut minute = 0;
        let mut enter = |kv: &mut MemoryKv, who: &str, command: Command| {
            minute += 1;
            let person = Person {
                who: who.to_owned(),
                from: "192.0.2.1".to_owned(),
            };
            let batch = Batch {
                at: Timestamp(1_800_000_000_000 + minute * 60_000),
                commands: vec![person.gives(command)],
            };
            let replies = apply_batch(kv, minute, &batch, &mut Vec::new()).unwrap();
            assert_eq!(replies, [Reply::Done], "{who}");
        };
        let set_up = || Command::SetDomain {
            domain: domain.clone(),
            primary: Primary {
                host: "mail.a.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        };
        let of_account = |name: &str, change| Command::OfAccount {
            name: name.to_owned(),
            change,
        };
        let signs_in = || AccountChange::SignIn {
            good: true,
            step: 0,
            from: "192.0.2.1".to_owned(),
        };
        let added = || AccountChange::Add {
            password: "hash".to_owned(),
            domains: vec![domain.clone()],
        };
        enter(&mut kv, "op", set_up());
        for name in ["ann", "bob"] {
            enter(&mut kv, "op", of_account(name, added()));
            enter(&mut kv, name, of_account(name, signs_in()));
        }
        assert_eq!(shown(&kv, &domain).len(), 3);

        // The new customer gives the domain to Bob's account, too.
        let removed = Command::RemoveDomain {
            domain: domain.clone(),
        };
        enter(&mut kv, "op", removed);
        enter(&mut kv, "op", set_up());
        let again = AccountChange::Domains(vec![domain.clone()]);
        enter(&mut kv, "op", of_account("bob", again));
        let line = |by: &str, what: &str| (by.to_owned(), what.to_owned());
        let set = line("op", "primary set to mail.a.example, port 25");
        assert_eq!(shown(&kv, &domain), std::slice::from_ref(&set));
        enter(&mut kv, "bob", of_account("bob", signs_in()));
        assert_eq!(shown(&kv, &domain), [line("bob", "signed in"), set]);
    }
}
