//! What a bucket policy publishes.
//!
//! Only one kind of policy is understood: everybody may get objects, list them, or ask for the bucket's region. Any other
//! is refused as a whole, because a part that was passed over might be the one that restricts the rest.

use std::fmt::Display;

use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use serde::Deserialize;
use serde_json::Value;

use crate::error::{Error, Result, s3_error};

/// The versions of the policy language.
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

/// What a policy allows to clients without an access key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Publication {
    /// The keys that they may get.
    keys: Vec<Pattern>,
    /// The prefixes that they may list.
    prefixes: Vec<Pattern>,
    /// Whether they may ask for the region.
    has_location: bool,
}

impl Publication {
    /// Reads the policy of a bucket.
    pub fn parse(document: &[u8], bucket: &str) -> Result<Publication> {
        let mut publication = Publication::default();
        for statement in statements(document)? {
            publication.add(&statement, bucket)?;
        }
        Ok(publication)
    }

    /// Whether everybody may get the object with this key.
    pub fn has_key(&self, key: &str) -> bool {
        self.keys.iter().any(|pattern| pattern.matches(key))
    }

    /// Whether everybody may list the keys that begin with this prefix.
    pub fn lists(&self, prefix: &str) -> bool {
        self.prefixes.iter().any(|pattern| pattern.matches(prefix))
    }

    /// Whether a listing that everybody may ask for would show this key.
    pub fn shows(&self, key: &str) -> bool {
        self.prefixes
            .iter()
            .any(|(Pattern::Exactly(start) | Pattern::Beginning(start))| key.starts_with(start))
    }

    /// Whether everybody may list anything.
    pub fn has_listing(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Whether everybody may call an operation with this key, or with this prefix if it is a listing.
    pub fn allows(&self, operation: &str, key: &str, prefix: &str) -> bool {
        match operation {
            "GetObject" | "HeadObject" => self.has_key(key),
            "ListObjects" | "ListObjectsV2" => self.lists(prefix),
            "HeadBucket" => self.lists(""),
            "GetBucketLocation" => self.has_location,
            _ => false,
        }
    }

    fn add(&mut self, statement: &Statement, bucket: &str) -> Result<()> {
        statement.check_allows_everybody()?;
        let resources = Resources::parse(statement.resource.all(), bucket)?;
        let prefixes = statement.condition.as_ref().map_or(Ok(None), Condition::prefixes)?;

        for name in statement.action.all() {
            let action = Action::parse(name)?;
            if prefixes.is_some() && action != Action::ListBucket {
                return Err(unsupported(format!("{name} has a condition")));
            }
            match action {
                // An object has only the version `null`, which GetObject publishes.
                Action::GetObjectVersion if statement.has_action(Action::GetObject) => {}
                Action::GetObjectVersion => {
                    return Err(unsupported(format!("{name} needs s3:GetObject beside it")));
                }
                Action::GetObject if !resources.keys.is_empty() => self.keys.extend(resources.keys.clone()),
                Action::ListBucket if resources.has_bucket => {
                    self.prefixes.extend(prefixes.clone().unwrap_or(vec![Pattern::Beginning(String::new())]));
                }
                Action::GetBucketLocation if resources.has_bucket => self.has_location = true,
                _ => return Err(unsupported(format!("{name} applies to no resource of its statement"))),
            }
        }
        Ok(())
    }
}

/// A set of keys or of prefixes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Pattern {
    Exactly(String),
    Beginning(String),
}

impl Pattern {
    /// Reads a text that may end with `*`.
    fn with_wildcard(text: &str) -> Result<Pattern> {
        let start = text.strip_suffix('*');
        if start.unwrap_or(text).contains(['*', '?']) {
            return Err(unsupported(format!("{text:?} has a wildcard other than a final *")));
        }
        start.map_or_else(
            || literal(text).map(Pattern::Exactly),
            |start| literal(start).map(Pattern::Beginning),
        )
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Pattern::Exactly(whole) => text == whole,
            Pattern::Beginning(start) => text.starts_with(start),
        }
    }
}

