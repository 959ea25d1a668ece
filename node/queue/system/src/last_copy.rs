//! The advice for data that a node cannot use. The disk may have the last copy of some mail, and a node that does not
//! start cannot ask the others.

pub const REPLACE: &str = "Stop here and keep this disk: it may hold the last copy of some mail. Look at the other \
                           nodes first: `holdfast status` there or, where they are stopped, `holdfast cluster \
                           recover inspect`. Once they are healthy, move this node's data directory away, join with a \
                           new token under another name (holdfast cluster join), and at another node run: holdfast \
                           node replace OLD --with NEW";
