//! `holdfast domain …`: the customers' domains.

pub(crate) mod flags;
pub(crate) mod postfix;
pub(crate) mod recipients;
pub(crate) mod route;
pub(crate) mod shortened;

pub(crate) mod apply;
mod change;
mod change_many;
mod dns;
mod erase;
mod feeds;
pub(crate) mod file;
mod outages;
mod pause;
mod pickup_acl;
mod remove;
mod selection;
mod setup;
mod show;
mod signing;
mod state;

use clap::Subcommand;
use holdfast_admin_proto::DomainFilter;
use holdfast_operations::domains::by_primary::PrimarySelector;

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use postfix::FromPostfix;
use recipients::{Recipients, source, verify_cache};
use route::Route;

use apply::export::Export;
#[cfg(test)]
pub(crate) use apply::export::as_toml;
pub(crate) use apply::export::{Keys, print_keys};
use apply::{Apply, export};
pub(crate) use change::{DomainChange, Existence, change_line, set};
use change::{NewDomain, SetDomains};
pub(crate) use file::Value as KeyValue;
#[cfg(test)]
pub(crate) use file::count_domains;
use recipients::verify_cache::VerifyCache;
use selection::NameOrPrimary;
use setup::Setup;
use show::{ProvenDomains, as_json, or_none};

