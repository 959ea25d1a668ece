//! The feature levels of the types inside commands. `declare.rs` explains the syntax.

use std::net::SocketAddr;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Domain, MessageId, Network, NodeId, Notify, Proof,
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
    Role, Route, RouteTls, SenderCheck, Seq, ServerPlace, Source, State, Terms, Zone, ZoneCheck,
};

// `i32` is left out on purpose: prost stores enums in it, and those need `of_enum`.
scalars! {
    bool, u16, u32, u64, String, Bytes, Vec<u8>, [u8; 16], [u8; 32], SocketAddr, Address, Domain, MessageId, Network,
    NodeId, ReversePath, Seq, Timestamp, (Domain, u64), (MessageId, u64), (String, String)
}

fields! {
    Envelope {
        Self: PREVIOUS(id, reverse_path, recipients, body, received_at, body_type, smtputf8, ret, envid, helo, client,
            account, authentication, summary, signature, writer);
    }
    Writer { Self: PREVIOUS(inbox, disclosed); }
    Recipient { Self: PREVIOUS(address, notify, orcpt); }
    Notify { Self: PREVIOUS(success, failure, delay); }
    BodyRef { Self: PREVIOUS(id, len, digest); }
    Authentication { Self: PREVIOUS(results, spam_status, proof), SPF_ONLY_MAIL(relies_on_spf); }
    Summary { Self: PREVIOUS(from_name, from_address, to, subject, has_attachments); }
    Origin {
        Self: PREVIOUS(fingerprint, node, client_may_be_gone, besides, primary_may_have_it, is_beyond_quota,
            wants_confirmation);
    }
    AttemptResult {
        Self: PREVIOUS(message, recipient, verdict, reply, is_by_filter), EXPLICIT_CHOICES(is_client_named);
    }
    ReportOutcome { Self: PREVIOUS(seq, fate, reply); }
    Observation { Self: PREVIOUS(domain, down, began, how); }
    Primary { Self: PREVIOUS(host, port); }
    holdfast_proto::ledger::Primary { Self: PREVIOUS(host, port); }
    Route { Self: PREVIOUS(by_mx, lmtp, tls, login, private, key, direct, client_info, certificate); }
    PolicyChange {
        Self: PREVIOUS(lifetime_ms, delay_ms, probation_ms, quota_bytes, quota_messages, full_for_good, listed_only,
            signed_in_only, delimiter, verify, yes_ms, no_ms, probe_ms, defer, ping, atrn, at_host,
            sender_check = of_enum::<SenderCheck>(*sender_check), pass, filter = of_enum::<Filter>(*filter),
            connections, keep_finished_ms, keep_delivered_ms, first_mx, notify_after_ms, server_change_ms,
            send_recipients, keep_readable, defer_unlisted, defer_unlisted_by_default), EXPLICIT_CHOICES(ask_primary);
    }

    Member { Self: PREVIOUS(id, name, region, cluster_address, smtp_name, smtp_address); }
    OperatorToken { Self: PREVIOUS(name, id, secret_hash, scopes, networks, expires_at_ms); }
    AcmeDirectory { Self: PREVIOUS(url, contacts, authorities), FURTHER_MX_NAMES(mx_names); }
    AcmeIssued { Self: PREVIOUS(directory, chain, key, names); }
    AcmeNextKey { Self: PREVIOUS(key, use_at); }
    DrillPlan { Self: PREVIOUS(kind = of_enum::<DrillKind>(*kind), nodes, region, coordinator, duration_ms, rate); }
    DrillEvent { Self: PREVIOUS(at_ms, what); }
    DrillReport {
        Self: PREVIOUS(verdict = of_enum::<DrillVerdict>(*verdict), why, injected_ms, healed_ms, leader_ms,
            accept_gap_ms, takeover_ms, drain_ms, sent, accepted, delivered, lost, doubled, put_off, accepted_per_s,
            delivered_per_s, unknown);
    }
    DrillSchedule {
        Self: PREVIOUS(kind = of_enum::<DrillKind>(*kind), region, every_ms, next_at_ms, duration_ms, rate, time,
            not_run, not_run_at_ms);
    }
    Alarm { Self: PREVIOUS(key, kind, text, fix, since_ms, told_ms, gone_ms); }
    Remark { Self: PREVIOUS(subject, of, found, fix, at_ms); }
    DrillTime { Self: PREVIOUS(minute, weekdays, zone); }

    AccessToken { Self: PREVIOUS(id, secret_hash, scopes, label, expires_at, cram_key); }
    Scopes { Self: PREVIOUS(read, deliver, mail, settings, send, fetch, links); }
    PlanChange {
        Self: PREVIOUS(currency, price, quota_bytes, quota_messages, step_bytes, step_price, mx_hosts, lifetime_ms,
            full_for_good, probe_ms, ping, keep_finished_ms, inboxes, send_recipients, delay_ms, keep_delivered_ms,
            keep_readable, notify_after_ms, server_change_ms, connections, atrn,
            sender_check = of_enum::<SenderCheck>(*sender_check), filter = of_enum::<Filter>(*filter));
    }
    Terms { Self: PREVIOUS(primary, by_mx, policy, plan, extra_steps); }
    Source {
        Self: PREVIOUS(url, user, secret, private, every_ms, key, plain, authority, client_certificate, next_servers,
            whole, token_url, scope);
    }
    Entry {
        Self: PREVIOUS(name, display_name, aliases, groups, writes_as, private, is_disabled, is_from_source, is_removed,
            confirms_private, directory_id, is_successor, renamed_from, renamed_row, former_private);
    }
    Brand { Self: PREVIOUS(name, colour, contact, logo_type, logo_hash); }
    ZoneCheck { Self: PREVIOUS(domain, members, zone = zone.as_ref().map_or(PREVIOUS, Zone::needs)); }
    Zone {
        Self: PREVIOUS(nodes, fault, fix, first_primary, moved_to), ZONE_FACTS(first_mx, sts_hosts, sts_until_ms,
            relay_denial, denied_by, server_place = of_enum::<ServerPlace>(*server_place), host_fault, host_fix);
    }
    Announcement { Self: PREVIOUS(domain, version, raised, events); }
    Event {
        Self: PREVIOUS(id, kind = of_enum::<EventKind>(*kind), domain, at_ms, since_ms, until_ms, outage, queued,
            delivered, undelivered, expired, percent, reason, fix, server, account, refused, alarms, people,
            refused_senders, accepted_senders, unknown_mailboxes, unknown), QUOTED_REPLIES(reply);
    }
    holdfast_proto::ledger::UnknownMailbox { Self: PREVIOUS(name, messages); }
    Target {
        Self: PREVIOUS(id, kind = of_enum::<TargetKind>(*kind), address, secret, private, confirmed, added_at_ms,
            not_before_ms, gone_at_ms);
    }
}

