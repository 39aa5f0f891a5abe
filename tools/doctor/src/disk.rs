//! Checks data directories: whether they can be used, and whether their disks are durable and fast enough.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cairn_cli::exit::io_text;
use cairn_cli::output;
use cairn_datanode::store::detect_class;
use cairn_host::disk::{DiskFile, RealDisk, Space};
use cairn_host::mountinfo;
use cairn_ops::encryption;
use cairn_ops::health_code::HealthCode;
use cairn_proto::fs::Encryption;
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};

use super::finding::Findings;

/// Number of timed syncs, of which the fastest counts.
const SYNCS: usize = 3;
/// Minimum number of free bytes for a namenode's log and store.
const NAMENODE_MIN_FREE: u64 = 1 << 30;

/// Requirements of a role for its directory.
#[derive(Debug, Clone, Copy)]
pub struct Purpose {
    /// `namenode` or `datanode`.
    pub role: &'static str,
    /// Number of bytes to be left free on its disk.
    pub reserve: u64,
    /// Duration from which on a sync is too slow.
    pub slow: Duration,
}

impl Purpose {
    /// Requirements of a namenode: every change waits for a sync.
    pub fn namenode() -> Purpose {
        Purpose { role: "namenode", reserve: NAMENODE_MIN_FREE, slow: Duration::from_millis(50) }
    }

    /// Requirements of a datanode.
    pub fn datanode(reserve: u64) -> Purpose {
        Purpose { role: "datanode", reserve, slow: Duration::from_millis(500) }
    }
}

/// Facts about a directory.
#[derive(Debug, Clone)]
pub struct DirectoryFacts {
    /// Path as in the configuration.
    path: PathBuf,
    /// Path without symbolic links; a directory that is to be created keeps its configured path.
    real: PathBuf,
    state: State,
}

#[derive(Debug, Clone)]
enum State {
    /// Does not exist; whether it can be created.
    Absent(Result<(), String>),
    /// Is missing or empty, because its disk is; how that is known.
    NotMounted(String),
    /// Exists, and cannot be used.
    Unusable(String),
    /// Exists, and can be used.
    Usable(Disk),
}

#[derive(Debug, Clone)]
struct Disk {
    device: u64,
    total: u64,
    available: u64,
    in_memory: bool,
    /// Type of the file system, as mount(8) shows it.
    file_system: Option<String>,
    is_copy_on_write: bool,
    /// Time to make a small file durable.
    sync: Result<Duration, String>,
}

