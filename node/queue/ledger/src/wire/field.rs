//! Converts each type of field between a command and its protobuf message.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId, NodeId, Proof, Timestamp};
use holdfast_proto::ledger as proto;
use prost::bytes::Bytes;

use super::{envelope_from, envelope_to, exactly, present};
use crate::customers::account::AccountChange;
use crate::customers::notice::{Announcement, Target, known_target};
use crate::members::acme::AcmeChange;
use crate::members::drill::{DrillEvent, DrillPlan, DrillReport, DrillSchedule, known_kind};
use crate::{
    AttemptResult, Brand, Cause, Command, Disposal, Member, Observation, OperatorToken, PickupAcl,
    PlanChange, PolicyChange, Primary, ReportFate, ReportOutcome, Role, Route, Seq, Silence,
    Source, State, Terms, Undecodable, ZoneCheck, wire,
};

pub(crate) trait Field: Sized {
    type Wire;

    fn to_wire(&self) -> Self::Wire;

    /// `name` names the field in the error.
    fn from_wire(name: &'static str, wire: Self::Wire) -> Result<Self, Undecodable>;
}

/// Fields that have the same type in both.
macro_rules! same_type {
    ($($type:ty),* $(,)?) => {
        $(impl Field for $type {
            type Wire = Self;

            fn to_wire(&self) -> Self {
                self.clone()
            }

            fn from_wire(_: &'static str, wire: Self) -> Result<Self, Undecodable> {
                Ok(wire)
            }
        })*
    };
}

same_type!(
    bool,
    u32,
    u64,
    String,
    Option<String>,
    Option<u32>,
    Option<Source>,
    proto::Alarm,
    proto::Remark,
    proto::PersonEntry,
);

/// Fields that are messages themselves. proto3 cannot demand them.
macro_rules! message {
    ($($type:ty => $wire:ty: $to:expr, $from:expr;)*) => {
        $(impl Field for $type {
            type Wire = Option<$wire>;

            fn to_wire(&self) -> Self::Wire {
                Some($to(self))
            }

            fn from_wire(name: &'static str, wire: Self::Wire) -> Result<Self, Undecodable> {
                present(name, wire).and_then($from)
            }
        })*
    };
}

message! {
    Envelope => proto::Envelope: envelope_to, envelope_from;
    Member => proto::Member: Member::to_proto, |member| Ok(Member::from_proto(member));
    Primary => proto::Primary: Primary::to_proto, Primary::from_proto;
    Route => proto::Route: Route::to_proto, Route::from_proto;
    PickupAcl => proto::PickupAcl: PickupAcl::to_proto, |pickup_acl| PickupAcl::from_proto(&pickup_acl);
    AccountChange => proto::of_account::Change: AccountChange::to_proto, AccountChange::from_proto;
    AcmeChange => proto::acme::Change: AcmeChange::to_proto, AcmeChange::from_proto;
    PolicyChange => Self: Clone::clone, Ok;
    PlanChange => Self: Clone::clone, Ok;
    DrillPlan => Self: Clone::clone, known_plan;
    Target => Self: Clone::clone, known_target;
    Terms => proto::Terms: Terms::to_proto, Terms::from_proto;
    OperatorToken => Self: Clone::clone, Ok;
    Brand => Self: Clone::clone, Ok;
    DrillEvent => Self: Clone::clone, Ok;
    DrillReport => Self: Clone::clone, Ok;
}

/// Fields that are converted to another type.
macro_rules! value {
    ($($type:ty => $wire:ty: $to:expr, $from:expr;)*) => {
        $(impl Field for $type {
            type Wire = $wire;

            fn to_wire(&self) -> $wire {
                $to(self)
            }

            fn from_wire(_: &'static str, wire: $wire) -> Result<Self, Undecodable> {
                $from(wire)
            }
        })*
    };
}

value! {
    Domain => String: Domain::to_string, |text: String| wire::domain(&text);
    NodeId => u64: |node: &NodeId| node.0, |id| Ok(NodeId(id));
    Seq => u64: |seq: &Seq| seq.0, |seq| Ok(Seq(seq));
    Timestamp => u64: |at: &Timestamp| at.0, |ms| Ok(Timestamp(ms));
    MessageId => Bytes: |id: &MessageId| Bytes::copy_from_slice(&id.to_bytes()), |id: Bytes| wire::message_id(&id);
    Vec<u8> => Bytes: |bytes: &Vec<u8>| Bytes::copy_from_slice(bytes), |bytes: Bytes| Ok(bytes.into());
    AttemptResult => proto::Outcome: AttemptResult::to_proto, AttemptResult::from_proto;
    ReportOutcome => proto::ReportOutcome: ReportOutcome::to_proto, ReportOutcome::from_proto;
    Observation => proto::observe::Observation: Observation::to_proto, Observation::from_proto;
    ZoneCheck => proto::ZoneCheck: ZoneCheck::to_proto, ZoneCheck::from_proto;
    Announcement => proto::Announcement: Announcement::to_proto, Announcement::from_proto;
    (Domain, u64) => proto::renew_leases::Lease: lease_to, lease_from;
    Role => i32: |role: &Role| role.to_proto().into(), Role::from_proto;
    Kind => i32: |kind: &Kind| kind_to(*kind).into(), kind_from;
    Disposal => i32: |how: &Disposal| disposal_to(*how).into(), disposal_from;
    State => i32: |state: &State| state_to(*state).into(), state_from;
    ReportFate => i32: |fate: &ReportFate| fate_to(*fate).into(), fate_from;
    Cause => i32: |cause: &Cause| cause_to(*cause).into(), cause_from;
    Silence => i32: |why: &Silence| silence_to(*why).into(), silence_from;
    Proof => i32: |proof: &Proof| proof_to(*proof).into(), proof_from;
    (MessageId, u64) => proto::report::Merged: merged_to, merged_from;
}

impl Field for Option<DrillSchedule> {
    type Wire = Self;

