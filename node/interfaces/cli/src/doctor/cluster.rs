//! `holdfast doctor --cluster`: prints what a node finds when it tries the whole cluster.

use std::time::Duration;

use holdfast_admin_proto::readiness_finding::Verdict;
use holdfast_admin_proto::{ReadinessFinding, ReadinessRequest};
use holdfast_operations::readiness::Subject;
use serde_json::{Value, json};

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, non_empty, plain};

/// The node ends its checks after a minute.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) async fn run(
    global: &Global,
    server: Option<String>,
    output: Output,
) -> Result<Exit, Failure> {
    let mut node = client::connect(global).await?;
    output.remark("The nodes try each step. This can take a minute.");
    let asked = node.check_readiness(ReadinessRequest { server });
    let failed = "the cluster was not checked";
    let report = client::answer_within(ANSWER_TIME_MAX, failed, asked).await?;
    let findings = report.findings;
    output.result(
        "doctor-cluster/v1",
        &as_json(&findings),
        &as_text(&findings),
    )?;
    Ok(Exit::of_check(is_ready(&findings)))
}

/// What was not tried is not known to work. The exceptions are what no node can test: a relay's SPF, which has no fix, and
/// an incoming port 25 that the other nodes cannot try.
fn is_ready(findings: &[ReadinessFinding]) -> bool {
    let is_settled = |finding: &ReadinessFinding| match finding.verdict() {
        Verdict::Good | Verdict::Warning => true,
        Verdict::Fault => false,
        Verdict::NotTried => {
            is_untested_port(finding)
                || finding.subject == Subject::Spf.word() && finding.fix.is_empty()
        }
    };
    !findings.is_empty() && findings.iter().all(is_settled)
}

fn is_untested_port(finding: &ReadinessFinding) -> bool {
    let is_about_a_node = finding.subject == Subject::Inbound.word() && !finding.of.is_empty();
    is_about_a_node && finding.verdict() == Verdict::NotTried
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Good => "good",
        Verdict::Warning => "warning",
        Verdict::Fault => "fault",
        Verdict::NotTried => "not_tried",
    }
}

fn as_json(findings: &[ReadinessFinding]) -> Value {
    let each = findings.iter().map(|finding| {
        json!({
            "subject": finding.subject,
            "of": non_empty(&finding.of),
            "verdict": word(finding.verdict()),
            "found": finding.found,
            "fix": non_empty(&finding.fix),
        })
    });
    json!({"good": is_ready(findings), "findings": Vec::from_iter(each)})
}

/// Faults come first, then warnings and what was not tried, and last one line for all that is good. Findings with the same fix share it.
fn as_text(findings: &[ReadinessFinding]) -> String {
    let with = |verdict| findings.iter().filter(move |it| it.verdict() == verdict);
    let left = Vec::from_iter(
        [Verdict::Fault, Verdict::Warning, Verdict::NotTried]
            .into_iter()
            .flat_map(with),
    );
    let mut lines = Vec::new();
    for alike in left.chunk_by(|a, b| (a.verdict, &a.fix) == (b.verdict, &b.fix)) {
        lines.extend(alike.iter().map(|it| line(it)));
        lines.extend(non_empty(&alike[0].fix).map(|fix| format!("           fix: {}", plain(fix))));
    }
    // A good line about the domains can count some that are not protected.
    let (domains, good): (Vec<_>, Vec<_>) =
        with(Verdict::Good).partition(|it| it.subject == Subject::Domains.word());
    let mut subjects = Vec::from_iter(good.iter().map(|it| plain(&it.subject)));
    subjects.retain(|subject| left.iter().all(|it| it.subject != *subject));
    subjects.dedup();
    lines.extend(domains.into_iter().map(line));
    lines.extend((!subjects.is_empty()).then(|| format!("good       {}", subjects.join(", "))));
    format!("{}\n\n{}", lines.join("\n"), summary(findings))
}

fn line(finding: &ReadinessFinding) -> String {
    let verdict = word(finding.verdict()).replace('_', " ");
    let (subject, found) = (plain(&finding.subject), plain(&finding.found));
    format!("{verdict:<9}  {subject:<11}  {found}")
}

fn summary(findings: &[ReadinessFinding]) -> String {
    let count = |verdict: Verdict| findings.iter().filter(|it| it.verdict() == verdict).count();
    let untested = findings.iter().filter(|it| is_untested_port(it));
    let untested = Vec::from_iter(untested.map(|it| plain(&it.of))).join(", ");
    match (count(Verdict::Fault), count(Verdict::NotTried)) {
        _ if is_ready(findings) && !untested.is_empty() => format!(
            "Ready, but it is untested whether senders reach port 25 of {untested}. Test that from another network: \
             swaks --server MX-NAME --quit-after banner"
        ),
        _ if is_ready(findings) => "Ready: all that the nodes can try is good.".to_owned(),
        (0, untried) => format!("Not known to be ready: no fault, {untried} not tried."),
        (faults, untried) => {
            let faults = output::count(faults as u64, "fault");
            format!("Not ready: {faults}, {untried} not tried.")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_says_which_ports_are_untested_and_a_warning_does_not_prevent_it() {
        let inbound = |(of, verdict): (&str, Verdict)| ReadinessFinding {
            subject: "inbound".into(),
            of: of.into(),
            verdict: verdict.into(),
            ..ReadinessFinding::default()
        };
        let text = as_text(&[("n1", Verdict::Warning), ("n2", Verdict::NotTried)].map(inbound));
        let ready = "Ready, but it is untested whether senders reach port 25 of n2. Test that";
        assert!(
            text.starts_with("warning    inbound") && text.contains(ready),
            "{text}"
        );
        assert!(!is_ready(&[inbound(("n1", Verdict::Fault))]));
        assert!(
            !is_ready(&[inbound(("", Verdict::NotTried))]),
            "the check did not run"
        );
    }

    #[test]
    fn a_cluster_is_ready_only_if_all_was_tried_and_is_good() {
        let findings = [
            (Verdict::Good, "links", "n1 reaches n2", ""),
            (Verdict::NotTried, "port-25", "no server is known", ""),
            (Verdict::Fault, "backup", "there is none", "save one"),
            (Verdict::Good, "ptr", "n1 has one", ""),
            (Verdict::Fault, "ptr", "n2 has none", "ask the hoster"),
            (Verdict::Fault, "ptr", "n3 has none", "ask the hoster"),
            (Verdict::Good, "spf", "n1 passes", ""),
            (Verdict::Good, "spf", "n2 passes", ""),
            (Verdict::Good, "domains", "2 domains, 1 not protected", ""),
        ]
        .map(|(verdict, subject, found, fix)| ReadinessFinding {
            verdict: verdict.into(),
            subject: subject.into(),
            of: String::new(),
            found: found.into(),
            fix: fix.into(),
        });
        assert!(is_ready(&findings[..1]));
        assert!(!is_ready(&findings[..2]));
        assert!(!is_ready(&[]));
        let untried_spf = |fix: &str| ReadinessFinding {
            subject: "spf".into(),
            fix: fix.into(),
            ..ReadinessFinding::default()
        };
        assert!(is_ready(&[untried_spf("")]));
        assert!(!is_ready(&[untried_spf("try again")]));
        assert_eq!(
            as_text(&findings),
            "\
fault      backup       there is none
           fix: save one
fault      ptr          n2 has none
fault      ptr          n3 has none
           fix: ask the hoster
not tried  port-25      no server is known
good       domains      2 domains, 1 not protected
good       links, spf

Not ready: 3 faults, 1 not tried."
        );
    }
}
