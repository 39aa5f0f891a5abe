//! A mount's memory does not grow with the number of open files.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::support::memory_of;
use crate::support::one_mount::mounted;

/// Maximum private memory of a mount in this test, in bytes: 64 MiB of written data, 32 MiB of layouts, 40 MiB of
/// uncommitted pieces and the requests in flight, with a margin for memory kept by the allocator. The test writes more.
const BOUND: u64 = 176 << 20;
const FILES: usize = 1_000;

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_thousand_open_files_take_bounded_memory() {
    let Some((cluster, point)) = mounted() else { return };
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most.min(4096), most).unwrap();
    let open = |number: usize| {
        let path = point.join(format!("f{number:04}"));
        OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path).unwrap()
    };
    let files: Vec<_> = (0..FILES).map(open).collect();
    let byte = |number: usize, round: usize| (number * 7 + round) as u8 | 1;
    let pid = cluster.pid("mount");
    // Leaves out the program's text and the replay log, which is shared memory with a limit of its own.
    let private_memory = || memory_of(pid, "RssAnon:");
    let mut peak = 0;
    // Small pieces with holes between them, round after round over all files.
    for round in 0..16 {
        for (number, file) in files.iter().enumerate() {
            file.write_all_at(&[byte(number, round); 16], round as u64 * 8192).unwrap();
        }
    }
    // Larger pieces: in total more than a mount's dirty limit.
    for (number, file) in files.iter().enumerate() {
        file.write_all_at(&[byte(number, 99); 200_000], 1 << 20).unwrap();
        peak = peak.max(private_memory());
    }
    // Read from the cluster: the kernel drops its cached pages first.
    for (number, file) in files.iter().enumerate() {
        nix::fcntl::posix_fadvise(file, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        let mut content = vec![0; (1 << 20) + 200_000];
        file.read_exact_at(&mut content, 0).unwrap();
        for round in 0..16 {
            let at = round * 8192;
            assert_eq!(content[at..at + 16], [byte(number, round); 16]);
            assert!(content[at + 16..at + 8192].iter().all(|&byte| byte == 0));
        }
        assert!(content[1 << 20..].iter().all(|&seen| seen == byte(number, 99)));
        peak = peak.max(private_memory());
    }
    println!("the mount took at most {} MiB", peak >> 20);
    assert!(peak <= BOUND, "{} MiB", peak >> 20);
    drop(files);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}
