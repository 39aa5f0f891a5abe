//! Checks of what callers send. Nothing here looks at the cluster or the node.

use std::collections::BTreeMap;

use cairn_engine::Policy;
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::spec::volume_capability::AccessType;
use crate::spec::{CapacityRange, Mode, VolumeCapability};
use crate::{CheckOptions, Result};

/// The attribute of a volume that names its directory in the cluster.
pub const PATH_ATTRIBUTE: &str = "path";
/// The attribute of a volume with several access modes, one of them for many writers. A kubelet names only the first mode.
pub const SHARED_ATTRIBUTE: &str = "shared";
/// Maximum length of an id, in bytes: that of all strings of the interface.
const MAX_ID: usize = 128;
/// Maximum length of a path, in bytes.
const MAX_PATH: usize = 4095;
/// Beginnings of the keys that Kubernetes adds to parameters and attributes.
const FOREIGN_KEYS: [&str; 2] = ["csi.storage.k8s.io/", "storage.kubernetes.io/"];
/// The mount options that a volume may have. Others choose the directory, the identity or files of the node.
const MOUNT_OPTIONS: &str = "ro rw sync async dirsync atime relatime noatime strictatime nodiratime suid nosuid dev nodev \
    exec noexec delegate nodelegate delegate_existing nodelegate_existing shortcircuit noshortcircuit defaults _netdev \
    idmap noidmap uid= gid= umask= attr_timeout= entry_timeout= threads= read_ahead_kib= timeout=";
/// Those that affect neither access nor durability.
const TUNING_OPTIONS: &str = "atime relatime noatime strictatime nodiratime shortcircuit noshortcircuit _netdev \
    attr_timeout entry_timeout threads read_ahead_kib timeout";

pub type Map = BTreeMap<String, String>;

pub fn invalid<T>(why: impl Into<String>) -> Result<T> {
    Err(Status::invalid_argument(why))
}

/// Quotes a caller's text for a message, which travels in a header of limited size.
pub fn quoted(text: &str) -> String {
    let end = text.floor_char_boundary(2 * MAX_ID);
    format!("{:?}{}", &text[..end], if end < text.len() { "..." } else { "" })
}

pub fn is_id(text: &str) -> bool {
    text.len() <= MAX_ID
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && !text.contains("..")
}

/// Returns the id for a caller's name or id of a volume or snapshot. It becomes the name of a file and a mount option, so a
/// digest replaces any text that is unfit for these.
pub fn id_of(what: &str, text: &str) -> Result<String> {
    match text {
        "" => invalid(format!("the {what} is missing")),
        _ if is_id(text) => Ok(text.into()),
        _ if text.len() <= MAX_ID && !text.contains('\0') => {
            Ok(format!("id-{}", &blake3::hash(text.as_bytes()).to_hex()[..32]))
        }
        _ => invalid(format!(
            "{what} {}: expected are at most {MAX_ID} bytes, none of them zero",
            quoted(text)
        )),
    }
}

/// Checks a path of the cluster or the node.
pub fn check_path(what: &str, path: &str) -> Result<()> {
    let is_plain =
        path.len() <= MAX_PATH && !path.contains('\0') && !path.split('/').any(|name| name == "..");
    match path {
        "" => invalid(format!("the {what} is missing")),
        _ if is_plain && path.starts_with('/') => Ok(()),
        _ => invalid(format!("{what} {}: expected is an absolute path without `..`", quoted(path))),
    }
}

/// Returns the entries that are meant for the driver.
pub fn own_entries(map: &Map) -> impl Iterator<Item = (&str, &str)> {
    let entries = map.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    entries.filter(|(key, _)| !FOREIGN_KEYS.iter().any(|start| key.starts_with(start)))
}

/// Returns the directory that a volume's attributes name.
pub fn directory_of(attributes: &Map) -> Result<&str> {
    let is_known = |entry: &(&str, &str)| matches!(*entry, (PATH_ATTRIBUTE, _) | (SHARED_ATTRIBUTE, "true"));
    if let Some((key, value)) = own_entries(attributes).find(|entry| !is_known(entry)) {
        let (key, value) = (quoted(key), quoted(value));
        return invalid(format!(
            "unknown volume attribute {key}={value}: there are `path` and `shared=true`"
        ));
    }
    let path = attributes.get(PATH_ATTRIBUTE).map_or("", String::as_str);
    check_path("volume attribute `path`", path).map(|()| path)
}

