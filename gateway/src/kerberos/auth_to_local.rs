//! Rules that map principals to users, in the notation of Hadoop's `hadoop.security.auth_to_local`.

use std::fmt;

use super::pattern::Pattern;

/// Maximum length of a principal, in bytes.
const MAX_PRINCIPAL_BYTES: usize = 512;

/// `NAME@REALM` or `NAME/INSTANCE@REALM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The first component.
    pub name: String,
    /// The second component; of a service, its host.
    pub instance: Option<String>,
    /// The realm.
    pub realm: String,
}

impl Principal {
    /// Parses a principal. One with escapes is rejected, because rules could mistake its components.
    pub fn parse(text: &str) -> Option<Principal> {
        let is_odd = |letter: char| letter.is_control() || "/@\\".contains(letter);
        let part = |part: &str| (!part.is_empty() && !part.contains(is_odd)).then(|| part.to_owned());
        let (names, realm) = text.split_once('@').filter(|_| text.len() <= MAX_PRINCIPAL_BYTES)?;
        let (name, instance) = match names.split_once('/') {
            Some((name, instance)) => (name, Some(part(instance)?)),
            None => (names, None),
        };
        Some(Principal { name: part(name)?, instance, realm: part(realm)? })
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.instance {
            Some(instance) => write!(out, "{}/{instance}@{}", self.name, self.realm),
            None => write!(out, "{}@{}", self.name, self.realm),
        }
    }
}

/// Rules, of which the first that applies decides.
#[derive(Debug)]
pub struct Rules(Vec<Rule>);

/// `RULE:[COMPONENTS:FORMAT](FILTER)s/FROM/TO/g/L`, or `DEFAULT`.
#[derive(Debug)]
enum Rule {
    Default {
        realm: String,
    },
    Custom {
        components: usize,
        format: Template,
        filter: Option<Pattern>,
        substitution: Option<Box<Substitution>>,
        lowers: bool,
    },
}

#[derive(Debug)]
struct Substitution {
    from: Pattern,
    to: Template,
    is_global: bool,
}

/// Pieces of text, each but the last followed by the number of a parameter.
#[derive(Debug)]
struct Template(Vec<(String, Option<usize>)>);

impl Rules {
    /// Parses one rule from each text. `DEFAULT` applies to the principals of `realm`.
    pub fn parse(texts: &[String], realm: &str) -> Result<Rules, String> {
        if texts.is_empty() {
            return Err("no rule, so nobody could log in".into());
        }
        let rule =
            |text: &String| Rule::parse(text.trim(), realm).map_err(|cause| format!("{text:?}: {cause}"));
        texts.iter().map(rule).collect::<Result<_, _>>().map(Rules)
    }

    /// Returns the user that a principal stands for.
    pub fn user(&self, text: &str) -> Result<String, String> {
        let principal = Principal::parse(text).ok_or("the principal is not NAME[/INSTANCE]@REALM")?;
        let user = self.0.iter().find_map(|rule| rule.apply(&principal));
        let user = user.ok_or_else(|| format!("no rule in auth_to_local applies to {principal}"))?;
        let user = String::from_utf8(user).ok().filter(|user| !user.is_empty() && !user.contains(['/', '@']));
        user.ok_or_else(|| format!("auth_to_local does not map {principal} to a plain user name"))
    }
}

impl Rule {
    fn parse(text: &str, realm: &str) -> Result<Rule, String> {
        const FORM: &str = "expected DEFAULT or RULE:[1:FORMAT](FILTER)s/FROM/TO/, with 1 or 2 components";
        if text == "DEFAULT" {
            return Ok(Rule::Default { realm: realm.into() });
        }
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|rest| rest.split_once(']')).ok_or(FORM)?;
        let (components, format) = head.split_once(':').ok_or(FORM)?;
        let components = components.parse().ok().filter(|count| matches!(count, 1 | 2)).ok_or(FORM)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some(inside) = rest.strip_prefix('(') {
            let (pattern, after) = inside.split_once(')').ok_or(FORM)?;
            (filter, rest) = (Some(Pattern::new(pattern)?), after);
        }
        if let Some(inside) = rest.strip_prefix("s/") {
            let (from, inside) = inside.split_once('/').ok_or(FORM)?;
            let (to, after) = inside.split_once('/').ok_or(FORM)?;
            let from = Pattern::new(from)?;
            let to = Template::parse(to, from.groups())?;
            substitution = Some(Substitution { from, to, is_global: after.starts_with('g') });
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        if !matches!(rest, "" | "/" | "L" | "/L") {
            return Err(FORM.into());
        }
        let format = Template::parse(format, components + 1)?;
        Ok(Rule::Custom {
            components,
            format,
            filter,
            substitution: substitution.map(Box::new),
            lowers: rest.ends_with('L'),
        })
    }

