//! The commands that change a domain's state and none of its settings: `prove`, `suspend`, `resume`,
//! `cancel-server-change` and `restart-probation`.

use holdfast_admin_proto::{DomainProveRequest, DomainSuspendRequest};
use holdfast_mail::address::to_unicode;

use super::as_json;
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::Output;

pub(super) async fn prove(
    client: &mut Client,
    name: String,
    trust: bool,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("{name} is not proven");
    let asked = DomainProveRequest {
        name: name.clone(),
        trust,
    };
    let domain = client::answer(&failed, client.domain_prove(asked)).await?;
    let text =
        format!("{name} is proven, and its mail is accepted. Next: holdfast domain dns {name}");
    output.result("domain/v1", &as_json(&domain), &text)
}

pub(super) async fn suspend(
    client: &mut Client,
    name: String,
    suspended: bool,
    output: Output,
) -> Result<(), Failure> {
    let (done, follows) = if suspended {
        (
            "suspended",
            "Senders must try again later. Queued mail is still delivered, and does not expire.",
        )
    } else {
        ("resumed", "Its mail is accepted again.")
    };
    let asked = DomainSuspendRequest {
        name: name.clone(),
        suspended,
    };
    let failed = format!("{name} was not {done}");
    let domain = client::answer(&failed, client.domain_suspend(asked)).await?;
    let mut text = format!("{name} is {done}. {follows}");
    if !suspended && domain.paused_until_ms > 0 {
        text += &format!(
            " Delivery is still paused. To end the pause: holdfast domain pause {name} --end"
        );
    }
    output.result("domain/v1", &as_json(&domain), &text)
}

pub(super) async fn cancel_server_change(
    client: &mut Client,
    name: String,
    output: Output,
) -> Result<(), Failure> {
    let asked = client::by_name(&name);
    let failed = "no change was cancelled";
    let domain = client::answer(failed, client.domain_cancel_server_change(asked)).await?;
    let text = format!(
        "The change is cancelled. The primary of {name} stays {}.",
        domain.primary
    );
    output.result("domain/v1", &as_json(&domain), &text)
}

pub(super) async fn restart_probation(
    client: &mut Client,
    name: String,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the probation of {name} was not restarted");
    let asked = client::by_name(&name);
    let domain = client::answer(&failed, client.probation_restart(asked)).await?;
    let name = to_unicode(&domain.name);
    let text = format!(
        "The primary of {name} is on probation again. Mail that it refuses meanwhile is kept."
    );
    output.result("domain/v1", &as_json(&domain), &text)
}
