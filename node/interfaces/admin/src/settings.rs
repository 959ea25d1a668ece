//! The settings that all nodes share.

use holdfast_admin_proto as wire;
use holdfast_operations::Error;
use holdfast_operations::maintenance::shared_settings;

use super::Call;

pub(super) async fn show(call: &Call) -> Result<wire::SharedSettings, Error> {
    let shared = shared_settings::show(&call.cluster()?).await?;
    let overrides = shared.overrides.into_iter();
    let overrides = overrides.map(|own| wire::shared_settings::Override {
        node: own.node,
        key: own.key.to_owned(),
        value: own.value,
    });
    Ok(wire::SharedSettings {
        postmaster: shared.postmaster,
        portal_url: shared.portal_url,
        overrides: overrides.collect(),
    })
}

pub(super) async fn set(
    call: &Call,
    request: wire::SettingsSetRequest,
) -> Result<wire::SharedSettings, Error> {
    let (postmaster, portal_url) = (request.postmaster.as_deref(), request.portal_url.as_deref());
    shared_settings::change(&call.cluster()?, &call.person, postmaster, portal_url).await?;
    show(call).await
}
