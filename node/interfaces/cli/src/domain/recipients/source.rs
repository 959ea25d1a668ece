//! `holdfast domain source`: sets, fetches or shows the HTTP or LDAP source of a domain's recipient list.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_admin_proto::{self as wire, SourceFetchRequest, SourceSetRequest};
use serde_json::{Value, json};

use crate::cli::values;
use crate::client::{self, Client};
use crate::domain::route::secret_in;
use crate::failure::{Exit, Failure};
use crate::output::{self, Now, Output};

const EXAMPLES: &str = r#"Examples:
  holdfast domain source example.org https://example.org/recipients.csv --secret-file token
  holdfast domain source example.org ldaps://dc1.example.org/dc=example,dc=org --login backup@example.org --secret-file secret
  holdfast domain source example.org https://graph.microsoft.com/v1.0 --login CLIENT_ID --secret-file secret --token-url https://login.microsoftonline.com/TENANT_ID/oauth2/v2.0/token --whole
  holdfast domain source example.org --fetch --confirm-removal   # after most people have really left"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Source {
    /// The domain
    pub(crate) name: String,
    /// https://…, ldaps://HOST/BASE, or ldap://HOST/BASE with StartTLS; it replaces the whole source, and is fetched
    /// immediately
    pub(crate) url: Option<String>,
    /// A DN for LDAP, a user for HTTP, or the client's ID for --token-url
    #[arg(long, value_name = "NAME", requires_all = ["url", "secret_file"])]
    login: Option<String>,
    /// The login's secret, or a bearer token: the only line of a file, or of standard input: -
    #[arg(long, value_name = "FILE", requires = "url")]
    secret_file: Option<PathBuf>,
    /// Get a token here for each fetch, with login and secret as OAuth 2 client credentials
    #[arg(long, value_name = "URL", requires = "login")]
    token_url: Option<String>,
    /// The scope of that token; Microsoft Graph needs none
    #[arg(long, value_name = "SCOPE", requires = "token_url")]
    scope: Option<String>,
    /// The time between two fetches, from 1m to 1d [default: 1h]
    #[arg(long = "every", value_name = "TIME", value_parser = values::duration_ms, requires = "url")]
    every_ms: Option<u64>,
    /// Trust this public key instead of a public authority: the SHA-256 of its SubjectPublicKeyInfo
    #[arg(long, value_name = "HEX", requires = "url")]
    pin: Option<String>,
    /// Trust the authorities in this PEM file instead of the public ones
    #[arg(long, value_name = "FILE", requires = "url", conflicts_with = "pin")]
    authority: Option<PathBuf>,
    /// Present this client certificate: PEM files with the certificate and its key
    #[arg(long, value_name = "FILE", requires = "url")]
    client_certificate: Vec<PathBuf>,
    /// If the URL's server fails, ask this one for the same list; up to three times
    #[arg(long, value_name = "HOST[:PORT]", requires = "url")]
    next_server: Vec<String>,
    /// Allow the server to have a private address
    #[arg(long, requires = "url")]
    private: bool,
    /// LDAP without TLS
    #[arg(long, requires = "private")]
    plain: bool,
    /// Treat its answers as the complete list, even if they do not show that; other names are removed
    #[arg(long, requires = "url")]
    whole: bool,
    /// Fetch the list now
    #[arg(long)]
    fetch: bool,
    /// Allow this fetch to remove most names
    #[arg(long, requires = "fetch")]
    confirm_removal: bool,
    /// Stop fetching; the list stays
    #[arg(long, conflicts_with_all = ["url", "fetch"])]
    remove: bool,
}