/// Returns `NAMESPACE/NAME` of the claim, which the provisioner adds to the parameters.
pub fn claim_of(parameters: &Map) -> Option<String> {
    let [namespace, name] =
        ["namespace", "name"].map(|key| parameters.get(&format!("csi.storage.k8s.io/pvc/{key}")));
    Some(format!("{}/{}", namespace?, name?))
}

/// Whether a volume with these modes needs [`SHARED_ATTRIBUTE`].
pub fn needs_shared_attribute(modes: &[Mode]) -> bool {
    modes.contains(&Mode::MultiNodeMultiWriter)
        && modes.iter().any(|mode| *mode != Mode::MultiNodeMultiWriter)
}

/// Whether a mount with the options `mounted` gives a pod the access and durability of the options `wanted`.
pub fn can_serve(mounted: &[String], wanted: &[String]) -> bool {
    let matters = |option: &&String| {
        // Each pod's bind is made read-only separately.
        !TUNING_OPTIONS.split(' ').chain(["ro", "rw"]).any(|name| option.split('=').next() == Some(name))
    };
    mounted.iter().filter(matters).eq(wanted.iter().filter(matters)) && (!has_ro(mounted) || has_ro(wanted))
}

fn has_ro(options: &[String]) -> bool {
    options.iter().rfind(|it| *it == "ro" || *it == "rw").is_some_and(|it| it == "ro")
}

/// What a storage class says of a volume's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameters {
    policy: Option<String>,
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

impl Parameters {
    pub fn parse(map: &Map) -> Result<Parameters> {
        let mut parameters = Parameters::default();
        for (key, value) in own_entries(map) {
            let wrong =
                |why: &str| Status::invalid_argument(format!("parameter {key}={}: {why}", quoted(value)));
            // The highest number stands for none in system calls.
            let owner =
                || value.parse().ok().filter(|id| *id != u32::MAX).ok_or(wrong("a number is expected"));
            match key {
                "policy" => {
                    let policy = value.parse::<Policy>().map_err(|cause| wrong(&cause))?;
                    parameters.policy = Some(policy.to_string());
                }
                "mode" => {
                    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777);
                    parameters.mode = Some(mode.ok_or(wrong("an octal number up to 7777 is expected"))?);
                }
                "uid" => parameters.uid = Some(owner()?),
                "gid" => parameters.gid = Some(owner()?),
                _ => {
                    return invalid(format!(
                        "unknown parameter {}: there are policy, mode, uid and gid",
                        quoted(key)
                    ));
                }
            }
        }
        Ok(parameters)
    }

    pub fn policy(&self) -> Option<Policy> {
        self.policy.as_ref()?.parse().ok()
    }
}

/// The bounds of a volume's size, in bytes; 0: none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub least: u64,
    pub most: u64,
}

impl Size {
    pub fn parse(range: Option<CapacityRange>) -> Result<Size> {
        let CapacityRange { required_bytes, limit_bytes } = range.unwrap_or_default();
        match (u64::try_from(required_bytes), u64::try_from(limit_bytes)) {
            (Ok(least), Ok(most)) if most == 0 || least <= most => Ok(Size { least, most }),
            _ => invalid(format!("no size is at least {required_bytes} and at most {limit_bytes} bytes")),
        }
    }

    /// Whether a volume with this capacity (0: no limit) is within the bounds.
    pub fn admits(self, capacity: u64) -> bool {
        let capacity = if capacity == 0 { u64::MAX } else { capacity };
        self.least <= capacity && (self.most == 0 || capacity <= self.most)
    }

    /// Returns the capacity of a new volume whose source has the capacity `source` (0: none, or not known).
    pub fn capacity(self, source: u64) -> Result<u64> {
        match [self.least, self.most, source].into_iter().find(|bytes| *bytes > 0).unwrap_or(0) {
            bytes if bytes >= source => Ok(bytes),
            bytes => Err(Status::out_of_range(format!(
                "{bytes} bytes are less than the source has; claim at least {source}"
            ))),
        }
    }
}