    fn apply(&self, principal: &Principal) -> Option<Vec<u8>> {
        let parts = [&principal.realm, &principal.name].into_iter().chain(&principal.instance);
        let parts: Vec<&[u8]> = parts.map(String::as_bytes).collect();
        match self {
            Rule::Default { realm } => (*realm == principal.realm).then(|| principal.name.clone().into()),
            Rule::Custom { components, .. } if components + 1 != parts.len() => None,
            Rule::Custom { format, filter, substitution, lowers, .. } => {
                let mut name = format.fill(&parts);
                if filter.as_ref().is_some_and(|filter| !filter.matches(&name)) {
                    return None;
                }
                if let Some(Substitution { from, to, is_global }) = substitution.as_deref() {
                    name = from.replace(&name, *is_global, |groups| to.fill(groups));
                }
                // Only ASCII: other letters, such as the Kelvin sign, would turn into somebody else's name.
                Some(if *lowers { name.to_ascii_lowercase() } else { name })
            }
        }
    }
}

impl Template {
    fn parse(mut text: &str, parameters: usize) -> Result<Template, String> {
        if text.contains('\\') {
            return Err("a backslash in a format or a replacement is not supported".into());
        }
        let mut pieces = Vec::new();
        while let Some((before, rest)) = text.split_once('$') {
            text = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
            let number = rest[..rest.len() - text.len()].parse().ok().filter(|number| *number < parameters);
            pieces
                .push((before.into(), Some(number.ok_or(format!("`$` needs a number below {parameters}"))?)));
        }
        pieces.push((text.into(), None));
        Ok(Template(pieces))
    }

    fn fill(&self, parameters: &[&[u8]]) -> Vec<u8> {
        let pieces = self
            .0
            .iter()
            .flat_map(|(text, number)| [text.as_bytes(), number.map_or(&[], |at| parameters[at])]);
        pieces.flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_applies_decides() {
        let rules = [
            r"RULE:[2:$1@$0]([nd]n@A\.TEST)s/.*/hdfs/",
            r"RULE:[1:$1@$0](.*@\QB.TEST\E$)s/@\QB.TEST\E$///L",
            r"RULE:[1:$1@$0](.*@C)s/^(\w+)-(.*?)@C/$2_$1/",
            r"RULE:[1:$0$1](D\..*)s/[D.]//g",
            r"RULE:[1:$1@$0](kept@.*)",
            "DEFAULT",
        ];
        let rules = Rules::parse(&rules.map(String::from), "A.TEST").unwrap();
        for (principal, user) in [
            ("nn/h@A.TEST", "hdfs"),
            ("xnn/h@A.TEST", "xnn"),
            ("nn@A.TEST", "nn"),
            ("Etl@B.TEST", "etl"),
            ("a-b@C", "b_a"),
            (".a.b@D", "ab"),
        ] {
            assert_eq!(rules.user(principal).as_deref(), Ok(user), "{principal}");
        }
        for refused in [
            "a@BxTEST",
            "a@B.TEST.X",
            "nn/h@A.TESTX",
            "kept@A.TEST",
            "a",
            "a/b/c@A.TEST",
            r"a\/b@A.TEST",
            ".@D",
        ] {
            assert!(rules.user(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn expressions_keep_their_released_meaning() {
        for (rule, name, user) in [
            ("(a|ab)", "ab", Some("ab")),
            ("(a|bc)", "abc", None),
            ("([a-z&&[^b]]+)", "ac", Some("ac")),
            ("([a-z&&[^b]]+)", "ab", None),
            ("([a&&b])", "a", None),
            ("(.)", "é", None),
            ("(..)", "é", Some("é")),
            ("(ä|é)", "é", Some("é")),
            (r"(\w+)", "é", None),
            (r"s/\Qé.\E(.*)/$1/", "äé.ö", Some("äö")),
            ("s/(?i)k/x/g", "K\u{212a}", Some("x\u{212a}")),
            ("s/.*/x/g", "ab", Some("xx")),
            ("s/x*//g", "éxé", Some("éé")),
            ("s/^a//g", "aab", Some("ab")),
            (r"s/\ba/x/g", "aa-a", Some("xa-x")),
            ("s/(?:a+)?//", "aab", Some("b")),
            ("s/(a){0}(b)/$1$2$0/", "b", Some("bb")),
        ] {
            let rules = Rules::parse(&[format!("RULE:[1:$1]{rule}")], "A").unwrap();
            assert_eq!(rules.user(&format!("{name}@A")).ok().as_deref(), user, "{rule} for {name}");
        }
    }

    #[test]
    fn a_rule_that_is_not_understood_is_an_error() {
        for rule in [
            "",
            "RULE:[3:$1]",
            "RULE:[1:$2]",
            "RULE:[1:$1](",
            "RULE:[1:$1]([)",
            "RULE:[1:$1]s/a/$1/",
            "RULE:[1:$1] DEFAULT",
        ] {
            assert!(Rules::parse(&[rule.into()], "A").is_err(), "{rule}");
        }
    }
}
