//! Simple and slow readers and writers of content, to compare with. Some follow the rule, and some are as lenient as
//! careless servers.

/// The end-of-data sequences from the published SMTP smuggling attacks. Two contain a true end: [`TRUE_ENDS`].
pub const ENDS_OF_DATA: [&[u8]; 16] = [
    b"\n.\n",
    b"\n.\r",
    b"\r.\n",
    b"\r.\r",
    b"\n.\r\n",
    b"\r.\r\n",
    b"\r\n.\n",
    b"\r\n.\r",
    b"\r\n.\r\r\n",
    b"\r\r\n.\r\r\n",
    b"\r\n\0.\r\n",
    b"\r\n.\0\r\n",
    b"\0\r\n.\r\n",
    b"\r\0\n.\r\n",
    b"\r\n.\r\0\n",
    b"\r\n.\r\n\0",
];

/// CRLF "." CRLF is the end whatever stands around it.
pub const TRUE_ENDS: [&[u8]; 2] = [b"\0\r\n.\r\n", b"\r\n.\r\n\0"];

pub(crate) const WORDS: &[&[u8]] = &[
    b"\r\n",
    b"\r\n.\r\n",
    b".",
    b"..",
    b"\r\n.",
    b".\r\n",
    b"\n",
    b"\r",
    b"\0",
    b"\n.\n",
    b"\r.\r",
    b"\r\n..\r\n",
    b"\x80\xff",
    b"a line",
    b"Subject: x\r\n\r\n",
];

/// Reads content after DATA as Postfix does, line by line: the content, repaired, and its length with the end;
/// `None` where the end is not there yet.
pub fn content(bytes: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut content = Vec::new();
    let mut read = 0;
    let mut was_crlf = true;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        read += line.len();
        let line = line.strip_suffix(b"\n")?;
        let (line, is_crlf) = match line.strip_suffix(b"\r") {
            Some(line) => (line, true),
            None => (line, false),
        };
        if line != b"." {
            content.extend(repaired(line.strip_prefix(b".").unwrap_or(line)));
            content.extend(b"\r\n");
        } else if was_crlf && is_crlf {
            return Some((content, read));
        }
        was_crlf = is_crlf;
    }
    None
}

/// BDAT content as it is stored.
pub fn repaired(bytes: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'\r' if bytes.get(at + 1) == Some(&b'\n') => {}
            b'\r' | 0 => kept.push(b' '),
            b'\n' => kept.extend(b"\r\n"),
            other => kept.push(*other),
        }
    }
    kept
}

/// Whether CR and LF come in pairs only, and no NUL.
pub fn is_strict(bytes: &[u8]) -> bool {
    let mut at = 0;
    while at < bytes.len() {
        match bytes[at] {
            b'\r' if bytes.get(at + 1) == Some(&b'\n') => at += 2,
            b'\r' | b'\n' | 0 => return false,
            _ => at += 1,
        }
    }
    true
}

/// Dot-stuffs strict content, and adds the final dot.
pub fn stuffed(content: &[u8]) -> Vec<u8> {
    let mut wire = Vec::new();
    let mut rest = content;
    while !rest.is_empty() {
        let end = rest
            .windows(2)
            .position(|pair| pair == b"\r\n")
            .map_or(rest.len(), |at| at + 2);
        let (line, behind) = rest.split_at(end);
        if line.starts_with(b".") {
            wire.push(b'.');
        }
        wire.extend_from_slice(line);
        if !line.ends_with(b"\r\n") {
            wire.extend_from_slice(b"\r\n");
        }
        rest = behind;
    }
    wire.extend_from_slice(b".\r\n");
    wire
}

/// The offsets at which a server that accepts all [`ENDS_OF_DATA`] would see the content end.
pub fn lenient_ends(wire: &[u8]) -> Vec<usize> {
    // The reply to DATA is the end of a line.
    let whole = [b"\r\n", wire].concat();
    let mut ends: Vec<usize> = (0..whole.len())
        .flat_map(|at| {
            ENDS_OF_DATA
                .iter()
                .chain(&[&b"\r\n.\r\n"[..]])
                .filter(|end| whole[at..].starts_with(end))
                .map(|end| at + end.len() - 2)
                .collect::<Vec<_>>()
        })
        .collect();
    ends.sort_unstable();
    ends.dedup();
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lenient_server_sees_ends_where_a_strict_one_sees_none() {
        // A lenient server may see a true end before its last byte.
        assert_eq!(lenient_ends(b"a\n.\nb\r\n.\r\n"), [4, 9, 10]);
        assert_eq!(lenient_ends(b"a\r\n..\r\n.\r\n"), [9, 10]);
        assert_eq!(lenient_ends(b".\r\n"), [2, 3]);
        let read = content(b"..a\r\n.\nb\r\n.\r\nrest");
        assert_eq!(read, Some((b".a\r\nb\r\n".to_vec(), 13)));
        assert_eq!(repaired(b"a\n\r\r\n\0\r"), b"a\r\n \r\n  ");
        assert_eq!(stuffed(b".a\r\nb"), b"..a\r\nb\r\n.\r\n");
        assert!(is_strict(b"a\r\n") && !is_strict(b"a\r") && !is_strict(b"\na"));
    }
}
