//! Self-describing settings: one definition gives the structure for a parser, its defaults,
//! and the reference.

/// One key of a section of the configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigKey {
    /// The name in the file.
    pub name: &'static str,
    /// The type of a value, as in TOML.
    pub kind: String,
    /// The unit of a number.
    pub unit: &'static str,
    /// The default as TOML, if there is one.
    pub default: Option<String>,
    /// The description.
    pub about: String,
}

impl ConfigKey {
    /// Describes a field by its type, its default as `{:?}` shows it, and its documentation.
    pub fn of(name: &'static str, rust: &str, unit: &'static str, default: String, about: &str) -> ConfigKey {
        let rust: String = rust.chars().filter(|letter| !letter.is_whitespace()).collect();
        let inner = rust.strip_prefix("Option<").and_then(|rest| rest.strip_suffix('>'));
        let kind = kind(inner.unwrap_or(&rust));
        let about: Vec<&str> = about.split_whitespace().collect();
        ConfigKey { name, kind: kind.into(), unit, default: toml(&default), about: about.join(" ") }
    }
}

/// Returns the TOML name for a type of Rust.
fn kind(rust: &str) -> &'static str {
    match rust {
        "bool" => "boolean",
        "PathBuf" => "path",
        "Vec<PathBuf>" => "list of paths",
        "SocketAddr" => "\"IP:PORT\"",
        "String" => "string",
        "Vec<String>" | "Vec<ClassLabel>" => "list of strings",
        "(u64,u64)" => "[integer, integer]",
        _ => "integer",
    }
}

/// Converts a value from its `{:?}` form to TOML: an option to its content, and an empty value to `None`.
fn toml(shown: &str) -> Option<String> {
    let held = shown.strip_prefix("Some(").and_then(|rest| rest.strip_suffix(')')).unwrap_or(shown);
    if matches!(held, "None" | "\"\"" | "[]") {
        return None;
    }
    if let Some(pair) = held.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        return Some(format!("[{pair}]"));
    }
    let is_address = held.parse::<std::net::SocketAddr>().is_ok();
    Some(if is_address { format!("\"{held}\"") } else { held.to_owned() })
}

/// Defines a section of the configuration file: a structure that `serde` fills, where unknown keys are an
/// error; its `Default`; and `keys()`, which describes every key.
///
/// A field reads `name: type = default, "unit";`, with its meaning as documentation. `name | "earlier": ...`
/// also accepts the name that the key had in an earlier release. A key with a unit also takes a size or a time in quotes. Fields in a second block, after `and`, are
/// not keys.
#[macro_export]
macro_rules! settings {
    (
        $(#[doc = $doc:expr])*
        pub struct $section:ident {
            $($(#[doc = $about:expr])* $key:ident $(| $released:literal)?: $kind:ty = $default:expr, $unit:tt;)*
        }
        $(and { $($(#[doc = $aside_doc:expr])* $aside:ident: $aside_kind:ty = $aside_default:expr;)* })?
    ) => {
        $(#[doc = $doc])*
        #[derive(Debug, Clone)]
        pub struct $section {
            $($(#[doc = $about])* pub $key: $kind,)*
            $($($(#[doc = $aside_doc])* pub $aside: $aside_kind,)*)?
        }

        impl Default for $section {
            fn default() -> $section {
                $section {
                    $($key: $default,)*
                    $($($aside: $aside_default,)*)?
                }
            }
        }

        // Not derived, since the derived code cannot be told the unit of a field.
        impl<'de> ::serde::Deserialize<'de> for $section {
            fn deserialize<D: ::serde::Deserializer<'de>>(from: D) -> ::std::result::Result<$section, D::Error> {
                #[allow(non_camel_case_types)]
                #[derive(Clone, Copy, PartialEq, ::serde::Deserialize)]
                #[serde(field_identifier)]
                enum Key {
                    $($(#[serde(alias = $released)])? $key,)*
                }

                struct Keys;
                impl<'de> ::serde::de::Visitor<'de> for Keys {
                    type Value = $section;

                    fn expecting(&self, out: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                        out.write_str("a section")
                    }

                    fn visit_map<A: ::serde::de::MapAccess<'de>>(self, mut map: A) -> ::std::result::Result<$section, A::Error> {
                        let (mut section, mut seen) = ($section::default(), Vec::new());
                        while let Some(key) = map.next_key::<Key>()? {
                            match key {
                                $(Key::$key if seen.contains(&key) => {
                                    return Err(::serde::de::Error::duplicate_field(stringify!($key)));
                                })*
                                $(Key::$key => section.$key = $crate::setting_value!(map, $kind, $unit)?,)*
                            }
                            seen.push(key);
                        }
                        Ok(section)
                    }
                }
                from.deserialize_map(Keys)
            }
        }

        impl $section {
            /// Every key of the section, in order.
            pub fn keys() -> Vec<$crate::config_key::ConfigKey> {
                let default = $section::default();
                vec![$($crate::config_key::ConfigKey::of(
                    stringify!($key), stringify!($kind), $unit, format!("{:?}", default.$key), concat!($($about),*),
                )),*]
            }
        }
    };
}

/// Reads the next value of a section for [`settings`].
#[doc(hidden)]
#[macro_export]
macro_rules! setting_value {
    ($map:ident, $kind:ty, "") => {
        $map.next_value()
    };
    ($map:ident, $kind:ty, $unit:literal) => {
        $map.next_value_seed($crate::config_value::InUnit::<$kind>::named($unit))
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_and_defaults_are_shown_as_toml_has_them() {
        let of = |rust: &str, default: &str| {
            let key = ConfigKey::of("x", rust, "", default.into(), " Says\n  what. ");
            (key.kind, key.default)
        };
        assert_eq!(of("u64", "5"), ("integer".into(), Some("5".into())));
        assert_eq!(of("Option < u64 >", "None"), ("integer".into(), None));
        assert_eq!(of("Option<SocketAddr>", "Some(127.0.0.1:1)").1, Some("\"127.0.0.1:1\"".into()));
        assert_eq!(of("(u64, u64)", "(150, 300)"), ("[integer, integer]".into(), Some("[150, 300]".into())));
        assert_eq!(of("Vec<String>", "[]"), ("list of strings".into(), None));
        assert_eq!(ConfigKey::of("x", "bool", "", "true".into(), " Says\n  what. ").about, "Says what.");
    }
}