/// A way to use a volume that the driver supports.
#[derive(Debug, PartialEq, Eq)]
pub struct Access {
    pub mode: Mode,
    /// For `cairn mount -o`, one in each string.
    pub options: Vec<String>,
}

impl Access {
    /// `FailedPrecondition`: the capability is well-formed, but no volume has it.
    pub fn parse(capability: Option<&VolumeCapability>) -> Result<Access> {
        let Some(VolumeCapability { access_type: Some(kind), access_mode: Some(mode) }) = capability else {
            return invalid("the volume capability is missing, or its access type or mode");
        };
        let unsupported = |why: String| Err(Status::failed_precondition(why));
        let AccessType::Mount(mount) = kind else {
            return unsupported("a volume is a directory, no block device; use volumeMode Filesystem".into());
        };
        if !["", "cairn"].contains(&mount.fs_type.as_str()) {
            return unsupported(format!(
                "a volume has no file system {}; leave fsType out",
                quoted(&mount.fs_type)
            ));
        } else if !mount.volume_mount_group.is_empty() {
            return unsupported("a mount has no group of its own; use the parameters gid and mode".into());
        } else if mode.mode() == Mode::Unknown {
            return invalid(format!("unknown access mode {}", mode.mode));
        }
        let options = mount.mount_flags.iter().flat_map(|list| list.split(',')).map(mount_option);
        Ok(Access { mode: mode.mode(), options: options.collect::<Result<_>>()? })
    }

    /// As [`Access::parse`], for a call of a kubelet about a volume with these attributes.
    pub fn on_node(capability: Option<&VolumeCapability>, attributes: &Map) -> Result<Access> {
        let mut access = Access::parse(capability)?;
        if attributes.contains_key(SHARED_ATTRIBUTE) {
            access.mode = Mode::MultiNodeMultiWriter;
        }
        Ok(access)
    }

    /// Checks the capabilities of a call to the controller, for which every refusal is an invalid argument. Returns their modes.
    pub fn check_all<'a>(
        capabilities: impl IntoIterator<Item = &'a VolumeCapability>,
        check_options: CheckOptions,
    ) -> Result<Vec<Mode>> {
        let check = |capability| {
            let access = Access::parse(Some(capability)).or_else(|status| invalid(status.message()))?;
            check_options(&access.options).map(|()| access.mode).or_else(invalid)
        };
        capabilities.into_iter().map(check).collect()
    }

    /// Whether only one node may have the volume.
    pub fn is_exclusive(&self) -> bool {
        matches!(
            self.mode,
            Mode::SingleNodeWriter | Mode::SingleNodeSingleWriter | Mode::SingleNodeMultiWriter
        )
    }

    pub fn is_read_only(&self) -> bool {
        matches!(self.mode, Mode::SingleNodeReaderOnly | Mode::MultiNodeReaderOnly) || has_ro(&self.options)
    }
}

