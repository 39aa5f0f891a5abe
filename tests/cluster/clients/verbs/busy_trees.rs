//! Copies of files that programs are changing.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use cairn_explorer::{Copies, Origin, Settings};

use super::random_trees::seeds;
use crate::support::one_mount::{can_mount, mounted};
use crate::support::text;
use crate::support::two_mounts::TwoMounts;

fn sync_while_busy(rounds: usize) {
    let settings = Settings { lease_s: 30, timeout_s: 60, ..Settings::new(env!("CARGO_BIN_EXE_cairn")) };
    let mut copies = Copies::start(settings).expect("a cluster");
    for origin in [Origin::Disk].into_iter().chain(can_mount().then_some(Origin::Mount)) {
        seeds(1).for_each(|seed| assert_eq!(copies.run(origin, seed, rounds).unwrap(), None, "seed {seed}"));
    }
}

#[test]
fn each_copy_is_a_version_that_existed() {
    sync_while_busy(4);
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn that_holds_for_200_rounds() {
    sync_while_busy(200);
}

#[test]
fn a_part_of_a_rewrite_is_not_taken_for_a_version() {
    crate::support::isolation::become_cluster_root();
    let Some((cluster, point)) = mounted() else { return };
    let back = cluster.scratch("back");
    let codes = || {
        [&["get", "-f", "/d/f", text(&back)][..], &["cp", "-f", "/d/f", "/copy"], &["cat", "/d/f"]]
            .map(|line| cluster.run(line).status.code().unwrap())
    };
    fs::create_dir(point.join("d")).unwrap();
    // Each command closes its copy of this descriptor when it starts.
    let file = File::create(point.join("d/f")).unwrap();
    let pages =
        |letters: &str| letters.chars().map(|letter| letter.to_string().repeat(4096)).collect::<String>();
    let commit = |page: u64, letters: &str| {
        file.write_all_at(pages(letters).as_bytes(), page * 4096).unwrap();
        fs::read(point.join("d/f")).unwrap();
    };
    let check = |code: i32, letters: &str| {
        assert_eq!(codes(), [code; 3], "{letters}");
        assert!(
            fs::read_to_string(&back).unwrap() == pages(letters)
                && cluster.ok(&["cat", "/copy"]) == pages(letters)
        );
    };
    commit(0, "aa");
    check(0, "aa");
    // An end within a page does not prove that the write is over. The read commits it.
    file.write_all_at((pages("b") + "a").as_bytes(), 0).unwrap();
    fs::read(point.join("d/f")).unwrap();
    check(24, "aa");
    cluster.ok(&["snapshot", "create", "/d", "s"]);
    file.write_all_at(pages("b").as_bytes(), 4096).and_then(|()| file.sync_all()).unwrap();
    check(0, "bb");
    let on_mount = point.join("d/.snapshot/s/f");
    for (line, copy) in [
        (&["cp", "/d/.snapshot/s/f", "/a"][..], "/a"),
        (&["put", text(&on_mount), "/b"], "/b"),
        (&["sync", "cairn:/d/.snapshot/s", "cairn:/s"], "/s/f"),
        (&["sync", "cairn:/d/.snapshot/s", "cairn:/s"], "/s/f"),
        (&["mirror", "run", "--existing", "cairn:/d", "cairn:/m"], "/m/f"),
    ] {
        let done = cluster.run(line);
        assert!(
            String::from_utf8_lossy(&done.stderr).contains("/f: the snapshot was taken while"),
            "{done:?}"
        );
        let code = if line[0] == "sync" { 23 } else { 24 };
        assert!(done.status.code() == Some(code) && cluster.ok(&["cat", copy]) == pages("ba"));
    }
    assert_eq!(cluster.run(&["mirror", "run", "--existing", "cairn:/d", "cairn:/m"]).status.code(), Some(24));
    let round = || cluster.run(&["mirror", "run", "cairn:/d", "cairn:/m"]).status.code();
    commit(1, "c");
    assert_eq!([round(), round()], [Some(24); 2]);
    commit(0, "c");
    cluster.ok(&["snapshot", "create", "/d", "t"]);
    drop(file);
    assert!(cluster.ok(&["cat", "/d/.snapshot/t/f"]) == pages("cc"), "no write has followed");
    check(0, "cc");
    assert_eq!(round(), Some(0));
}

#[test]
fn a_source_on_a_mount_shows_the_rewrite_of_another_mount() {
    let Some(mounts) = TwoMounts::up("30") else { return };
    let file = mounts.both("f").0;
    let put = || mounts.cluster.run(&["put", "-f", text(&mounts.second.join("f")), "/copy"]).status.code();
    file.write_all_at(&[b'a'; 8192], 0).and_then(|()| file.sync_all()).unwrap();
    file.write_all_at(&[b'b'; 4096], 0).unwrap();
    // The read commits the write.
    fs::read(mounts.first.join("f")).unwrap();
    assert_eq!(put(), Some(24));
    file.write_all_at(&[b'b'; 4096], 4096).and_then(|()| file.sync_all()).unwrap();
    assert_eq!(put(), Some(0));
    assert!(mounts.cluster.ok(&["cat", "/copy"]) == "b".repeat(8192));

    let said = mounts.cluster.fails(&["dfs", "-moveFromLocal", text(&mounts.second.join("f")), "/moved"]);
    assert!(said.contains("may have writers elsewhere") && mounts.second.join("f").exists(), "{said}");

    // A program that keeps the file open and waits for something else.
    file.write_all_at(b"c", 0).unwrap();
    fs::read(mounts.first.join("f")).unwrap();
    mounts.cluster.ok(&["mount", "--restart", text(&mounts.first)]);
    assert_eq!(put(), Some(24));
    file.sync_all().unwrap();
    assert_eq!(put(), Some(0));
    assert!(mounts.cluster.ok(&["cat", "/copy"]).starts_with("cb"));

    let punch = rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, punch, 0, 4096).unwrap();
    assert_eq!(put(), Some(24));
    file.sync_all().unwrap();
    assert_eq!(rustix::fs::copy_file_range(&file, Some(&mut 4096), &file, Some(&mut 0), 100), Ok(100));
    assert_eq!(put(), Some(24));
    // Not a constant: the kernel splits a write at a page of the buffer that is not present.
    file.write_all_at("d".repeat(8192).as_bytes(), 0).unwrap();
    assert_eq!(put(), Some(0), "no old byte is left");
}
