//! DATA and BDAT: stores the content of a message while it arrives, after this node's `Received` line.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use holdfast_cluster::acceptor::Draft;
use holdfast_cluster::now;
use holdfast_ledger::SenderCheck;
use holdfast_mail::auth::authentication_results;
use holdfast_mail::content::header_fields::{self, DECODED_BYTES_MAX};
use holdfast_mail::content::trace::{Arrival, received};
use holdfast_mail::content::{opening, spam_status};
use holdfast_mail::{Domain, Proof, mutant};
use holdfast_message::Summarizer;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;
use holdfast_transport::sender_check::BodyHashes;

use super::{QUORUM_WAIT_AT_DATA, Transaction};
use crate::filters::content_copy::ContentCopy;
use crate::submission::signer::{NotSigned, Signer};
use crate::submission::{self, Author, HEADER_BYTES_MAX, Rejected};

/// How much of a Message-ID field the history keeps, characters. A line of RFC 5322 is not longer.
const MESSAGE_ID_CHARS_MAX: usize = 998;

pub(super) struct Content {
    pub(super) draft: Draft,
    /// Content that is not written yet, until the header section is complete. Then fields are added and removed.
    unwritten: Option<Vec<u8>>,
    /// A hash of the content as the client sent it.
    pub(super) hash: blake3::Hasher,
    pub(super) summarizer: Summarizer,
    /// The client sent a Message-ID field. Only such a message can be a repeat.
    pub(super) has_message_id: bool,
    /// The header section: all of it, or its first [`HEADER_BYTES_MAX`] bytes.
    pub(super) header: Vec<u8>,
    /// `header` does not grow any more.
    has_header: bool,
    /// Where the header section ends in `header`, if its end has arrived.
    pub(super) header_end: Option<usize>,
    /// The names of this cluster's nodes.
    pub(super) our_names: Vec<Domain>,
    /// What the recipients' domains want done with forged mail.
    pub(super) sender_check: SenderCheck,
    /// The sender list allows the sender, so it is checked even if the domains want no check.
    pub(super) claims_allowed_sender: bool,
    /// What SPF and DKIM say about the envelope's sender, once it is checked.
    pub(super) sender_proof: Proof,
    pub(super) body_hashes: BodyHashes,
    /// For a customer's message that gets a signature. It reads the content as it is stored.
    pub(super) signer: Result<Option<Signer>, NotSigned>,
    /// For the filters, if a recipient's domain wants them.
    pub(super) copy: Option<ContentCopy>,
    /// The content, or the `Received` line, has a byte above 127.
    pub(super) is_eight_bit: bool,
    /// Why the rules of submission reject the header.
    pub(super) rejected: Option<Rejected>,
    pub(super) failed: Option<io::Error>,
}