fn mount_option(option: &str) -> Result<String> {
    let (name, value) = option.split_at(option.find('=').map_or(option.len(), |at| at + 1));
    if !MOUNT_OPTIONS.split(' ').any(|known| known == name) {
        return invalid(format!("mount option {}: a volume can have {MOUNT_OPTIONS}", quoted(option)));
    }
    let takes_suffix = name.ends_with("timeout=") || name == "read_ahead_kib=";
    let number = value.trim_end_matches(|letter: char| takes_suffix && letter.is_ascii_alphabetic());
    let is_number = value.len() <= MAX_ID && number.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    if name.ends_with('=') && (number.is_empty() || !is_number) {
        return invalid(format!("mount option {}: a number is expected", quoted(option)));
    }
    Ok(option.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> Map {
        entries.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }

    #[test]
    fn an_id_names_one_file_and_one_mount_option() {
        assert!(is_id("pvc-1.a_B") && is_id(&"a".repeat(MAX_ID)));
        for text in [".", "..", "a..b", ".snapshot", "-o", "a/b", "/a", "a,ro", "a b", "ä"] {
            assert!(!is_id(text) && is_id(&id_of("id", text).unwrap()), "{text}");
        }
        for text in ["", "a\0", &"a".repeat(129)] {
            assert!(id_of("id", text).is_err(), "{text}");
        }
        assert!(id_of("id", &"ä".repeat(1 << 20)).unwrap_err().message().len() < 1024);
    }

    #[test]
    fn only_known_parameters_and_attributes_pass() {
        let all =
            [("policy", "ec-6+3"), ("mode", "2770"), ("uid", "7"), ("csi.storage.k8s.io/pv/name", "..")];
        let parsed = Parameters::parse(&map(&all)).unwrap();
        assert_eq!(
            (parsed.policy(), parsed.mode, parsed.uid),
            ("ec-6+3".parse().ok(), Some(0o2770), Some(7))
        );
        for wrong in [
            ("policy", "../3x"),
            ("policy", "default@ssd"),
            ("policy", "3x@ssd,30:3x@hdd"),
            ("mode", "888"),
            ("mode", "17777"),
            ("uid", "-1"),
            ("gid", ""),
            ("path", "/"),
        ] {
            assert!(Parameters::parse(&map(&[wrong])).unwrap_err().message().contains(wrong.0));
        }
        assert_eq!(directory_of(&map(&[("path", "/a,b"), ("storage.kubernetes.io/x", "")])).unwrap(), "/a,b");
        for wrong in [("path", "a"), ("path", "/a/../b"), ("path", ""), ("path", "/a\0"), ("subdir", "/a")] {
            assert!(directory_of(&map(&[wrong])).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_mount_option_chooses_no_directory_identity_or_file() {
        for option in ["noatime", "uid=5", "attr_timeout=0.5", "timeout=90s", "read_ahead_kib=1M"] {
            assert_eq!(mount_option(option).unwrap(), option);
        }
        let escapes =
            ["sub\\dir=/", "\"subdir\"=/", "uid=1\\", "uid=", "uid=1M", "uid", "ro=1", "", "remount"];
        for option in
            ["subdir=/", "tls=/a", "config=/a", "log_file=/a", "fsname=a"].into_iter().chain(escapes)
        {
            assert!(mount_option(option).is_err(), "{option}");
        }
    }

    #[test]
    fn a_running_mount_serves_other_options_unless_access_or_durability_differ() {
        let list = |text: &str| Vec::from_iter(text.split_whitespace().map(String::from));
        for (mounted, wanted) in [("", "noatime"), ("uid=1 threads=2", "threads=4 uid=1"), ("", "ro")] {
            assert!(can_serve(&list(mounted), &list(wanted)), "{mounted} -> {wanted}");
        }
        for (mounted, wanted) in [("ro", ""), ("", "sync"), ("", "noexec"), ("uid=1", "uid=2")] {
            assert!(!can_serve(&list(mounted), &list(wanted)), "{mounted} -> {wanted}");
        }
    }

    #[test]
    fn several_access_modes_allow_what_any_of_them_allows() {
        let (once, read, many) =
            (Mode::SingleNodeMultiWriter, Mode::MultiNodeReaderOnly, Mode::MultiNodeMultiWriter);
        assert!([[read, many], [once, many]].iter().all(|modes| needs_shared_attribute(modes)));
        assert!(!needs_shared_attribute(&[once, read]));
        assert!([once, read, many].iter().all(|mode| !needs_shared_attribute(&[*mode])));
    }

    #[test]
    fn a_volume_is_as_large_as_claimed_and_no_smaller_than_its_source() {
        let size =
            |required_bytes, limit_bytes| Size::parse(Some(CapacityRange { required_bytes, limit_bytes }));
        assert!(size(-1, 0).is_err() && size(0, -1).is_err() && size(2, 1).is_err());
        let capacity = |least, most, source| Size { least, most }.capacity(source).ok();
        assert_eq!([capacity(0, 0, 0), capacity(5, 9, 5), capacity(0, 9, 5)], [Some(0), Some(5), Some(9)]);
        assert_eq!([capacity(0, 0, 5), capacity(4, 0, 5), capacity(0, 4, 5)], [Some(5), None, None]);
        assert_eq!(
            [4, 5, 9, 10, 0].map(|it| size(5, 9).unwrap().admits(it)),
            [false, true, true, false, false]
        );
    }
}
