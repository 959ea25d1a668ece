//! The check of a domain's signing, in its customer's words.

use holdfast_mail::auth::dkim_record::PublishedKey;
use holdfast_mail::auth::dmarc::Request;
use holdfast_mail::auth::dns::DnsFailed;
use holdfast_mail::checkup::{About, Finding, Weight};

use super::check::{Check, Evidence, Record, Spf, Verdict};

const AGAIN: &str = "Check again in a few minutes.";
const FORBIDDEN: &str =
    "Replies will fail SPF. Many servers will reject them, with or without a signature.";

pub(super) fn judge(evidence: &Evidence) -> Check {
    let verdict = evidence.verdict();
    // Missing DKIM or SPF is a fault only if the verdict is a failure. Otherwise it is a warning.
    let missing = match verdict {
        Verdict::Fail => Weight::Fault,
        _ => Weight::Warning,
    };
    let mut findings = Vec::new();
    if let Some(record) = &evidence.active {
        findings.push(key("key", record, Weight::Fault));
    }
    if let Some(record) = &evidence.waiting {
        findings.push(key("new key", record, Weight::Warning));
    }
    if findings.is_empty() {
        let what = "Your mail is not signed: the domain has no key.";
        findings.push(finding(
            missing,
            what,
            "Create a key, and add its record to your DNS.",
        ));
    }
    findings.push(spf(evidence, missing));
    findings.push(policy(evidence.policy));
    let is_forbidden = evidence.spf == Ok(Spf::Forbids);
    Check {
        verdict,
        is_rejected: is_forbidden
            || verdict == Verdict::Fail && evidence.policy == Ok(Some(Request::Reject)),
        sentence: if is_forbidden {
            FORBIDDEN
        } else {
            sentence(verdict, evidence.policy)
        },
        findings,
        needed_in_spf: is_forbidden.then(|| format!("include:{}", evidence.nodes)),
    }
}

fn sentence(verdict: Verdict, policy: Result<Option<Request>, DnsFailed>) -> &'static str {
    match (verdict, policy) {
        (Verdict::Dkim, Ok(None)) => {
            "Replies are signed. They will pass DMARC once your domain has a DMARC record."
        }
        (Verdict::Dkim, _) => "Replies will pass DMARC.",
        (Verdict::Spf, Ok(None)) => {
            "Replies will pass SPF, unless their recipient forwards them. Your domain has no DMARC record."
        }
        (Verdict::Spf, _) => "Replies will pass DMARC, unless their recipient forwards them.",
        (Verdict::Fail, Ok(Some(Request::Reject))) => {
            "At present, replies fail DMARC. Most servers will reject them."
        }
        (Verdict::Fail, _) => "At present, replies fail DMARC. They may be marked as spam.",
        (Verdict::Unknown, _) => {
            "It is not known whether replies will pass DMARC: the DNS did not tell us enough."
        }
    }
}

fn key(which: &str, (name, found): &Record, wrong: Weight) -> Finding {
    let (weight, what, fix) = match found {
        Ok(PublishedKey::Key) => (
            Weight::Good,
            format!("Your DNS has the {which}, at {name}."),
            "",
        ),
        Ok(PublishedKey::Nothing) => (
            wrong,
            format!("Your DNS has no record of the {which}, at {name}."),
            "Add the record. A new record can take some minutes to appear.",
        ),
        Ok(PublishedKey::Other) => (
            wrong,
            format!("The record at {name} differs from that of the {which}."),
            "Copy the whole value again. In a web form, enter it without quotation marks.",
        ),
        Ok(PublishedKey::Several) => (
            wrong,
            format!("There are several TXT records at {name}."),
            "Keep one record, with the whole value.",
        ),
        Err(DnsFailed) => (
            Weight::Warning,
            format!("The DNS did not answer about {name}."),
            AGAIN,
        ),
    };
    finding(weight, &what, fix)
}

fn spf(evidence: &Evidence, missing: Weight) -> Finding {
    let fix = format!(
        "Add include:{} to your SPF record, directly after v=spf1.",
        evidence.nodes
    );
    match evidence.spf {
        Ok(Spf::Allows) => finding(Weight::Good, "Your SPF record allows our servers.", ""),
        Ok(Spf::Silent) => finding(
            missing,
            "Your domain has no SPF record that allows all our servers. Large providers expect one.",
            &fix,
        ),
        Ok(Spf::Forbids) => finding(
            Weight::Fault,
            "SPF forbids our servers to send your mail.",
            &format!("{fix} If it is there, tell your provider."),
        ),
        Err(DnsFailed) => finding(
            Weight::Warning,
            "The DNS did not say whether your SPF record allows all our servers.",
            AGAIN,
        ),
    }
}

fn policy(policy: Result<Option<Request>, DnsFailed>) -> Finding {
    let asks = match policy {
        Ok(Some(Request::Reject)) => "to reject",
        Ok(Some(Request::Quarantine)) => "to treat as spam",
        Ok(Some(Request::None)) => "for no action on",
        Ok(None) => {
            return finding(
                Weight::Warning,
                "Your domain has no DMARC record. Large providers expect one.",
                "Add a TXT record at _dmarc with the value v=DMARC1; p=none",
            );
        }
        Err(DnsFailed) => {
            return finding(
                Weight::Warning,
                "The DNS did not answer about your DMARC record.",
                AGAIN,
            );
        }
    };
    let what = format!("Your DMARC record asks {asks} mail that is not authenticated as yours.");
    finding(Weight::Good, &what, "")
}

fn finding(weight: Weight, what: &str, fix: &str) -> Finding {
    Finding {
        weight,
        about: About::Zone,
        what: what.to_owned(),
        fix: fix.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_proof_is_enough_unless_spf_forbids_and_a_failure_of_the_dns_is_no_fault() {
        for (active, spf, verdict, has_fault) in [
            (
                Some(Ok(PublishedKey::Key)),
                Err(DnsFailed),
                Verdict::Unknown,
                false,
            ),
            (
                Some(Ok(PublishedKey::Key)),
                Ok(Spf::Silent),
                Verdict::Dkim,
                false,
            ),
            (
                Some(Ok(PublishedKey::Key)),
                Ok(Spf::Forbids),
                Verdict::Fail,
                true,
            ),
            (
                Some(Ok(PublishedKey::Other)),
                Ok(Spf::Allows),
                Verdict::Spf,
                true,
            ),
            (None, Ok(Spf::Allows), Verdict::Spf, false),
            (
                Some(Err(DnsFailed)),
                Ok(Spf::Silent),
                Verdict::Unknown,
                false,
            ),
            (None, Err(DnsFailed), Verdict::Unknown, false),
            (
                Some(Ok(PublishedKey::Nothing)),
                Ok(Spf::Silent),
                Verdict::Fail,
                true,
            ),
            (None, Ok(Spf::Silent), Verdict::Fail, true),
        ] {
            let term = (spf == Ok(Spf::Forbids)).then_some("include:nodes.ours.example");
            let check = judge(&Evidence {
                active: active.map(|found| ("s._domainkey".to_owned(), found)),
                waiting: None,
                spf,
                nodes: "nodes.ours.example".to_owned(),
                policy: Ok(Some(Request::Reject)),
            });
            assert_eq!(check.needed_in_spf.as_deref(), term);
            let is_faulty = check.findings.iter().any(|it| it.weight == Weight::Fault);
            assert_eq!(
                (check.verdict, is_faulty),
                (verdict, has_fault),
                "{check:?}"
            );
        }
    }
}