impl Transaction<'_> {
    /// Answers DATA or the first BDAT, and writes the `Received` line.
    pub(super) async fn begin_content(&mut self, session: &Session) -> Reply {
        if let Some(rejection) = self.no_quorum(QUORUM_WAIT_AT_DATA).await {
            return rejection;
        }
        let client_name = self.client_name.verified().await;
        let members = self.arrival.take_members();
        let draft = self.shared.cluster.acceptor().begin_with(members);
        let id = draft.id();
        let only_recipient = match &self.recipients[..] {
            [one] => Some(one.address.as_str()),
            _ => None,
        };
        let line = received(&Arrival {
            helo: session.helo(),
            client: &self.client.to_string(),
            client_name,
            by: &self.options.name,
            with: session.protocol(),
            id,
            at: now(),
            only_recipient,
        });
        self.message = Some(id);
        let copy = match self.account {
            Some(_) => None,
            None => self.filters.begin_content(&self.recipients),
        };
        let claims_allowed_sender = copy.is_some()
            && self.mail.as_ref().is_some_and(|mail| {
                (self.filters).allows_sender(&mail.reverse_path, &self.recipients)
            });
        let mut content = Content {
            our_names: submission::node_names(&draft, &self.options.name),
            draft,
            unwritten: Some(Vec::new()),
            hash: blake3::Hasher::new(),
            summarizer: Summarizer::default(),
            has_message_id: false,
            header: Vec::new(),
            has_header: false,
            header_end: None,
            sender_check: self.wanted_sender_check(),
            claims_allowed_sender,
            sender_proof: Proof::Unknown,
            body_hashes: BodyHashes::default(),
            signer: Ok(None),
            copy,
            is_eight_bit: !line.is_ascii(),
            rejected: None,
            failed: None,
        };
        content.write(Bytes::from(line));
        self.content = Some(Box::new(content));
        Reply::new(250, 0, 0, "Ok")
    }

    pub(super) fn store(&mut self, mut bytes: Vec<u8>) {
        let has_room = self.has_room();
        let Some(content) = &mut self.content else {
            return;
        };
        if content.failed.is_some() || content.rejected.is_some() || content.is_header_too_long() {
            return;
        }
        content.is_eight_bit |= !bytes.is_ascii();
        content.hash.update(&bytes);
        content.summarizer.read(&bytes);
        if let Some(copy) = &mut content.copy {
            copy.read(&bytes);
        }
        if content.header.is_empty() {
            bytes.splice(..0, opening::guard(&bytes).bytes());
        }
        content.read(&bytes);
        // An endless message would use the space that is reserved for the Raft log, and stop every node at once.
        if !has_room {
            content.failed = Some(io::ErrorKind::StorageFull.into());
            return;
        }
        match &mut content.unwritten {
            None => content.write(Bytes::from(bytes)),
            Some(unwritten) => {
                if unwritten.is_empty() {
                    *unwritten = bytes;
                } else {
                    unwritten.append(&mut bytes);
                }
                if content.has_header {
                    self.write_header();
                }
            }
        }
    }

    /// Checked for each piece, because many large messages may have begun before the disks became nearly full.
    fn has_room(&self) -> bool {
        let cluster = &self.shared.cluster;
        if cluster.disk_share().is_none() || self.primary.is_some() {
            return cluster.has_room();
        }
        let is_large_user = |domain: &Domain| cluster.is_large_user(domain);
        let is_stopped = match self.authorized.as_ref().map(|it| &it.domain) {
            Some(sender) => is_large_user(sender),
            None => {
                BTreeSet::from_iter(self.recipients.iter().filter_map(|to| to.address.domain()))
                    .into_iter()
                    .all(is_large_user)
            }
        };
        !is_stopped && cluster.has_room()
    }

    /// The header section is complete, or the content has ended: adds the fields that a customer's message lacks,
    /// removes forged results of sender checks and filters, and writes what was kept back.
    pub(super) fn write_header(&mut self) {
        let (Some(content), Some(id)) = (&mut self.content, self.message) else {
            return;
        };
        let Some(mut unwritten) = content.unwritten.take() else {
            return;
        };
        content.has_message_id = !message_id(&content.header).is_empty();
        authentication_results::remove_forged(&mut unwritten, &content.our_names);
        if content.copy.is_some() {
            spam_status::remove_forged(&mut unwritten);
        }
        if let (Some(account), Some(authorized)) = (&self.account, &self.authorized) {
            let fields = opening::missing(&content.header, id, &self.options.name, now());
            content.header.splice(..0, fields.bytes());
            content.header_end = content.header_end.map(|end| end + fields.len());
            unwritten.splice(..0, fields.bytes());
            let view = self.shared.cluster.view();
            match authorized.header(&view, &content.our_names, &unwritten) {
                Ok((stored, author)) => {
                    unwritten = stored;
                    if author == Author::Own {
                        content.sender_check = SenderCheck::Off;
                        content.body_hashes = BodyHashes::default();
                    }
                }
                Err(why) => content.rejected = Some(why),
            }
            content.signer = Signer::for_header(&view, account, &unwritten);
        }
        content.write(Bytes::from(unwritten));
    }
}

impl Content {
    /// The rejection if the header section is beyond a limit, so that it cannot be checked.
    pub(super) fn header_rejection(&self) -> Option<Reply> {
        let (what, limit) = if self.is_header_too_long() {
            ("header", HEADER_BYTES_MAX)
        } else if self.sender_check != SenderCheck::Off && self.is_from_too_long() {
            ("From field", DECODED_BYTES_MAX)
        } else {
            return None;
        };
        let text = format!(
            "the {what} of the message is longer than {} KiB",
            limit >> 10
        );
        // RFC 3463 section 3.4: "X.3.4 Message too big for system".
        Some(Reply::new(552, 3, 4, text))
    }

