//! The provider, as customers see it.

use holdfast_ledger::{Brand, Command, query};
use holdfast_proto::admin as wire;
use tonic::Status;

use super::{Admin, broken};
use crate::brand::{self, Letterhead};

pub(super) async fn set(admin: &Admin, request: wire::BrandSetRequest) -> Result<Brand, Status> {
    let cluster = admin.cluster()?;
    // The whole brand is written, so it must be the newest.
    cluster.read_barrier().await;
    let mut head = Letterhead::read(&cluster.view()).map_err(broken)?;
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
        head.set_logo(file.into())
            .map_err(Status::invalid_argument)?;
    }
    brand::check(&head.brand).map_err(Status::invalid_argument)?;
    let (brand, logo) = (head.brand.clone(), head.logo);
    admin.propose(Command::SetBrand { brand, logo }).await?;
    Ok(head.brand)
}

pub(super) fn show(admin: &Admin) -> Result<Brand, Status> {
    query::brand(&admin.cluster()?.view()).map_err(broken)
}
