//! The settings that are the same on all nodes: the postmaster, and the portal's URL.
//!
//! The cluster stores them, so that a node that joins needs no edited file. `holdfast cluster settings` changes them. Until
//! then, the first value in any node's configuration file becomes the cluster's. A value in a node's own file always wins there.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_config::{parse_portal_url, parse_postmaster};
use holdfast_context::Cluster;
use holdfast_ledger::members::shared_settings::{self, VALUE_BYTES_MAX};
use holdfast_ledger::{Command, KvError};
use holdfast_system::ticker::Ticker;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::readiness::{self, this_node};
use crate::{Error, Person, audit};

const OFFER_EVERY: Duration = Duration::from_secs(5);

pub struct SharedSettings {
    pub postmaster: Option<String>,
    pub portal_url: Option<String>,
    /// One for each value in a node's own file that differs.
    pub overrides: Vec<Override>,
}

pub struct Override {
    pub node: String,
    /// The key in the configuration file.
    pub key: &'static str,
    pub value: String,
}

/// The URL in this node's links. `None`: there is none, and this node has no portal.
pub fn portal_url(cluster: &Cluster) -> Option<String> {
    let shared = shared_settings::portal_url(&cluster.view()).unwrap_or_else(|error| {
        tracing::error!(%error, "the portal's URL cannot be read");
        None
    });
    let this = this_node(cluster)?;
    this.config.load().portal_url(shared, this.portal_port)
}

pub fn show(cluster: &Cluster) -> BoxFuture<'_, Result<SharedSettings, Error>> {
    Box::pin(async move {
        let postmaster = shared_settings::postmaster(&cluster.view())?;
        let portal_url = shared_settings::portal_url(&cluster.view())?;
        let mut overrides = Vec::new();
        for node in readiness::nodes(cluster).await {
            let Ok(setup) = node.setup else { continue };
            for (key, own, shared) in [
                ("smtp.postmaster", setup.postmaster, &postmaster),
                ("portal.url", setup.own_portal_url, &portal_url),
            ] {
                let differs = own.filter(|own| Some(own) != shared.as_ref());
                overrides.extend(differs.map(|value| Override {
                    node: node.member.name.clone(),
                    key,
                    value,
                }));
            }
        }
        Ok(SharedSettings {
            postmaster,
            portal_url,
            overrides,
        })
    })
}

/// `None` leaves a value as it is, and an empty text removes it.
pub async fn change(
    cluster: &Cluster,
    person: &Person,
    postmaster: Option<&str>,
    portal_url: Option<&str>,
) -> Result<(), Error> {
    let checked = |name, text: Option<&str>, parse: fn(&str) -> Result<String, String>| {
        let value = text.map(|text| match text {
            "" => Ok(String::new()),
            _ if text.len() > VALUE_BYTES_MAX => Err(format!("at most {VALUE_BYTES_MAX} bytes")),
            _ => parse(text),
        });
        let wrong = |why| Error::wrong(format!("{name}: {why}"));
        value.transpose().map_err(wrong)
    };
    let command = Command::SetSharedSettings {
        postmaster: checked("the postmaster", postmaster, parse_postmaster)?,
        portal_url: checked("the portal's URL", portal_url, parse_portal_url)?,
        if_unset: false,
    };
    person.execute(cluster, command).await
}

/// Gives the cluster the values of this node's file that it has never had.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let offering = async {
            let mut ticker = Ticker::for_task("shared settings");
            loop {
                if let Err(error) = offer(&cluster).await {
                    tracing::debug!(%error, "this node's settings were not shared; it tries again");
                }
                ticker.after(sleep(OFFER_EVERY)).await;
            }
        };
        stop.run_until_cancelled(offering).await;
    })
}

async fn offer(cluster: &Cluster) -> Result<(), Error> {
    let can_store = cluster.has_quorum() && cluster.is_current();
    if can_store && let Some(command) = offered(cluster)? {
        audit::commit(cluster, command, audit::deadline()).await?;
    }
    Ok(())
}

fn offered(cluster: &Cluster) -> Result<Option<Command>, KvError> {
    let Some(config) = this_node(cluster).map(|this| this.config.load_full()) else {
        return Ok(None);
    };
    let stored = shared_settings::stored(&cluster.view())?;
    let new = |own: Option<String>, stored: Option<String>| {
        own.filter(|own| stored.is_none() && own.len() <= VALUE_BYTES_MAX)
    };
    let postmaster = new(config.smtp.postmaster.clone(), stored.postmaster);
    let portal_url = new(config.portal_url(None, None), stored.portal_url);
    let has_news = postmaster.is_some() || portal_url.is_some();
    Ok(has_news.then_some(Command::SetSharedSettings {
        postmaster,
        portal_url,
        if_unset: true,
    }))
}
