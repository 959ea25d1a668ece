//! Rewords the findings of a DNS check for customers. A zone's row stores them and nodes send them as sentences in the
//! operators' words, with no type. All other texts are worded where they are made.

/// The fix of a finding, for the page that shows the DNS records below it.
pub fn fix_on_dns_page(fix: &str) -> String {
    finding_for_customers(&fix.replace("the lines of `domain dns`", "the records below"))
}

/// Removes each `(os error 111)`. The words before it say the same.
pub fn without_error_numbers(text: &str) -> String {
    let mut pieces = text.split(" (os error ");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    plain.extend(pieces.map(|piece| {
        let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.strip_prefix(')').unwrap_or(rest)
    }));
    plain
}

/// A stored or received finding, in the words that customers know. Never for a text that quotes a server.
pub fn finding_for_customers(text: &str) -> String {
    const PHRASES: [(&str, &str); 4] = [
        ("the lines of `domain dns`", "the records from the DNS page"),
        ("`domain dns`", "the DNS page"),
        ("one of our nodes", "one of our servers"),
        ("this cluster", "this service"),
    ];
    let text = PHRASES
        .iter()
        .fold(text.to_owned(), |text, (theirs, ours)| {
            text.replace(theirs, ours)
        });
    let plain = without_error_numbers(&text);
    let word = |word: &str| match word
        .trim_end_matches(|c: char| c.is_whitespace() || ".,:;)".contains(c))
    {
        "node" | "nodes" | "node's" | "nodes'" => word.replacen("node", "backup server", 1),
        _ => word.to_owned(),
    };
    plain.split_inclusive(' ').map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn customers_read_no_node_and_no_number_of_an_error() {
        for (theirs, ours) in [
            (
                "no connection to node.example: refused (os error 111); mail is kept",
                "no connection to node.example: refused; mail is kept",
            ),
            ("down (refused (os error 111)).", "down (refused)."),
            (
                "no MX record names one of our nodes: add a node.",
                "no MX record names one of our servers: add a backup server.",
            ),
            (
                "include:nodes.ours.example is missing",
                "include:nodes.ours.example is missing",
            ),
        ] {
            assert_eq!(finding_for_customers(theirs), ours);
        }
    }
}
