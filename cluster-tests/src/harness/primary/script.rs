//! What a test's SMTP server answers.

use std::io;

use crate::history::Framing;

/// The part of the server in one session. By default the server accepts everything, so a script has only the steps
/// in which it differs. To stall, a step returns late.
pub trait Script: Send + 'static {
    /// The server's name in the greeting and in the reply to EHLO.
    const NAME: &str = "primary.test";

    /// Whether the server does not greet yet. It asks again after each line of the client.
    fn is_silent(&mut self) -> bool {
        false
    }

    fn greeting(&mut self) -> Reply {
        Ok(format!("220 {} ESMTP", Self::NAME))
    }

    /// Sees each command before the step that answers it. The verb is in capitals.
    fn command(&mut self, _verb: &str) -> Result<(), End> {
        Ok(())
    }

    /// The server knows BDAT only if this reply offers CHUNKING.
    fn ehlo(&mut self, _client: &str) -> Reply {
        Ok(format!("250-{}\r\n250 8BITMIME", Self::NAME))
    }

    fn mail(&mut self, _mail: &Transaction) -> Reply {
        say("250 2.1.0 ok")
    }

    fn rcpt(&mut self, _mail: &Transaction, _recipient: &str) -> Reply {
        say("250 2.1.5 ok")
    }

    /// The reply to DATA, if a recipient was accepted.
    fn data(&mut self, _mail: &Transaction) -> Reply {
        say("354 go on")
    }

    /// A piece of content comes: a chunk, or a line after DATA, also the final dot. With `Some`, the server hangs up
    /// after that line, or after so many bytes of the chunk.
    fn content(&mut self, _mail: &Transaction, _framing: Framing, _size: usize) -> Option<usize> {
        None
    }

    /// The reply to a complete message.
    fn message(&mut self, _mail: Transaction, _framing: Framing) -> Reply {
        say("250 2.0.0 taken")
    }

    /// The session is over, and the connection is closed next.
    fn end(&mut self, _unfinished: &Transaction, _end: &End) {}
}

/// A reply without its last line end, or the end of the session.
pub type Reply = Result<String, End>;

pub fn say(reply: &str) -> Reply {
    Ok(reply.to_owned())
}

/// Why a session ends.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    /// The script closes the connection without a reply.
    HangUp,
    /// The script sends exactly these bytes, and closes the connection.
    HangUpAfter(Vec<u8>),
    /// The client has quit, or its connection has failed.
    ClientLeft,
    ServerDown,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::ClientLeft
    }
}

/// What the server has accepted since MAIL.
#[derive(Debug, Default)]
pub struct Transaction {
    /// `None` before MAIL. The null sender is empty.
    pub sender: Option<String>,
    /// The parameters of MAIL.
    pub parameters: Vec<String>,
    pub recipients: Vec<String>,
    pub text: Vec<u8>,
}
