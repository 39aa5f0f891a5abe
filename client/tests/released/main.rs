//! Programs that were written against earlier releases of the library. The test is that they compile, so never adapt
//! them to a change. `tests/cluster/clients/library.rs` runs those that have a function `run`.

#![allow(dead_code, deprecated)]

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
        $($variant:ident $(($($payload:ty),*))? $({ $($field:ident: $type:ty),* })? $(= $number:literal)?),*
    })*) => {$(
        const _: () = {
            type Enum = $name;
            let _ = |value: Enum| match value { $(Enum::$variant { .. } => ()),* };
            $(
                $(let _: fn($($payload),*) -> Enum = Enum::$variant;)?
                $(let _ = |$($field: $type),*| Enum::$variant { $($field),* };)?
                $(assert!(Enum::$variant as i32 == $number);)?
            )*
        };
    )*};
}

mod first_release;

mod d235845 {
    mod signatures;
    mod with_defaults;
}

mod c4d9b22 {
    mod control_messages;
    mod data_messages;
    mod fs_messages;
    mod other_signatures;
    mod program;
    mod shared_types;
    mod signatures;
    mod spawned;
    mod types;
}

#[path = "3ac985c"]
mod of_3ac985c {
    mod legacy;
    mod program;
}

#[path = "3906967"]
mod of_3906967 {
    mod program;
}

#[path = "77ca5ea"]
mod of_77ca5ea {
    mod program;
}
