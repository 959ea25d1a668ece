//! A streaming parser that finds the MIME parts of a message (RFC 2046). An attached message is one part.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use crate::encoding::parameters::Parameters;
use crate::encoding::transfer::without_line_end;
use crate::fields::{Fields, LIST_BYTES_MAX, Name};
use crate::part::{Branch, Multipart, Part, Position, Role};

const PARTS_MAX: usize = 2000;
const DEPTH_MAX: usize = 32;

static DASHES: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\n--"));

/// The message is not shown. It can still be downloaded, and is delivered like any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooComplex {
    #[error("the message has more than {PARTS_MAX} parts")]
    Parts,
    #[error("the parts of the message are nested more than {DEPTH_MAX} deep")]
    Depth,
}

/// A multipart that has not ended.
struct Open {
    boundary: Vec<u8>,
    kind: Multipart,
    number: usize,
    children: usize,
    has_body: bool,
}

/// What is known about a message so far.
#[derive(Default)]
pub(crate) struct Structure {
    pub(crate) header: Fields,
    /// The first charset that the message names.
    pub(crate) charset: String,
    pub(crate) has_attachments: bool,
    /// Once this is set, the rest of the message is ignored.
    pub(crate) too_complex: Option<TooComplex>,
    /// `None`: the parts are not collected, so memory stays bounded.
    pub(crate) parts: Option<Vec<Part>>,
    /// Parts and multiparts whose header has ended.
    count: usize,
    position: Position,
    has_pictures: bool,
    open: Vec<Open>,
    fields: Fields,
    state: State,
    /// The bytes that were read, and where the current line begins.
    at: usize,
    line_start: usize,
    /// The beginning of a line that the last piece did not end.
    unfinished: Vec<u8>,
    /// The current line is content, and cannot be a boundary.
    is_skipping: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Header,
    Content,
    /// Before the first boundary of a multipart. It counts as text until that boundary comes.
    Preamble,
    Epilogue,
}

impl Structure {
    /// Reads a whole message, and collects its parts.
    pub(crate) fn parse(message: &[u8]) -> Self {
        let mut structure = Self {
            parts: Some(Vec::new()),
            ..Self::default()
        };
        structure.read(message);
        structure.finish();
        for part in structure.parts.iter_mut().flatten() {
            // The line end before a boundary belongs to the boundary.
            if part.range.end < message.len() {
                let content = without_line_end(&message[part.range.clone()]);
                part.range.end = part.range.start + content.len();
            }
            part.range.end = part.range.end.min(message.len());
        }
        structure
    }

    pub(crate) fn read(&mut self, mut piece: &[u8]) {
        while !piece.is_empty() && !self.ignores_rest() {
            let is_new_line = self.unfinished.is_empty();
            self.is_skipping |= self.state != State::Header && is_new_line && piece[0] != b'-';
            let length = if self.is_skipping {
                self.skip(piece)
            } else {
                self.collect(piece)
            };
            piece = &piece[length..];
        }
    }

    pub(crate) fn finish(&mut self) {
        if !self.unfinished.is_empty() {
            let line = std::mem::take(&mut self.unfinished);
            self.read_line(&line);
        }
        if self.state == State::Header && (self.count == 0 || self.fields.has_any()) {
            self.end_header(self.at);
        }
        self.has_attachments |= self.has_pictures && !self.position.is_after_html;
    }

    fn ignores_rest(&self) -> bool {
        self.too_complex.is_some() || (self.state != State::Header && self.open.is_empty())
    }

    /// Goes to the next line that may be a boundary. Returns the bytes used.
    fn skip(&mut self, piece: &[u8]) -> usize {
        let line_end = DASHES.find(piece).or(match piece {
            [.., b'\n'] => Some(piece.len() - 1),
            [.., b'\n', b'-'] => Some(piece.len() - 2),
            _ => None,
        });
        let length = line_end.map_or(piece.len(), |at| at + 1);
        self.is_skipping = line_end.is_none();
        self.at += length;
        self.line_start = self.at;
        length
    }

    /// Reads to the end of the line. Returns the bytes used.
    fn collect(&mut self, piece: &[u8]) -> usize {
        let line_end = memchr::memchr(b'\n', piece);
        let length = line_end.map_or(piece.len(), |at| at + 1);
        let kept = &piece[..length.min(LIST_BYTES_MAX - self.unfinished.len())];
        self.at += length;
        if line_end.is_none() {
            self.unfinished.extend(kept);
        } else if self.unfinished.is_empty() {
            self.read_line(kept);
        } else {
            let mut line = std::mem::take(&mut self.unfinished);
            line.extend(kept);
            self.read_line(&line);
        }
        length
    }

