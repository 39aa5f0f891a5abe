//! Mount options in the syntax of `mount -o` and `/etc/fstab`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_cli::connection::Connection;
use cairn_cli::exit::Usage;
use cairn_cli::timeouts::{seconds, seconds_or_zero};
use cairn_fuse::{Atime, MountOptions};
use cairn_proto::quantity::Unit;

/// Options that are meant for other programs or people, or that always apply.
const IGNORED: &[&str] = &[
    "defaults",
    "auto",
    "noauto",
    "user",
    "nouser",
    "users",
    "owner",
    "group",
    "nofail",
    "_netdev",
    "async",
    "diratime",
    "nodiratime",
    "lazytime",
    "nolazytime",
    "silent",
    "loud",
    "mand",
    "nomand",
    "iversion",
    "noiversion",
    "nonempty",
    "rbind",
    "bind",
    "subtype=cairn",
];
/// Prefixes of such options; the last ones are the kernel's own, which a remount repeats.
const IGNORED_PREFIXES: &[&str] = &[
    "x-",
    "X-",
    "comment=",
    "user=",
    "helper=",
    "uhelper=",
    "user_id=",
    "group_id=",
    "rootmode=",
    "fd=",
    "max_read=",
];

/// Options that do not concern the mount itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OtherOptions {
    /// Change the options of what is mounted already.
    pub remount: bool,
    /// Create the mount point if it is missing.
    pub mkdir: bool,
    /// File for the log of a daemon, instead of the system log.
    pub log_file: Option<PathBuf>,
    /// Address and names for metrics over HTTP.
    pub http: Option<(SocketAddr, Vec<String>)>,
}

/// Parses a list of options, of which later ones win. If `sloppy`, unknown ones are ignored.
pub fn apply(
    list: &str,
    sloppy: bool,
    options: &mut MountOptions,
    connection: &mut Connection,
) -> Result<OtherOptions> {
    let mut other_options = OtherOptions::default();
    for option in split(list) {
        let known = flag(&option, options)
            || valued(&option, options, connection)?
            || other_option(&option, &mut other_options)
            || IGNORED.contains(&option.as_str())
            || IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix));
        if !known && !sloppy {
            bail!(Usage(format!("unknown mount option {option:?}")));
        }
    }
    Ok(other_options)
}

/// Splits a list of options at commas; `\,` is a comma within an option, and quotes keep commas together.
pub fn split(list: &str) -> Vec<String> {
    let mut options = vec![String::new()];
    let mut letters = list.chars();
    let mut quoted = false;
    while let Some(letter) = letters.next() {
        let Some(last) = options.last_mut() else { break };
        match letter {
            '\\' => last.extend(letters.next()),
            '"' => quoted = !quoted,
            ',' if !quoted => options.push(String::new()),
            _ => last.push(letter),
        }
    }
    options.retain(|option| !option.is_empty());
    options
}

/// Returns the options that the mount's process implements, and a remount cannot change, for [`apply`].
pub fn served(options: &MountOptions) -> String {
    let named = |name: &str, value: Option<String>| value.map(|value| format!("{name}={value}"));
    let word = |word: &str, holds: bool| Some(if holds { word.to_owned() } else { format!("no{word}") });
    let attrs = &options.attr_override;
    let list = [
        options.sync.then(|| "sync".into()),
        options.dirsync.then(|| "dirsync".into()),
        Some(match options.atime {
            Atime::Relative => "relatime".into(),
            Atime::Never => "noatime".into(),
            Atime::Always => "strictatime".into(),
        }),
        word("allow_other", options.allow_other),
        word("default_permissions", options.default_permissions),
        word("delegate", options.delegate),
        (!options.delegate_existing).then(|| "nodelegate_existing".into()),
        options.idmap.then(|| "idmap".into()),
        options.snapshot_times.then(|| "snapshot_times".into()),
        options.ganesha.then(|| "ganesha".into()),
        options.file_server.and_then(|holds| word("file_server", holds)),
        word("shortcircuit", options.short_circuit),
        named("uid", attrs.uid.map(|uid| uid.to_string())),
        named("gid", attrs.gid.map(|gid| gid.to_string())),
        named("umask", attrs.umask.map(|umask| format!("{umask:o}"))),
        named("attr_timeout", Some(options.attr_ttl.as_secs_f64().to_string())),
        named("entry_timeout", Some(options.entry_ttl.as_secs_f64().to_string())),
        named("threads", Some(options.threads.to_string())),
        named("read_ahead_kib", Some(options.read_ahead_kib.to_string())),
        named("fsname", Some(escaped(&options.fs_name))),
        named("subdir", (options.subdir != "/").then(|| escaped(&options.subdir))),
    ];
    list.into_iter().flatten().collect::<Vec<String>>().join(",")
}

