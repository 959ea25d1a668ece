//! The feature levels of the types inside commands. `declare.rs` explains the syntax.

use std::net::SocketAddr;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Domain, MessageId, Network, NodeId, Notify,
    Recipient, Ret, ReversePath, Summary, Timestamp, Unreached, Writer,
};
use prost::bytes::Bytes;

use super::*;
use crate::account::{AccessToken, AccountChange, Scopes};
use crate::acme::{AcmeChange, AcmeDirectory, AcmeIssued, AcmeNextKey};
use crate::drill::{
    DrillEvent, DrillKind, DrillPlan, DrillReport, DrillSchedule, DrillTime, DrillVerdict,
};
use crate::inbox::Entry;
use crate::level::declare::{fields, scalars, variants};
use crate::members::alarm::Alarm;
use crate::members::readiness::Remark;
use crate::notice::{Announcement, Event, EventKind, Target, TargetKind};
use crate::{
    AttemptResult, AttemptStatus, Brand, ClientInfo, Disposal, Filter, Member, Observation,
    OperatorToken, Origin, PickupAcl, PlanChange, PolicyChange, Primary, ReportFate, ReportOutcome,
    Role, Route, RouteTls, SenderCheck, Seq, Source, State, Terms, Zone, ZoneCheck,
};

// `i32` is left out on purpose: prost stores enums in it, and those need `of_enum`.
scalars! {
    bool, u16, u32, u64, String, Bytes, Vec<u8>, [u8; 16], [u8; 32], SocketAddr, Address, Domain, MessageId, Network,
    NodeId, ReversePath, Seq, Timestamp, (Domain, u64), (MessageId, u64), (String, String)
}

