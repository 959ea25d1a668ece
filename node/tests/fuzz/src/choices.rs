//! Reads the input of a target as a list of choices.

/// Reads choices from the front of the input. Missing bytes count as 0, so every input is valid.
pub struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *first
    }

    pub fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// A number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        let wide = u64::from(self.byte());
        let number = if end > 256 {
            wide << 16 | u64::from(self.byte()) << 8 | u64::from(self.byte())
        } else {
            wide
        };
        number % end
    }

    /// Up to `count` bytes as they are.
    pub fn bytes(&mut self, count: usize) -> &'a [u8] {
        let (bytes, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        bytes
    }

    pub fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes that are not read yet.
    pub fn rest(self) -> &'a [u8] {
        self.0
    }
}
