//! Keeps the header fields that the reader needs, line by line, in bounded memory.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    From,
    To,
    Cc,
    ReplyTo,
    Subject,
    Date,
    MessageId,
    InReplyTo,
    References,
    Type,
    Disposition,
    Transfer,
    Id,
    Location,
}

const NAMES: [(&str, Name); 14] = [
    ("From", Name::From),
    ("To", Name::To),
    ("Cc", Name::Cc),
    ("Reply-To", Name::ReplyTo),
    ("Subject", Name::Subject),
    ("Date", Name::Date),
    ("Message-ID", Name::MessageId),
    ("In-Reply-To", Name::InReplyTo),
    ("References", Name::References),
    ("Content-Type", Name::Type),
    ("Content-Disposition", Name::Disposition),
    ("Content-Transfer-Encoding", Name::Transfer),
    ("Content-ID", Name::Id),
    ("Content-Location", Name::Location),
];

/// The rest of a longer list of addresses or references is not read, bytes.
pub(crate) const LIST_BYTES_MAX: usize = 64 << 10;

/// The rest of any other field is not read beyond this length.
const FIELD_BYTES_MAX: usize = 4 << 10;

impl Name {
    fn has_addresses(self) -> bool {
        matches!(self, Self::From | Self::To | Self::Cc | Self::ReplyTo)
    }

    fn bytes_max(self) -> usize {
        if self.has_addresses() || self == Self::References {
            LIST_BYTES_MAX
        } else {
            FIELD_BYTES_MAX
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Fields {
    values: [Vec<u8>; NAMES.len()],
    /// For each value: its last byte that is no blank is `;`. A search for that byte could take long for each line.
    ends_with_semicolon: [bool; NAMES.len()],
    /// The field that a folded line continues, if it is kept.
    current: Option<Name>,
    has_any: bool,
}

impl Fields {
    /// The value, unfolded. Empty if the field is missing.
    pub(crate) fn get(&self, name: Name) -> &[u8] {
        self.values[name as usize].trim_ascii()
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any
    }

    /// Takes a line without its end. `false`: it belongs to no field.
    pub(crate) fn read(&mut self, line: &[u8]) -> bool {
        if line.starts_with(b" ") || line.starts_with(b"\t") {
            self.append(line);
            return self.has_any;
        }
        let colon = memchr::memchr(b':', line);
        let name = line[..colon.unwrap_or(0)].trim_ascii_end();
        if let Some(colon) = colon.filter(|_| is_name(name)) {
            self.begin(name);
            self.append(&line[colon + 1..]);
            return true;
        }
        // Some programs fold before a parameter, and forget the blank.
        let continues = self
            .current
            .is_some_and(|it| self.ends_with_semicolon[it as usize]);
        if continues && line.contains(&b'=') {
            self.append(line)
        } else {
            self.current = None
        }
        self.current.is_some()
    }

    /// Begins a field. Repeated lists of addresses add up, so that no author is hidden. Otherwise the last field
    /// counts, as in DKIM.
    fn begin(&mut self, written: &[u8]) {
        let is_written = |(name, _): &&(&str, Name)| name.as_bytes().eq_ignore_ascii_case(written);
        self.has_any = true;
        self.current = NAMES.iter().find(is_written).map(|(_, name)| *name);
        match self.current {
            Some(name) if !name.has_addresses() => {
                self.values[name as usize].clear();
                self.ends_with_semicolon[name as usize] = false;
            }
            Some(name) if !self.values[name as usize].is_empty() => self.append(b"\n"),
            _ => {}
        }
    }

    fn append(&mut self, text: &[u8]) {
        if let Some(name) = self.current {
            let value = &mut self.values[name as usize];
            let kept = &text[..text.len().min(name.bytes_max() - value.len())];
            value.extend(kept);
            if let Some(last) = kept.trim_ascii_end().last() {
                self.ends_with_semicolon[name as usize] = *last == b';';
            }
        }
    }
}

fn is_name(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_graphic)
}
