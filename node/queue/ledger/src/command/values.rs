//! Makes a command from its name and a source of plain values. So scenarios and fuzzing know a new command without
//! code of their own for it.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Envelope, MessageId, NodeId, Proof, Timestamp};

use crate::customers::account::AccountChange;
use crate::customers::inbox::Entry;
use crate::customers::notice::{Announcement, Target};
use crate::members::acme::AcmeChange;
use crate::members::alarm::Alarm;
use crate::members::drill::{DrillEvent, DrillPlan, DrillReport, DrillSchedule};
use crate::members::readiness::Remark;
use crate::{
    AttemptResult, Brand, Command, Disposal, Member, Observation, OperatorToken, PickupAcl,
    PlanChange, PolicyChange, Primary, ReportOutcome, Role, Route, Seq, Source, State, Terms,
    ZoneCheck,
};

/// The values for [`Command::of_values`], which asks for them in the order of the fields.
pub trait Values {
    fn flag(&mut self) -> bool;
    fn number(&mut self) -> u64;
    fn text(&mut self) -> String;
    fn domain(&mut self) -> Domain;
    fn node(&mut self) -> NodeId;
    fn message(&mut self) -> MessageId;
    fn seq(&mut self) -> Seq;
    fn time(&mut self) -> Timestamp;
    /// The length of the list that comes next. An optional value is a list of one at most.
    fn length(&mut self) -> usize;
}

/// The type of a command's field.
pub(crate) trait FromValues: Sized {
    /// `None`: the type is not plain, or the value does not fit.
    fn from_values(values: &mut dyn Values) -> Option<Self>;
}

macro_rules! from_values {
    ($values:ident; $($($type:ty),+ => $value:expr;)*) => {
        $($(impl FromValues for $type {
            #[allow(unused_variables, reason = "a type that is not plain takes no value")]
            fn from_values($values: &mut dyn Values) -> Option<Self> {
                $value
            }
        })+)*
    };
}

from_values! { values;
    bool => Some(values.flag());
    u8, u32 => values.number().try_into().ok();
    u64 => Some(values.number());
    String => Some(values.text());
    Domain => Some(values.domain());
    NodeId => Some(values.node());
    MessageId => Some(values.message());
    Seq => Some(values.seq());
    Timestamp => Some(values.time());
    Entry => Some(Self {
        name: values.text(), display_name: values.text(), aliases: Vec::from_values(values)?,
        groups: Vec::from_values(values)?, writes_as: Vec::from_values(values)?, private: values.text(),
        is_disabled: values.flag(), is_from_source: values.flag(), is_removed: values.flag(),
        confirms_private: values.flag(), ..Self::default()
    });
    Alarm => Some(Self {
        key: values.text(), kind: values.text(), text: values.text(), fix: values.text(), since_ms: values.number(),
        told_ms: values.number(), gone_ms: values.number()
    });
    Remark => Some(Self {
        subject: values.text(), of: values.text(), found: values.text(), fix: values.text(), at_ms: values.number()
    });
    AccountChange, AcmeChange, PickupAcl, Box<Command>, Disposal, (Domain, u64), DrillEvent, DrillPlan, DrillReport,
    DrillSchedule, Envelope, Kind, Member, AttemptResult, PlanChange, PolicyChange, Primary, ReportOutcome, Role,
    Observation, Proof, State, (MessageId, u64), Announcement, Target, ZoneCheck, Terms, Source, OperatorToken, Brand,
    Route => None;
}

/// A text, padded with zeros.
impl<const N: usize> FromValues for [u8; N] {
    fn from_values(values: &mut dyn Values) -> Option<Self> {
        let text = values.text();
        let mut bytes = [0; N];
        bytes
            .get_mut(..text.len())?
            .copy_from_slice(text.as_bytes());
        Some(bytes)
    }
}

impl<T: FromValues> FromValues for Vec<T> {
    fn from_values(values: &mut dyn Values) -> Option<Self> {
        (0..values.length())
            .map(|_| T::from_values(values))
            .collect()
    }
}

impl<T: FromValues> FromValues for Option<T> {
    fn from_values(values: &mut dyn Values) -> Option<Self> {
        let mut list = Vec::from_values(values)?;
        (list.len() <= 1).then(|| list.pop())
    }
}
