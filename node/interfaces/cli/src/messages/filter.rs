//! The options that select mail, which all `mail` commands share.

use clap::Args;
use holdfast_admin_proto::{MailListRequest, MailPrepareRequest};
use holdfast_operations::domains::settings::parse_size;
use holdfast_operations::mail_search::MailDescription;

use super::now_for;
use crate::cli::values::{self, Past};
use crate::client::{self, Client};
use crate::failure::Failure;
use crate::output;

/// Selects mail. Each further option narrows the selection.
#[derive(Args, Debug, Default)]
#[group(id = "filter", multiple = true)]
pub(crate) struct Filter {
    /// Only mail to this domain
    #[arg(long)]
    pub(crate) domain: Option<String>,
    /// Only mail to the domains that have this primary
    #[arg(long, value_name = "HOST")]
    pub(crate) primary: Option<String>,
    /// Only mail with all these words in From, To, Subject or the envelope; or a pasted Message-ID line
    #[arg(long, value_name = "WORDS")]
    pub(crate) search: Option<String>,
    /// Only mail with this envelope sender, or a part such as @spammer.example
    #[arg(long, value_name = "TEXT")]
    pub(crate) from: Option<String>,
    /// Only mail to this recipient, or a part such as sales@
    #[arg(long, value_name = "TEXT")]
    pub(crate) to: Option<String>,
    /// Only mail that came from this IP address, or a network such as 192.0.2.0/24
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) client: Option<String>,
    /// Only mail that arrived before: 3d (ago), 05:00, 2026-12-18, … (UTC)
    #[arg(long, value_name = "TIME", value_parser = values::past)]
    pub(crate) older: Option<Past>,
    /// Only mail that arrived after: 3d (ago), 05:00, 2026-12-18, … (UTC)
    #[arg(long, value_name = "TIME", value_parser = values::past)]
    pub(crate) newer: Option<Past>,
    /// Only messages of at least this size: 100kB, 5MB, …
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) larger: Option<u64>,
    /// Only messages below this size
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub(crate) smaller: Option<u64>,
    /// Only messages for which the primary's last reply contains this
    #[arg(long, value_name = "TEXT")]
    pub(crate) reply: Option<String>,
}

impl Filter {
    /// The request for the selected mail. What the node will not search is said on standard error.
    pub(super) async fn request(&self, client: &mut Client) -> Result<MailListRequest, Failure> {
        let now_ms = now_for(client, [self.older, self.newer]).await?;
        let ago = |time: Option<Past>| time.map_or(0, |time| time.ago_ms(now_ms));
        let text = |option: &Option<String>| option.clone().unwrap_or_default();
        let mut request = MailListRequest {
            domain: text(&self.domain),
            primary: text(&self.primary),
            search: text(&self.search),
            from: text(&self.from),
            to: text(&self.to),
            client: text(&self.client),
            older_than_ms: ago(self.older),
            newer_than_ms: ago(self.newer),
            larger_than: self.larger.unwrap_or_default(),
            smaller_than: self.smaller.unwrap_or_default(),
            reply: text(&self.reply),
            ..MailListRequest::default()
        };
        // A node of 0.6.0 would ignore these three options, and select more mail. It refuses this call.
        if self.search.is_some() || self.client.is_some() || self.primary.is_some() {
            let search = request.search.clone();
            let asked = client.mail_prepare(MailPrepareRequest { search });
            let prepared = client::untimed("the mail could not be selected", asked.await)?;
            for sentence in &prepared.unsearched {
                eprintln!("{}", output::plain(sentence));
            }
            request.identified = prepared.identified;
        }
        Ok(request)
    }

    /// What to say if no mail is selected.
    pub(super) fn nothing_found(&self) -> String {
        let sentences = ["There is no such mail."].into_iter();
        Vec::from_iter(sentences.chain(self.hint())).join("\n")
    }

    /// Why the options may have missed the mail that the person means.
    pub(super) fn hint(&self) -> Option<&'static str> {
        if self.from.is_some() {
            Some(
                "--from compares only the envelope's sender, which is often a bounce address. --search also reads the From header.",
            )
        } else if let Some(typed) = &self.search {
            MailDescription::display_name_hint(typed).or(Some(
                "Every word of --search must match, so leave out words such as Fwd:. A Message-ID needs its angle brackets.",
            ))
        } else {
            None
        }
    }
}