fields! {
    Envelope {
        Self: FIRST(id, reverse_path, recipients, body, received_at, body_type, smtputf8, ret, envid, helo, client),
            SENDING_ACCOUNTS(account), SENDER_CHECKS(authentication), INBOXES(summary, signature), WRITERS(writer);
    }
    Writer { Self: WRITERS(inbox, disclosed); }
    Recipient { Self: FIRST(address, notify, orcpt); }
    Notify { Self: FIRST(success, failure, delay); }
    BodyRef { Self: FIRST(id, len, digest); }
    Authentication { Self: SENDER_CHECKS(results, spam_status, proof = of_proof(*proof, results)), SPF_ONLY_MAIL(relies_on_spf); }
    Summary { Self: INBOXES(from_name, from_address, to, subject, has_attachments); }
    Origin {
        Self: FINGERPRINTS(fingerprint, node, client_may_be_gone, besides, primary_may_have_it),
            FATES(is_beyond_quota), CONFIRMED_ANSWERS(wants_confirmation);
    }
    AttemptResult {
        Self: FIRST(message, recipient, verdict, reply), ANSWER_LOG(is_by_filter), EXPLICIT_CHOICES(is_client_named);
    }
    ReportOutcome { Self: FIRST(seq, fate, reply); }
    Observation { Self: FIRST(domain, down), CHECK_TIMES(began), STALLS(how); }
    Primary { Self: FIRST(host, port); }
    holdfast_proto::ledger::Primary { Self: FIRST(host, port); }
    Route { Self: FIRST(by_mx, lmtp, tls, login, private, key, direct), CLIENT_INFO(client_info, certificate); }
    PolicyChange {
        Self: FIRST(hold_ms, delay_ms, probation_ms, quota_bytes, quota_messages, full_for_good, listed_only,
                signed_in_only, delimiter, verify, yes_ms, no_ms, probe_ms, defer, ping, atrn, at_host),
            SENDER_CHECKS(sender_check = of_enum::<SenderCheck>(*sender_check)), PASSED_SESSIONS(pass),
            FILTERS(filter = of_enum::<Filter>(*filter)), 5(connections), FATES(keep_finished_ms, keep_delivered_ms),
            MX_NAMES(first_mx), EVENTS(notify_after_ms), SELF_SERVICE(server_change_ms), ALLOWANCES(send_recipients),
            PEOPLE(keep_readable), DEFER_UNLISTED(defer_unlisted, defer_unlisted_by_default),
            EXPLICIT_CHOICES(ask_primary);
    }

    Member { Self: FIRST(id, name, region, cluster_address, smtp_name, smtp_address); }
    OperatorToken { Self: PROVIDERS(name, id, secret_hash, scopes, networks, expires_at_ms); }
    AcmeDirectory { Self: FIRST(url, contacts, authorities); }
    AcmeIssued { Self: FIRST(directory, chain, key, names); }
    AcmeNextKey { Self: NEXT_KEYS(key, use_at); }
    DrillPlan { Self: FIRST(kind = of_enum::<DrillKind>(*kind), nodes, region, coordinator, duration_ms, rate); }
    DrillEvent { Self: FIRST(at_ms, what); }
    DrillReport {
        Self: FIRST(verdict = of_enum::<DrillVerdict>(*verdict), why, injected_ms, healed_ms, leader_ms, accept_gap_ms,
            takeover_ms, drain_ms, sent, accepted, delivered, lost, doubled, put_off, accepted_per_s, delivered_per_s,
            unknown);
    }
    DrillSchedule {
        Self: FIRST(kind = of_enum::<DrillKind>(*kind), region, every_ms, next_at_ms, duration_ms, rate),
            DRILL_TIMES(time, not_run, not_run_at_ms);
    }
    Alarm { Self: ALARMS(key, kind, text, fix, since_ms, told_ms, gone_ms); }
    Remark { Self: READINESS(subject, of, found, fix, at_ms); }
    DrillTime { Self: DRILL_TIMES(minute, weekdays, zone); }

    AccessToken { Self: FIRST(id, secret_hash, scopes, label, expires_at), CRAM_KEYS(cram_key); }
    Scopes { Self: FIRST(read, deliver, mail, settings, send, fetch), PEOPLE(links); }
    PlanChange {
        Self: FIRST(currency, price, quota_bytes, quota_messages, step_bytes, step_price, mx_hosts, hold_ms,
                full_for_good, probe_ms, ping),
            FATES(keep_finished_ms), INBOXES(reading), ALLOWANCES(send_recipients),
            CUSTOMER_LIFE(delay_ms, keep_delivered_ms, keep_readable, notify_after_ms, server_change_ms, connections,
                atrn, sender_check = of_enum::<SenderCheck>(*sender_check), filter = of_enum::<Filter>(*filter));
    }
    Terms { Self: PROVIDERS(primary, by_mx, policy, plan, extra_steps); }
    Source {
        Self: PROVIDERS(url, user, secret, private, every_ms, key, plain),
            CUSTOMER_LIFE(authority, client_certificate, next_servers), WHOLE_SOURCES(whole),
            SINGLE_SIGN_ON(token_url, scope);
    }
    Entry {
        Self: PEOPLE_LIST(name, display_name, aliases, groups, writes_as, private, is_disabled, is_from_source,
            is_removed, confirms_private), DIRECTORY_IDS(directory_id, is_successor, renamed_from, renamed_row),
            LEAVERS(former_private);
    }
    Brand { Self: PROVIDERS(name, colour, contact, logo_type, logo_hash); }
    ZoneCheck { Self: EVENTS(domain, members, zone = zone.as_ref().map_or(FIRST, Zone::needs)); }
    Zone {
        Self: EVENTS(nodes, fault, fix), MOVED_SERVERS(first_primary, moved_to),
            ZONE_FACTS(first_mx, sts_hosts, sts_until_ms, relay_denial, denied_by);
    }
    Announcement { Self: EVENTS(domain, version, raised, events); }
    Event {
        Self: EVENTS(id, kind = of_enum::<EventKind>(*kind), domain, at_ms, since_ms, until_ms, outage, queued,
                delivered, undelivered, expired, percent, reason, fix, server, account),
            ACCEPTANCE_HISTORY(refused), ALARMS(alarms), LASTING_PREPARATION(people),
            ANSWER_LOG(refused_senders, accepted_senders, unknown_mailboxes, unknown), QUOTED_REPLIES(reply);
    }
    holdfast_proto::ledger::UnknownMailbox { Self: ANSWER_LOG(name, messages); }
    // The last two fields came with level 7, but only `apply` sets them.
    Target {
        Self: EVENTS(id, kind = of_enum::<TargetKind>(*kind), address, secret, private, confirmed, added_at_ms,
            not_before_ms, gone_at_ms);
    }
}

