//! Conversions between the public types and those of the engine.
//!
//! The traits are private because implementations of `From` would make the engine's types part of the interface.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::filesystem::AclEntries;
use crate::{Coding, Result};

/// Moves a value into its counterpart, in either direction. Buffers are not copied.
pub(crate) trait Convert<T> {
    fn convert(self) -> T;
}

macro_rules! unchanged {
    ($($type:ty),*) => {$(
        impl Convert<$type> for $type {
            fn convert(self) -> $type {
                self
            }
        }
    )*};
}
// `u8` is absent, so that a `Vec<u8>` is moved as a whole.
unchanged!((), bool, u32, u64, i64, usize, Vec<u8>, Bytes, String, OsString, PathBuf, Duration, SystemTime);
unchanged!(AclEntries, Coding, cairn_host::Env, cairn_proto::fs::Tiering);

impl<A: Clone + Convert<B>, B> Convert<B> for &A {
    fn convert(self) -> B {
        A::convert(self.clone())
    }
}

impl<A: Convert<B>, B> Convert<Option<B>> for Option<A> {
    fn convert(self) -> Option<B> {
        self.map(A::convert)
    }
}

impl<A: Convert<B>, B> Convert<Vec<B>> for Vec<A> {
    fn convert(self) -> Vec<B> {
        self.into_iter().map(A::convert).collect()
    }
}

impl<A: Convert<B>, B, E: Convert<F>, F> Convert<Result<B, F>> for Result<A, E> {
    fn convert(self) -> Result<B, F> {
        self.map(A::convert).map_err(E::convert)
    }
}

/// Converts a struct of the engine field by field. With `<=>` it also converts back, and the fields that only the engine
/// has get their defaults.
macro_rules! convert_fields {
    ($($engine:ident)::+ => $public:ident { $($field:ident),* }) => {
        impl $crate::convert::Convert<$public> for $($engine)::+ {
            fn convert(self) -> $public {
                $public { $($field: $crate::convert::Convert::convert(self.$field)),* }
            }
        }
    };
    ($($engine:ident)::+ <=> $public:ident { $($field:ident),* }) => {
        convert_fields!($($engine)::+ => $public { $($field),* });

        impl $crate::convert::Convert<$($engine)::+> for $public {
            fn convert(self) -> $($engine)::+ {
                let mut value = $($engine)::+::default();
                $(value.$field = $crate::convert::Convert::convert(self.$field);)*
                value
            }
        }
    };
}

/// Converts an enum variant by variant.
macro_rules! convert_variants {
    ($($one:ident)::+ <=> $other:ty { $($variants:tt)* }) => {
        convert_variants!($($one)::+ => $other { $($variants)* });
        convert_variants!($other => $($one)::+ { $($variants)* });
    };
    ($from:ty => $to:ty { $($variant:ident $(($($field:ident),*))?),* }) => {
        impl $crate::convert::Convert<$to> for $from {
            fn convert(self) -> $to {
                match self {
                    $(Self::$variant $(($($field),*))? => {
                        <$to>::$variant $(($($crate::convert::Convert::convert($field)),*))?
                    })*
                }
            }
        }
    };
}

/// Converts a value of the engine into the public type that wraps it. With `Debug`, the wrapper prints as that value.
macro_rules! wrap {
    ($engine:ty => $public:ident) => {
        impl $crate::convert::Convert<$public> for $engine {
            fn convert(self) -> $public {
                $public { engine: self }
            }
        }
    };
    ($engine:ty => $public:ident: Debug) => {
        wrap!($engine => $public);

        impl std::fmt::Debug for $public {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Debug::fmt(&self.engine, f)
            }
        }
    };
}

pub(crate) use {convert_fields, convert_variants, wrap};
