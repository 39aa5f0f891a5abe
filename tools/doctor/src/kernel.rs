//! Says what mounts cannot do on the running kernel.

use super::finding::Findings;

/// The limits of older kernels, each with the first version that is known not to have it.
const LIMITS: [((u32, u32), &str); 6] = [
    ((5, 11), "mounts are not supported: O_EXCL and mkdir trust cached names"),
    ((6, 6), "files opened with O_APPEND or O_DIRECT cannot be mapped"),
    ((6, 9), "calls that are under way fail if a mount's process crashes"),
    ((6, 12), "the option idmap is not available"),
    ((6, 18), "munmap after close may not wait for the write-back; use msync or a lock"),
    ((6, 18), "a lookup that times out fails with EINTR"),
];

/// Returns the release as `uname -r` prints it; empty if it is unknown.
pub fn release() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default()
}

/// Lists the limits of a release. They are not warnings, which would change the exit code on a healthy Debian 12.
pub fn check(release: &str, findings: &mut Findings) {
    let mut numbers = release.split(|it: char| !it.is_ascii_digit()).map_while(|it| it.parse::<u32>().ok());
    let (Some(major), Some(minor)) = (numbers.next(), numbers.next()) else { return };
    for (since, limit) in LIMITS {
        if (major, minor) < since {
            findings
                .fine("mount", format!("Linux {major}.{minor} is before {}.{}: {limit}", since.0, since.1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_a_kernel_are_listed_without_a_warning() {
        let report = |release: &str| {
            let mut findings = Findings::default();
            check(release, &mut findings);
            assert_eq!(findings.exit_code(), 0, "{release}");
            findings.render(false)
        };
        assert!(
            report("6.1.0-28-amd64\n").contains("Linux 6.1 is before 6.9: calls that are under way fail")
        );
        for (release, limits) in [
            ("5.10.0", 6),
            ("6.1.0-28-amd64", 5),
            ("6.8.0-51-generic", 4),
            ("6.9-rc1", 3),
            ("6.12.122+deb12-amd64", 2),
            ("6.18.0", 0),
            ("7.0.1", 0),
            ("", 0),
        ] {
            assert_eq!(report(release).matches("Linux").count(), limits, "{release}");
        }
    }
}
