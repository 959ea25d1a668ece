//! Maps an operation's error to a response for billing systems, with advice that names routes and fields.

use axum::http::StatusCode;
use holdfast_ledger::Refusal;
use holdfast_mail::Domain;
use holdfast_operations::domains::state::{self, Audience};
use holdfast_operations::{Error, Fix, Kind};

use crate::api::failure::Failure;
use crate::web::Problem;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let reason = match error.reason {
            Some(Refusal::TryAgain) => {
                return Problem::Unable("it was changed meanwhile".to_owned()).into();
            }
            Some(Refusal::DomainExists) => {
                return match &error.fix {
                    Some(Fix::Advice(fix)) => Self::conflict(
                        "other_owner",
                        &format!("another customer has ordered the domain; {fix}"),
                    ),
                    _ => Self::conflict(
                        "other_owner",
                        "the domain exists with another reference, or an operator has added it without one",
                    ),
                };
            }
            Some(Refusal::AccountExists) => {
                return Self::conflict(
                    "other_owner",
                    "the account exists with other domains. If it is this customer's, add the domains with PATCH, \
                     and send the reference of one of its orders as `account_reference`",
                );
            }
            Some(Refusal::DomainHasMail) => {
                return Self::conflict(
                    "has_mail",
                    "the domain has mail in the queue. Cancel it instead, with POST …/cancel",
                );
            }
            Some(Refusal::UnknownDomain) => Some("unknown_domain"),
            Some(Refusal::UnknownPlan) => Some("unknown_plan"),
            Some(Refusal::UnknownAccount) => Some("unknown_account"),
            Some(Refusal::NotProven) => Some("not_proven"),
            Some(Refusal::PlanInUse) => Some("plan_in_use"),
            Some(Refusal::Erasing) => Some("erasing"),
            _ => None,
        };
        let status = match error.kind {
            Kind::Wrong => StatusCode::UNPROCESSABLE_ENTITY,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Exists | Kind::Conflict | Kind::NotFetched | Kind::TooOften => {
                StatusCode::CONFLICT
            }
            Kind::Unavailable | Kind::InDoubt | Kind::Unfinished => StatusCode::SERVICE_UNAVAILABLE,
            Kind::Unreadable | Kind::Broken => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let text = text(error);
        Self {
            status,
            text,
            reason,
        }
    }
}

fn text(error: Error) -> String {
    let missing = |what: &str| format!("No such {what}. See: GET /api/v1/operator/{what}s");
    let fix = match (&error.fix, error.reason) {
        (Some(Fix::Advice(fix)), _) => fix,
        (Some(Fix::TryAgain), _) => "nothing was changed, try again",
        (Some(Fix::LookFirst), _) => "it may still happen: look before trying again",
        (Some(Fix::RepeatToFinish), _) => "send the same request again",
        (Some(Fix::ExpireNow), _) => "only an operator can let that mail expire",
        (Some(Fix::CancelOrder(_)), _) => "if that is not the domain's owner, remove the order",
        (_, Some(Refusal::UnknownDomain)) => return missing("domain"),
        (_, Some(Refusal::UnknownAccount)) => return missing("account"),
        (_, Some(Refusal::UnknownPlan)) => return missing("plan"),
        (_, Some(Refusal::NotProven)) => "its DNS needs the record that the domain has as `proof`",
        (_, Some(Refusal::PlanInUse)) => "give them another `plan` first",
        (_, Some(Refusal::NoSteps)) => "see the plan's `step_bytes`",
        (_, Some(Refusal::NotFinalized)) => "an operator has to finish the upgrade first",
        _ => return error.why,
    };
    format!("{}; {fix}", error.why)
}

/// What to do about a domain's problem. If no route helps, it is what the customer can do in the portal.
pub(super) fn fix(problem: &state::Kind, domain: &Domain) -> String {
    use state::Kind as K;
    let route = format!("/api/v1/operator/domains/{}", domain.own_name());
    match problem {
        K::Cancelled(_) | K::Suspended => format!("To end that: POST {route}/resume."),
        K::SourceFailed { .. } => format!("Try it now: POST {route}/source/fetch."),
        K::Full { .. } | K::QuotaTiny | K::QuotaSmall { .. } | K::QuotaHigh { .. } => {
            format!("Raise the setting `quota`: PATCH {route}.")
        }
        K::Expiring(_) => format!("Raise the setting `lifetime`: PATCH {route}."),
        _ => problem.fix(domain, Audience::Customer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_answer_over_http_advises_a_command_line() {
        let for_operators =
            Error::conflict("it is drained").operator_fix("holdfast node undrain n2");
        let fixes = [Fix::ExpireNow, Fix::AllowPrivate];
        let errors = (Refusal::ALL.iter().map(|it| Error::from(*it)))
            .chain(fixes.map(|fix| Error::conflict("no").with(fix)))
            .chain([for_operators]);
        for error in errors {
            for text in [
                Problem::from(error.clone()).text(),
                Failure::from(error).text,
            ] {
                // A field has one word, and a command has more.
                let has_command = text
                    .split('`')
                    .skip(1)
                    .step_by(2)
                    .any(|it| it.contains(' '));
                assert!(
                    !has_command && !text.contains("holdfast ") && !text.contains(" --"),
                    "{text}"
                );
            }
        }
    }
}
