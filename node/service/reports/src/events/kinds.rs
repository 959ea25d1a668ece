//! The table of the kinds of events, apart from those in the tables of `faults/`. The manual's page about events is made
//! from these tables. Programs read the names, so a released one never changes.

use holdfast_operations::domains::state::Colour;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    pub name: &'static str,
    /// The name of the event that reports the end. Empty: there is none.
    pub end: &'static str,
    /// The name of the alert, and of its runbook. Empty: there is none.
    pub alert: &'static str,
    pub meaning: &'static str,
    /// How grave the event is, if it is bad news. The event of a domain's problem has that problem's colour instead.
    pub(super) colour: Colour,
}

/// Makes a constant of each row, and a list that cannot lack one. A row's comment is its meaning. A row that
/// names no colour is yellow.
macro_rules! kinds {
    ($list:ident: $($(#[doc = $meaning:literal])+ $kind:ident = $name:literal, $end:literal, $alert:literal $(, $colour:ident)?;)+) => {
        $(pub(crate) const $kind: Kind = Kind {
            name: $name,
            end: $end,
            alert: $alert,
            meaning: concat!($($meaning),+),
            colour: [$(Colour::$colour,)? Colour::Yellow][0],
        };)+
        pub static $list: &[Kind] = &[$($kind),+];
    };
}

kinds! {
    OF_CLUSTER:
    /// Another node has become the leader.
    LEADER = "leader", "", "";
    /// A node has joined the cluster.
    NODE_JOINED = "node_joined", "", "";
    /// A node has become a voter.
    NODE_VOTER = "node_voter", "", "";
    /// A node has left the cluster for good.
    NODE_LEFT = "node_left", "", "";
    /// A node has joined or left, and some primaries allow the nodes by address. Update their lists.
    NODE_ADDRESSES = "node_addresses", "", "";
    /// A node runs another version than before.
    NODE_VERSION = "node_version", "", "";
    /// Two nodes run, but the link from one to the other carries no mail, or allows no new connection.
    LINK_BROKEN = "link_broken", "link_works", "HoldfastLinkBroken", Red;
    /// A node lacks copies of messages, and is fetching them.
    COPIES_MISSING = "copies_missing", "copies_complete", "HoldfastCopiesMissing";
    /// No node that answers can read a certain message.
    MESSAGE_UNREADABLE = "message_unreadable", "no_message_damaged", "HoldfastMailDamaged", Red;
    /// A message has no good copy, and is on hold.
    MESSAGE_DAMAGED = "message_damaged", "no_message_damaged", "HoldfastMailDamaged", Red;
    /// A node's data differs from that of the other nodes.
    STATE_DIFFERS = "state_differs", "state_differs_no_more", "HoldfastStatesDiffer";
    /// Two processes claim to be the same node.
    NODE_CLONED = "node_cloned", "node_cloned_no_more", "HoldfastStrayNode";
    /// A node from before a recovery still runs.
    FORMER_NODE = "former_node", "former_node_no_more", "HoldfastStrayNode";
    /// A node has lost log entries that it had acknowledged. The leader sends them again.
    NODE_SET_BACK = "node_set_back", "", "";
    /// The content of finished mail was deleted early, because a disk is nearly full.
    DISK_EVICTS = "disk_evicts", "", "";
    /// Several mail servers refuse bounces from all nodes.
    BOUNCES_REFUSED = "bounces_refused", "bounces_refused_no_more", "HoldfastBouncesRefused";
    /// A node of a newer version has reported something that this version does not know.
    INCIDENT = "incident", "", "";
    /// The daily check has found a fault. This is a remark.
    NOT_READY = "not_ready", "not_ready_no_more", "";
    /// A drill is running, so other faults may be simulated.
    DRILL_BEGUN = "drill_begun", "", "";
    /// A drill is over. The event names the alert only if the drill has failed.
    DRILL_ENDED = "drill_ended", "", "HoldfastDrillFailed";
    /// All nodes are upgraded, so `cluster finalize-upgrade` can run.
    LEVEL_TO_FINALIZE = "level_to_finalize", "", "";
    /// The cluster has begun to use a new feature level.
    LEVEL = "level", "", "";
    /// The cluster's certificate authority is being replaced.
    AUTHORITY_ROTATES = "authority_rotates", "", "";
    /// All nodes use the new authority, so `cluster rotate-ca --finish` can run.
    AUTHORITY_MAY_GO = "authority_may_go", "", "";
    /// The old authority is no longer trusted.
    AUTHORITY_ROTATED = "authority_rotated", "", "";
}

kinds! {
    OF_DOMAINS:
    /// A domain was added.
    DOMAIN_ADDED = "domain_added", "", "";
    /// A domain was removed.
    DOMAIN_REMOVED = "domain_removed", "", "";
    /// The domain's DNS does not lead senders to the nodes. The event names the alert only if the domain was protected
    /// before.
    UNPROTECTED = "unprotected", "unprotected_no_more", "HoldfastDomainsUnprotected";
    /// The domain's DNS has counted as unchecked for an hour.
    ZONE_UNCHECKED = "zone_unchecked", "zone_unchecked_no_more", "";
    /// The primary cannot be reached.
    PRIMARY_DOWN = "primary_down", "primary_up", "";
    /// Senders find a node, but the MX records have a fault.
    DNS_FAULT = "dns_fault", "dns_fault_no_more", "";
    /// The first MX was the primary, and is now another server.
    PRIMARY_MOVED = "primary_moved", "primary_moved_no_more", "";
    /// The primary demands something of the nodes, such as a login.
    PRIMARY_DEMANDS = "primary_demands", "primary_demands_no_more", "HoldfastPrimaryRefuses";
    /// XCLIENT or PROXY fails, so the primary does not learn which client sent a message.
    CLIENT_UNKNOWN = "client_unknown", "client_known", "";
    /// The primary is up, but accepts no queued mail.
    DELIVERY_STALLED = "delivery_stalled", "delivery_stalled_no_more", "";
    /// A person has paused delivery.
    DELIVERY_PAUSED = "delivery_paused", "delivery_paused_no_more", "";
    /// Mail has been queued for 15 seconds or more.
    MAIL_QUEUED = "mail_held", "mail_drained", "";
    /// Mail has been queued for three days.
    MAIL_QUEUED_LONG = "mail_held_long", "mail_drained", "HoldfastMailHeldLong";
    /// Mail waits for the server of a subdomain.
    MAIL_OF_HOST_HELD = "mail_of_host_held", "mail_of_host_held_no_more", "";
    /// The primary refuses mail, and the cluster keeps that mail.
    MAIL_REFUSED = "mail_refused", "mail_refused_no_more", "HoldfastPrimaryRefuses";
    /// Mail is on hold until a person releases it.
    MAIL_ON_HOLD = "mail_on_hold", "mail_on_hold_no_more", "";
    /// Queued mail expires soon.
    MAIL_EXPIRES = "mail_expires", "", "HoldfastMailGivenBackSoon";
    /// More mail has bounced, because its queue lifetime was over.
    MAIL_BOUNCED = "mail_given_back", "", "HoldfastMailGivenBack";
    /// The domain has mail that has expired and bounced.
    MAIL_EXPIRED = "mail_expired", "mail_expired_no_more", "";
    /// Mail has expired, and its sender got no bounce.
    MAIL_MISSED = "mail_missed", "mail_missed_no_more", "HoldfastMailMissed", Red;
    /// No mail waits any more, but some was not delivered. This comes in place of `mail_drained`.
    MAIL_UNDELIVERED = "mail_undelivered", "", "";
    /// Bounces to unauthenticated senders wait, because the domain has reached its limit.
    BOUNCES_WAIT = "bounces_wait", "bounces_wait_no_more", "";
    /// The queue lifetime was shortened while mail was queued.
    LIFETIME_SHORTENED = "lifetime_shortened", "lifetime_grace_over", "HoldfastLifetimeShortened";
    /// The list of recipients has lost most of its names at once.
    RECIPIENTS_LOST = "recipients_lost", "recipients_lost_no_more", "HoldfastRecipientsLost";
    /// With `--recipients verify`, the primary is down and has never confirmed a recipient.
    RECIPIENTS_UNKNOWN = "recipients_unknown", "recipients_unknown_no_more", "";
    /// The list of recipients could not be fetched.
    SOURCE_FAILED = "source_failed", "source_failed_no_more", "";
    /// The feed that updated the list of recipients no longer does.
    LIST_OUTDATED = "list_outdated", "list_outdated_no_more", "";
    /// The quota is 80 % full.
    QUOTA_HIGH = "quota_high", "quota_high_no_more", "";
    /// The quota is full, so the domain accepts no more mail.
    QUOTA_FULL = "quota_full", "quota_free", "";
    /// The quota is too small for a message with a usual attachment.
    QUOTA_SMALL = "quota_small", "quota_small_no_more", "";
    /// The quota is too small even for a short message.
    QUOTA_TINY = "quota_tiny", "quota_tiny_no_more", "";
    /// Finished mail that must be kept is as large as the quota.
    FINISHED_MAIL_FULL = "finished_mail_full", "finished_mail_full_no_more", "";
    /// Disk space is short, and this domain uses much of it. Its new mail is deferred.
    LARGE_USER_STOPPED = "large_user_stopped", "large_user_stopped_no_more", "";
    /// The domain has reached its limit of notices.
    NOTICES_LIMITED = "notices_limited", "notices_limited_no_more", "";
    /// A webhook has answered 410, and gets no more notices.
    TARGET_GONE = "target_gone", "target_gone_no_more", "";
}

kinds! {
    OF_CUSTOMERS:
    /// A customer has asked for another primary.
    SERVER_CHANGE = "server_change", "server_change_no_more", "";
    /// An account has used nine tenths of what it may send in this hour.
    SENDING_LIMIT_NEAR = "sending_limit_near", "sending_limit_near_no_more", "";
    /// Mail that the customer has sent is late.
    SENT_MAIL_WAITS = "sent_mail_waits", "sent_mail_waits_no_more", "";
    /// The customer's stored outgoing mail is as large as the quota.
    SENT_MAIL_FULL = "sent_mail_full", "sent_mail_full_no_more", "";
    /// Private addresses get no links to inboxes, because the account that entered them has left.
    ADDRESSES_WAIT = "addresses_wait", "addresses_wait_no_more", "";
    /// The source of recipients works, but does not bring the people up to date.
    FEED_FAILED = "feed_failed", "feed_failed_no_more", "";
    /// Single sign-on fails its daily check.
    ISSUER_FAILED = "issuer_failed", "issuer_failed_no_more", "";
    /// Single sign-on has not been used for months, and should be tested.
    ISSUER_UNUSED = "issuer_unused", "issuer_unused_no_more", "";
    /// A cancellation cannot end, because the domain has damaged mail.
    CANCELLATION_DELAYED = "cancellation_delayed", "cancellation_delayed_no_more", "HoldfastMailDamaged";
    /// A cancellation has ended. Only the domain's finished mail is still kept.
    DOMAIN_RETIRED = "domain_retired", "", "";
}
