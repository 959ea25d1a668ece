//! Reads the author of an audit entry, which the ledger stores as one text.

/// Whether the author includes this name. `ann (operator)` came from another machine, `root (uid 0)` used the node's
/// socket, and in `ann (root (uid 0)), at n1` root ran the command for ann.
pub fn is_by(name: &str, author: &str) -> bool {
    let mut who = author.rsplit_once(", at ").map_or(author, |(who, _)| who);
    while let Some((first, rest)) = who.split_once(" (") {
        let inner = rest.strip_suffix(')').unwrap_or(rest);
        if first == name {
            return true;
        }
        // A role is not a name.
        if ["viewer", "operator", "admin"].contains(&inner) {
            return false;
        }
        who = inner;
    }
    who == name
}