#[derive(Debug, Subcommand)]
pub(crate) enum Domain {
    /// Protect a new domain
    #[command(after_help = ADD)]
    Add(NewDomain),
    /// Change a domain's primary, settings or route
    ///
    /// Omitted settings are unchanged.
    #[command(after_help = SET)]
    Set(SetDomains),
    /// Add and change many domains from a file
    ///
    /// Running it again changes nothing.
    #[command(after_help = APPLY)]
    Apply(Apply),
    /// List when each mail server has last sent its feed, or end a feed
    Feeds(feeds::Feeds),
    /// Print domains as a file for `domain apply`
    #[command(after_help = EXPORT)]
    Export(Export),
    /// Print the domains of a Postfix backup MX as a file for `domain apply`
    ///
    /// It includes their primaries and recipients, and changes nothing (exit 3 if a setting cannot be converted).
    #[command(after_help = FROM_POSTFIX)]
    FromPostfix(FromPostfix),
    /// List the domains and their states
    #[command(after_help = LIST)]
    List {
        /// Only those with this colour (green, grey, yellow, red) or problem (unprotected, down, stalled, …)
        #[arg(long, value_name = "WORD")]
        state: Option<String>,
        /// Only those on this plan; `none` for those without one
        #[arg(long, value_name = "NAME")]
        plan: Option<String>,
        /// Only those with this primary. Without a port: at any port
        #[arg(long, value_name = "HOST[:PORT]", value_parser = selection::parse_primary)]
        primary: Option<PrimarySelector>,
    },
    /// List when a domain's primary was down, and what happened to the mail
    Outages {
        /// The domain
        name: String,
    },
    /// Show how a domain's mail is handled now, and why
    Show {
        /// The domain
        name: String,
    },
    /// List a domain's recipients, one per line; or change the list
    #[command(after_help = RECIPIENTS)]
    Recipients(Recipients),
    /// Fetch a domain's recipients from a URL or a directory
    ///
    /// They are fetched on a schedule. Without a URL, show the source (exit 3 if the list is not up to date).
    Source(source::Source),
    /// Set up DKIM signing: show, check, create or delete a domain's keys
    ///
    /// It shows their DNS records, and checks whether the domain's replies will pass DMARC (exit 3 if not, or if that
    /// is not known).
    Signing(signing::Signing),
    /// List or clear the primary's cached answers about recipients
    VerifyCache(VerifyCache),
    /// Show or change how mail is delivered to a domain's primary
    ///
    /// The route covers MX lookup, SMTP or LMTP, TLS and login. `domain set` has the same options.
    #[command(after_help = ROUTE)]
    Route {
        /// The domain
        name: String,
        #[command(flatten)]
        route: Route,
    },
    /// Set which clients may request delivery with ETRN, finger or ATRN
    ///
    /// `anybody`, `nobody`, or those in some networks. In any case the mail goes to the primary.
    #[command(after_help = PICKUP_ACL)]
    PickupAcl {
        /// The domain
        name: String,
        /// `anybody`, `nobody`, or networks such as 192.0.2.0/24
        #[arg(required = true)]
        who: Vec<String>,
    },
    /// Print the lines to add to a domain's zone, in BIND format
    Dns {
        #[command(flatten)]
        which: NameOrPrimary,
        /// How many of our nodes: one, or several in different regions [default: as many as the
        /// domain's plan says, or 3]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10))]
        hosts: Option<u32>,
    },
    /// Print the setup steps for a domain's own server, or send it a test message
    ///
    /// After these steps, the server accepts mail from the nodes without delay and knows who sent it.
    #[command(after_help = SETUP)]
    Setup(Setup),
    /// Check a domain's DNS and its primary from every node
    ///
    /// It prints a fix for each fault (exit 3 if there is one).
    Check {
        #[command(flatten)]
        which: NameOrPrimary,
    },
    /// Keep mail that the primary refuses, as after an outage
    ///
    /// For a server that is replaced while it stays up.
    RestartProbation {
        /// The domain
        name: String,
    },
    /// Check now for the DNS record that proves ownership of an ordered domain
    Prove {
        /// The domain
        name: String,
        /// Skip the DNS check: you know that the domain is this customer's
        #[arg(long)]
        trust: bool,
    },
    /// Stop accepting mail: defer all new mail, including what the domain sends
    ///
    /// Queued mail is still delivered, and does not expire. `domain resume` ends the suspension.
    Suspend {
        /// The domain
        name: String,
    },
    /// Cancel a customer: billing stops, and the domain is removed after a day
    ///
    /// New mail is deferred. Mail that is not delivered within that day expires. While it is kept, `domain resume`
    /// brings the domain back.
    Cancel {
        /// The domain
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// End a suspension, or undo a cancellation
    ///
    /// The queue lifetime of its mail starts again.
    Resume {
        /// The domain
        name: String,
    },
    /// Stop delivering: queue all mail while the primary is restored
    ///
    /// No mail expires meanwhile.
    Pause(pause::Pause),
    /// Cancel a change of primary that a customer has requested
    CancelServerChange {
        /// The domain
        name: String,
    },
    /// Remove a domain that has no mail in the queue
    ///
    /// Its finished mail is removed too. To empty the queue, see `mail requeue`, `mail bounce` and `mail discard`.
    #[command(alias = "delete")]
    Remove {
        /// The domain
        name: String,
        /// Only check whether it is possible
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    Erase(erase::Erase),
}

pub(crate) const UNDO: &str = "\
To undo:
  add               remove
  pause             pause --end
  suspend, cancel   resume
  remove, erase     nothing brings the mail back";

const ADD: &str = r#"Examples:
  holdfast domain add example.org --primary mail.example.org:25
  holdfast domain add example.org --primary mx --lifetime 30d --quota 10GB --recipients verify"#;

const SET: &str = r#"Examples:
  holdfast domain set example.org --lifetime 30d
  holdfast domain set example.org --primary 192.0.2.25:25 --dry-run
  holdfast domain set --with-primary old.example.net --primary new.example.net   # move a server's domains
  holdfast domain set example.org --tls verified --login backup --secret-file secret
  holdfast domain set example.org --expire-now   # end the grace period after a shorter --lifetime"#;

const LIST: &str = r#"Examples:
  holdfast domain list --state unprotected
  holdfast domain list --primary mail.example.net
  holdfast domain list --state red --plan premium"#;

const APPLY: &str = r#"Examples:
  holdfast domain apply domains.toml --dry-run   # see what would change
  holdfast domain apply domains.csv --json
  holdfast domain apply /etc/secondarymx --primary mx   # one domain per line
  holdfast domain apply --feed - --primary mail.example.org   # from a mail server: see the manual's sync.md

A file in TOML. The manual's page domain-files.md has all keys, and the form as a table (CSV):
  [[domain]]
  name = "example.org"
  primary = "mail.example.org:25"
  quota = "10 GB""#;

const EXPORT: &str = r#"Examples:
  holdfast domain export >domains.toml
  holdfast domain export example.org --csv"#;

const FROM_POSTFIX: &str = r#"Examples, on the Postfix machine and then on a node:
  holdfast domain from-postfix >domains.toml
  holdfast domain apply domains.toml --dry-run"#;

const RECIPIENTS: &str = r#"Examples:
  holdfast domain recipients example.org --add joe,ann
  holdfast domain recipients example.org --clear --import users.csv --dry-run   # see what would change
  holdfast domain recipients example.org --clear --import users.csv
  holdfast domain set example.org --recipients listed   # from now on only theirs
  holdfast domain recipients example.org --lost   # after a list has lost most of its names"#;

const ROUTE: &str = r#"Examples:
  holdfast domain route example.org
  holdfast domain route example.org --tls verified --login backup --secret-file secret"#;

const SETUP: &str = r#"Examples:
  holdfast domain setup example.org --for microsoft365
  holdfast domain setup example.org --for microsoft365 --test postmaster@example.org"#;

const PICKUP_ACL: &str = r#"Example:
  holdfast domain pickup-acl example.org 192.0.2.0/24 2001:db8::/32"#;

pub(crate) async fn run(global: &Global, command: Domain, output: Output) -> Result<Exit, Failure> {
    let name = match &command {
        Domain::Add(NewDomain { name, .. })
        | Domain::Show { name }
        | Domain::Outages { name }
        | Domain::Recipients(Recipients { name, .. })
        | Domain::VerifyCache(VerifyCache { name, .. })
        | Domain::Route { name, .. }
        | Domain::Setup(Setup { name, .. })
        | Domain::PickupAcl { name, .. }
        | Domain::Source(source::Source { name, .. })
        | Domain::Signing(signing::Signing { name, .. })
        | Domain::Prove { name, .. }
        | Domain::Suspend { name }
        | Domain::Cancel { name, .. }
        | Domain::Resume { name }
        | Domain::CancelServerChange { name }
        | Domain::RestartProbation { name }
        | Domain::Erase(erase::Erase { name, .. })
        | Domain::Remove { name, .. } => name.clone(),
        Domain::Set(asked) => asked.name.clone().unwrap_or_default(),
        Domain::Dns { which, .. }
        | Domain::Check { which }
        | Domain::Pause(pause::Pause { which, .. }) => which.name().to_owned(),
        Domain::Apply(_)
        | Domain::Feeds(_)
        | Domain::Export(_)
        | Domain::FromPostfix(_)
        | Domain::List { .. } => String::new(),
    };
    let done = dispatch(global, command, output).await;
    done.map_err(|failure| match &name[..] {
        "" => failure,
        name => failure.about("domain", name),
    })
}

async fn dispatch(global: &Global, command: Domain, output: Output) -> Result<Exit, Failure> {
    let connect = || client::connect(global);
    match command {
        Domain::Add(asked) => change::add(&mut connect().await?, asked, output).await?,
        Domain::Set(asked) => change::modify(&mut connect().await?, asked, output).await?,
        Domain::Apply(asked) => apply::run(global, &asked, output).await?,
        Domain::Feeds(asked) => feeds::run(&mut connect().await?, asked, output).await?,
        Domain::Export(asked) => export::run(&connect().await?, &asked, output).await?,
        // This command needs no connection, because the Postfix machine may have no node.
        Domain::FromPostfix(asked) => return postfix::run(&asked, output),
        Domain::List {
            state,
            plan,
            primary,
        } => {
            let state = state
                .unwrap_or_default()
                .to_ascii_lowercase()
                .replace("gray", "grey");
            let plan = plan.map(|plan| if plan == "none" { String::new() } else { plan });
            let filter = DomainFilter {
                state,
                plan,
                brief: !output.is_json(),
                ..DomainFilter::default()
            };
            show::list(&connect().await?, filter, primary.as_ref(), output).await?;
        }
        Domain::Outages { name } => outages::run(&mut connect().await?, name, output).await?,
        Domain::Show { name } => show::one(&mut connect().await?, name, output).await?,
        Domain::Recipients(asked) => recipients::run(&mut connect().await?, asked, output).await?,
        Domain::VerifyCache(asked) => {
            verify_cache::run(&mut connect().await?, asked, output).await?
        }
        Domain::Route { name, route } => {
            route::run(&mut connect().await?, &name, &route, output).await?
        }
        Domain::PickupAcl { name, who } => {
            pickup_acl::run(&mut connect().await?, &name, &who, output).await?;
        }
        Domain::Dns { which, hosts } => {
            dns::zone(connect().await?, &which, hosts, output).await?;
        }
        Domain::Setup(asked) => {
            return setup::run(&mut connect().await?, &asked, output).await;
        }
        Domain::Check { which } => {
            return dns::check(connect().await?, &which, output).await;
        }
        Domain::Source(asked) => return source::run(&mut connect().await?, asked, output).await,
        Domain::Signing(asked) => return signing::run(&mut connect().await?, asked, output).await,
        Domain::Prove { name, trust } => {
            state::prove(&mut connect().await?, name, trust, output).await?
        }
        Domain::Suspend { name } => {
            state::suspend(&mut connect().await?, name, true, output).await?
        }
        Domain::Cancel { name, yes } => {
            remove::cancel(&mut connect().await?, name, yes, output).await?
        }
        Domain::Resume { name } => {
            state::suspend(&mut connect().await?, name, false, output).await?
        }
        Domain::Pause(asked) => pause::run(connect().await?, asked, output).await?,
        Domain::CancelServerChange { name } => {
            state::cancel_server_change(&mut connect().await?, name, output).await?;
        }
        Domain::RestartProbation { name } => {
            state::restart_probation(&mut connect().await?, name, output).await?;
        }
        Domain::Erase(erase) => erase::run(&mut connect().await?, erase, output).await?,
        Domain::Remove { name, dry_run, yes } => {
            remove::run(&mut connect().await?, &name, dry_run, yes, output).await?;
        }
    }
    Ok(Exit::Done)
}
