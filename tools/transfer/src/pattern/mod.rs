//! Patterns in paths of the cluster, whose names a shell cannot expand.
//!
//! `*` matches any characters, `?` one, `[a-z]` and `[!a-z]` one of a class, `{a,b}` either text; `\` escapes
//! the next character. As in a shell, `*`, `?` and classes do not match a slash, or a leading dot of a name.

mod excluded;
mod glob;

use std::collections::BTreeSet;

use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_cli::paths::ClusterPath;
use cairn_engine::ErrorCode;
use cairn_proto::limits::MAX_PATH;
use futures::TryStreamExt;

pub use self::excluded::{Effect, Excluded};
use self::glob::{Component, MAX_ALTERNATIVES, alternatives, component, matches, matches_text};
pub use self::glob::{Glob, check};
use crate::tree;

/// Maximum number of paths that one pattern may match.
const MAX_MATCHES: usize = 100_000;

/// Maximum length of a pattern in bytes.
const MAX_PATTERN: usize = 4 * MAX_PATH;

/// Expands the patterns among `paths`. A pattern that is also the name of an existing file stands for that; one
/// without a match is reported, unless `quiet`.
pub async fn expand(client: &Client, paths: Vec<ClusterPath>, quiet: bool) -> Vec<ClusterPath> {
    let mut meant = Vec::with_capacity(paths.len());
    for path in paths {
        if !path.as_bytes().iter().any(|byte| b"*?[{\\".contains(byte))
            || matches!(client.stat_if_exists(&path, false).await, Ok(Some(_)))
        {
            meant.push(path);
            continue;
        }
        match find(client, &path, false).await {
            Ok(found) if found.is_empty() && quiet => {}
            Ok(found) if found.is_empty() => {
                client.report.failed(format!("{path}: no such file, and no name matches the pattern"))
            }
            Ok(found) => meant.extend(found),
            Err(error) => client.report.failed(error),
        }
    }
    meant
}

/// Like [`expand`], for a command that also makes new names: wildcards stand for existing names, and as in a shell, a
/// pattern without a match is a name itself.
pub async fn expand_existing(client: &Client, paths: Vec<ClusterPath>) -> Vec<ClusterPath> {
    let mut meant = Vec::with_capacity(paths.len());
    for path in paths {
        if !path.as_bytes().iter().any(|byte| b"*?[".contains(byte)) {
            meant.push(path);
            continue;
        }
        match names(client, &path, false).await {
            Ok(found) => meant.extend(found),
            Err(error) if error.is(ErrorCode::NotFound) => meant.push(path),
            Err(error) => client.report.failed(error),
        }
    }
    meant
}

/// Returns the names that one pattern stands for, or an existing file of exactly this name. `hidden`: wildcards also
/// match leading dots, as in Hadoop.
pub async fn names(client: &Client, path: &ClusterPath, hidden: bool) -> Result<Vec<ClusterPath>, PathError> {
    if client.stat_if_exists(path, false).await?.is_some() {
        return Ok(vec![path.clone()]);
    }
    match find(client, path, hidden).await? {
        found if found.is_empty() => Err(path.fails(ErrorCode::NotFound)),
        found => Ok(found),
    }
}

/// Whether a pattern matches a path that need not exist, such as one in the trash.
pub fn matches_path(pattern: &ClusterPath, path: &ClusterPath) -> bool {
    let names = |path: &[u8]| path.split(|&byte| byte == b'/').map(<[u8]>::to_vec).collect::<Vec<_>>();
    let path = names(path.as_bytes());
    alternatives(pattern.as_bytes()).unwrap_or_default().iter().any(|pattern| {
        let pattern = names(pattern);
        pattern.len() == path.len()
            && pattern.iter().zip(&path).all(|(part, name)| match component(part) {
                Component::Name(wanted) => wanted == *name,
                Component::Wild(tokens) => matches(&tokens, name),
            })
    })
}

