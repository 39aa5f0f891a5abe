//! Paths as Hadoop's clients write them: with or without `hdfs://HOST:PORT`, and relative to a home directory.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use cairn_cli::exit::Usage;
use cairn_cli::paths::address::{self, Url};
use cairn_cli::paths::{ClusterPath, mounted};
use nix::unistd::{User, geteuid};

/// Schemes under which Hadoop's clients and `-df` name a cluster.
const SCHEMES: [&str; 4] = ["hdfs", "webhdfs", "swebhdfs", "cairn"];

/// Returns the path of the cluster that a word means. [`super::addresses::check`] has seen to its host.
pub fn cluster_path(word: &OsStr) -> Result<ClusterPath, Usage> {
    let path = match Url::parse(word) {
        Some(url) if SCHEMES.contains(&url.scheme.as_str()) => path_of(&url),
        Some(Url { scheme, .. }) => {
            let word = word.display();
            return Err(Usage(format!(
                "{word}: {scheme} is another file system; a path of the cluster is expected"
            )));
        }
        None if word.is_empty() => return Err(Usage("Can not create a Path from an empty string".into())),
        None => address::require_plain(word, "a path of the cluster")?.as_bytes(),
    };
    mounted::warn_if_on_mount(path);
    Ok(without_parents(match path {
        [b'/', ..] => ClusterPath::new(path),
        [b'.'] => home(),
        relative => home().below(relative),
    }))
}

/// Lets each `..` take the name before it away, whatever that is, as Hadoop does. One that leads above the root stays.
fn without_parents(path: ClusterPath) -> ClusterPath {
    let (mut names, mut is_changed) = (Vec::new(), false);
    for name in path.as_bytes()[1..].split(|&byte| byte == b'/') {
        match name {
            b".." if names.pop().is_some() => is_changed = true,
            b".." => return path,
            name => names.push(name),
        }
    }
    match is_changed {
        true => ClusterPath::new(&names.join(&b'/')).requiring_directory(path.must_be_directory()),
        false => path,
    }
}

/// Returns the local path that a word means.
pub fn local_path(word: &OsStr) -> OsString {
    let path = match Url::parse(word) {
        Some(url) if url.scheme == "file" => path_of(&url),
        _ => word.as_bytes(),
    };
    // Hadoop copies the directory itself, and not only its content.
    OsString::from_vec(path.strip_suffix(b"/.").unwrap_or(path).to_vec())
}

/// To Hadoop, a URL without a path means the root.
fn path_of<'a>(url: &Url<'a>) -> &'a [u8] {
    if url.path.is_empty() { b"/" } else { url.path }
}

/// Returns `/user/NAME`, where relative paths begin.
pub fn home() -> ClusterPath {
    let user = geteuid();
    let name = User::from_uid(user).ok().flatten().map_or_else(|| user.to_string(), |user| user.name);
    ClusterPath::new(format!("/user/{name}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_understood_with_and_without_a_host() {
        let path = |word: &str| cluster_path(OsStr::new(word)).unwrap().text();
        for word in ["/a/b", "hdfs://nn:8020/a/b", "hdfs:///a/b", "hdfs:/a/b", "webhdfs://nn:9870/a/b"] {
            assert_eq!(path(word), "/a/b", "{word}");
        }
        assert_eq!(path("hdfs://nn"), "/");
        let with_parents = ["/a/../b", "hdfs:/a/b/../../c/..", "../x", "/a/../../b", "/a/..b"];
        assert_eq!(with_parents.map(path), ["/b", "/", "/user/x", "/a/../../b", "/a/..b"]);
        assert!(path("x").starts_with("/user/") && path("x").ends_with("/x"));
        assert_eq!(path("."), home().text());
        assert_eq!(path("/12:30/x"), "/12:30/x");
        assert!(cluster_path(OsStr::new("file:///a")).is_err());
        assert_eq!(local_path(OsStr::new("file:///a b")), "/a b");
        assert_eq!(local_path(OsStr::new("a:b")), "a:b");
        assert_eq!(local_path(OsStr::new("tree/.")), "tree");
    }
}
