//! The name of a session, `PROGRAM@HOST:PID WORD... /DIRECTORY`, as far as it has an effect.

/// Whether the session is that of a mount, of any version.
pub fn is_mount(name: &str) -> bool {
    name.starts_with("cairn-mount@")
}

/// Whether the session is that of an S3 gateway, of any version.
pub fn is_s3_gateway(name: &str) -> bool {
    name.starts_with("cairn-s3@")
}

/// Returns the version that a command, mount or gateway has in its name. Library programs choose their names, and have none.
pub fn version_of(name: &str) -> Option<&str> {
    let mut words = name.strip_prefix("cairn-")?.split(' ');
    let (_host, pid) = words.next()?.split_once('@')?.1.rsplit_once(':')?;
    words.next().filter(|version| pid.parse::<u32>().is_ok() && crate::version::release(version).is_some())
}

/// Whether the name has a word `exclusive=KEY`.
pub fn is_exclusive(name: &str) -> bool {
    exclusion_of(name).is_some()
}

/// Whether two sessions have the same exclusive key on different hosts, so that only one of them may write.
pub fn are_rivals(one: &str, other: &str) -> bool {
    let both = exclusion_of(one).zip(exclusion_of(other));
    both.is_some_and(|((host, key), (other_host, other_key))| host != other_host && key == other_key)
}

/// Returns the host and the exclusive key.
fn exclusion_of(name: &str) -> Option<(&str, &str)> {
    let mut words = name.split(' ').take_while(|word| !word.starts_with('/'));
    let host = words.next()?.split_once('@')?.1.rsplit_once(':')?.0;
    Some((host, words.find_map(|word| word.strip_prefix("exclusive="))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_our_own_programs_have_a_version() {
        assert_eq!(version_of("cairn-mount@a:1 0.5.0 /mnt"), Some("0.5.0"));
        for name in ["client:1", "backup@a:1 0.1.0", "cairn-backup@a:b 0.1.0", "cairn-mount@a:1 /mnt/0.1"] {
            assert_eq!(version_of(name), None, "{name}");
        }
    }

    #[test]
    fn a_directory_name_is_not_an_exclusion() {
        assert_eq!(exclusion_of("mount@a:1 0.3.0 volume=5 exclusive=5 /mnt"), Some(("a", "5")));
        assert_eq!(exclusion_of("mount@a:1 0.3.0 /mnt exclusive=5"), None);
    }
}
