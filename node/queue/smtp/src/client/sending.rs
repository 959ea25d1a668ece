//! The steps of one message: MAIL, RCPT and DATA, the content, and the result.

use holdfast_mail::answer::Stage;

use super::content::{Content, Framing};
use super::reply::{Reply, Severity};
use super::transaction::Transaction;
use super::{Awaited, Closed, Phase, Protocol, Session, Violation, command, obstacle};

impl Session {
    pub(super) fn answer_envelope(&mut self, awaited: Awaited, reply: &Reply) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let severity = reply.severity();
        transaction.is_tried |= awaited == Awaited::Mail;
        match awaited {
            Awaited::Data if severity == Severity::GoOn => transaction.data_open = true,
            // DATA has no 2yz reply before its content. Other commands have no 3yz reply.
            Awaited::Data if severity == Severity::Done => {
                return self.unexpected(awaited, reply);
            }
            _ if severity == Severity::GoOn => return self.unexpected(awaited, reply),
            Awaited::Data => transaction.answer(Stage::Content, reply),
            Awaited::Rset if severity == Severity::Done => self.needs_rset = false,
            // Without RSET it is unclear to which transaction the next command would belong.
            Awaited::Rset => return self.unexpected(awaited, reply),
            Awaited::Rcpt(at) => transaction.answer_rcpt(at, reply),
            _ if severity == Severity::Done => {
                (transaction.mail_accepted, transaction.is_sender_accepted) = (true, true);
            }
            _ => {
                transaction.answer(Stage::Mail, reply);
                self.unsent.clear();
            }
        }
        // After one flight, the primary has the content, but no recipient for it.
        transaction.sent &= transaction.is_any_to_ask() || transaction.is_any_accepted();
        self.proceed();
    }

    /// Takes the answer to a message: for the recipient at `at`, or for all of them.
    pub(super) fn answer_end(&mut self, at: Option<usize>, reply: &Reply) {
        if reply.severity() == Severity::GoOn {
            return self.unexpected(Awaited::End, reply);
        }
        if self.premature && reply.severity() == Severity::Done {
            return self.fail(Violation::Unasked { code: reply.code }.into());
        }
        self.chunk_unconfirmed = false;
        if let Some(transaction) = &mut self.transaction {
            let is_accepted = reply.severity() == Severity::Done && transaction.is_any_accepted();
            transaction.is_chunk_accepted = is_accepted && !transaction.data_open;
            self.has_chunk_worked |= transaction.is_chunk_accepted;
            match at {
                Some(at) => transaction.answer_one(at, reply),
                None => transaction.answer(Stage::Content, reply),
            }
            // A final dot ends the transaction whatever its reply. RFC 3030 section 2 leaves
            // the state after a failed BDAT indeterminate and asks for RSET.
            let failed = reply.severity() != Severity::Done;
            transaction.mail_accepted = !transaction.data_open && failed;
        }
        if self.awaited.is_empty() {
            self.finish();
        }
    }

    /// The primary has not understood BDAT. That says nothing about the message.
    pub(super) fn chunk_refused(&mut self, reply: &Reply) {
        if let Some(transaction) = &mut self.transaction {
            (transaction.sent, transaction.is_tried) = (false, false);
        }
        self.fail(Closed::ChunkRefused(reply.recorded()));
    }

    /// Takes a reply without a command: the primary closes, or refuses a message before its end. The session ends then,
    /// because the primary may read the rest of the content as commands.
    pub(super) fn answer_unasked(&mut self, reply: &Reply) {
        let code = reply.code;
        let is_refusal = matches!(reply.severity(), Severity::Later | Severity::Never);
        if code == 421 || self.phase == Phase::Body && is_refusal {
            self.closed_by_primary(Awaited::End, reply);
        } else {
            self.fail(Violation::Unasked { code }.into());
        }
    }

    /// Starts the transaction for the recipients without a result.
    pub(super) fn begin(&mut self, mut transaction: Transaction) {
        if !transaction.is_any_to_ask() {
            self.transaction = Some(transaction);
            return self.finish();
        }
        self.phase = Phase::Envelope;
        self.mails += 1;
        transaction.asked = true;
        transaction.is_tried = self.mails == 1;
        if self.needs_rset {
            self.unsent.push_back(Awaited::Rset);
        }
        self.unsent.push_back(Awaited::Mail);
        self.unsent
            .extend(transaction.positions_to_ask().map(Awaited::Rcpt));
        let envelope = &transaction.mail.envelope;
        let has_length = !command::is_converted(envelope, &self.offered);
        if !(self.offered.chunking && has_length || transaction.mail.only_ask) {
            self.unsent.push_back(Awaited::Data);
        }
        self.transaction = Some(transaction);
        self.proceed();
    }

    /// Continues when it is known whether the header section is ASCII.
    pub(super) fn header_read(&mut self, is_ascii: bool) {
        let Some(mut transaction) = self.transaction.take() else {
            return;
        };
        if !is_ascii {
            obstacle::refuse_header(&mut transaction);
        }
        self.begin(transaction);
    }

    /// Writes the next envelope command, or all of them with PIPELINING. Moves on once all replies have arrived.
    fn proceed(&mut self) {
        while let Some(next) = self.unsent.front().copied() {
            if !self.awaited.is_empty() && !self.offered.pipelining {
                return;
            }
            self.unsent.pop_front();
            let Some(transaction) = &self.transaction else {
                return;
            };
            match next {
                Awaited::Rset => self.out.extend_from_slice(b"RSET\r\n"),
                Awaited::Mail => {
                    command::mail(&transaction.mail.envelope, &self.offered, &mut self.out);
                }
                Awaited::Rcpt(at) => {
                    let recipients = &transaction.mail.envelope.recipients;
                    let Some(recipient) = transaction
                        .mail
                        .recipients
                        .get(at)
                        .and_then(|index| recipients.get(*index as usize))
                    else {
                        continue;
                    };
                    command::rcpt(recipient, &self.offered, &mut self.out);
                }
                // Without pipelining it is known here that all recipients were refused, so DATA is not sent.
                _ if self.awaited.is_empty() && !transaction.is_any_accepted() => continue,
                _ => self.out.extend_from_slice(b"DATA\r\n"),
            }
            self.expect(next);
        }
        if self.awaited.is_empty() {
            self.after_envelope();
        }
    }

    /// Begins the content, or ends the transaction if no recipient is to get it.
    fn after_envelope(&mut self) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let wanted = transaction.is_any_accepted() && !transaction.mail.only_ask;
        if transaction.data_open && !wanted {
            // RFC 2920 section 3.1: "if the DATA command was accepted the client SMTP should
            // send a single dot."
            transaction.mail_accepted = false;
            if self.options.protocol == Protocol::Lmtp {
                // RFC 2033 section 4.2: DATA "MUST be failed" if no recipient was accepted. No reply would follow
                // the content.
                return self.fail(Violation::DataWithoutRecipients.into());
            }
            self.out.extend_from_slice(b".\r\n");
            self.phase = Phase::Ending;
            self.expect(Awaited::EmptyEnd);
        } else if !wanted {
            self.finish();
        } else {
            self.begin_content();
        }
    }

    pub(super) fn begin_content(&mut self) {
        let Some(transaction) = &self.transaction else {
            return;
        };
        let len = transaction.mail.envelope.body.len;
        self.content = Some(if !transaction.data_open {
            let header = format!("BDAT {len} LAST\r\n");
            self.out.extend_from_slice(header.as_bytes());
            self.chunk_unconfirmed = !self.has_chunk_worked;
            Content::new(Framing::Chunk, len)
        } else if command::is_converted(&transaction.mail.envelope, &self.offered) {
            Content::in_seven_bits(len)
        } else {
            Content::new(Framing::Dot, len)
        });
        self.phase = Phase::Body;
        let read_ahead = std::mem::take(&mut self.read_ahead);
        self.body(&read_ahead);
        if !read_ahead.is_empty() && read_ahead.len() as u64 == len {
            self.body_end();
        }
    }

    /// Marks the message as completely sent, before its last bytes are written.
    pub(super) fn end(&mut self) {
        let mut each = Vec::new();
        if let Some(transaction) = &mut self.transaction {
            transaction.sent = true;
            if self.options.protocol == Protocol::Lmtp {
                each.extend(transaction.positions_accepted());
            }
        }
        self.content = None;
        self.phase = Phase::Ending;
        if self.options.protocol == Protocol::Smtp {
            self.expect(Awaited::End);
        }
        for at in each {
            self.expect(Awaited::EndFor(at));
        }
    }

    /// Reports the result. The session continues.
    pub(super) fn finish(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.needs_rset |= transaction.mail_accepted;
            let in_a_row = self.chunks_accepted.saturating_add(1);
            self.chunks_accepted = if transaction.is_chunk_accepted {
                in_a_row
            } else {
                0
            };
            self.read_ahead.clear();
            self.outcome = Some(transaction.into_outcome(false, false));
        }
        self.phase = Phase::Idle;
        self.leaving |= self.is_at_mail_limit();
        if self.leaving {
            self.send_quit();
        }
    }
}