async fn find(client: &Client, path: &ClusterPath, hidden: bool) -> Result<Vec<ClusterPath>, PathError> {
    let too_many = |what: String| path.fails(ErrorCode::TooLarge.because(what));
    if path.as_bytes().len() > MAX_PATTERN {
        return Err(too_many(format!("a pattern has {MAX_PATTERN} bytes at most")));
    }
    let patterns = alternatives(path.as_bytes())
        .ok_or_else(|| too_many(format!("its braces come to more than {MAX_ALTERNATIVES} patterns")))?;
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let mut refused = None;
    for pattern in patterns {
        let components: Vec<Component> = ClusterPath::new(&pattern)
            .as_bytes()
            .split(|&byte| byte == b'/')
            .filter(|part| !part.is_empty())
            .map(component)
            .collect();
        // Directories whose next component has to be matched, and its index; the last one comes next.
        let mut waiting = vec![(ClusterPath::new(b"/"), 0)];
        while let Some((base, depth)) = waiting.pop() {
            let names =
                match matching(client, base, &components[depth..], path.must_be_directory(), hidden).await {
                    Ok(names) => names,
                    Err(error) => {
                        refused.get_or_insert(error);
                        continue;
                    }
                };
            for (name, used) in names.into_iter().rev() {
                waiting.push((name, depth + used));
            }
            while let Some((name, _)) = waiting.pop_if(|(_, depth)| *depth == components.len()) {
                if seen.insert(name.clone()) {
                    found.push(name);
                }
            }
            if found.len() + waiting.len() > MAX_MATCHES {
                return Err(too_many(format!("more than {MAX_MATCHES} names match")));
            }
        }
    }
    match refused {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

/// Matches the components up to the first wildcard in `base`. Returns paths, and how many were used.
async fn matching(
    client: &Client,
    base: ClusterPath,
    components: &[Component],
    must_be_directory: bool,
    hidden: bool,
) -> Result<Vec<(ClusterPath, usize)>, PathError> {
    let mut path = base;
    let mut used = 0;
    let mut wild = None;
    for component in components {
        used += 1;
        match component {
            Component::Name(name) => path = path.join(name),
            Component::Wild(tokens) => {
                wild = Some(tokens);
                break;
            }
        }
    }
    let is_last = used == components.len();
    let attr = match client.stat_if_exists(&path, wild.is_some() || must_be_directory).await {
        Ok(Some(attr)) => attr,
        Ok(None) => return Ok(Vec::new()),
        Err(error) if error.is(ErrorCode::NotDirectory) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    if !attr.is_dir() && (must_be_directory || wild.is_some()) {
        return Ok(Vec::new());
    }
    let Some(tokens) = wild else { return Ok(vec![(path.requiring_directory(must_be_directory), used)]) };
    let (mut found, mut entries) = (Vec::new(), tree::list(client, &path, &attr));
    while let Some(entry) = entries.try_next().await? {
        let name = entry.path.name().unwrap_or_default();
        if entry.is_reserved() || !(matches(tokens, name) || hidden && matches_text(tokens, name)) {
            continue;
        }
        let takes_any = is_last && !must_be_directory;
        if takes_any
            || entry.attr.is_dir()
            || entry.attr.is_symlink() && matches!(client.is_directory(&entry.path).await, Ok(true))
        {
            found.push((entry.path.requiring_directory(is_last && must_be_directory), used));
        }
        if found.len() > MAX_MATCHES {
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_paths_name_by_name() {
        let fits = |pattern: &str, path: &str| {
            matches_path(&ClusterPath::new(pattern.as_bytes()), &ClusterPath::new(path.as_bytes()))
        };
        assert!(fits("/logs/*.gz", "/logs/a.gz") && fits("/{a,b}/c", "/b/c") && fits("/a", "/a"));
        assert!(!fits("/logs/*", "/logs/a/b") && !fits("/*", "/.hidden") && !fits("/a*", "/b"));
    }
}
