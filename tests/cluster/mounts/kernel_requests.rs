//! What the kernel says in its requests, and what it expects of the replies.

use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::two_mounts::TwoMounts;

/// Runs a script in a directory, and returns its output.
fn bash(directory: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn set_id_bits_are_cleared_as_on_a_local_disk() {
    let Some(pair) = TwoMounts::up("30") else { return };
    let without_capability = if nix::unistd::geteuid().is_root() {
        "setpriv --bounding-set -fsetid --inh-caps -fsetid"
    } else {
        ""
    };
    for step in ["truncate -s 1 x", "sh -c ': > x'", "chown : x"] {
        let script = format!("echo a > x; chmod 4755 x; {without_capability} {step}; stat -c %a x");
        assert_eq!(bash(&pair.first, &script), "755\n", "{step}");
    }
    if nix::unistd::geteuid().is_root() {
        let script = "chmod 4755 x; setpriv --reuid 1000 chown : x || stat -c %a x";
        assert_eq!(bash(&pair.first, script), "4755\n", "a call that cannot clear them fails");
    }
}

#[test]
fn the_parts_of_an_asynchronous_append_keep_their_order() {
    let Some(pair) = TwoMounts::up("30") else { return };
    let data: Vec<u8> = (0..6).map(|part| vec![part; 1 << 20]).collect::<Vec<_>>().concat();
    for (name, flags) in [("plain", 0), ("direct", libc::O_DIRECT)] {
        let file = fs::File::options()
            .create(true)
            .append(true)
            .custom_flags(flags)
            .open(pair.first.join(name))
            .unwrap();
        let (mut context, mut event) = (0 as libc::c_ulong, [0u64; 4]);
        // SAFETY: the request and the data outlive the wait for the event, and both structures have the kernel's sizes.
        unsafe {
            let mut request: libc::iocb = std::mem::zeroed();
            (request.aio_lio_opcode, request.aio_fildes) = (1, file.as_raw_fd() as u32);
            (request.aio_buf, request.aio_nbytes) = (data.as_ptr() as u64, data.len() as u64);
            assert_eq!(libc::syscall(libc::SYS_io_setup, 1, &raw mut context), 0);
            assert_eq!(libc::syscall(libc::SYS_io_submit, context, 1i64, [&raw mut request].as_ptr()), 1);
            assert_eq!(libc::syscall(libc::SYS_io_getevents, context, 1i64, 1i64, &raw mut event, 0usize), 1);
        }
        assert_eq!(event[2], data.len() as u64);
        drop(file);
        assert!(fs::read(pair.second.join(name)).unwrap() == data, "{name}");
    }
}

#[test]
fn removed_pipes_and_directories_stay_usable_while_they_are_open() {
    let Some(pair) = TwoMounts::up("30") else { return };
    let script = "mkfifo p; exec 3<>p; rm p; echo x | cat >&3; head -1 <&3
        mkdir d e; exec 4<e; rmdir e; chmod 710 /dev/fd/4; stat -Lc '%a %h' /dev/fd/4
        touch f; cd d; rmdir ../d; ls ../f";
    assert_eq!(bash(&pair.first, script), "x\n710 0\n../f\n");
}

#[test]
fn a_listing_continues_through_new_handles_while_its_entries_are_removed() {
    let Some(pair) = TwoMounts::up("30") else { return };
    bash(&pair.first, "mkdir d; touch d/f{100..399}");
    let (directory, mut offset) = (pair.first.join("d"), 0);
    loop {
        let handle = fs::File::open(&directory).unwrap();
        rustix::fs::seek(&handle, rustix::fs::SeekFrom::Start(offset)).unwrap();
        let part: Vec<_> = rustix::fs::Dir::new(handle).unwrap().take(7).map(Result::unwrap).collect();
        let Some(last) = part.last() else { break };
        offset = last.offset() as u64;
        let names = part.iter().map(|entry| entry.file_name().to_str().unwrap());
        names
            .filter(|name| name.starts_with('f'))
            .for_each(|name| fs::remove_file(directory.join(name)).unwrap());
    }
    assert_eq!(fs::read_dir(directory).unwrap().count(), 0);
}
