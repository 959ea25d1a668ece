//! Makes [`Command`](crate::apply::Command) and its methods of the list in `mod.rs`.
//!
//! - `since`: the feature level that brought the command, if it is newer than the first release. A number, or its
//!   name in `level/mod.rs` if other code asks for it.
//! - `body`: the body that must be durable on a node before the command enters its log. There is no default.
//! - `repeat`: whether the command may be proposed twice. There is no default.
//! - `audit`: what the audit says, and the domain that the command is about. People can give only commands with this.
//! - `apply`: what the command does. The expression sees the fields, by reference, and the names at the head of the list.
//! - `from … by …`: the wire form, if it is not simply the fields. `wire/custom.rs` has it.

macro_rules! commands {
    (@level) => { level::FIRST };
    (@level $level:ident) => { level::$level };
    (@level $level:literal) => { $level };
    (@says) => { None };
    (@says $says:expr) => { Some($says) };
    (@about) => { None };
    (@about $says:expr) => { Some(None) };
    (@about $says:expr, $domain:ident) => { Some(Option::<&Domain>::from($domain)) };
    (apply($kv:ident, $when:ident, $seq:ident, $effects:ident) with fields {
        $(
            $(#[$about:meta])*
            $verb:ident = $name:literal $(since $level:tt)? {
                $($(#[$field_about:meta])* $field:ident: $type:ty,)*
            }
            body: $body:expr; repeat: $repeat:expr;
            $(audit $(of $domain:ident)?: $says:expr;)?
            apply: $apply:expr;
        )*
    } without fields {
        $(
            $(#[$bare_about:meta])*
            $bare:ident = $bare_name:literal $(since $bare_level:tt)?;
            body: $bare_body:expr; repeat: $bare_repeat:expr;
            $(audit: $bare_says:expr;)?
            apply: $bare_apply:expr;
        )*
    } with a wire form of their own {
        $(
            $(#[$own_about:meta])*
            $own:ident = $own_name:literal $(since $own_level:tt)? from $($wire:ident)|+ by $form:ident {
                $($(#[$own_field_about:meta])* $own_field:ident: $own_type:ty,)*
            }
            body: $own_body:expr; repeat: $own_repeat:expr;
            $(audit $(of $own_domain:ident)?: $own_says:expr;)?
            apply: $own_apply:expr;
        )*
    }) => {
        #[derive(Clone, PartialEq, Eq)]
        pub enum Command {
            $($(#[$about])* $verb { $($(#[$field_about])* $field: $type,)* },)*
            $($(#[$bare_about])* $bare,)*
            $($(#[$own_about])* $own { $($(#[$own_field_about])* $own_field: $own_type,)* },)*
        }

        impl Command {
            /// The names of all commands.
            pub const VERBS: &'static [&'static str] =
                &[$($name,)* $($bare_name,)* $($own_name,)*];

            /// The name of the command, for logs and metrics.
            #[must_use]
            pub fn verb(&self) -> &'static str {
                match self {
                    $(Self::$verb { .. } => $name,)*
                    $(Self::$bare => $bare_name,)*
                    $(Self::$own { .. } => $own_name,)*
                }
            }

            /// The command of this name, for tests. `None`: there is none, or its fields are not plain values.
            pub fn of_values(verb: &str, values: &mut dyn Values) -> Option<Self> {
                match verb {
                    $($name => Some(Self::$verb { $($field: FromValues::from_values(values)?),* }),)*
                    $($bare_name => Some(Self::$bare),)*
                    _ => None,
                }
            }

            /// The body that must be durable on a node before the command enters its log.
            #[must_use]
            #[allow(unused_variables, reason = "few fields have a body")]
            pub fn body(&self) -> Option<&BodyRef> {
                match self {
                    $(Self::$verb { $($field),* } => $body,)*
                    $(Self::$bare => $bare_body,)*
                    $(Self::$own { $($own_field),* } => $own_body,)*
                }
            }

            #[must_use]
            #[allow(unused_variables, reason = "only a command in a field matters")]
            pub fn repeat(&self) -> Repeat {
                match self {
                    $(Self::$verb { $($field),* } => $repeat,)*
                    $(Self::$bare => $bare_repeat,)*
                    $(Self::$own { $($own_field),* } => $own_repeat,)*
                }
            }

            /// Since which feature level the command exists.
            pub(crate) fn verb_level(&self) -> u32 {
                match self {
                    $(Self::$verb { .. } => commands!(@level $($level)?),)*
                    $(Self::$bare => commands!(@level $($bare_level)?),)*
                    $(Self::$own { .. } => commands!(@level $($own_level)?),)*
                }
            }

            #[allow(unused_variables, reason = "the audit does not tell every field")]
            fn says(&self) -> Option<String> {
                match self {
                    $(Self::$verb { $($field),* } => commands!(@says $($says)?),)*
                    $(Self::$bare => commands!(@says $($bare_says)?),)*
                    $(Self::$own { $($own_field),* } => commands!(@says $($own_says)?),)*
                }
            }

            /// The domain that the command is about, if any. `None`: the command is for nodes only.
            pub(crate) fn about(&self) -> Option<Option<&Domain>> {
                match self {
                    $(Self::$verb { $($($domain,)?)? .. } => {
                        commands!(@about $($says $(, $domain)?)?)
                    })*
                    $(Self::$bare => commands!(@about $($bare_says)?),)*
                    $(Self::$own { $($($own_domain,)?)? .. } => {
                        commands!(@about $($own_says $(, $own_domain)?)?)
                    })*
                }
            }

            /// Changes the state. A refusal has changed nothing.
            #[allow(unused_variables, reason = "a field may be for the audit only")]
            pub(crate) fn carry_out(
                &self,
                $kv: &mut dyn Kv,
                $when: Logged,
                $seq: Seq,
                $effects: &mut Vec<Effect>,
            ) -> Result<Reply, KvError> {
                match self {
                    $(Self::$verb { $($field),* } => $apply,)*
                    $(Self::$bare => $bare_apply,)*
                    $(Self::$own { $($own_field),* } => $own_apply,)*
                }
            }

            pub(crate) fn to_wire(&self) -> Verb {
                match self {
                    $(Self::$verb { $($field),* } => {
                        Verb::$verb(proto::$verb { $($field: $field.to_wire()),* })
                    })*
                    $(Self::$bare => Verb::$bare(proto::$bare {}),)*
                    $(Self::$own { $($own_field),* } => custom::$form::to_wire($($own_field),*),)*
                }
            }

            pub(crate) fn from_wire(verb: Verb) -> Result<Self, Undecodable> {
                Ok(match verb {
                    $(Verb::$verb(wire) => Self::$verb {
                        $($field: Field::from_wire(stringify!($field), wire.$field)?),*
                    },)*
                    $(Verb::$bare(_) => Self::$bare,)*
                    $($(Verb::$wire(wire))|+ => custom::$form::from_wire(wire)?,)*
                })
            }
        }
    };
}

pub(crate) use commands;