pub(crate) async fn run(
    client: &mut Client,
    asked: Source,
    output: Output,
) -> Result<Exit, Failure> {
    let domain = asked.name.clone();
    let mut fetches = asked.fetch;
    if asked.url.is_some() || asked.remove {
        let failed = format!("the source of {domain} was not changed");
        let request = SourceSetRequest {
            domain: domain.clone(),
            source: source(&asked, &failed)?,
        };
        let before = client::answer(&failed, client.domain_get(client::by_name(&domain))).await;
        let is_first = before.as_ref().is_ok_and(|it| it.source.is_none());
        let had_secret = before.is_ok_and(|it| it.source.is_some_and(|source| source.has_secret));
        let set = client::answer(&failed, client.source_set(request)).await?;
        if had_secret && set.source.as_ref().is_some_and(|it| !it.has_secret) {
            eprintln!(
                "The secret of the former source is deleted. If this one needs a secret, add --secret-file."
            );
        }
        // A changed source has no result yet.
        let is_new = |it: &wire::Source| it.fetched_at_ms == 0 && it.error.is_empty();
        if !is_first && set.source.as_ref().is_some_and(is_new) {
            eprintln!(
                "A new secret, client certificate, `--every` or `--whole` leaves the feed of people as it is. Any other change ends it, and the customer can allow it again under Inboxes, \"Import users\"."
            );
        }
        fetches |= set.source.is_some() && set.proof.is_none();
    }
    if fetches {
        let request = SourceFetchRequest {
            domain: domain.clone(),
            confirm_removal: asked.confirm_removal,
        };
        let failed = format!("the recipients of {domain} were not fetched");
        match client::answer(&failed, client.source_fetch(request)).await {
            Ok(changed) => eprintln!(
                "{} added, {} removed, {} kept.",
                changed.added, changed.removed, changed.kept
            ),
            // The cluster has recorded the error with the source, which is printed below.
            Err(failure) if failure.detail.not_fetched => {}
            Err(failure) => {
                let open = format!(
                    "the fetch has no result yet; see it later with `holdfast domain source {domain}`"
                );
                return Err(failure.or_perhaps(open));
            }
        }
    }
    let request = client::by_name(&domain);
    let shown = client::answer("the source is not known", client.domain_get(request)).await?;
    let value = json!({"name": domain, "source": shown.source.as_ref().map(as_json)});
    let text = match &shown.source {
        Some(source) => output::plain(&sentence(source, Now(shown.now_ms))),
        None => format!("{domain} has no source: its list of recipients is maintained by hand."),
    };
    output.result("domain-source/v1", &value, &text)?;
    let is_wrong = shown.source.is_some_and(|source| !source.error.is_empty());
    Ok(Exit::of_check(!is_wrong))
}

fn source(asked: &Source, failed: &str) -> Result<Option<wire::Source>, Failure> {
    let secret = asked
        .secret_file
        .as_ref()
        .map(|file| secret_in(file, failed))
        .transpose()?;
    let (secret, client_secret) = match asked.token_url {
        Some(_) => (None, secret),
        None => (secret, None),
    };
    let pem = |files: &[PathBuf]| {
        let read = |file: &PathBuf| {
            let text = std::fs::read_to_string(file);
            text.map(|it| it + "\n").map_err(|error| {
                Failure::new(failed, format!("{}: {error}", file.display())).fix("name a PEM file")
            })
        };
        files.iter().map(read).collect::<Result<String, _>>()
    };
    let authority = pem(asked.authority.as_slice())?;
    let client_certificate = pem(&asked.client_certificate)?;
    Ok(asked.url.clone().map(|url| wire::Source {
        authority,
        client_certificate,
        next_servers: asked.next_server.clone(),
        url,
        user: asked.login.clone().unwrap_or_default(),
        secret: secret.unwrap_or_default(),
        client_secret: client_secret.unwrap_or_default(),
        token_url: asked.token_url.clone().unwrap_or_default(),
        scope: asked.scope.clone().unwrap_or_default(),
        private: asked.private,
        every_ms: asked.every_ms.unwrap_or(0),
        key: asked.pin.clone().unwrap_or_default(),
        plain: asked.plain,
        whole: asked.whole,
        ..wire::Source::default()
    }))
}

fn sentence(source: &wire::Source, now: Now) -> String {
    let every = output::span(Duration::from_millis(source.every_ms));
    let last = match (source.error.as_str(), source.fetched_at_ms) {
        ("", 0) => "They were not fetched yet.".to_owned(),
        ("", at) => format!("The last fetch was {} ago.", now.age(at)),
        (why, _) => format!(
            "The last fetch failed: {why}. No name was removed, and no recipient is rejected permanently."
        ),
    };
    let whole = if source.whole {
        " Its answers are declared whole."
    } else if source.is_partial {
        " Its answers may be incomplete, so they only add names. If they have every address, set the source again with --whole."
    } else {
        ""
    };
    format!(
        "Recipients are fetched from {} every {every}.{whole} {last}",
        source.url
    )
}

pub(crate) fn as_json(source: &wire::Source) -> Value {
    json!({
        "url": source.url,
        "login": output::non_empty(&source.user),
        "token_url": output::non_empty(&source.token_url),
        "scope": output::non_empty(&source.scope),
        "only_adds": source.is_partial,
        "every_seconds": source.every_ms / 1000,
        "pin": output::non_empty(&source.key),
        "has_authority": !source.authority.is_empty(),
        "has_client_certificate": source.has_client_certificate,
        "next_servers": source.next_servers,
        "private": source.private,
        "plain": source.plain,
        "whole": source.whole,
        "fetched_at": output::time(source.fetched_at_ms),
        "error": output::non_empty(&source.error),
    })
}
