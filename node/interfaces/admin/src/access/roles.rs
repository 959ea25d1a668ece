//! The role that a remote operator needs for a call, as `proto/admin.proto` says. On the node's socket every call is
//! allowed: the mode of its file decides who may use it.

use holdfast_admin_proto::ROLES;
use holdfast_ledger::Role;

/// `None`: there is no such rpc.
pub(crate) fn needed(rpc: &str) -> Option<Role> {
    let (_, role) = ROLES.iter().find(|(name, _)| *name == rpc)?;
    Role::from_proto(*role).ok()
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::Role::{Admin, Viewer};

    use super::*;

    #[test]
    fn who_may_look_may_change_nothing_and_only_admins_say_who_belongs() {
        for (rpc, _) in ROLES {
            let role = needed(rpc).expect(rpc);
            let changes = ["Set", "Remove", "Dispose", "Grant", "Revoke", "Add"];
            let changes = changes.iter().any(|word| rpc.contains(word));
            assert!(!changes || role > Viewer, "{rpc}");
        }
        for rpc in ["Invite", "Leave", "AccessGrant", "RotateCa", "SnapshotSave"] {
            assert_eq!(needed(rpc), Some(Admin));
        }
        assert_eq!(needed("NoSuchThing"), None);
    }
}
