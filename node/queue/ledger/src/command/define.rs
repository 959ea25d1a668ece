//! Generates the enum [`Command`](super::Command) and its methods. A declaration has these parts:
//!
//! - The variant, its name in logs and metrics, and its fields.
//! - `encoded by`: a module of `wire/custom.rs`, if the protobuf message has other fields. `also as` names a second
//!   protobuf verb that decodes to this command.
//! - `body`: the message body that must be durable on a node before the command enters its log.
//! - `repeat`: whether the command may be proposed twice.
//! - `audit`: the sentence for the audit, and the domain that it is about. Without this part, a person cannot give the
//!   command.
//! - `apply`: what the command does. Like the other expressions, it sees the fields by reference.

macro_rules! define_commands {
    (@says) => { None };
    (@says $says:expr) => { Some($says) };
    (@about) => { None };
    (@about $says:expr) => { Some(None) };
    (@about $says:expr, $domain:ident) => { Some(Option::<&Domain>::from($domain)) };
    (@values $values:ident $verb:ident [$($field:ident)*]) => {
        Some(Self::$verb { $($field: FromValues::from_values($values)?),* })
    };
    (@values $values:ident $verb:ident $fields:tt $form:ident) => { None };
    (@encode $verb:ident [$($field:ident)*]) => { Verb::$verb(proto::$verb { $($field: $field.to_wire()),* }) };
    (@encode $verb:ident [$($field:ident)*] $form:ident) => { custom::$form::to_wire($($field),*) };
    (@decode $wire:ident $verb:ident [$($field:ident)*]) => {
        Self::$verb { $($field: Field::from_wire(stringify!($field), $wire.$field)?),* }
    };
    (@decode $wire:ident $verb:ident $fields:tt $form:ident) => { custom::$form::from_wire($wire)? };
    ($(
        $(#[$doc:meta])*
        $verb:ident = $name:literal $(encoded by $form:ident)? $(also as $alias:ident)?
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty,)* })?
        body: $body:expr; repeat: $repeat:expr;
        $(audit $(of $domain:ident)?: $says:expr;)?
        apply: |$tx:pat_param| $apply:expr;
    )*) => {
        #[derive(Clone, PartialEq, Eq)]
        pub enum Command {
            $($(#[$doc])* $verb $({ $($(#[$field_doc])* $field: $type,)* })?,)*
        }

        #[allow(unused_variables, reason = "each expression sees all fields, and needs only some")]
        impl Command {
            pub const VERBS: &'static [&'static str] = &[$($name),*];

            /// The name of the command, for logs and metrics.
            pub fn verb(&self) -> &'static str {
                match self {
                    $(Self::$verb { .. } => $name,)*
                }
            }

            /// The command of this name, for tests. `None`: there is none, or its fields are not plain values.
            pub fn of_values(verb: &str, values: &mut dyn Values) -> Option<Self> {
                match verb {
                    $($name => define_commands!(@values values $verb [$($($field)*)?] $($form)?),)*
                    _ => None,
                }
            }

            /// The body that must be durable on a node before the command enters its log.
            pub fn body(&self) -> Option<&BodyRef> {
                match self {
                    $(Self::$verb $({ $($field),* })? => $body,)*
                }
            }

            pub fn repeat(&self) -> Repeat {
                match self {
                    $(Self::$verb $({ $($field),* })? => $repeat,)*
                }
            }

            fn says(&self) -> Option<String> {
                match self {
                    $(Self::$verb $({ $($field),* })? => define_commands!(@says $($says)?),)*
                }
            }

            /// The domain that the command is about, if any. The outer `None`: a person cannot give the command.
            pub(crate) fn about(&self) -> Option<Option<&Domain>> {
                match self {
                    $(Self::$verb { $($($domain,)?)? .. } => define_commands!(@about $($says $(, $domain)?)?),)*
                }
            }

            /// Changes the state. A refusal has changed nothing.
            pub(crate) fn carry_out(&self, tx: &mut Tx<'_>) -> Result<Reply, KvError> {
                match self {
                    $(Self::$verb $({ $($field),* })? => {
                        let $tx = tx;
                        $apply
                    })*
                }
            }

            pub(crate) fn to_wire(&self) -> Verb {
                match self {
                    $(Self::$verb $({ $($field),* })? => define_commands!(@encode $verb [$($($field)*)?] $($form)?),)*
                }
            }

            pub(crate) fn from_wire(verb: Verb) -> Result<Self, Undecodable> {
                Ok(match verb {
                    $(Verb::$verb(wire) $(| Verb::$alias(wire))? => {
                        define_commands!(@decode wire $verb [$($($field)*)?] $($form)?)
                    })*
                    retired_verbs!() => return Err(Undecodable::retired("command")),
                })
            }
        }
    };
}

pub(super) use define_commands;
