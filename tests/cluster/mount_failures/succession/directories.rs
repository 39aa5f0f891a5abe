//! Directories that change, move or go while a mount uses them.

use std::io::{Seek, SeekFrom};
use std::mem::MaybeUninit;

use rustix::fs::RawDir;
use rustix::io::Errno;

use super::*;

/// Reads one entry through a new handle, as an NFS server does. Returns its name and the next offset.
fn entry_at(directory: &Path, offset: u64) -> Result<(String, u64), Errno> {
    let (mut handle, mut buffer) = (File::open(directory).unwrap(), [MaybeUninit::uninit(); 64]);
    handle.seek(SeekFrom::Start(offset)).unwrap();
    let mut entries = RawDir::new(&handle, &mut buffer);
    let entry = entries.next().expect("an entry")?;
    Ok((entry.file_name().to_string_lossy().into_owned(), entry.next_entry_cookie()))
}

#[test]
fn a_listing_continues_after_its_last_name_or_fails() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    mounts
        .newcomer("mkdir same changed && for name in a b c d; do touch same/$name changed/$name; done")
        .unwrap();
    let [same, changed] = ["same", "changed"].map(|name| mounts.point.join(name));
    let after_a = [&same, &changed].map(|path| (0..3).fold(0, |offset, _| entry_at(path, offset).unwrap().1));
    fs::remove_file(changed.join("a")).unwrap();
    assert_eq!(entry_at(&changed, after_a[1]).unwrap().0, "b");
    mounts.cluster.ok(&["mount", "--restart", text(&mounts.point)]);
    assert_eq!(entry_at(&same, after_a[0]).unwrap().0, "b");
    assert_eq!(entry_at(&changed, after_a[1]), Err(Errno::STALE));
    assert_eq!(mounts.newcomer("mkdir gone && cd gone && rmdir ../gone && ls -a 2>&1").unwrap(), "");
}

#[test]
fn a_mount_changes_nothing_while_its_directory_is_in_the_trash() {
    let Some(mounts) = Mounts::up() else { return };
    let (cluster, point) = (&mounts.cluster, &*mounts.point);
    cluster.ok(&["mkdir", "-p", "/teams/a"]);
    cluster.ok(&["mount", "--daemon", "--subdir", "/teams/a", text(point)]);
    let old = synced(&point.join("old"), "old");
    for removed in ["/teams/a", "/teams"] {
        cluster.ok(&["rm", "-r", removed]);
        for refused in [old.write_all_at(b"new", 0), fs::write(point.join("new"), "new")] {
            assert_eq!(refused.unwrap_err().raw_os_error(), Some(libc::ESTALE));
        }
        assert_eq!(content(&old), "old");
        cluster.ok(&["trash", "restore", removed]);
        fs::write(point.join("new"), removed).unwrap();
        assert_eq!(cluster.ok(&["cat", "/teams/a/new"]), removed);
    }
    drop(old);
    unmount(cluster, point);
}

#[test]
fn a_lost_change_of_a_directory_does_not_lead_to_its_old_files() {
    let Some(mounts) = Mounts::kept(SHORT_LEASE) else { return };
    let own = mounts.point.join("own");
    mounts
        .newcomer("mkdir own && cd own && mkdir current private && echo old | tee current/f private/f")
        .unwrap();
    mounts.lose(|| {
        // Later changes wait for these bytes.
        fs::write(own.join("first"), "new")?;
        fs::rename(own.join("current"), own.join("previous"))?;
        fs::create_dir(own.join("current"))?;
        fs::set_permissions(own.join("private"), std::os::unix::fs::PermissionsExt::from_mode(0o700))
    });
    ["current/f", "previous/f", "private/f"].iter().for_each(|path| assert_eio(fs::read(own.join(path))));
    wait_until("the release of the files", || accept_loss(&mounts.point).is_ok());
    assert_eq!(mounts.newcomer("sync own && cat own/current/f own/private/f").unwrap(), "old\nold\n");
}

#[test]
fn removed_pipes_and_directories_outlast_the_process() {
    let Some(mounts) = Mounts::kept(LONG_LEASE) else { return };
    mounts.newcomer("mkfifo pipe && mkdir removed replaced new").unwrap();
    let directory = |name| File::open(mounts.point.join(name)).unwrap();
    let nodes = [open(&mounts.point.join("pipe")), directory("removed"), directory("replaced")];
    mounts.newcomer("rm -d pipe removed && mv -T new replaced").unwrap();
    let check = || nodes.iter().for_each(|node| assert_eq!(node.metadata().unwrap().nlink(), 0));
    mounts.crash();
    check();
    mounts.cluster.ok(&["mount", "--restart", text(&mounts.point)]);
    check();
}
