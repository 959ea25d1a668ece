//! The first command of a cluster whose node is `n1`. These tests do not use `holdfast-fixtures`, because each change
//! to the cluster would then compile them again.

use holdfast_ledger::{Command, Member};
use holdfast_mail::NodeId;

pub(crate) fn at_level(level: u32) -> Command {
    Command::Bootstrap {
        cluster_id: [1; 16],
        ca_certificate: Vec::new(),
        ca_key: Vec::new(),
        first: Member {
            id: NodeId(1),
            name: "n1".to_owned(),
            region: "eu".to_owned(),
            cluster_address: "n1.example:7400".to_owned(),
            smtp_name: "n1.example".to_owned(),
            smtp_address: "n1.example:25".to_owned(),
        },
        level,
    }
}
