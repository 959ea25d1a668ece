//! A copy of the content of a message, for rspamd.
//!
//! The body store cannot serve here: it returns only flushed bodies, and rspamd is asked before the flush.

/// Of a longer message, rspamd gets only the beginning. Each message that arrives may have a copy in memory.
const BYTES_MAX: usize = 512 << 10;

pub(crate) struct ContentCopy {
    /// `None`: rspamd is not configured.
    content: Option<Vec<u8>>,
    is_truncated: bool,
}

impl ContentCopy {
    pub(super) fn new(is_needed: bool) -> Self {
        Self {
            content: is_needed.then(Vec::new),
            is_truncated: false,
        }
    }

    pub(crate) fn read(&mut self, piece: &[u8]) {
        if let Some(copy) = &mut self.content {
            let room = BYTES_MAX - copy.len();
            self.is_truncated |= piece.len() > room;
            copy.extend_from_slice(&piece[..piece.len().min(room)]);
        }
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    pub(super) fn content(self) -> Option<Vec<u8>> {
        self.content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_long_message_the_beginning_is_copied() {
        let piece = vec![b'a'; BYTES_MAX / 2];
        let mut copy = ContentCopy::new(true);
        copy.read(&piece);
        copy.read(&piece);
        assert!(!copy.is_truncated());
        copy.read(b"b");
        assert!(copy.is_truncated());
        assert!(copy.content() == Some(piece.repeat(2)));
    }

    #[test]
    fn nothing_is_copied_where_it_is_not_needed() {
        let mut copy = ContentCopy::new(false);
        copy.read(b"a");
        assert_eq!(copy.content(), None);
    }
}
