//! Programs that use what is not deprecated in the last release, 0.6.0. The test is that they compile, so never adapt them
//! to a change. `tests/cluster/clients/library.rs` runs those that have a function `run`.

#![allow(dead_code)]

/// Builds each struct from exactly these fields.
macro_rules! all_fields {
    ($($($name:ident)::+ { $($field:ident: $type:ty),* })*) => {$(
        const _: () = {
            let _ = |$($field: $type),*| $($name)::+ { $($field),* };
        };
    )*};
}

/// Matches each enum without a wildcard, and checks the payload or the number of each variant.
macro_rules! all_variants {
    ($($name:ty {
        $($variant:ident $(($($payload:ty),*))? $(= $number:literal)?),*
    })*) => {$(
        const _: () = {
            type Enum = $name;
            let _ = |value: Enum| match value { $(Enum::$variant { .. } => ()),* };
            $(
                $(let _: fn($($payload),*) -> Enum = Enum::$variant;)?
                $(assert!(Enum::$variant as i32 == $number);)?
            )*
        };
    )*};
}

#[path = "1ccd2ee"]
mod of_1ccd2ee {
    mod program;
    mod shared_types;
    mod signatures;
    mod spawned;
    mod storage_policies;
    mod types;
}
