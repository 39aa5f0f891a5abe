//! What a process and its supervisor tell each other, by systemd's protocols: the state of the process, and open files that
//! the supervisor keeps for its successor (sd_notify(3), sd_listen_fds(3)).

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, process};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

/// Environment variable with the socket of the supervisor, if it expects reports.
pub(crate) const SOCKET: &str = "NOTIFY_SOCKET";
/// systemd's environment variables for passed files: their number, their names, and the process that they are meant for.
const PASSED: [&str; 3] = ["LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID"];
/// The descriptor of the first passed file.
const FIRST_PASSED: i32 = 3;
/// Environment variable with passed files that have any descriptors, as `NAME=9 OTHER=12`. A process that replaces its
/// program cannot use the first ones, because its other threads do.
const PASSED_AS_THEY_ARE: &str = "CAIRN_PASSED_FILES";

/// Open files by their names.
pub type Stored = BTreeMap<String, File>;

/// Reports that the process is ready.
pub fn ready() {
    notify("READY=1");
}

/// Reports that the process is stopping.
pub fn stopping() {
    notify("STOPPING=1");
}

/// Reports what the process is doing, or why it fails.
pub fn status(text: &str) {
    notify(&format!("STATUS={}", text.replace('\n', " ")));
}

/// Reports which program the process runs now, so that a keeper can start the same one. systemd ignores this.
pub fn program(path: &str) {
    if !path.contains('\n') {
        notify(&format!("X_PROGRAM={path}"));
    }
}

/// Has the supervisor keep a file for the next process, in place of another of this name.
pub fn store(name: &str, file: BorrowedFd<'_>) -> io::Result<()> {
    let socket = env::var_os(SOCKET).ok_or_else(|| io::Error::other(format!("{SOCKET} is not set")))?;
    unstore(name);
    send(&socket, &format!("FDSTORE=1\nFDNAME={name}"), Some(file))
}

/// Has the supervisor close the file of this name.
pub fn unstore(name: &str) {
    notify(&format!("FDSTOREREMOVE=1\nFDNAME={name}"));
}

/// Takes the files that were passed to this process. Later calls get none.
pub fn take_passed() -> Stored {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    if IS_TAKEN.swap(true, Ordering::AcqRel) {
        return Stored::new();
    }
    let [count, names, pid] = PASSED.map(|name| env::var(name).unwrap_or_default());
    let count = count.parse().ok().filter(|_| pid == process::id().to_string()).unwrap_or(0);
    let own = env::var(PASSED_AS_THEY_ARE).unwrap_or_default();
    let own = own
        .split(' ')
        .filter_map(|word| word.split_once('=').and_then(|(name, fd)| Some((name, fd.parse().ok()?))));
    let take = |(name, fd): (&str, i32)| {
        // SAFETY: the descriptor was passed, `fcntl` shows that it is open, and it is taken only once.
        let file =
            unsafe { (libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) == 0).then(|| File::from_raw_fd(fd)) };
        Some((name.to_owned(), file?))
    };
    names.split(':').zip(FIRST_PASSED..).take(count).chain(own).filter_map(take).collect()
}

/// Has `command` start with these files, and with none that were passed to this process.
pub fn pass(command: &mut Command, files: &Stored) -> io::Result<()> {
    PASSED.iter().for_each(|name| _ = command.env_remove(name));
    let copies: Vec<File> = files.values().map(File::try_clone).collect::<Result<_, _>>()?;
    let words: Vec<String> =
        files.keys().zip(&copies).map(|(name, file)| format!("{name}={}", file.as_raw_fd())).collect();
    command.env(PASSED_AS_THEY_ARE, words.join(" "));
    let keep_open = move || copies.iter().try_for_each(|file| Ok(fcntl_setfd(file, FdFlags::empty())?));
    // SAFETY: it only makes system calls that may be made between `fork` and `exec`.
    unsafe { command.pre_exec(keep_open) };
    Ok(())
}

fn notify(state: &str) {
    let Some(socket) = env::var_os(SOCKET) else { return };
    // A process whose supervisor does not listen works all the same.
    let _ = send(&socket, state, None);
}

/// Sends a state. A socket name that begins with `@` is abstract and has no file.
fn send(socket: &OsStr, state: &str, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        control.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    sendmsg(&socket, &[IoSlice::new(state.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_sent_to_a_path_and_to_an_abstract_name() {
        let dir = env::temp_dir().join(format!("cairn-notify-{}", std::process::id()));
        let name = format!("cairn-notify-{}", std::process::id());
        let by_path = UnixDatagram::bind(&dir).unwrap();
        let by_name =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name.as_bytes()).unwrap()).unwrap();
        for (listening, socket) in
            [(by_path, dir.clone().into_os_string()), (by_name, format!("@{name}").into())]
        {
            send(&socket, "READY=1", None).unwrap();
            let mut received = [0; 16];
            let length = listening.recv(&mut received).unwrap();
            assert_eq!(&received[..length], b"READY=1");
        }
        std::fs::remove_file(&dir).unwrap();
        assert!(send(dir.as_os_str(), "READY=1", None).is_err());
    }
}
