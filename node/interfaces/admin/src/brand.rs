//! Sets the provider's brand that customers see: name, colour, contact and logo.

use holdfast_admin_proto as wire;
use holdfast_ledger::{Brand, Command};
use holdfast_operations::Error;
use holdfast_operations::provider::brand::{self, Branding};

use super::Call;

pub(super) async fn set(call: &Call, request: wire::BrandSetRequest) -> Result<Brand, Error> {
    let cluster = call.cluster()?;
    // The command replaces the whole brand, so the change must start from the latest committed one.
    cluster.read_barrier().await;
    let mut branding = Branding::read(&cluster.view())?;
    for (old, new) in [
        (&mut branding.brand.name, request.name),
        (&mut branding.brand.colour, request.colour),
        (&mut branding.brand.contact, request.contact),
    ] {
        if let Some(new) = new {
            new.trim().clone_into(old);
        }
    }
    if let Some(file) = request.logo {
        branding.set_logo(file.into())?;
    }
    brand::check(&branding.brand)?;
    let brand = branding.brand.clone();
    let logo = branding.logo;
    call.propose(Command::SetBrand { brand, logo }).await?;
    Ok(branding.brand)
}