variants! {
    BodyType: PREVIOUS(SevenBit, EightBitMime);
    Ret: PREVIOUS(Full, Headers);
    Proof: PREVIOUS(Authenticated, Unknown, DnsFailed, Forged);
    AttemptStatus: PREVIOUS(Delivered, Relayed, Deferred, Refused, InDoubt, RefusedAsSpam, Blocked, Stalled,
        RefusedForAll, RefusedRecipient);
    Unreached: PREVIOUS(Refused, Silent, NoRoute, NotInDns, Tls, Login, Closed, CutOff, NotSmtp, WrongAddress, Drill,
        Stalled, Other);
    Kind: PREVIOUS(Failed, Delayed, Relayed);
    ReportFate: PREVIOUS(Delivered, Deferred, Dropped);
    Disposal: PREVIOUS(Requeue, Discard, Bounce, Hold, Release, Delete, Undelete, Redeliver, Dismiss, Purge);
    State: PREVIOUS(Queued, Refused, OnHold, Deleted, Delivered, Bounced, Dropped, Discarded);
    RouteTls: PREVIOUS(Auto, Required, Verified), EXPLICIT_CHOICES(Opportunistic);
    ClientInfo: PREVIOUS(Auto, Xclient, Proxy), EXPLICIT_CHOICES(Never);
    SenderCheck: PREVIOUS(Mark, Off, Refuse);
    Filter: PREVIOUS(Off, Mark, Refuse);
    Role: PREVIOUS(Viewer, Operator, Admin);
    ServerPlace: PREVIOUS(Unspecified), ZONE_FACTS(BeforeNodes, NotBeforeNodes, Missing);
    DrillKind: PREVIOUS(Unspecified, LeaderLoss, NodeLoss, RegionLoss, Partition, PrimaryOutage, DiskFull,
        NodeBlocked);
    DrillVerdict: PREVIOUS(Unspecified, Passed, Failed, Stopped, Unknown);
    TargetKind: PREVIOUS(Unspecified, Mail, Json, Chat, Text, Teams);
    EventKind: PREVIOUS(Unspecified, ServerDown, ServerBack, BacklogDelivered, QuotaHigh, QuotaFull, MailExpiring,
        MailUndelivered, ServerRefuses, DeliveryStalled, Unprotected, Protected, Test, Confirm, SourceFailed,
        DeliveryPaused, PauseReminder, DeliveryResumed, ServerChangeRequested, ServerChangeCancelled, ServerChanged,
        ColleagueJoined, IssuerChosen, IssuerRemoved, AlarmRaised, AlarmReminder, AlarmCleared, AddressesWait,
        FeedFailed, IssuerFailed, IssuerUnused, ServerMoved), ZONE_FACTS(FirstMxChanged, DomainSkipped),
        ENDED_ACCESS(TokensEnded), FEED_RECORDS(FeedSilent, ListOutdated);
}

impl NeedsLevel for PickupAcl {
    fn needs(&self) -> u32 {
        match self {
            Self::Anybody => PREVIOUS,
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
            Self::Remove | Self::SignOut | Self::Unlock | Self::RemoveToken(_) => PREVIOUS,
            Self::Password(_) | Self::SecondFactor(_) | Self::Domains(_) => PREVIOUS,
            Self::MayRead(_)
            | Self::Code {
                step: _,
                from: _,
                has_link: _,
            } => PREVIOUS,
        }
    }
}

impl NeedsLevel for AcmeChange {
    fn needs(&self) -> u32 {
        match self {
            Self::Use(directory) => directory.needs(),
            Self::Issued(issued) => issued.needs(),
            Self::NextKey(key) => key.needs(),
            Self::Stop
            | Self::PortalNames(_)
            | Self::LeftOut { why: _ }
            | Self::Try { tries: _ }
            | Self::Failed { why: _ }
            | Self::Account {
                directory: _,
                credentials: _,
            }
            | Self::Answer {
                token: _,
                key_authorization: _,
            } => PREVIOUS,
        }
    }
}

/// The level of the variant of `E` that has this protobuf number.
fn of_enum<E: TryFrom<i32> + NeedsLevel>(number: impl Into<Option<i32>>) -> u32 {
    number.into().and_then(|it| E::try_from(it).ok()).needs()
}