    fn read_line(&mut self, line: &[u8]) {
        let line = without_line_end(line);
        if let Some((depth, is_last)) = self.boundary(line) {
            self.end_part(depth, is_last);
        } else if self.state == State::Header {
            self.read_header_line(line);
        }
        self.line_start = self.at;
    }

    fn read_header_line(&mut self, line: &[u8]) {
        if line.is_empty() {
            return self.end_header(self.at);
        }
        // Only an empty line ends the message's own header, as in the checks of DKIM and DMARC.
        let goes_on = self.count == 0 && (self.fields.has_any() || line.starts_with(b"From "));
        if !self.fields.read(line) && !goes_on {
            self.end_header(self.line_start);
            // The line may be the first boundary of the multipart that has just begun.
            self.read_line(line);
        }
    }

    /// The multipart whose boundary the line is, and whether that ends here.
    fn boundary(&self, line: &[u8]) -> Option<(usize, bool)> {
        let text = line.strip_prefix(b"--")?.trim_ascii_end();
        let depth = |text: &[u8]| self.open.iter().rposition(|it| it.boundary == text);
        let next = depth(text).map(|depth| (depth, false));
        next.or_else(|| Some((depth(text.strip_suffix(b"--")?.trim_ascii_end())?, true)))
    }

    fn end_part(&mut self, depth: usize, is_last: bool) {
        if self.state == State::Header && self.fields.has_any() {
            self.end_header(self.line_start);
        }
        if let Some(parts) = &mut self.parts {
            match (self.state, parts.last_mut()) {
                (State::Preamble, _) if depth + 1 == self.open.len() && !is_last => {
                    drop(parts.pop())
                }
                (State::Preamble | State::Content, Some(part)) => part.range.end = self.line_start,
                _ => {}
            }
        }
        self.open[depth].children += 1;
        self.open.truncate(depth + usize::from(!is_last));
        self.state = if is_last {
            State::Epilogue
        } else {
            State::Header
        };
    }

    fn end_header(&mut self, content_start: usize) {
        let fields = std::mem::take(&mut self.fields);
        let kind = Parameters::read(fields.get(Name::Type));
        if self.charset.is_empty() {
            self.charset = kind.word("charset");
        }
        let parent = self.open.last();
        self.position.parent = parent.map(|it| it.kind).unwrap_or_default();
        self.position.parent_has_body = parent.is_some_and(|it| it.has_body);
        let part = Part::new(&fields, &kind, self.position, &self.charset);
        self.count += 1;
        let multipart = self.multipart(&kind);
        self.state = match multipart {
            Some(_) => State::Preamble,
            None => self.begin_content(&part),
        };
        self.store_part(part, content_start);
        self.open.extend(multipart);
        if self.count == 1 {
            self.header = fields;
        } else if self.count > PARTS_MAX {
            self.too_complex = Some(TooComplex::Parts);
        } else if self.open.len() > DEPTH_MAX {
            self.too_complex = Some(TooComplex::Depth);
        }
    }

    fn multipart(&self, kind: &Parameters<'_>) -> Option<Open> {
        Some(Open {
            kind: Multipart::from_media_type(&kind.value)?,
            boundary: kind.bytes("boundary")?.trim_ascii_end().to_vec(),
            number: self.count,
            children: 0,
            has_body: false,
        })
    }

    /// Records the role of a leaf part, on which the roles of later parts depend.
    fn begin_content(&mut self, part: &Part) -> State {
        self.has_attachments |= part.role == Role::Attachment;
        self.has_pictures |= part.role == Role::Picture;
        self.position.is_after_html |= part.role == Role::Html;
        self.position.is_after_body |= part.is_body();
        for open in &mut self.open {
            open.has_body |= part.is_body();
        }
        State::Content
    }

    fn store_part(&mut self, mut part: Part, content_start: usize) {
        let Some(parts) = &mut self.parts else { return };
        let around = self.open.iter();
        let alternatives = around.filter(|it| it.kind == Multipart::Alternative);
        part.branches.extend(alternatives.map(|open| Branch {
            multipart: open.number,
            child: open.children,
        }));
        part.range = content_start..usize::MAX;
        parts.push(part);
    }
}
