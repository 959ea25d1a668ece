//! The reason for a failure, together with what an operator can do about it.

/// Separates reason and fix where both travel as one text. Other nodes split at it, so it must not change.
pub(crate) const FIX_SEPARATOR: &str = "\nfix: ";

/// A reason and its fix. The type has no `Display`, so that `to_string` cannot leak the fix to customers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advised {
    pub why: String,
    /// Advice that may name commands and flags.
    pub fix: Option<String>,
}

impl Advised {
    pub fn new(why: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            fix: Some(fix.into()),
        }
    }

    /// Both parts as one text, for a log, a peer or a gRPC status. [`crate::own_sentences::advised`] reads it back.
    pub fn text(&self) -> String {
        match &self.fix {
            Some(fix) => format!("{}{FIX_SEPARATOR}{fix}", self.why),
            None => self.why.clone(),
        }
    }
}

impl<Why: Into<String>> From<Why> for Advised {
    fn from(why: Why) -> Self {
        let why = why.into();
        Self { why, fix: None }
    }
}