fn escaped(value: &str) -> String {
    let special = |letter| matches!(letter, '\\' | '"' | ',');
    value.chars().flat_map(|letter| special(letter).then_some('\\').into_iter().chain([letter])).collect()
}

fn flag(option: &str, options: &mut MountOptions) -> bool {
    let is_on = !option.starts_with("no");
    match option {
        "ro" | "rw" => options.read_only = option == "ro",
        "allow_other" | "noallow_other" => options.allow_other = is_on,
        "default_permissions" | "nodefault_permissions" => options.default_permissions = is_on,
        "relatime" | "atime" | "nostrictatime" => options.atime = Atime::Relative,
        "noatime" | "norelatime" => options.atime = Atime::Never,
        "strictatime" => options.atime = Atime::Always,
        "dev" | "nodev" => options.devices = is_on,
        "suid" | "nosuid" => options.set_id = is_on,
        "exec" | "noexec" => options.programs = is_on,
        "sync" => options.sync = true,
        "dirsync" => options.dirsync = true,
        "delegate" | "nodelegate" => options.delegate = is_on,
        "delegate_existing" | "nodelegate_existing" => options.delegate_existing = is_on,
        "idmap" | "noidmap" => options.idmap = is_on,
        "snapshot_times" | "nosnapshot_times" => options.snapshot_times = is_on,
        "ganesha" | "noganesha" => options.ganesha = is_on,
        "file_server" | "nofile_server" => options.file_server = Some(is_on),
        "shortcircuit" | "noshortcircuit" => options.short_circuit = is_on,
        _ => return false,
    }
    true
}

fn valued(option: &str, options: &mut MountOptions, connection: &mut Connection) -> Result<bool> {
    let Some((name, value)) = option.split_once('=') else { return Ok(false) };
    let invalid = |why: String| Usage(format!("mount option {name}={value}: {why}"));
    match name {
        "uid" => options.attr_override.uid = Some(number(name, value)?),
        "gid" => options.attr_override.gid = Some(number(name, value)?),
        "umask" => match u32::from_str_radix(value, 8) {
            Ok(umask) if umask <= 0o777 => options.attr_override.umask = Some(umask),
            _ => bail!(Usage(format!("mount option umask={value}: an octal number up to 777 is expected"))),
        },
        "attr_timeout" => options.attr_ttl = seconds_or_zero(value).map_err(invalid)?,
        "entry_timeout" => options.entry_ttl = seconds_or_zero(value).map_err(invalid)?,
        "subdir" if value.starts_with('/') => options.subdir = value.into(),
        "subdir" => {
            bail!(Usage(format!("mount option subdir={value}: a path that begins with / is expected")))
        }
        "fsname" => options.fs_name = value.into(),
        "threads" => options.threads = (number(name, value)? as usize).clamp(1, 64),
        "read_ahead_kib" => options.read_ahead_kib = Unit::KiB.parse::<u32>(value).map_err(invalid)? as usize,
        "tls" => connection.tls = Some(value.into()),
        "config" => connection.config = Some(value.into()),
        "log" => connection.log = Some(value.into()),
        "timeout" => connection.timeout = Some(seconds(value).map_err(invalid)?),
        _ => return Ok(false),
    }
    Ok(true)
}

fn other_option(option: &str, other_options: &mut OtherOptions) -> bool {
    if option == "remount" {
        other_options.remount = true;
    } else if let Some(path) = option.strip_prefix("log_file=") {
        other_options.log_file = Some(path.into());
    } else if let Some(address) = option.strip_prefix("http=").and_then(|address| address.parse().ok()) {
        other_options.http = Some((address, Vec::new()));
    } else {
        return false;
    }
    true
}

