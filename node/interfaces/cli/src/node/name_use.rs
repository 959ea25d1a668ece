//! Tells an operator which domains have a node in their MX records, before the node stops or leaves.

use holdfast_admin_proto::{self as wire, NodeRequest};
use holdfast_operations::maintenance::name_use::NameUse;

use crate::client::{self, Client};
use crate::failure::Exit;
use crate::output;
use crate::output::progress::on_stderr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    ForNow,
    ForGood,
}

/// Only warns, and never fails: a lost node must be replaced whatever the DNS says.
pub(crate) async fn warn(client: &mut Client, node: &str, absence: Absence) {
    let asked = client.node_name_use(NodeRequest {
        node: node.to_owned(),
        dry_run: true,
    });
    match client::answer("", asked).await {
        Ok(found) => lines(&from_wire(found), absence)
            .iter()
            .for_each(|line| on_stderr(&output::plain(line))),
        // The caller's own request reports an unknown node.
        Err(failure) if failure.is(Exit::NotFound) => {}
        Err(failure) => on_stderr(&format!(
            "warning: it is not known which MX records name {node}: {}",
            failure.why()
        )),
    }
}

fn from_wire(found: wire::NameUse) -> NameUse {
    NameUse {
        smtp_name: found.smtp_name,
        is_taken_over: found.is_taken_over,
        domains: found.domains,
        alone: found.alone,
        first_alone: found.first_alone,
        unknown: found.unknown,
    }
}

fn lines(found: &NameUse, absence: Absence) -> Vec<String> {
    let name = &found.smtp_name;
    let mut lines = found.lines();
    if absence == Absence::ForGood && !lines.is_empty() && !found.is_taken_over {
        lines.push(format!(
            "to keep those records valid, let a new node take the name over: smtp.name = \"{name}\", and its addresses \
             in the DNS. Keep the old addresses as long as {name} resolves to them"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_may_be_in_use_is_worth_a_line() {
        let unused = NameUse {
            smtp_name: "mx3.example".into(),
            ..NameUse::default()
        };
        assert!(lines(&unused, Absence::ForGood).is_empty());
        let used = NameUse {
            domains: 31,
            alone: 2,
            first_alone: vec!["a.example".into()],
            unknown: 1,
            ..unused
        };
        let reported = lines(&used, Absence::ForNow);
        assert_eq!(
            reported[0],
            "the MX records of 31 domains lead to mx3.example"
        );
        assert!(reported[1].ends_with("accepts mail for 2 domains: a.example, …"));
        assert!(reported[2].ends_with("MX records of 1 domain") && reported.len() == 3);
        assert!(lines(&used, Absence::ForGood)[3].contains("take the name over"));
    }
}
