//! The messages of `ledger.proto`. The other `.proto` files have crates of their own, so that the
//! ledger needs no gRPC, and a change of one file rebuilds only its users.

#![allow(clippy::pedantic)]

/// The commands of the replicated log, and the rows of the state.
pub mod ledger {
    include!(concat!(env!("OUT_DIR"), "/holdfast.ledger.v1.rs"));
}

/// `$to`, with the settings of `$from` that a plan has for its domains. This is the one list of them: policies, changes of
/// a plan and the plans of `admin.proto` all have these fields.
#[macro_export]
macro_rules! with_plan_settings {
    ($to:expr, $from:expr) => {
        $crate::with_plan_settings!($to, $from, |_, new| new)
    };
    // `$how` combines the two values of each field.
    ($to:expr, $from:expr, $how:expr) => {
        $crate::with_plan_settings!($to, $from, $how; lifetime_ms keep_finished_ms quota_bytes quota_messages full_for_good
            probe_ms ping send_recipients delay_ms keep_delivered_ms keep_readable notify_after_ms server_change_ms
            connections atrn sender_check filter)
    };
    ($to:expr, $from:expr, $how:expr; $($field:ident)*) => {{
        let mut to = $to;
        let from = &$from;
        $(to.$field = ($how)(to.$field, from.$field);)*
        to
    }};
}

impl ledger::SenderCheck {
    /// As people type it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Mark => "mark",
            Self::Refuse => "refuse",
        }
    }
}

impl ledger::Filter {
    /// As people type it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Mark => "mark",
            Self::Refuse => "refuse",
        }
    }
}

// prost derives no `Eq` for a message with a list of messages.
impl Eq for ledger::Event {}
