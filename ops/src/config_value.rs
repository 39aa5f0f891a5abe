//! Reads the value of a key with a unit: a number of that unit, or a size or a time in quotes.

use std::fmt;
use std::marker::PhantomData;

use cairn_proto::quantity::Unit;
use serde::de::{DeserializeSeed, Deserializer, Error, SeqAccess, Unexpected, Visitor};

/// Reads a `T` in a unit.
#[derive(Debug)]
pub struct InUnit<T> {
    unit: Option<Unit>,
    value: PhantomData<T>,
}

impl<T> InUnit<T> {
    /// Takes the name of the unit. If that is neither a size nor a time, only a number is accepted.
    pub fn named(name: &str) -> InUnit<T> {
        InUnit { unit: Unit::named(name), value: PhantomData }
    }

    fn of<Part>(&self) -> InUnit<Part> {
        InUnit { unit: self.unit, value: PhantomData }
    }
}

/// Reads one integer.
struct Count<T>(InUnit<T>);

impl<T: TryFrom<u128>> Visitor<'_> for Count<T> {
    type Value = T;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(unit) = self.0.unit else { return out.write_str("a whole number") };
        let other = if unit.is_size() { "a size such as \"10G\"" } else { "a time such as \"90s\"" };
        write!(out, "a whole number of {}, or {other}", unit.plural())
    }

    fn visit_u64<E: Error>(self, count: u64) -> Result<T, E> {
        T::try_from(count.into()).map_err(|_| E::custom(format!("{count}: too large")))
    }

    fn visit_i64<E: Error>(self, count: i64) -> Result<T, E> {
        match u64::try_from(count) {
            Ok(count) => self.visit_u64(count),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(count), &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        match self.0.unit {
            Some(unit) => unit.parse(text).map_err(E::custom),
            None => Err(E::invalid_type(Unexpected::Str(text), &self)),
        }
    }
}

macro_rules! counts {
    ($($integer:ty),*) => {$(
        impl<'de> DeserializeSeed<'de> for InUnit<$integer> {
            type Value = $integer;

            fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<$integer, D::Error> {
                value.deserialize_any(Count(self))
            }
        }
    )*};
}
counts!(u32, u64, usize);

/// TOML has no null, so a key that is present has a value.
impl<'de, T: TryFrom<u128>> DeserializeSeed<'de> for InUnit<Option<T>> {
    type Value = Option<T>;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<Option<T>, D::Error> {
        value.deserialize_any(Count(self.of())).map(Some)
    }
}

impl<'de> DeserializeSeed<'de> for InUnit<(u64, u64)> {
    type Value = (u64, u64);

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(u64, u64), D::Error> {
        value.deserialize_tuple(2, self)
    }
}

impl<'de> Visitor<'de> for InUnit<(u64, u64)> {
    type Value = (u64, u64);

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of two values")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<(u64, u64), A::Error> {
        let mut next = |index| {
            values.next_element_seed(self.of::<u64>())?.ok_or_else(|| A::Error::invalid_length(index, &self))
        };
        Ok((next(0)?, next(1)?))
    }
}
