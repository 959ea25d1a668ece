//! Reads content: after DATA up to the lone dot, after BDAT by length.

use super::body::{Content, Progress};
use super::{AfterData, Question, Session, State};
use crate::limits::{DROPPED_BYTES_MAX, PIECE_BYTES};
use crate::reply::Reply;

impl Session {
    /// Starts the content, after the caller has accepted it.
    pub(super) fn begin_content(&mut self) {
        match self.pending_chunk.take() {
            Some((left, last)) => {
                self.transaction.content = Some(Content::by_length());
                self.state = State::Chunk { left, last };
            }
            None => {
                self.transaction.content = Some(Content::until_dot());
                self.flush = true;
                self.say(Reply::plain(354, "End data with <CR><LF>.<CR><LF>"));
                self.state = State::Data;
            }
        }
    }

    /// The caller has rejected the content. The transaction ends, and the client gets the rejection.
    pub(super) fn reject_content(&mut self, rejection: Reply) {
        self.abandon();
        match self.pending_chunk.take() {
            Some((left, _)) => self.state = State::DropChunk { left, rejection },
            None => {
                self.flush = true;
                // The caller's reason is not the client's fault, so it does not count as an error.
                self.after_data = AfterData::Suspicious;
                self.say(rejection);
            }
        }
    }

    /// Reads content up to the lone dot. `false` if more input is needed.
    pub(super) fn data(&mut self) -> bool {
        let Some(content) = &mut self.transaction.content else {
            return true;
        };
        let rest = self.input.rest();
        if rest.is_empty() {
            return false;
        }
        let before = self.piece.len();
        let now = &rest[..rest.len().min(PIECE_BYTES - before)];
        reserve(&mut self.piece, self.transaction.bytes + now.len() as u64);
        let progress = content.read(now, &mut self.piece);
        let used = match progress {
            Progress::More => now.len(),
            Progress::End(used) => used,
        };
        let grown = self.piece.len() - before;
        self.input.consume(used);
        self.advance_timer(used);
        if !self.count_content(grown) {
            return true;
        }
        if progress != Progress::More {
            self.complete();
        }
        true
    }

    /// Reads a chunk. `false` if more input is needed.
    pub(super) fn chunk(&mut self, left: u64, last: bool) -> bool {
        let Some(content) = &mut self.transaction.content else {
            return true;
        };
        let rest = self.input.rest();
        let now = usize::try_from(left)
            .unwrap_or(usize::MAX)
            .min(rest.len())
            .min(PIECE_BYTES - self.piece.len());
        if now == 0 && left > 0 {
            return false;
        }
        reserve(&mut self.piece, self.transaction.bytes + now as u64);
        content.read(&rest[..now], &mut self.piece);
        let left = left - now as u64;
        if left == 0 && last {
            content.finish(&mut self.piece);
        }
        self.input.consume(now);
        self.advance_timer(now);
        if !self.count_content(now) {
            return true;
        }
        self.state = State::Chunk { left, last };
        if left > 0 {
            return true;
        }
        if last {
            self.complete();
        } else {
            self.state = State::Command;
            let text = format!("{} octets received", self.transaction.bytes);
            self.say(Reply::new(250, 0, 0, text));
        }
        true
    }

    /// Drops a rejected chunk. `false` if more input is needed.
    pub(super) fn drop_chunk(&mut self) -> bool {
        let State::DropChunk { left, rejection } = &mut self.state else {
            return true;
        };
        let here = self.input.rest().len();
        let now = usize::try_from(*left).unwrap_or(usize::MAX).min(here);
        *left -= now as u64;
        let rejection = (*left == 0).then(|| rejection.clone());
        self.input.consume(now);
        self.advance_timer(now);
        let Some(rejection) = rejection else {
            return false;
        };
        self.state = State::Command;
        self.reject_sequence(rejection);
        true
    }

    /// Counts content. Content beyond the size limit is dropped, so that the client gets to its end and reads the
    /// rejection. `false` if the client has sent too much even for that.
    fn count_content(&mut self, bytes: usize) -> bool {
        let max = self.options.message_bytes_max;
        self.transaction.bytes += bytes as u64;
        if self.transaction.bytes <= max {
            return true;
        }
        self.transaction.too_large = true;
        self.piece = Vec::new();
        if self.transaction.bytes - max > DROPPED_BYTES_MAX {
            self.say(too_large().and_close());
            return false;
        }
        true
    }

    fn complete(&mut self) {
        if self.transaction.too_large {
            self.abandon();
            self.state = State::Command;
            self.flush = true;
            self.error(too_large());
        } else {
            self.ask(Question::Message);
        }
    }
}

/// Makes room in a piece of a message that has `message_bytes` so far. A piece that grew line by line would be copied
/// many times.
fn reserve(piece: &mut Vec<u8>, message_bytes: u64) {
    let size = message_bytes.min(PIECE_BYTES as u64).next_power_of_two() as usize;
    piece.reserve_exact(size.saturating_sub(piece.len()));
}

pub(super) fn too_large() -> Reply {
    Reply::new(552, 3, 4, "the message is larger than SIZE allows")
}
