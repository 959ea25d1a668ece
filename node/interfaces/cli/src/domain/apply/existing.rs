//! The cluster's domains, which a file is compared with.

use std::collections::BTreeMap;

use holdfast_admin_proto::Domain as Shown;
use holdfast_mail::Domain;
use prost::Message;

use crate::client::Client;
use crate::domain::ProvenDomains;
use crate::failure::Failure;

const FAILED: &str = "nothing was changed";

/// Each domain is kept encoded, because most of its many fields are empty.
pub(super) struct ExistingDomains(BTreeMap<Domain, Vec<u8>>);

impl ExistingDomains {
    pub(super) async fn ask(
        client: &Client,
        is_wanted: impl Fn(&Shown) -> bool,
    ) -> Result<Self, Failure> {
        let mut domains = BTreeMap::new();
        let mut pages = ProvenDomains::ask(client, FAILED).await?;
        while let Some(page) = pages.next(FAILED).await? {
            for shown in page.into_iter().filter(&is_wanted) {
                let name =
                    Domain::parse(&shown.name).map_err(|error| Failure::new(FAILED, error))?;
                domains.insert(name, shown.encode_to_vec());
            }
        }
        Ok(Self(domains))
    }

    pub(super) fn contains(&self, name: &Domain) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Domain> {
        self.0.keys()
    }

    pub(super) fn remove(&mut self, name: &Domain) -> Result<Option<Shown>, Failure> {
        let shown = self.0.remove(name).map(|bytes| Shown::decode(&bytes[..]));
        shown
            .transpose()
            .map_err(|error| Failure::new(FAILED, error))
    }
}
