//! A user who has lost changes makes no further ones, as the kernel sees it. The simulation has the ways of losing them.

use rustix::fs::{XattrFlags, setxattr};
use rustix::io::Errno;

use super::*;

const BYSTANDER: libc::c_long = 1002;

#[test]
fn a_blocked_user_changes_nothing_until_it_accepts_the_loss_without_write_permission() {
    let Some(mounts) = can_act_as_others().then(|| Mounts::kept(SHORT_LEASE)).flatten() else { return };
    let (point, own) = (&*mounts.point, mounts.point.join("own"));
    mounts.newcomer("chmod 755 . && mkdir -m 777 own && echo synced > own/log && chmod 666 own/log").unwrap();
    get_grant_for_rewrites(&own);
    mounts.lose(|| as_loser(|| fs::write(own.join("log.1"), "synced\n")));

    let check_blocked = || {
        as_loser(|| {
            assert_eio(File::create(own.join("log")));
            assert_eio(OpenOptions::new().append(true).open(own.join("log")));
            assert_eio(fs::remove_file(own.join("log")));
            assert_eio(fs::create_dir(own.join("done")));
            assert_eq!(fs::read(own.join("log")).unwrap(), b"synced\n");
        });
    };
    check_blocked();
    mounts.cluster.ok(&["mount", "--restart", text(point)]);
    check_blocked();

    let accept = |path: &Path| setxattr(path, "system.cairn.accept_loss", b"", XattrFlags::empty());
    as_user(BYSTANDER, BYSTANDER, || {
        fs::write(own.join("other"), "goes on").unwrap();
        assert_eq!(accept(point), Err(Errno::PERM));
    });
    assert_eq!(as_loser(|| accept(&own)), Err(Errno::PERM));
    check_blocked();

    as_loser(|| {
        accept(point).unwrap();
        fs::create_dir(own.join("done")).unwrap();
    });
}