    fn to_wire(&self) -> Self {
        self.clone()
    }

    fn from_wire(_: &'static str, wire: Self) -> Result<Self, Undecodable> {
        if let Some(schedule) = &wire {
            known_kind(schedule.kind)?;
        }
        Ok(wire)
    }
}

impl Field for Option<Domain> {
    type Wire = Option<String>;

    fn to_wire(&self) -> Self::Wire {
        self.as_ref().map(Domain::to_wire)
    }

    fn from_wire(_: &'static str, wire: Self::Wire) -> Result<Self, Undecodable> {
        wire.as_deref().map(wire::domain).transpose()
    }
}

impl Field for Box<Command> {
    type Wire = Bytes;

    fn to_wire(&self) -> Bytes {
        self.encode().into()
    }

    fn from_wire(_: &'static str, wire: Bytes) -> Result<Self, Undecodable> {
        Command::decode_plain(&wire).map(Self::new)
    }
}

impl<const N: usize> Field for [u8; N] {
    type Wire = Bytes;

    fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(self)
    }

    fn from_wire(name: &'static str, wire: Bytes) -> Result<Self, Undecodable> {
        exactly(name, &wire)
    }
}

impl<T: Field> Field for Vec<T> {
    type Wire = Vec<T::Wire>;

    fn to_wire(&self) -> Self::Wire {
        self.iter().map(T::to_wire).collect()
    }

    fn from_wire(name: &'static str, wire: Self::Wire) -> Result<Self, Undecodable> {
        wire.into_iter()
            .map(|one| T::from_wire(name, one))
            .collect()
    }
}

fn known_plan(plan: DrillPlan) -> Result<DrillPlan, Undecodable> {
    known_kind(plan.kind)?;
    Ok(plan)
}

fn lease_to((domain, epoch): &(Domain, u64)) -> proto::renew_leases::Lease {
    proto::renew_leases::Lease {
        domain: domain.to_string(),
        epoch: *epoch,
    }
}

fn lease_from(lease: proto::renew_leases::Lease) -> Result<(Domain, u64), Undecodable> {
    Ok((wire::domain(&lease.domain)?, lease.epoch))
}

/// A message, with the version of its pending notification.
fn merged_to((message, version): &(MessageId, u64)) -> proto::report::Merged {
    proto::report::Merged {
        message: message.to_wire(),
        version: *version,
    }
}

fn merged_from(merged: proto::report::Merged) -> Result<(MessageId, u64), Undecodable> {
    Ok((wire::message_id(&merged.message)?, merged.version))
}

/// Two enumerations with the same names of values. Generates both conversions; 0 does not decode.
macro_rules! same_names {
    ($ours:ident, $theirs:ident, $to:ident, $from:ident, $what:literal: $($name:ident),*) => {
        fn $to(value: $ours) -> proto::$theirs {
            match value {
                $($ours::$name => proto::$theirs::$name,)*
            }
        }

        fn $from(number: i32) -> Result<$ours, Undecodable> {
            match proto::$theirs::try_from(number) {
                $(Ok(proto::$theirs::$name) => Ok($ours::$name),)*
                _ => Err(Undecodable::unknown($what)),
            }
        }
    };
}

same_names!(Kind, ReportKind, kind_to, kind_from, "kind of report": Failed, Delayed, Relayed);
same_names!(
    Disposal, Disposal, disposal_to, disposal_from, "disposal":
    Requeue, Discard, Bounce, Hold, Release, Delete, Undelete, Redeliver, Dismiss, Purge
);
same_names!(
    State, State, state_to, state_from, "state":
    Queued, Refused, OnHold, Deleted, Delivered, Bounced, Dropped, Discarded
);
same_names!(ReportFate, ReportFate, fate_to, fate_from, "fate of a report": Delivered, Deferred, Dropped);
same_names!(Cause, Cause, cause_to, cause_from, "cause": Refused, Expired, ByHand);
same_names!(
    Silence, Silence, silence_to, silence_from, "silence":
    NullSender, NotWanted, Forged, Spam, Unreachable, DeliveredBefore
);
same_names!(Proof, Proof, proof_to, proof_from, "proof": Authenticated, Unknown, DnsFailed, Forged);