fn literal(text: &str) -> Result<String> {
    if text.contains("${") {
        Err(unsupported(format!("{text:?} has a variable")))
    } else {
        Ok(text.to_owned())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    GetObject,
    GetObjectVersion,
    ListBucket,
    GetBucketLocation,
}

impl Action {
    fn parse(name: &str) -> Result<Action> {
        match name.to_ascii_lowercase().as_str() {
            "s3:getobject" => Ok(Action::GetObject),
            "s3:getobjectversion" => Ok(Action::GetObjectVersion),
            "s3:listbucket" => Ok(Action::ListBucket),
            "s3:getbucketlocation" => Ok(Action::GetBucketLocation),
            _ => Err(unsupported(format!("it has the action {name:?}"))),
        }
    }
}

/// What a statement is about.
#[derive(Default)]
struct Resources {
    has_bucket: bool,
    keys: Vec<Pattern>,
}

impl Resources {
    fn parse(names: &[String], bucket: &str) -> Result<Resources> {
        let (own, mut resources) = (format!("arn:aws:s3:::{bucket}"), Resources::default());
        for name in names {
            match name.strip_prefix(&own).and_then(|rest| rest.strip_prefix('/')) {
                Some(keys) if keys.split('/').any(|name| name.as_bytes() == SNAPSHOT_DIR_NAME) => {
                    return Err(unsupported("snapshots are never published"));
                }
                Some(keys) if !keys.is_empty() => resources.keys.push(Pattern::with_wildcard(keys)?),
                None if *name == own => resources.has_bucket = true,
                _ => {
                    return Err(unsupported(format!(
                        "the resource {name:?} is neither {own} nor keys in it"
                    )));
                }
            }
        }
        Ok(resources)
    }
}

// The document is read into structures, which refuse unknown and repeated fields. A map would keep the last of two.

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Document<S> {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: S,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Statement {
    #[serde(rename = "Sid")]
    _id: Option<String>,
    effect: String,
    principal: Principal,
    action: Texts,
    resource: Texts,
    condition: Option<Condition>,
}

impl Statement {
    fn has_action(&self, action: Action) -> bool {
        self.action.all().iter().any(|name| Action::parse(name).is_ok_and(|named| named == action))
    }

    fn check_allows_everybody(&self) -> Result<()> {
        if self.effect != "Allow" {
            return Err(unsupported(format!("it has the effect {:?}", self.effect)));
        }
        let (Principal::Plain(names) | Principal::Accounts { names }) = &self.principal;
        if names.all() != ["*"] {
            return Err(unsupported("it names a principal other than *"));
        }
        if self.action.all().is_empty() {
            return Err(unsupported("a statement has no action"));
        }
        Ok(())
    }
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "it names a principal other than *")]
enum Principal {
    Plain(Texts),
    Accounts {
        #[serde(rename = "AWS")]
        names: Texts,
    },
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a value is neither a string nor a list of strings")]
enum Texts {
    One(String),
    Many(Vec<String>),
}

impl Texts {
    fn all(&self) -> &[String] {
        match self {
            Texts::One(text) => std::slice::from_ref(text),
            Texts::Many(texts) => texts,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Condition {
    string_equals: Option<OnPrefix>,
    string_like: Option<OnPrefix>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OnPrefix {
    #[serde(rename = "s3:prefix")]
    values: Texts,
}

impl Condition {
    /// Returns the prefixes for which it holds. `None`: it is empty.
    fn prefixes(&self) -> Result<Option<Vec<Pattern>>> {
        let patterns: Result<Vec<Pattern>> = match (&self.string_equals, &self.string_like) {
            (None, None) => return Ok(None),
            (Some(on), None) => {
                on.values.all().iter().map(|text| literal(text).map(Pattern::Exactly)).collect()
            }
            (None, Some(on)) => on.values.all().iter().map(|text| Pattern::with_wildcard(text)).collect(),
            (Some(_), Some(_)) => Err(unsupported("a condition has two operators")),
        };
        patterns.map(Some)
    }
}

/// Returns the statements of a policy, of which there is at least one.
fn statements(document: &[u8]) -> Result<Vec<Statement>> {
    let outline: Value = serde_json::from_slice(document)
        .map_err(|error| s3_error!(MalformedPolicy, "The policy is not JSON: {error}."))?;
    let document: Document<Vec<Statement>> = if outline["Statement"].is_object() {
        let one: Document<Statement> = serde_json::from_slice(document).map_err(unsupported)?;
        Document { version: one.version, _id: None, statement: vec![one.statement] }
    } else {
        serde_json::from_slice(document).map_err(unsupported)?
    };

    if let Some(version) = document.version.filter(|version| !VERSIONS.contains(&version.as_str())) {
        return Err(unsupported(format!("it has the version {version:?}")));
    }
    if document.statement.is_empty() {
        return Err(unsupported("it has no statement"));
    }
    Ok(document.statement)
}

fn unsupported(reason: impl Display) -> Error {
    s3_error!(
        NotImplemented,
        "Policy not stored: {reason}; a policy can only allow s3:GetObject, s3:ListBucket and s3:GetBucketLocation to \
         everybody."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: &str =
        r#""Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/p*""#;

    fn parsed(fields: &str) -> Result<Publication> {
        Publication::parse(format!(r#"{{"Statement":[{{{fields}}}]}}"#).as_bytes(), "b")
    }

    #[test]
    fn a_policy_allows_only_what_it_names() {
        let objects = parsed(GET).unwrap();
        assert_eq!(["p", "p/a", "pa", "q/p"].map(|key| objects.has_key(key)), [true, true, true, false]);
        assert!(!objects.lists("p") && !objects.allows("PutObject", "p", ""));
        let with_versions = GET.replace(r#""s3:GetObject""#, r#"["s3:GetObjectVersion","s3:GetObject"]"#);
        assert_eq!(parsed(&with_versions).unwrap(), objects);

        let listing = |operator: &str, prefix: &str| {
            let fields = GET.replace("GetObject", "ListBucket").replace("/p*", "");
            let condition = format!(r#""Condition":{{"{operator}":{{"s3:prefix":["{prefix}"]}}}}"#);
            let publication = parsed(&format!("{fields},{condition}")).unwrap();
            ["", "p/", "p/a"].map(|prefix| publication.lists(prefix))
        };
        assert_eq!(listing("StringEquals", "p/"), [false, true, false]);
        assert_eq!(listing("StringEquals", "p/*"), [false, false, false]);
        assert_eq!(listing("StringLike", "p/*"), [false, true, true]);
    }

    #[test]
    fn any_other_policy_is_refused() {
        for (from, to) in [
            ("Allow", "Deny"),
            (r#""Effect""#, r#""Effect":"Deny","Effect""#),
            (r#""*""#, r#"{"AWS":"anna"}"#),
            (r#""*""#, r#"{"AWS":"*","Service":"a"}"#),
            ("Principal", "NotPrincipal"),
            ("GetObject", "*"),
            ("GetObject", "ListBucket"),
            ("GetObject", "GetObjectVersion"),
            ("b/p*", "b2/p*"),
            ("b/p*", "b*"),
            ("p*", "*.png"),
            ("p*", ".snapshot/*"),
            ("p*", "${aws:username}/*"),
            (r#""Effect""#, r#""Condition":{"StringLike":{"s3:prefix":"p"}},"Effect""#),
            (r#""Effect""#, r#""Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}},"Effect""#),
        ] {
            assert_eq!(parsed(&GET.replace(from, to)).unwrap_err().code(), "NotImplemented", "{to}");
        }
        assert_eq!(parsed("{").unwrap_err().code(), "MalformedPolicy");
    }
}
