//! Finds the mailbox of a person who types an alias at the sign-in.
//!
//! That reads all people of the domain, for a client that is not signed in. So a node runs one such search at a time,
//! and clients and domains take turns. A mailbox's own address, as in a link, never waits.

use std::time::Duration;

use holdfast_ledger::query;
use holdfast_mail::ip::network::enclosing_networks;
use tokio::sync::Mutex;

use super::visitor::typed_address;
use holdfast_system::turns::Turns;

use crate::Portal;
use crate::page::Problem;
use crate::web::Client;

const WAIT_MAX: Duration = Duration::from_secs(60);

static CLIENTS: Turns = Turns::new();
static DOMAINS: Turns = Turns::new();
static SEARCHING: Mutex<()> = Mutex::const_new(());

/// The address of the mailbox that `typed` names. `None`: it is unknown, or several people share it.
pub(super) async fn mailbox_of(
    portal: &Portal,
    client: Client,
    typed: &str,
) -> Result<Option<String>, Problem> {
    let Some((address, domain)) = typed_address(&portal.cluster.view(), typed)? else {
        return Ok(None);
    };
    if query::inbox(&portal.cluster.view(), &domain, address.local())?.is_some() {
        return Ok(Some(typed.to_owned()));
    }
    let widest = enclosing_networks(client.0).next();
    let network = widest.map(|(it, _)| it.to_string()).unwrap_or_default();
    let turn = async {
        let of_client = CLIENTS.wait(&network).await;
        let of_domain = DOMAINS.wait(domain.as_str()).await;
        (of_client, of_domain, SEARCHING.lock().await)
    };
    let turn = tokio::time::timeout(WAIT_MAX, turn)
        .await
        .map_err(|_| Problem::TooOften)?;
    let search = portal.cluster.read_long(move |view| {
        // The turn lasts as long as the search, also if the client disconnects.
        let _turn = turn;
        query::inbox_by_address(view, &domain, address.local())
    });
    let found = search.await?;
    Ok(found.map(|(home, inbox)| format!("{}@{}", inbox.name, home.own_name())))
}
