//! Idioms that keep files open.

use super::Generator;
use crate::call::{Access, Call, Data, Fd, Lock, Reading, Writing};
use crate::program::Actor;
use crate::sys::PAGE_BYTES;

/// Maximum number of descriptors that stay open between idioms.
const MAX_HELD: usize = 5;

fn change(g: &mut Generator, actor: Actor, fd: Fd) {
    let offset = if g.chance(30) { 0 } else { g.length() as u64 };
    let call = match g.below(12) {
        0 => Call::Ftruncate(fd, offset),
        1 => Call::Fchmod(fd, g.below(8) as u8),
        2 => Call::Punch(fd, offset / 8, 1 + g.length() as u64),
        3..5 => Call::Write(Writing::Map, fd, offset / 64, g.record()),
        _ => Call::Write(Writing::Pwrite, fd, offset, g.data()),
    };
    g.call_by(actor, call);
}

fn inspect(g: &mut Generator, actor: Actor, fd: Fd) {
    let call = match g.below(6) {
        0 => Call::Fstat(fd),
        1 => Call::Size(fd),
        _ => Call::Read(g.reading(), fd),
    };
    g.call_by(actor, call);
}

/// Removes a file that is open, and goes on using it.
pub fn scratch(g: &mut Generator) {
    let path = g.target();
    let fd = g.open(g.me, Access::Create, &path);
    g.meanwhile();
    let remover = if g.is_alone || g.chance(75) { g.me } else { g.peer() };
    g.call_by(remover, Call::Unlink(path));
    for _ in 0..g.between(1, 3) {
        change(g, g.me, fd);
    }
    if g.chance(50) {
        inspect(g, g.me, fd);
    }
    g.call(Call::Close(fd));
    g.meanwhile();
}

/// Changes parts of a file.
pub fn edit(g: &mut Generator) {
    let path = g.file();
    g.observed(&[&path], |g| {
        let access = g.pick(&[Access::Update, Access::Update, Access::Truncate]);
        let fd = g.open(g.me, access, &path);
        for _ in 0..g.between(1, 5) {
            match g.below(10) {
                0 => g.call(Call::Fsync(fd)),
                1..3 => inspect(g, g.me, fd),
                // Nothing is promised about what the other mount sees, but its look must do no harm.
                3 if !g.is_alone => {
                    let peer = g.peer();
                    g.look(peer, &path);
                }
                _ => change(g, g.me, fd),
            }
        }
        g.call(Call::Close(fd));
    });
}

/// Writes pages past the kernel's cache, as databases do.
pub fn direct(g: &mut Generator) {
    let path = g.target();
    g.observed(&[&path], |g| {
        let fd = g.open(g.me, Access::Direct, &path);
        for _ in 0..g.between(1, 3) {
            let how = g.pick(&[Writing::Pwrite, Writing::Aio]);
            let data = Data { length: PAGE_BYTES * g.pick(&[1, 1, 2, 40]), pattern: g.next_serial() };
            let offset = (PAGE_BYTES * g.below(4)) as u64;
            g.call(Call::Write(how, fd, offset, data));
        }
        match g.below(3) {
            0 => g.call(Call::Read(Reading::Pread, fd)),
            1 => g.look(g.me, &path),
            _ => g.call(Call::Fsync(fd)),
        }
        g.call(Call::Close(fd));
    });
}

/// Appends records, and syncs some.
pub fn journal(g: &mut Generator) {
    let path = g.here.join("journal");
    g.observed(&[&path], |g| {
        let fd = g.open(g.me, Access::Append, &path);
        for _ in 0..g.between(1, 4) {
            let record = g.record();
            g.call(Call::Append(fd, record));
            match g.below(6) {
                0..2 => g.call(Call::Fsync(fd)),
                2 => g.look(g.me, &path),
                _ => {}
            }
        }
        g.call(Call::Close(fd));
    });
}

/// Mounts take turns under a lock, to read and change a file or to append to it.
pub fn locked(g: &mut Generator) {
    let (path, appends) = (g.file(), g.chance(40));
    let lock = g.pick(&[Lock::Flock, Lock::Posix, Lock::Ofd]);
    let access = if appends { Access::Append } else { Access::Update };
    let users = [g.me, g.peer()].map(|actor| (actor, g.open(actor, access.clone(), &path)));
    for turn in 0..g.between(2, 4) {
        let ((actor, fd), (rival, rival_fd)) = (users[turn % 2], users[1 - turn % 2]);
        g.call_by(actor, Call::Lock(fd, lock.clone()));
        if g.chance(20) {
            let wanted = if lock == Lock::Flock { Lock::Shared } else { lock.clone() };
            g.call_by(rival, Call::Lock(rival_fd, wanted));
        }
        if appends {
            let record = g.record();
            g.call_by(actor, Call::Append(fd, record));
        } else {
            inspect(g, actor, fd);
            change(g, actor, fd);
        }
        g.call_by(actor, Call::Unlock(fd));
    }
    users.into_iter().for_each(|(actor, fd)| g.call_by(actor, Call::Close(fd)));
}

/// Keeps a file open or mapped while another mount changes it, as `tail -f` does.
pub fn follow(g: &mut Generator) {
    let (path, how) = (g.file(), g.reading());
    let fd = g.open(g.me, Access::Read, &path);
    g.call(Call::Read(how.clone(), fd));
    let writer = g.peer();
    g.as_thread(writer, |g| {
        let record = g.record();
        let call = g.pick(&[
            Call::Add(path.clone(), record),
            Call::Increment(path.clone()),
            Call::Put(path.clone(), record),
        ]);
        g.call(call);
    });
    g.meanwhile();
    g.call(Call::Read(how, fd));
    g.call(Call::Close(fd));
}

/// Opens a file for a long time, in which it may lose its name, or uses one that was opened so.
pub fn hold(g: &mut Generator) {
    if g.held.is_empty() || g.chance(40) {
        let (path, access) =
            (g.file(), g.pick(&[Access::Update, Access::Update, Access::Update, Access::Path]));
        let fd = g.open(g.me, access, &path);
        g.held.push((g.me, fd));
    }
    if g.held.len() > MAX_HELD {
        let (actor, fd) = g.held.remove(0);
        g.call_by(actor, Call::Close(fd));
    }
    let (actor, fd) = g.pick(&g.held.clone());
    g.call_by(actor, Call::Lock(fd, Lock::Flock));
    inspect(g, actor, fd);
    change(g, actor, fd);
    g.call_by(actor, Call::Unlock(fd));
}
