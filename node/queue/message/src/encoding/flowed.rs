//! Joins the lines of `format=flowed` (RFC 3676).

/// `deletes_space` is the parameter DelSp.
pub(crate) fn joined(text: &str, deletes_space: bool) -> String {
    let mut joined = String::with_capacity(text.len());
    // The depth of quotation of a paragraph that goes on.
    let mut open = None;
    for line in text.lines() {
        let words = line.trim_start_matches('>');
        let depth = line.len() - words.len();
        let words = words.strip_prefix(' ').unwrap_or(words);
        let is_signature = words == "-- ";
        if open != Some(depth) || is_signature {
            joined.extend(open.map(|_| '\n'));
            joined.push_str(&line[..depth]);
            joined.extend((depth > 0 && !words.is_empty()).then_some(' '));
        }
        joined.push_str(words);
        open = (words.ends_with(' ') && !is_signature).then_some(depth);
        match open {
            None => joined.push('\n'),
            Some(_) if deletes_space => joined.truncate(joined.len() - 1),
            Some(_) => {}
        }
    }
    joined
}
