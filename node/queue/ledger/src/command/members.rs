//! The commands about the cluster's nodes, certificates and operators.
//!
//! `define.rs` explains the syntax. The list is expanded in `mod.rs`, which has its imports.

macro_rules! with_member_commands { ($($earlier:tt)*) => { with_customer_commands! { $($earlier)*
    Invite = "invite" {
        token_id: [u8; 16],
        secret_hash: [u8; 32],
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Never;
    audit: "a node invited to join".to_owned();
    apply: |tx| membership::invite(tx.kv, token_id, secret_hash, *expires_at);

    /// Use up an invitation. The log index becomes the new member's id, whatever `member.id` says, so the command must
    /// be the first of its entry.
    Redeem = "redeem" {
        token_id: [u8; 16],
        secret_hash: [u8; 32],
        member: Member,
    }
    body: None; repeat: Repeat::Never;
    apply: |tx| membership::redeem(tx, token_id, secret_hash, member);

    RemoveMember = "remove_member" {
        node: NodeId,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("node {node} removed from the cluster");
    apply: |tx| membership::remove(tx, *node);

    /// The member with this id has other names, addresses or another region now.
    ChangeMember = "change_member" {
        member: Member,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| membership::change(tx, member);

    /// Refused while another drill is running.
    BeginDrill = "begin_drill" {
        id: MessageId,
        plan: DrillPlan,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("drill {} begun, for {} s", kind_name(plan.kind()), plan.duration_ms / 1000);
    apply: |tx| drill::apply::begin(tx, *id, plan);

    NoteDrill = "tell_drill" {
        id: MessageId,
        event: DrillEvent,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| drill::apply::note(tx, *id, event);

    EndDrill = "end_drill" {
        id: MessageId,
        report: DrillReport,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| drill::apply::end(tx, *id, report);

    /// `None` removes the schedule.
    ScheduleDrill = "schedule_drill" {
        name: String,
        schedule: Option<DrillSchedule>,
    }
    body: None; repeat: Repeat::Safe;
    audit: match schedule {
        Some(schedule) => format!("drill {} scheduled as {name}", kind_name(schedule.kind())),
        None => format!("drill schedule {name} removed"),
    };
    apply: |tx| drill::apply::schedule(tx, name, schedule.as_ref());

    /// Add a new certificate authority. The old one stays valid until RetireAuthority.
    OfferAuthority = "offer_authority" {
        /// The fingerprint of its key.
        authority: [u8; 32],
        certificate: Vec<u8>,
        key: Vec<u8>,
        /// A certificate for its key, signed by the previous authority.
        cross: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: "rotation of the certificate authority begun".to_owned();
    apply: |tx| authority::offer(tx, proto::OfferAuthority {
        authority: authority.to_wire(),
        certificate: certificate.to_wire(),
        key: key.to_wire(),
        cross: cross.to_wire(),
    });

    /// Only the new authority is valid from now on. Refused while a member does not use it.
    RetireAuthority = "retire_authority" {
        /// The new one.
        authority: [u8; 32],
    }
    body: None; repeat: Repeat::Safe;
    audit: "rotation of the certificate authority finished: the old one is retired".to_owned();
    apply: |tx| authority::retire(tx.kv, authority);

    /// The node trusts the new authority.
    TrustAuthority = "trust_authority" {
        node: NodeId,
        authority: [u8; 32],
        /// The node also presents a certificate of it.
        used: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| authority::trust(tx.kv, *node, authority, *used);

    /// Give an operator remote access to the admin API, with this certificate only.
    Grant = "grant" {
        name: String,
        role: Role,
        /// SHA-256.
        certificate: [u8; 32],
        /// The authority that signed it.
        authority: [u8; 32],
        expires_at: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("access granted to {name} as {role}, until {}", expires_at.rfc3339());
    apply: |tx| access::apply::grant(tx.kv, name, &proto::GrantRow {
        role: role.to_wire(),
        certificate: certificate.to_wire(),
        authority: authority.to_wire(),
        granted_at_ms: tx.now.0,
        expires_at_ms: expires_at.0,
    });

    Revoke = "revoke" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("access of {name} revoked");
    apply: |tx| access::apply::revoke(tx.kv, name);

    AddOperatorToken = "add_operator_token" {
        token: OperatorToken,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("operator's token {} added for [{}]", token.name, token.scopes.join(", "));
    apply: |tx| access::apply::add_token(tx.kv, token);

    RemoveOperatorToken = "remove_operator_token" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("operator's token {name} removed");
    apply: |tx| access::apply::remove_token(tx.kv, name);

    /// An account for the console.
    AddOperator = "add_operator" {
        name: String,
        role: Role,
        /// The hash of the password.
        password: String,
        second_factor: Vec<u8>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("account {name}: added for the console as {role}");
    apply: |tx| account::apply::add_operator(tx, name, *role, password, second_factor);

    /// Whether an operator has the console's buttons. A late duplicate proposal would undo a withdrawal.
    SetMayAct = "set_may_act" {
        name: String,
        may: bool,
    }
    body: None; repeat: Repeat::Never;
    audit: format!("account {name}: {} act at the console", if *may { "may" } else { "may not" });
    apply: |tx| account::apply::set_may_act(tx.kv, name, *may);

    /// A step in getting the nodes' shared certificate by ACME.
    Acme = "acme" {
        change: AcmeChange,
    }
    body: None; repeat: Repeat::Safe;
    audit: change.sentence();
    apply: |tx| acme::apply::change(tx, change);

    /// Drain a node, so that it gets no work and can be stopped, or undrain it.
    SetDrained = "set_drained" {
        node: NodeId,
        drained: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("{} node {node}", if *drained { "drained" } else { "undrained" });
    apply: |tx| duty::set_drained(tx, *node, *drained);

    /// Use the commands up to this feature level. Refused unless all members are among `members`, which were asked
    /// whether they know the level.
    RaiseLevel = "raise_level" {
        level: u32,
        members: Vec<NodeId>,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("finalized the upgrade to feature level {level}");
    apply: |tx| duty::raise_level(tx, *level, members);

    /// The nodes of a restored cluster are back. A rehearsal never ends.
    EndRecovery = "end_recovery"
    body: None; repeat: Repeat::Safe;
    audit: "the nodes are back after the restore".to_owned();
    apply: |tx| {
        if !query::is_rehearsal(tx.kv)? {
            tx.kv.delete(tables::RESTORED);
        }
        Ok(Reply::Done)
    };

    /// A readiness check has ended. Its remarks replace the earlier ones.
    RecordReadiness = "record_readiness" {
        remarks: Vec<Remark>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| readiness::record(tx, remarks);

    /// Replaces the open alarms, and tells the operators of the others, unless the row has changed since `version`.
    SetAlarms = "set_alarms" {
        version: u64,
        open: Vec<Alarm>,
        raised: Vec<Alarm>,
        reminded: Vec<Alarm>,
        cleared: Vec<Alarm>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| alarm::set(tx, *version, open, [raised, reminded, cleared]);

    RecordBackup = "record_backup"
    body: None; repeat: Repeat::Safe;
    audit: "backup completed".to_owned();
    apply: |tx| readiness::record_backup(tx);

    /// `None` leaves a value as it is. With `if_unset`, only a value that was never set changes.
    SetSharedSettings = "set_shared_settings" {
        postmaster: Option<String>,
        portal_url: Option<String>,
        if_unset: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit: shared_settings::describe(postmaster.as_deref(), portal_url.as_deref());
    apply: |tx| shared_settings::set(tx, postmaster.as_deref(), portal_url.as_deref(), *if_unset);

    /// The first entry of a cluster.
    Bootstrap = "bootstrap" {
        cluster_id: [u8; 16],
        ca_certificate: Vec<u8>,
        ca_key: Vec<u8>,
        first: Member,
        /// The first feature level of the cluster.
        level: u32,
    }
    body: None; repeat: Repeat::Never;
    apply: |tx| membership::bootstrap(tx, cluster_id, ca_certificate, ca_key, first, *level);
}}}

pub(super) use with_member_commands;