variants! {
    BodyType: FIRST(SevenBit, EightBitMime);
    Ret: FIRST(Full, Headers);
    Proof: FATES(Authenticated, Unknown, DnsFailed, Forged);
    // Below level 5, every version treats `Relayed` as `Delivered`.
    AttemptStatus: FIRST(Delivered, Relayed, Deferred, Refused), DOUBTS(InDoubt), FATES(RefusedAsSpam), BLOCKS(Blocked),
        ROUNDS(Stalled, Spared, RefusedForAll), TIMED_REFUSALS(RefusedRecipient);
    Unreached: STALLS(Refused, Silent, NoRoute, NotInDns, Tls, Login, Closed, CutOff, NotSmtp, WrongAddress, Drill,
        Stalled, Other);
    Kind: FIRST(Failed, Delayed), RELAYED(Relayed);
    ReportFate: FIRST(Delivered, Deferred, Dropped);
    Disposal: FIRST(Requeue, Discard, Bounce, Hold, Release, Delete, Undelete), FATES(Redeliver, Dismiss, Purge);
    State: FATES(Queued, Refused, OnHold, Deleted, Delivered, Bounced, Dropped, Discarded);
    RouteTls: FIRST(Auto, Required, Verified), EXPLICIT_CHOICES(Opportunistic);
    ClientInfo: FIRST(Auto), CLIENT_INFO(Xclient, Proxy), EXPLICIT_CHOICES(Never);
    SenderCheck: SENDER_CHECKS(Mark, Off, Refuse);
    Filter: FILTERS(Off, Mark, Refuse);
    Role: FIRST(Viewer, Operator, Admin);
    DrillKind: FIRST(Unspecified, LeaderLoss, NodeLoss, RegionLoss, Partition, PrimaryOutage, DiskFull),
        BLOCKS(NodeBlocked);
    DrillVerdict: FIRST(Unspecified, Passed, Failed, Stopped, Unknown);
    TargetKind: EVENTS(Unspecified, Mail, Json, Chat, Text), CUSTOMER_LIFE(Teams);
    EventKind: EVENTS(Unspecified, ServerDown, ServerBack, BacklogDelivered, QuotaHigh, QuotaFull, MailExpiring,
        MailUndelivered, ServerRefuses, DeliveryStalled, Unprotected, Protected, Test, Confirm, SourceFailed,
        DeliveryPaused, PauseReminder, DeliveryResumed, ServerChangeRequested, ServerChangeCancelled, ServerChanged,
        ColleagueJoined), SINGLE_SIGN_ON(IssuerChosen, IssuerRemoved), ALARMS(AlarmRaised, AlarmReminder, AlarmCleared),
        LASTING_PREPARATION(AddressesWait, FeedFailed), ISSUER_CHECKS(IssuerFailed, IssuerUnused),
        MOVED_SERVERS(ServerMoved), ZONE_FACTS(FirstMxChanged, DomainSkipped), ENDED_ACCESS(TokensEnded),
        FEED_RECORDS(FeedSilent, ListOutdated);
}

impl NeedsLevel for PickupAcl {
    fn needs(&self) -> u32 {
        match self {
            Self::Anybody => FIRST,
            Self::Networks(networks) => networks.needs(),
        }
    }
}

impl NeedsLevel for AccountChange {
    fn needs(&self) -> u32 {
        match self {
            Self::Add { password, domains } => password.needs().max(domains.needs()),
            Self::SignIn { good, step, from } => good.needs().max(step.needs()).max(from.needs()),
            Self::SendLimits { recipients, bytes } => recipients.needs().max(bytes.needs()),
            Self::AddToken(token) => token.needs(),
            Self::Remove | Self::SignOut | Self::Unlock | Self::RemoveToken(_) => FIRST,
            Self::Password(_) | Self::SecondFactor(_) | Self::Domains(_) => FIRST,
            Self::MayRead(_) => INBOXES,
            Self::Code {
                step: _,
                from: _,
                has_link: _,
            } => CODE_COUNTS,
        }
    }
}

impl NeedsLevel for AcmeChange {
    fn needs(&self) -> u32 {
        match self {
            Self::Use(directory) => directory.needs(),
            Self::Issued(issued) => issued.needs(),
            Self::NextKey(key) => key.needs(),
            Self::PortalNames(_) | Self::LeftOut { why: _ } => PORTAL_NAMES,
            Self::Stop
            | Self::Try { tries: _ }
            | Self::Failed { why: _ }
            | Self::Account {
                directory: _,
                credentials: _,
            }
            | Self::Answer {
                token: _,
                key_authorization: _,
            } => FIRST,
        }
    }
}

/// The level of the variant of `E` that has this protobuf number.
fn of_enum<E: TryFrom<i32> + NeedsLevel>(number: impl Into<Option<i32>>) -> u32 {
    number.into().and_then(|it| E::try_from(it).ok()).needs()
}

/// A proof is encoded only if it does not follow from the results.
fn of_proof(proof: Proof, results: &str) -> u32 {
    let is_implied = proof == wire::implied_proof(proof == Proof::Authenticated, results);
    if is_implied { FIRST } else { proof.needs() }
}
