//! What a list of mail shows of a message.

/// Decoded header fields of a message. The sender has written them, so they prove nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub from_name: String,
    pub from_address: String,
    /// The names and addresses in To and Cc, on one line.
    pub to: String,
    pub subject: String,
    pub has_attachments: bool,
}

impl Summary {
    /// A longer text is cut.
    pub const FIELD_BYTES_MAX: usize = 255;

    pub fn texts(&self) -> [&str; 4] {
        [&self.from_name, &self.from_address, &self.to, &self.subject]
    }
}
