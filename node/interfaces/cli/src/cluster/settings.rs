//! `holdfast cluster settings`: the settings that all nodes share.

use clap::Args;
use holdfast_admin_proto::{Empty, SettingsSetRequest};
use serde_json::json;

use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output::{Output, plain};

const EXAMPLES: &str = r#"Examples:
  holdfast cluster settings
  holdfast cluster settings --postmaster postmaster@example.org
  holdfast cluster settings --portal-url https://portal.holdfast.example"#;

/// What makes a machine serve the portal.
pub(crate) const OPEN_PORTAL: &str =
    "systemctl enable holdfast-portal.socket && systemctl restart holdfast";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SettingsChange {
    /// The mailbox that gets mail to `<postmaster>`, in a protected domain; or `none`
    #[arg(long, value_name = "ADDRESS")]
    postmaster: Option<String>,
    /// Where customers open the portal, for links and the certificate; or `none`
    #[arg(long, value_name = "URL")]
    portal_url: Option<String>,
}

pub(super) async fn run(
    client: &mut Client,
    asked: SettingsChange,
    output: Output,
) -> Result<(), Failure> {
    let value = |text: String| if text == "none" { String::new() } else { text };
    let request = SettingsSetRequest {
        postmaster: asked.postmaster.map(value),
        portal_url: asked.portal_url.map(value),
    };
    let shared = if request == SettingsSetRequest::default() {
        let failed = "the settings are not known";
        client::answer(failed, client.shared_show(Empty {})).await?
    } else {
        let failed = "the settings were not changed";
        let postmaster = request.postmaster.clone().unwrap_or_default();
        let shared = client::answer(failed, client.shared_set(request)).await?;
        warn_about_unknown_domain(client, &postmaster).await;
        shared
    };
    let shown = |value: &Option<String>| plain(value.as_deref().unwrap_or("none"));
    let mut lines = vec![
        format!("postmaster: {}", shown(&shared.postmaster)),
        format!("portal-url: {}", shown(&shared.portal_url)),
    ];
    let mut overrides = Vec::new();
    for own in &shared.overrides {
        lines.push(plain(&format!(
            "{} uses its own value, from its configuration file: {} = {:?}",
            own.node, own.key, own.value
        )));
        overrides.push(json!({"node": own.node, "key": own.key, "value": own.value}));
    }
    let value = json!({
        "postmaster": shared.postmaster,
        "portal_url": shared.portal_url,
        "overrides": overrides,
    });
    output.result("cluster-settings/v1", &value, &lines.join("\n"))
}

async fn warn_about_unknown_domain(client: &mut Client, postmaster: &str) {
    let Some((_, domain)) = postmaster.rsplit_once('@') else {
        return;
    };
    let found = client.domain_get(client::by_name(domain)).await;
    if found.is_err_and(|status| status.code() == tonic::Code::NotFound) {
        eprintln!(
            "warning: {} is not a domain of the cluster. The nodes accept mail to <postmaster> only if they accept mail \
             for this address. Check it: holdfast doctor --cluster",
            plain(domain)
        );
    }
}
