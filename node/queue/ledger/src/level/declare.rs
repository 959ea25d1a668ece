//! Declares feature levels so that the compiler rejects a command, a field or a variant that has none.
//!
//! In `Self::Flush: PREVIOUS(domain, via), SOME_FEATURE(reason);` the first group has the level of the command or type.
//! `PREVIOUS` stands for all that the previous release knows. **A new field goes into a new group**, whose level is
//! needed only if the field is set. The field's value can need a higher level: its type decides that, or the expression
//! in `field = level`.
//!
//! The error "pattern requires `..`" in this file means that a field has no level yet. Do not add `..`.

use super::PREVIOUS;

/// A value that can be in a command.
pub(super) trait NeedsLevel {
    /// The lowest feature level at which all nodes understand this value.
    fn needs(&self) -> u32;
}

impl<T: NeedsLevel> NeedsLevel for Option<T> {
    fn needs(&self) -> u32 {
        self.as_ref().map_or(PREVIOUS, T::needs)
    }
}

impl<T: NeedsLevel> NeedsLevel for Vec<T> {
    fn needs(&self) -> u32 {
        self.iter().map(T::needs).fold(PREVIOUS, u32::max)
    }
}

impl<T: NeedsLevel> NeedsLevel for Box<T> {
    fn needs(&self) -> u32 {
        T::needs(self)
    }
}

/// Protobuf does not encode a default value, so an older node misses nothing.
pub(super) fn is_set<T: Default + PartialEq>(field: &T) -> bool {
    *field != T::default()
}

/// For structs, and for enums with named fields. The pattern has no `..`, and the `match` no `_`.
macro_rules! fields {
    (@value $field:ident) => { $field.needs() };
    (@value $field:ident $level:expr) => { $level };
    ($($type:ty {$(
        $($path:ident)::+: $first:tt($($field:ident $(= $level:expr)?),*)
        $(, $later:tt($($added:ident $(= $added_level:expr)?),*))*;
    )*})*) => {$(
        impl NeedsLevel for $type {
            fn needs(&self) -> u32 {
                match self {$(
                    $($path)::+ { $($field,)* $($($added,)*)* } => PREVIOUS.max($first)
                        $(.max(fields!(@value $field $($level)?)))*
                        $($(.max(if declare::is_set($added) {
                            fields!(@value $added $($added_level)?).max($later)
                        } else {
                            PREVIOUS
                        }))*)*,
                )*}
            }
        }
    )*};
}

/// For enums without fields.
macro_rules! variants {
    ($($type:ty: $($level:ident($($variant:ident),*)),*;)*) => {$(
        impl NeedsLevel for $type {
            fn needs(&self) -> u32 {
                match self {
                    $($(Self::$variant)|* => $level,)*
                }
            }
        }
    )*};
}

/// For types that are encoded as plain numbers, texts or bytes, and so cannot get a field.
macro_rules! scalars {
    ($($type:ty),*) => {$(
        impl NeedsLevel for $type {
            fn needs(&self) -> u32 {
                PREVIOUS
            }
        }
    )*};
}

pub(super) use {fields, scalars, variants};
