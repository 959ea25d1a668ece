//! The commands about domains and their mail.
//!
//! `define.rs` explains the syntax. The list is expanded in `mod.rs`, which has its imports.

macro_rules! with_mail_commands { ($($earlier:tt)*) => { with_member_commands! { $($earlier)*
    /// Take responsibility for a message. Idempotent by the envelope's id.
    Accept = "accept" {
        envelope: Envelope,
    }
    body: Some(&envelope.body); repeat: Repeat::SafeIfAccepted;
    apply: |tx| accept::accept(tx, envelope, accept::By::AnyClient, accept::Quota::Applies);

    /// Record whether the client got the `250` for a message. `message` is the id of the client's last attempt.
    Answered = "answered" {
        fingerprint: [u8; 16],
        message: MessageId,
        heard: bool,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| repeated_message::answered(tx.kv, fingerprint, *message, *heard);

    /// Never accept this id. The first of Accept and Cancel in the log wins.
    Cancel = "cancel" {
        message: MessageId,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| cancel::cancel(tx, *message);

    SetDomain = "set_domain" {
        domain: Domain,
        primary: Primary,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("primary set to {}, port {}", primary.host, primary.port);
    apply: |tx| if query::is_erasing(tx.kv, domain)? {
        refuse(Refusal::Erasing)
    } else {
        domain::apply::set(tx, domain, primary, *must_be_new, *must_exist)
    };

    /// SetDomain and SetRoute: both, or neither. So no server gets the login that is meant for another one.
    SetPrimary = "set_primary" {
        domain: Domain,
        primary: Primary,
        route: Route,
        must_be_new: bool,
        must_exist: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("primary set to {}, port {}; route: {route:?}", primary.host, primary.port);
    apply: |tx| domain::apply::set_with_route(tx, domain, primary, route, *must_be_new, *must_exist);

    /// Refused while the domain has mail.
    RemoveDomain = "remove_domain" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "domain removed".to_owned();
    apply: |tx| domain::apply::remove(tx, domain);

    /// Queue the domain's mail, and deliver none until this time. If delivery is paused already, only the end changes.
    PauseDelivery = "pause_delivery" {
        domain: Domain,
        until: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("delivery paused until {}", until.minute());
    apply: |tx| pause::apply::set(tx, domain, *until);

    EndPause = "end_pause" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "pause of delivery ended".to_owned();
    apply: |tx| pause::apply::end(tx, domain);

    /// Remind of the pause, or end it, if that is due. The rows decide, so any node may propose it.
    ReviewPause = "review_pause" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| pause::apply::review(tx, domain);

    /// Both names are one domain. The data under `from` moves to `into`, the normalised name.
    MergeDomain = "merge_domain" {
        from: Domain,
        into: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| merge::merge(tx, from, into);

    AcquireLease = "acquire_lease" {
        domain: Domain,
        node: NodeId,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| lease::apply::acquire(tx, domain, *node, *ttl_ms);

    RenewLeases = "renew_leases" {
        node: NodeId,
        /// Each with its epoch.
        leases: Vec<(Domain, u64)>,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| lease::apply::renew(tx, *node, leases, *ttl_ms);

    ReleaseLease = "release_lease" {
        domain: Domain,
        node: NodeId,
        epoch: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| lease::apply::release(tx, domain, *node, *epoch);

    /// A client reports that the primary is back. `via` names the client: `etrn`, `operator`, …
    Flush = "flush" {
        domain: Domain,
        via: String,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("delivery asked for by {via}");
    apply: |tx| flush::flush(tx, domain);

    /// The results of delivery attempts, only from the node with the lease. A refused message is kept while the primary
    /// is on probation, and bounced afterwards.
    Settle = "settle" {
        domain: Domain,
        node: NodeId,
        epoch: u64,
        outcomes: Vec<AttemptResult>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| outcome::apply::record(tx, domain, *node, *epoch, outcomes);

    /// Take or renew the lease of the outbox: its node sends the notifications to senders, and the notices.
    LeaseBounceSender = "lease_bounce_sender" {
        node: NodeId,
        ttl_ms: u64,
        /// The epoch of the lease to renew; 0 for a new lease.
        epoch: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| bounce_sender::acquire(tx, *node, *ttl_ms, *epoch);

    /// Accept a notification that was pending. Idempotent by the envelope's id; only from the node with the lease.
    Report = "report" {
        node: NodeId,
        epoch: u64,
        about: MessageId,
        kind: Kind,
        /// The version of the pending notification. If it has changed since, the node must write it again.
        version: u64,
        envelope: Envelope,
        /// More messages of the same sender that the notification is about, each with its version.
        merged: Vec<(MessageId, u64)>,
    }
    body: Some(&envelope.body); repeat: Repeat::Safe;
    apply: |tx| {
        let messages = [&[(*about, *version)], &merged[..]].concat();
        let about = report::About { kind: *kind, messages };
        report::report(tx, *node, *epoch, &about, envelope)
    };

    /// Drops the pending notifications about those of these messages whose sender's domain has a new owner. The rows
    /// decide, so any node may propose it.
    WithholdReports = "withhold_reports" {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| report::withhold(tx, messages);

    /// Record that a receiver has accepted a bounce to an authenticated sender, or has refused it from all nodes.
    /// `domain` is the sender's registered domain. `client` is a hash of where the bounced mail came from, or 0 if that
    /// does not matter.
    NoteBounceAnswer = "note_bounce_answer" {
        bounce: Seq,
        domain: String,
        client: u32,
        is_refused: bool,
        codes: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| {
        let answer = proto::BounceAnswer {
            bounce: bounce.0,
            domain: domain.clone(),
            client: *client,
            is_refused: *is_refused,
            codes: codes.clone(),
            at_ms: tx.now.0,
        };
        receivers::note(tx.kv, answer)
    };

    /// The results of attempts to deliver notifications, only from the node with the lease.
    SettleReports = "settle_reports" {
        node: NodeId,
        epoch: u64,
        outcomes: Vec<ReportOutcome>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| report::settle(tx, *node, *epoch, outcomes);

    /// The result of a repeated sender check, after a temporary DNS error in the first one.
    Recheck = "recheck" {
        message: MessageId,
        proof: Proof,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| recheck::recheck(tx, *message, *proof);

    /// Most disks are nearly full. Evict the content of finished mail, until `content_bytes` are left.
    EvictContent = "give_way" {
        content_bytes: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| finished::apply::evict(tx, &Rank::EVICTABLE, *content_bytes);

    /// Like EvictContent, if only a minority of the disks is nearly full. Undelivered mail whose sender was not
    /// notified keeps its content.
    EvictCopies = "evict_copies" {
        content_bytes: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| finished::apply::evict(tx, &Rank::COPIES, *content_bytes);

    /// No node that answers can read these bodies. Entries may enter a log without them, and the messages are on hold.
    MarkDamaged = "mark_damaged" {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| damage::mark(tx, messages, true);

    /// A node has good copies of these bodies again. The other nodes fetch them as they fetch any missing body.
    MarkRepaired = "mark_repaired" {
        messages: Vec<MessageId>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| damage::mark(tx, messages, false);

    /// A change to mail that an operator or a customer asks for.
    Dispose = "dispose" {
        domain: Domain,
        how: Disposal,
        /// Empty: all open messages of the domain. Finished ones must be named.
        messages: Vec<MessageId>,
        /// Also queued mail, not only refused mail.
        queued: bool,
        by: String,
        /// Only the recipients in these states; then `queued` is ignored. Empty: all that `how` can change, but no
        /// delivered ones for a redelivery.
        states: Vec<State>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: how.word().to_owned();
    apply: |tx| {
        let order = dispose::Request { how: *how, messages, queued: *queued, states, by };
        dispose::dispose(tx, domain, &order)
    };

    /// Do what is due for these messages: expire them, notify their senders of a delay, or try refused ones again. The
    /// rows decide, so any node may propose it.
    Review = "review" {
        domain: Domain,
        seqs: Vec<Seq>,
        /// Those of them whose expiry raises no alert.
        routine: Vec<Seq>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| review::review(tx, domain, seqs, routine);

    /// Change a domain's policy, also for mail that is queued already.
    SetPolicy = "set_policy" {
        domain: Domain,
        change: PolicyChange,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "policy".to_owned();
    apply: |tx| domain::apply::set_policy(tx, domain, *change);

    /// Accept mail only for the listed recipients. Without `has_groups`, other names are deferred and not rejected.
    UseRecipientList = "use_recipient_list" {
        domain: Domain,
        has_groups: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!(
        "recipients: only the listed ones; the list {} groups and aliases",
        if *has_groups { "has all" } else { "may lack" }
    );
    apply: |tx| domain::apply::use_list(tx, domain, *has_groups);

    /// The domain's shorter queue lifetime applies to all queued mail now.
    EndGrace = "end_grace" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "the shorter queue lifetime applies to queued mail now".to_owned();
    apply: |tx| grace::apply::end(tx, domain);

    /// The plan's shorter queue lifetime applies to all queued mail now.
    EndPlanGrace = "end_plan_grace" {
        name: String,
    }
    body: None; repeat: Repeat::Safe;
    audit: format!("plan {name}: the shorter queue lifetime applies to queued mail now");
    apply: |tx| grace::apply::end_of_plan(tx.kv, name);

    /// The names that the domain's list has lost are no recipients any more. Refused if the list has lost more since.
    ConfirmRecipients = "confirm_recipients" {
        domain: Domain,
        lost_at: Timestamp,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "recipients: the removal of the lost names confirmed".to_owned();
    apply: |tx| lost_names::confirm(tx.kv, domain, *lost_at);

    /// Change the list of a domain's recipients.
    SetRecipients = "set_recipients" {
        domain: Domain,
        /// Local parts; `*` is every one.
        add: Vec<String>,
        remove: Vec<String>,
        /// Empty the list first.
        clear: bool,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: recipients_changed(*clear, add.len() as u64, remove.len() as u64);
    apply: |tx| recipients::apply::set(tx, domain, add, remove, *clear);

    /// Store a part of a change that is too long for one entry.
    StageRecipients = "stage_recipients" {
        domain: Domain,
        import: MessageId,
        piece: u32,
        add: Vec<String>,
        remove: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| {
        let names = proto::StagedRow {
            add: add.clone(),
            remove: remove.clone(),
            domain: domain.to_string(),
        };
        import::stage(tx, domain, *import, *piece, names)
    };

    /// Change the list by all stored parts at once.
    ImportRecipients = "import_recipients" {
        domain: Domain,
        import: MessageId,
        /// Empty the list first.
        clear: bool,
        /// Names to be added, in all parts. If a part is missing, nothing changes.
        added: u64,
        /// Names to be removed, in all parts.
        removed: u64,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: recipients_changed(*clear, *added, *removed);
    apply: |tx| {
        let staged = import::Staged { import: *import, added: *added, removed: *removed };
        import::import(tx, domain, &staged, *clear)
    };

    /// Cache a result of address verification. The empty `name` stands for a probe of a mailbox that does not exist.
    CacheAnswer = "cache_answer" {
        domain: Domain,
        name: String,
        node: NodeId,
        takes: bool,
        reply: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| {
        let answer = proto::CachedAnswerRow {
            takes: *takes,
            at_ms: tx.now.0,
            reply: reply.clone(),
            node: node.0,
        };
        verify_cache::apply::store(tx, domain, name, answer)
    };

    /// Forget the primary's answers about these names, or all answers if there are no names.
    /// If there are many, it forgets a part and replies `Swept`, and the proposer repeats it.
    ForgetAnswers = "forget_answers" {
        domain: Domain,
        names: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| verify_cache::apply::forget_answers(tx.kv, domain, names);

    /// Which primaries are up. The node has asked the others before it says that one is down.
    Observe = "observe" {
        node: NodeId,
        seen: Vec<Observation>,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| observe::observe(tx, *node, seen);

    /// The domain has just been added. Its primary may be the wrong one, so delivered mail is kept for a day.
    NoteFirstPrimary = "note_first_primary" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| domain::apply::note_first_primary(tx, domain);

    /// The primary greets, and has accepted no mail since this time. `reply` is its last answer.
    RecordStall = "record_stall" {
        domain: Domain,
        since_ms: u64,
        reply: String,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| outage::stall::begin(tx, domain, Timestamp(*since_ms), reply);

    /// The primary has refused real mail since `since_ms`. Refused mail that arrives up to `until_ms` is retried until it
    /// expires.
    KeepRefusedMail = "keep_refused_mail" {
        domain: Domain,
        since_ms: u64,
        until_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| health::keep_refused_mail(tx, domain, Timestamp(*since_ms), Timestamp(*until_ms));

    /// The server was replaced. Its probation begins again, as after an outage.
    RestartProbation = "restart_probation" {
        domain: Domain,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: "probation restarted".to_owned();
    apply: |tx| {
        if query::domain(tx.kv, domain)?.is_none() {
            return refuse(Refusal::UnknownDomain);
        }
        health::restart(tx, domain)?;
        Ok(Reply::Done)
    };

    /// The clients that may request the delivery of the domain's queued mail.
    SetPickupAcl = "set_pickup_acl" {
        domain: Domain,
        pickup_acl: PickupAcl,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: pickup_acl.sentence();
    apply: |tx| flush::set_pickup_acl(tx.kv, domain, pickup_acl);

    /// Block or allow senders, for one domain or for all. An entry for the same sender and domain is replaced.
    ListSenders = "list_senders" {
        domain: Option<Domain>,
        /// Each is the text of a `ListedSender`.
        senders: Vec<String>,
        is_allowed: bool,
        /// Zero: the entries do not expire.
        until_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: sender_list::sentence(if *is_allowed { "allowed" } else { "blocked" }, senders, *until_ms);
    apply: |tx| sender_list::apply::add(tx, domain.as_ref(), senders, *is_allowed, *until_ms);

    UnlistSenders = "unlist_senders" {
        domain: Option<Domain>,
        senders: Vec<String>,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: sender_list::sentence("removed", senders, 0);
    apply: |tx| sender_list::apply::remove(tx.kv, domain.as_ref(), senders);

    EndReceiveSession = "end_receive_session" {
        domain: Domain,
        session: [u8; 16],
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| receive_session::end(tx, domain, session);

    /// Delete what is no longer needed.
    Sweep = "sweep"
    body: None; repeat: Repeat::Safe;
    apply: |tx| sweep::sweep(tx);

    /// An Accept or Submit of a message that the sender may have sent before.
    Receive = "receive" encoded by receive {
        origin: Origin,
        command: Box<Command>,
    }
    body: command.body(); repeat: command.repeat();
    apply: |tx| repeated_message::receive(tx, origin, command);

    /// How mail goes to the domain's primary.
    SetRoute = "set_route" encoded by set_route also as SetRouteDirect {
        domain: Domain,
        route: Route,
    }
    body: None; repeat: Repeat::Safe;
    audit of domain: format!("route: {route:?}");
    apply: |tx| domain::apply::set_route(tx, domain, route);

    /// Begin or extend a receive session: the domain's mail goes to the machine from which the customer has logged in.
    RenewReceiveSession = "renew_receive_session" encoded by receive_session {
        domain: Domain,
        /// Random, from the node that has the connection.
        session: [u8; 16],
        account: String,
        /// Where mail goes during the session.
        to: SocketAddr,
        /// Mail goes over the connection that this node has with the customer (ATRN).
        over: Option<NodeId>,
        ttl_ms: u64,
    }
    body: None; repeat: Repeat::Safe;
    apply: |tx| receive_session::renew(tx, domain, session, account, *to, *over, *ttl_ms);
}}}

pub(super) use with_mail_commands;
