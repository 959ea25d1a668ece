//! Whether a draft was sent, and whether it has changed since.
//!
//! The ledger remembers the fingerprints of recent messages, and accepts only one message with each. A draft's
//! fingerprint comes from its nonce alone. So one version of it is sent, whichever nodes get the others.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_inbound::submission::HEADER_BYTES_MAX;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Address, BodyRef, Domain, MessageId};

use super::form::Form;
use crate::page::Problem;

const READ_TIME_MAX: Duration = Duration::from_secs(5);

/// A draft's fingerprint in the ledger.
#[derive(Clone, Copy)]
pub(super) struct DraftKey(pub(super) [u8; 16]);

impl DraftKey {
    pub(super) fn new(inbox: &Address, nonce: u128) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("holdfast draft of an inbox");
        hasher.update(&nonce.to_be_bytes());
        hasher.update(inbox.as_str().as_bytes());
        let mut key = [0; 16];
        hasher.finalize_xof().fill(&mut key);
        Self(key)
    }

    /// The message that the draft has become. A damaged one does not count, because it will not be delivered.
    pub(super) fn sent_as(self, view: &dyn KvRead) -> Result<Option<MessageId>, KvError> {
        let Some(last) = query::last_attempt(view, &self.0)? else {
            return Ok(None);
        };
        Ok((!query::is_damaged(view, last.message)?).then_some(last.message))
    }
}

/// Hashes of a draft's content. They make the Message-ID, so a sent message tells which version it is.
pub(super) struct DraftVersion {
    fields: String,
    /// Empty: no file was chosen.
    files: String,
}

impl DraftVersion {
    pub(super) fn new(form: &Form, files: &[&[u8]]) -> Self {
        let ticked = Vec::from_iter(form.ticked().iter().map(usize::to_string)).join(",");
        let fields = [
            &form.nonce,
            &form.from,
            &form.name,
            &form.to,
            &form.cc,
            &form.bcc,
            &form.subject,
            &form.text,
            &ticked,
        ];
        Self {
            fields: hash(&fields.map(String::as_bytes), 24),
            files: hash(files, if files.is_empty() { 0 } else { 12 }),
        }
    }

    pub(super) fn message_id(&self, domain: &Domain) -> String {
        format!("{}{}@{domain}", self.fields, self.files)
    }

    /// Whether the message has all that this version has. That is not known of a message whose content is gone.
    pub(super) async fn is_sent_in(
        &self,
        cluster: &Cluster,
        message: MessageId,
    ) -> Result<bool, Problem> {
        let Some(envelope) = query::envelope(&cluster.view(), message)? else {
            return Ok(false);
        };
        let read = tokio::time::timeout(READ_TIME_MAX, beginning(cluster, &envelope.body)).await;
        Ok(self.is_named_in(&read.map_err(Problem::unavailable)??))
    }

    /// A browser does not keep a draft's files. So a version without files matches a message that has some.
    fn is_named_in(&self, header: &[u8]) -> bool {
        let start = format!("<{}{}", self.fields, self.files);
        memchr::memmem::find(header, start.as_bytes()).is_some()
    }
}

fn hash(parts: &[&[u8]], digits: usize) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(blake3::hash(part).as_bytes());
    }
    hasher.finalize().to_hex().chars().take(digits).collect()
}

/// Enough of a message to have its whole header.
async fn beginning(cluster: &Cluster, body: &BodyRef) -> Result<Vec<u8>, Problem> {
    let opened = cluster.bodies().read(body).await;
    let mut reader = opened.map_err(Problem::unavailable)?;
    let mut content = Vec::new();
    while content.len() < HEADER_BYTES_MAX
        && let Some(piece) = reader.next().await.map_err(Problem::unavailable)?
    {
        content.extend_from_slice(&piece);
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draft_without_its_files_is_the_sent_one_and_any_other_change_is_not() {
        let version = |text: &str, bcc: &str, files: &[&[u8]]| {
            let form = Form {
                text: text.to_owned(),
                bcc: bcc.to_owned(),
                ..Form::default()
            };
            DraftVersion::new(&form, files)
        };
        let domain = Domain::parse("a.test").unwrap();
        let header = |sent: &DraftVersion| format!("Message-ID: <{}>", sent.message_id(&domain));
        let with_file = header(&version("Yes", "", &[b"offer"]));
        for (again, is_sent) in [
            (version("Yes", "", &[b"offer"]), true),
            (version("Yes", "", &[]), true),
            (version("Yes.", "", &[b"offer"]), false),
            (version("Yes", "kim", &[b"offer"]), false),
            (version("Yes", "", &[b"other"]), false),
        ] {
            assert_eq!(again.is_named_in(with_file.as_bytes()), is_sent);
        }
        let without_file = header(&version("Yes", "", &[]));
        assert!(!version("Yes", "", &[b"offer"]).is_named_in(without_file.as_bytes()));
    }
}
