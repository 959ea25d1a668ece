//! The provider, as customers see it.

use holdfast_admin_proto as wire;
use holdfast_ledger::{Brand, Command, query};
use holdfast_operations::Error;
use holdfast_operations::provider::brand::{self, Branding};

use super::Call;

pub(super) async fn set(call: &Call, request: wire::BrandSetRequest) -> Result<Brand, Error> {
    let cluster = call.cluster()?;
    // The whole brand is written, so it must be the newest.
    cluster.read_barrier().await;
    let mut head = Branding::read(&cluster.view())?;
    let Brand {
        name,
        colour,
        contact,
        ..
    } = &mut head.brand;
    for (old, new) in [
        (name, request.name),
        (colour, request.colour),
        (contact, request.contact),
    ] {
        if let Some(new) = new {
            new.trim().clone_into(old);
        }
    }
    if let Some(file) = request.logo {
        head.set_logo(file.into())?;
    }
    brand::check(&head.brand)?;
    let (brand, logo) = (head.brand.clone(), head.logo);
    call.propose(Command::SetBrand { brand, logo }).await?;
    Ok(head.brand)
}

pub(super) fn show(call: &Call) -> Result<Brand, Error> {
    query::brand(&call.cluster()?.view()).map_err(Error::from)
}
