//! The links of `holdfast dev --tour`, which sign in without a password.
//!
//! Only a node with `sandbox_key` has them, and only for clients on loopback. Only a customer can enter people, so
//! the first link of the customer imports those of the tour.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{Command, query};
use holdfast_mail::{Address, Domain};
use holdfast_operations::Person;
use holdfast_operations::inbox_links::{LinkLifetime, handout};
use holdfast_operations::people::{Choices, Editor, SamePeople};

use crate::Portal;
use crate::customer::account::sign_in::begin_session;
use crate::inbox::code;
use crate::inbox::sign_in::{self, OpenInboxes};
use crate::web::{Client, Problem};

/// The people are invented.
const PEOPLE: &str = include_str!("sandbox_people.csv");

#[derive(serde::Deserialize)]
pub(crate) struct Link {
    key: String,
    account: String,
}

impl Link {
    /// The account that the link signs in. `key` is the node's `sandbox_key`.
    pub(crate) fn account(
        &self,
        key: Option<&str>,
        cluster: &Cluster,
        client: Client,
    ) -> Result<Account, Problem> {
        // Hashes compare in constant time.
        let fits = |key: &str| blake3::hash(key.as_bytes()) == blake3::hash(self.key.as_bytes());
        // Check the client too: a systemd socket can listen on an address that the configuration does not name.
        if !key.is_some_and(fits) || !client.0.is_loopback() {
            return Err(Problem::NotFound);
        }
        query::account(&cluster.view(), &self.account)?.ok_or(Problem::NotFound)
    }
}

pub(super) async fn portal(
    State(portal): State<Arc<Portal>>,
    client: Client,
    Path(link): Path<Link>,
) -> Result<Response, Problem> {
    let account = link.account(portal.sandbox_key.as_deref(), &portal.cluster, client)?;
    prepare_inboxes(&portal, &account, client).await?;
    begin_session(&portal, &account, "/")
}

fn visitor(account: &Account, client: Client) -> Person {
    Person {
        who: account.name.clone(),
        from: format!("{} (link)", client.0),
    }
}

/// Turns inboxes on and imports the people, if the account's domain has none yet.
async fn prepare_inboxes(
    portal: &Portal,
    account: &Account,
    client: Client,
) -> Result<(), Problem> {
    let Some(domain) = account.domains.first() else {
        return Ok(());
    };
    if !query::inboxes_after(&portal.cluster.view(), domain, None, 1)?.is_empty() {
        return Ok(());
    }
    let person = &visitor(account, client);
    turn_inboxes_on(portal, person, domain).await?;
    let editor = Editor {
        cluster: &portal.cluster,
        person,
        account,
        domain,
    };
    let file = PEOPLE.replace("{domain}", domain.as_str());
    let proposal = editor.propose(&account.name, file.into()).await?;
    let choices = Choices {
        removes_missing: false,
        removes_recipients: false,
        same_people: SamePeople::All,
    };
    let saving = editor.save(&account.name, &proposal.upload, &proposal.version, choices);
    Ok(saving.await?)
}

async fn turn_inboxes_on(portal: &Portal, person: &Person, domain: &Domain) -> Result<(), Problem> {
    let reading = Command::SwitchInboxes {
        domain: domain.clone(),
        on: true,
    };
    portal.change(person, reading).await.map(drop)
}

/// Opens the inbox whose address is the account's name: turns inboxes on, makes a link, and uses it.
pub(super) async fn inbox(
    State(portal): State<Arc<Portal>>,
    client: Client,
    open_inboxes: OpenInboxes,
    Path(link): Path<Link>,
) -> Result<Response, Problem> {
    let account = link.account(portal.sandbox_key.as_deref(), &portal.cluster, client)?;
    if let Some(inbox) = open_inboxes.path_of(&account.name) {
        return Ok(Redirect::to(&inbox).into_response());
    }
    let address = Address::parse(&account.name, true).map_err(|_| Problem::NotFound)?;
    let domain = address.domain().ok_or(Problem::NotFound)?;
    let person = visitor(&account, client);
    prepare_inboxes(&portal, &account, client).await?;
    turn_inboxes_on(&portal, &person, domain).await?;
    let names = [address.local().to_owned()];
    let lifetime = LinkLifetime::from_hours(&portal.cluster, 0).await?;
    let made = handout::make(
        &portal.cluster,
        &portal.url(),
        &person,
        domain,
        &names,
        lifetime,
        handout::UnlistedUsers::Refuse,
    )
    .await?;
    let link = made.first().ok_or(Problem::NotFound)?;
    let entered = sign_in::use_code(
        &portal,
        client,
        &open_inboxes,
        &link.address,
        &link.code,
        &code::nonce()?,
    )
    .await?;
    entered.ok_or(Problem::NotFound)
}
