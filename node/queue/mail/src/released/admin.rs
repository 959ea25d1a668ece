//! Reads the replies of the admin interface of release 0.3.0, which has these facts only in its sentences. Newer nodes
//! send them as fields (`proto/admin.proto`).

/// Whether an error means that the thing to add exists. `has_code`: the gRPC code is `AlreadyExists`.
pub fn exists(has_code: bool, why: &str) -> bool {
    has_code && !why.contains("the order is not proven")
        || why == "notices go to this address already; nothing was changed"
}

/// Whether an error means that a recipient list could not be fetched.
pub fn is_not_fetched(why: &str) -> bool {
    why.contains("the old list stays")
}

/// Whether an error means that the node has not opened its data yet.
pub fn is_starting(why: &str) -> bool {
    why.starts_with("this node waits before it opens its data")
}

/// Whether a `NotFound` error is a whole sentence.
pub fn stands_alone(why: &str) -> bool {
    why.starts_with("No ")
}

/// The kind of thing that a `NotFound` error is about, such as `domain`.
pub fn missing(why: &str) -> Option<&str> {
    Some(why.strip_prefix("No such ")?.split_once('.')?.0)
}

/// What a node's removal would mean, from the last step of its dry run.
pub fn consequence(step: &str) -> &str {
    step.trim_start_matches("dry run: nothing was changed. ")
}

/// Whether a recipient is on hold because no node has a good copy of the message.
pub fn is_damaged(last_reply: &str) -> bool {
    last_reply.starts_with("damaged:")
}

/// The sentence about a fate without the fate's name.
pub fn fate_reason<'a>(fate: &str, says: &'a str) -> &'a str {
    says.strip_prefix(&format!("{fate}: ")).unwrap_or(says)
}

/// Whether the author of an audit entry includes this name. All versions store the author as one text: `ann (operator)`
/// came from another machine, `root (uid 0)` used the node's socket, and in `ann (root (uid 0)), at n1` root ran the
/// command for ann.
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