/// Examines a directory without changing it.
pub fn examine(path: &Path) -> DirectoryFacts {
    let real = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let state = match fs::metadata(path) {
        Ok(about) if !about.is_dir() => State::Unusable("not a directory".into()),
        Ok(_) => examine_usable(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => State::Absent(may_create(path)),
        Err(error) => State::Unusable(io_text(&error)),
    };
    DirectoryFacts { path: path.to_owned(), real, state }
}

/// Examines the directories of a datanode, by the rule with which the datanode tells a missing disk from a new one.
pub fn examine_data_directories(paths: &[PathBuf]) -> Vec<DirectoryFacts> {
    let absent = cairn_datanode::store::absent_disks(&*cairn_host::disk::real(), paths);
    let examine = |path: &PathBuf| match absent.iter().find(|(other, _)| other == path) {
        Some((_, why)) => {
            DirectoryFacts { path: path.clone(), real: path.clone(), state: State::NotMounted(why.clone()) }
        }
        None => examine(path),
    };
    paths.iter().map(examine).collect()
}

/// Whether this user may create entries in the nearest existing directory above.
fn may_create(path: &Path) -> Result<(), String> {
    let above =
        path.ancestors().skip(1).map(|above| if above == Path::new("") { Path::new(".") } else { above });
    let Some(above) = above.into_iter().find(|above| above.is_dir()) else {
        return Err("nothing above it exists".into());
    };
    let flags = nix::unistd::AccessFlags::W_OK | nix::unistd::AccessFlags::X_OK;
    nix::unistd::eaccess(above, flags)
        .map_err(|errno| format!("{}: {}", above.display(), io_text(&errno.into())))
}

fn examine_usable(path: &Path) -> State {
    let probe = path.join(format!(".cairn-doctor-{}", std::process::id()));
    let mut file = match OpenOptions::new().write(true).create_new(true).open(&probe) {
        Ok(file) => file,
        Err(error) => return State::Unusable(io_text(&error)),
    };
    let sync = time_sync(&mut file, path);
    // A file that cannot be deleted is as bad as one that cannot be created.
    if let Err(error) = fs::remove_file(&probe) {
        return State::Unusable(format!("{}: {}", probe.display(), io_text(&error)));
    }
    let Space { device, total, available, .. } = match cairn_host::disk::real().space(path) {
        Ok(space) => space,
        Err(error) => return State::Unusable(io_text(&error)),
    };
    // A datanode would report data in a file system in memory as durable.
    let kind: Option<FsType> = statfs(path).ok().map(|about| about.filesystem_type());
    State::Usable(Disk {
        device,
        total,
        available,
        in_memory: kind == Some(TMPFS_MAGIC),
        file_system: file_system(path),
        is_copy_on_write: file.is_copy_on_write(),
        sync,
    })
}

/// Returns the type of the file system that contains `path`.
fn file_system(path: &Path) -> Option<String> {
    let real = fs::canonicalize(path).ok()?;
    real.ancestors().find_map(mountinfo::mounted_at).map(|mount| mount.kind)
}

/// Returns the shortest of a few syncs.
fn time_sync(file: &mut File, path: &Path) -> Result<Duration, String> {
    let mut best = Duration::MAX;
    for _ in 0..SYNCS {
        let began = Instant::now();
        let done = file.write_all(&[0; 4096]).and_then(|()| file.sync_all());
        done.and_then(|()| File::open(path)?.sync_all()).map_err(|error| io_text(&error))?;
        best = best.min(began.elapsed());
    }
    Ok(best)
}

/// Judges the directories of a role.
pub fn check(directories: &[DirectoryFacts], purpose: Purpose, findings: &mut Findings) {
    let role = purpose.role;
    for (index, one) in directories.iter().enumerate() {
        let path = one.path.display();
        if directories[..index].iter().any(|other| other.real == one.real) {
            findings.fail(role, HealthCode::ConfigInvalid, format!("{path}: named twice"));
            continue;
        }
        match &one.state {
            State::Absent(Ok(())) => findings.fine(role, format!("{path}: will be created")),
            State::Absent(Err(why)) => findings.fail(
                role,
                HealthCode::DirectoryUnusable,
                format!("{path}: does not exist, and this user cannot create it ({why})"),
            ),
            State::NotMounted(why) => {
                findings.fail(role, HealthCode::DiskNotMounted, format!("{path}: {why}"))
            }
            State::Unusable(why) => {
                findings.fail(role, HealthCode::DirectoryUnusable, format!("{path}: cannot be used: {why}"));
            }
            State::Usable(disk) => check_disk(&one.path, disk, purpose, findings),
        }
    }
    if role == "datanode" {
        check_shared_disks(directories, findings);
    }
}

/// Shows the storage class that a datanode gives each of its usable directories.
pub fn show_classes(
    directories: &[DirectoryFacts],
    config: &cairn_datanode::Config,
    findings: &mut Findings,
) {
    for one in directories.iter().filter(|one| matches!(one.state, State::Usable(_))) {
        let text = match (config.class_of(&one.path), detect_class(&RealDisk, &one.path)) {
            (Some(class), _) => format!("storage class {class}, as configured"),
            (None, class) if class.is_none() => "no storage class detected; `classes` can name one".into(),
            (None, class) => format!("storage class {class}, as the kernel reports"),
        };
        findings.fine("datanode", format!("{}: {text}", one.path.display()));
    }
}

/// Shows whether the usable directories of a role are encrypted. `assumed`: what its configuration says instead.
pub fn show_encryption(
    directories: &[DirectoryFacts],
    role: &'static str,
    assumed: Option<Encryption>,
    findings: &mut Findings,
) {
    for one in directories.iter().filter(|one| matches!(one.state, State::Usable(_))) {
        let text = match assumed.unwrap_or_else(|| encryption::detect(&RealDisk, &one.path)) {
            Encryption::DmCrypt => "encrypted by dm-crypt",
            Encryption::Assumed => "encrypted, according to `assume_encrypted`",
            Encryption::Plain | Encryption::Unknown => "not encrypted by dm-crypt",
        };
        findings.fine(role, format!("{}: {text}", one.path.display()));
    }
}

fn check_disk(path: &Path, disk: &Disk, purpose: Purpose, findings: &mut Findings) {
    let (role, path) = (purpose.role, path.display());
    let free = output::size(disk.available);
    let total = output::size(disk.total);
    let took = match &disk.sync {
        Ok(took) => *took,
        // The probe needs a block, too.
        Err(_) if disk.available == 0 => Duration::ZERO,
        Err(why) => return findings.fail(role, HealthCode::SyncFails, format!("{path}: fsync fails: {why}")),
    };
    if let Some(name) = &disk.file_system {
        let consequence = match (role, name.as_str()) {
            ("datanode", _) if disk.is_copy_on_write => {
                ", which is copy-on-write: other programs and its snapshots can take the space of accepted writes"
            }
            ("datanode", "ext4" | "xfs") => ": the space of accepted writes is allocated in advance",
            ("namenode", "zfs") => {
                ", which allocates nothing in advance: other programs can take the reserve"
            }
            _ => "",
        };
        findings.fine(role, format!("{path}: on {name}{consequence}"));
    }

    let wrong = findings.wrong();
    if disk.in_memory {
        findings.warn(role, HealthCode::DirectoryInMemory, format!("{path}: in memory, not on a disk"));
    }
    if disk.available <= purpose.reserve {
        let reserve = output::size(purpose.reserve);
        let text = format!("{path}: {free} of {total} free, and {reserve} are reserved");
        findings.fail(role, HealthCode::DirectoryFull, text);
    } else if disk.available - purpose.reserve < disk.total / 20 {
        findings.warn(role, HealthCode::DirectoryFull, format!("{path}: {free} of {total} free"));
    }
    if took > purpose.slow {
        let text = format!("{path}: fsync takes {}", output::duration(took));
        findings.warn(role, HealthCode::SyncSlow, text);
    }
    if findings.wrong() == wrong {
        let took = took.as_secs_f64() * 1000.0;
        findings.fine(role, format!("{path}: writable, {free} of {total} free, fsync takes {took:.1} ms"));
    }
}

fn check_shared_disks(directories: &[DirectoryFacts], findings: &mut Findings) {
    let mut first_on: Vec<(u64, &DirectoryFacts)> = Vec::new();
    for one in directories {
        let State::Usable(Disk { device, .. }) = one.state else { continue };
        match first_on.iter().find(|(other, _)| *other == device) {
            None => first_on.push((device, one)),
            // A directory that is configured twice is reported separately.
            Some((_, other)) if other.real == one.real => {}
            Some((_, other)) => {
                let (path, other) = (one.path.display(), other.path.display());
                let text = format!("{path}: on the same file system as {other}");
                findings.warn("datanode", HealthCode::DirectoriesShareDisk, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Level;

    fn disk() -> Disk {
        let sync = Ok(Duration::from_millis(2));
        Disk {
            device: 1,
            total: 100 << 30,
            available: 50 << 30,
            in_memory: false,
            file_system: Some("xfs".into()),
            is_copy_on_write: false,
            sync,
        }
    }

    fn facts(path: &str, state: State) -> DirectoryFacts {
        DirectoryFacts { path: path.into(), real: path.into(), state }
    }

    fn codes(directories: &[DirectoryFacts]) -> Vec<(Level, HealthCode)> {
        let mut findings = Findings::default();
        check(directories, Purpose::datanode(1 << 30), &mut findings);
        findings.codes()
    }

    #[test]
    fn a_good_disk_is_fine_and_each_flaw_has_its_code() {
        let of = |disk: Disk| codes(&[facts("/a", State::Usable(disk))]);
        assert!(of(disk()).is_empty());
        assert_eq!(of(Disk { in_memory: true, ..disk() }), [(Level::Warning, HealthCode::DirectoryInMemory)]);
        assert_eq!(of(Disk { available: 1 << 30, ..disk() }), [(Level::Failure, HealthCode::DirectoryFull)]);
        assert_eq!(of(Disk { available: 5 << 30, ..disk() }), [(Level::Warning, HealthCode::DirectoryFull)]);
        let slow = Ok(Duration::from_secs(1));
        assert_eq!(of(Disk { sync: slow, ..disk() }), [(Level::Warning, HealthCode::SyncSlow)]);
        let broken = Err("input/output error".into());
        assert_eq!(of(Disk { sync: broken, ..disk() }), [(Level::Failure, HealthCode::SyncFails)]);
    }

    #[test]
    fn the_file_system_is_named_with_its_consequence_and_without_a_warning() {
        let btrfs = Disk { file_system: Some("btrfs".into()), is_copy_on_write: true, ..disk() };
        for (disk, text) in
            [(disk(), "/a: on xfs: the space"), (btrfs, "/a: on btrfs, which is copy-on-write")]
        {
            let mut findings = Findings::default();
            check(&[facts("/a", State::Usable(disk))], Purpose::datanode(0), &mut findings);
            assert!(findings.render(false).contains(text), "{text}");
            assert!(findings.codes().is_empty());
        }
        assert_eq!(file_system(Path::new("/proc/self")).as_deref(), Some("proc"));
    }

    #[test]
    fn directories_on_one_disk_are_a_warning() {
        let other = State::Usable(Disk { device: 2, ..disk() });
        let (a, b) = (facts("/a", State::Usable(disk())), facts("/b", State::Usable(disk())));
        assert!(codes(&[a.clone(), facts("/b", other)]).is_empty());
        assert_eq!(codes(&[a.clone(), b]), [(Level::Warning, HealthCode::DirectoriesShareDisk)]);
        let twice = codes(&[a.clone(), a]);
        assert_eq!(twice, [(Level::Failure, HealthCode::ConfigInvalid)]);
    }

    #[test]
    fn examining_a_directory_does_not_change_it() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(examine(dir.path()).state, State::Usable(_)));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        let absent = dir.path().join("not/there");
        assert!(matches!(examine(&absent).state, State::Absent(Ok(()))));
        assert!(!absent.exists());
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(matches!(examine(&file).state, State::Unusable(_)));
    }
}
