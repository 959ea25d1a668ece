//! `holdfast doctor --cluster`: prints what a node finds when it tries the whole cluster.

use std::time::Duration;

use holdfast_admin_proto::readiness_finding::Verdict;
use holdfast_admin_proto::{ReadinessFinding, ReadinessRequest};
use holdfast_operations::readiness::Subject;
use serde_json::{Value, json};

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::{Output, non_empty, plain};

/// The node ends its checks after a minute.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) async fn run(
    global: &Global,
    server: Option<String>,
    output: Output,
) -> Result<Exit, Failure> {
    let mut node = client::connect(global).await?;
    output.remark("The nodes are checking the cluster. This can take a minute.");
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
        Verdict::Good | Verdict::Advice => true,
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
        Verdict::Advice => "advice",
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

/// Faults come first, then what was not tested and advice, and last one line for all that is good. Findings with the same fix share it.
fn as_text(findings: &[ReadinessFinding]) -> String {
    let with = |verdict| findings.iter().filter(move |it| it.verdict() == verdict);
    let left = Vec::from_iter(
        [Verdict::Fault, Verdict::NotTried, Verdict::Advice]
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
    let mut subjects = Vec::from_iter(good.into_iter().map(label));
    subjects.retain(|subject| left.iter().all(|it| label(it) != *subject));
    subjects.dedup();
    lines.extend(domains.into_iter().map(line));
    lines.extend((!subjects.is_empty()).then(|| format!("good       {}", subjects.join(", "))));
    format!("{}\n\n{}", lines.join("\n"), summary(findings))
}

/// The subject as people read it.
fn label(finding: &ReadinessFinding) -> String {
    match finding.subject.as_str() {
        subject if subject == Subject::Spare.word() => "redundancy".to_owned(),
        subject => plain(subject),
    }
}

fn line(finding: &ReadinessFinding) -> String {
    let verdict = match finding.verdict() {
        Verdict::NotTried => "untested",
        verdict => word(verdict),
    };
    let (subject, found) = (label(finding), plain(&finding.found));
    format!("{verdict:<9}  {subject:<11}  {found}")
}

/// Findings of several nodes count once if they have the same subject.
fn summary(findings: &[ReadinessFinding]) -> String {
    let subjects = |verdict: Verdict| {
        let with_it = findings.iter().filter(|it| it.verdict() == verdict);
        let mut subjects = Vec::from_iter(with_it.map(label));
        subjects.dedup();
        subjects.join(", ")
    };
    let untested = findings.iter().filter(|it| is_untested_port(it));
    let untested = Vec::from_iter(untested.map(|it| plain(&it.of))).join(", ");
    let faults = subjects(Verdict::Fault);
    if !faults.is_empty() {
        format!("Not ready. To fix: {faults}.")
    } else if !is_ready(findings) {
        let untested = subjects(Verdict::NotTried);
        format!("Not known to be ready. No fault was found, but this is untested: {untested}.")
    } else if !untested.is_empty() {
        format!(
            "Ready, but it is untested whether senders reach port 25 of {untested}. Test that from another network: \
             swaks --server MX-NAME --quit-after banner"
        )
    } else if subjects(Verdict::Advice).is_empty() {
        "Ready: no fault was found.".to_owned()
    } else {
        "Ready: no fault was found. The advice above is optional.".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_says_which_ports_are_untested_and_advice_does_not_prevent_it() {
        let inbound = |(of, verdict): (&str, Verdict)| ReadinessFinding {
            subject: "inbound".into(),
            of: of.into(),
            verdict: verdict.into(),
            ..ReadinessFinding::default()
        };
        let text = as_text(&[("n1", Verdict::Advice), ("n2", Verdict::NotTried)].map(inbound));
        let ready = "Ready, but it is untested whether senders reach port 25 of n2. Test that";
        assert!(
            text.contains("advice     inbound") && text.contains(ready),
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
untested   port-25      no server is known
good       domains      2 domains, 1 not protected
good       links, spf

Not ready. To fix: backup, ptr."
        );
    }
}