fn number(name: &str, value: &str) -> Result<u32, Usage> {
    value.parse().map_err(|_| Usage(format!("mount option {name}={value}: a number is expected")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn applied(list: &str) -> Result<(MountOptions, Connection, OtherOptions)> {
        let (mut options, mut connection) = (MountOptions::new("/mnt"), Connection::default());
        let other_options = apply(list, false, &mut options, &mut connection)?;
        Ok((options, connection, other_options))
    }

    #[test]
    fn the_usual_options_are_understood_and_the_last_one_wins() {
        let list = "rw,noexec,dev,suid,nodev,noatime,sync,dirsync,uid=5,gid=6,umask=022,attr_timeout=0.5,ro,\
                    entry_timeout=0,fsname=a:1\\,b:2,noallow_other,remount,timeout=3,log_file=/l";
        let (options, connection, other_options) = applied(list).unwrap();
        assert!(options.read_only && !options.programs && !options.devices && options.set_id);
        assert!(options.sync && options.dirsync && !options.allow_other);
        assert_eq!(options.atime, Atime::Never);
        assert_eq!(
            (options.attr_override.uid, options.attr_override.gid, options.attr_override.umask),
            (Some(5), Some(6), Some(0o22))
        );
        assert_eq!((options.attr_ttl, options.entry_ttl), (Duration::from_millis(500), Duration::ZERO));
        assert_eq!(options.fs_name, "a:1,b:2");
        assert_eq!(connection.timeout, Some(Duration::from_secs(3)));
        assert_eq!(
            other_options,
            OtherOptions { mkdir: false, remount: true, log_file: Some("/l".into()), http: None }
        );
    }

    #[test]
    fn sizes_and_times_take_a_suffix_and_are_passed_on_as_plain_numbers() {
        let (options, connection, _) =
            applied("attr_timeout=500ms,entry_timeout=2m,read_ahead_kib=1M,timeout=90s").unwrap();
        assert_eq!(connection.timeout, Some(Duration::from_secs(90)));
        for plain in ["attr_timeout=0.5", "entry_timeout=120", "read_ahead_kib=1024"] {
            assert!(split(&served(&options)).contains(&plain.to_owned()), "{plain}");
        }
        assert!(applied("read_ahead_kib=100B").is_err() && applied("timeout=1M").is_err());
    }

    #[test]
    fn how_a_mount_is_served_can_be_written_and_read() {
        let list = "sync,dirsync,strictatime,noallow_other,nodelegate,noshortcircuit,uid=5,gid=6,umask=27,\
                    attr_timeout=0.3,entry_timeout=7,threads=3,read_ahead_kib=77,fsname=a:1\\,b\\\\\\\"";
        let (options, ..) = applied(list).unwrap();
        assert_eq!(options.fs_name, "a:1,b\\\"");
        let (again, ..) = applied(&served(&options)).unwrap();
        assert_eq!(format!("{options:?}"), format!("{again:?}"));
        let usual = MountOptions::new("/mnt");
        assert_eq!(format!("{:?}", applied(&served(&usual)).unwrap().0), format!("{usual:?}"));
    }

    #[test]
    fn existing_directories_are_delegated_unless_that_is_turned_off() {
        let is_on = |list: &str| applied(list).unwrap().0.delegate_existing;
        assert!(is_on("defaults") && is_on("nodelegate_existing,delegate_existing"));
        assert!(!is_on(&served(&applied("nodelegate_existing").unwrap().0)));
    }

    #[test]
    fn the_options_of_a_server_imply_file_server_unless_that_is_turned_off() {
        let is_on = |list: &str| applied(&served(&applied(list).unwrap().0)).unwrap().0.is_for_file_server();
        assert!(is_on("ganesha") && is_on("snapshot_times") && is_on("file_server"));
        assert!(!is_on("defaults") && !is_on("nofile_server,snapshot_times"));
    }

    #[test]
    fn options_for_other_programs_are_ignored() {
        let list = "defaults,_netdev,nofail,noauto,user,user=joe,x-systemd.automount,comment=x,user_id=0,,";
        assert!(applied(list).is_ok());
    }

    #[test]
    fn an_unknown_option_is_named_unless_sloppy() {
        for list in ["rw,colour", "colour=red", "umask=888", "uid=joe", "attr_timeout=-1", "attr_timeout=nan"]
        {
            let error = applied(list).unwrap_err();
            assert!(error.downcast_ref::<Usage>().is_some(), "{list}");
            let option = list.rsplit(',').next().unwrap();
            assert!(error.to_string().contains(option.split('=').next().unwrap()), "{error}");
        }
        let (mut options, mut connection) = (MountOptions::new("/mnt"), Connection::default());
        assert!(apply("colour,ro", true, &mut options, &mut connection).is_ok());
        assert!(options.read_only);
    }

    #[test]
    fn quotes_and_backslashes_keep_commas() {
        assert_eq!(split("a,\"b,c\",d\\,e"), ["a", "b,c", "d,e"]);
        assert!(split("").is_empty());
    }
}