    /// Whether SPF, DKIM and DMARC are checked at the end of the content.
    pub(super) fn is_sender_checked(&self) -> bool {
        (self.sender_check != SenderCheck::Off || self.claims_allowed_sender)
            && !self.is_from_too_long()
    }

    fn is_header_too_long(&self) -> bool {
        self.has_header && self.header_end.is_none() && !mutant("long-header-is-accepted")
    }

    /// The sender check decodes all From fields.
    fn is_from_too_long(&self) -> bool {
        let fields = header_fields::named(&self.header, "From");
        fields.map(<[u8]>::len).sum::<usize>() > DECODED_BYTES_MAX
    }

    /// Keeps the header section, and hashes the body for the signatures in it.
    fn read(&mut self, bytes: &[u8]) {
        if self.has_header {
            self.body_hashes.read(bytes);
            return;
        }
        let before = self.header.len();
        let room = HEADER_BYTES_MAX - before;
        // The empty line may have begun in the last piece.
        let from = before.saturating_sub(3);
        let wanted = after_empty_line(bytes).unwrap_or(bytes.len());
        self.header.extend_from_slice(&bytes[..wanted.min(room)]);
        let end = after_empty_line(&self.header[from..]);
        let is_empty = self.header.starts_with(b"\r\n");
        self.header_end = is_empty.then_some(2).or(end.map(|end| from + end));
        self.has_header = self.header_end.is_some() || self.header.len() == HEADER_BYTES_MAX;
        if let Some(end) = self.header_end
            && self.is_sender_checked()
        {
            self.body_hashes = BodyHashes::for_signatures_in(&self.header[..end]);
            self.body_hashes.read(&bytes[end - before..]);
        }
    }

    fn write(&mut self, bytes: Bytes) {
        if let Ok(Some(signer)) = &mut self.signer {
            signer.read(&bytes);
        }
        if self.failed.is_none() {
            self.failed = self.draft.write(bytes).err();
        }
    }
}

fn after_empty_line(bytes: &[u8]) -> Option<usize> {
    let mut line_ends = memchr::memchr_iter(b'\n', bytes).map(|at| at + 1);
    line_ends.find(|end| bytes[..*end].ends_with(b"\r\n\r\n"))
}

/// The value of the Message-ID field without angle brackets. Empty if there is none.
pub(super) fn message_id(header: &[u8]) -> String {
    const NAME: &[u8] = b"message-id:";
    let lines = header.split(|byte| *byte == b'\n');
    let mut lines = lines.take_while(|line| *line != b"\r");
    let Some(first) = lines.find(|line| {
        line.get(..NAME.len())
            .is_some_and(|name| name.eq_ignore_ascii_case(NAME))
    }) else {
        return String::new();
    };
    // The field may be folded after its name (RFC 5322 section 3.6.4).
    let folded = lines
        .next()
        .filter(|line| line.starts_with(b" ") || line.starts_with(b"\t"));
    let text = [&first[NAME.len()..], folded.unwrap_or_default()].concat();
    let text = String::from_utf8_lossy(&text);
    let id = text.trim().trim_start_matches('<');
    let end = id.find(|c: char| c == '>' || c.is_whitespace());
    id[..end.unwrap_or(id.len())]
        .chars()
        .take(MESSAGE_ID_CHARS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_id_is_found_however_it_is_written() {
        for (header, id) in [
            (
                "Subject: a\r\nMessage-ID: <1@a.example>\r\n\r\n",
                "1@a.example",
            ),
            ("message-id:<1@a.example> (comment)\r\n\r\n", "1@a.example"),
            (
                "Message-Id:\r\n <1@a.example>\r\nTo: b\r\n\r\n",
                "1@a.example",
            ),
            ("Message-ID: 1@a.example\r\n\r\n", "1@a.example"),
            ("Message-ID:", ""),
            ("X-Message-ID: <1@a.example>\r\n\r\n", ""),
            ("Subject: a\r\n\r\nMessage-ID: <1@a.example>\r\n", ""),
            ("", ""),
        ] {
            assert_eq!(message_id(header.as_bytes()), id, "{header:?}");
        }
    }
}
