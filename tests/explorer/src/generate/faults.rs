//! Idioms that interrupt a mount in the middle of its work.

use super::Generator;
use crate::call::{Access, Call};
use crate::program::{Event, Step};

/// Has one thread work on a settled tree, so that the states that it can leave behind are known.
fn work_alone(g: &mut Generator) {
    g.steps.push(Step::Event(Event::Settle));
    if g.chance(50) {
        // A mount waits before it asks again for a directory that was recalled.
        g.call(Call::Sleep(300));
    }
    g.as_thread(g.me, |g| {
        if g.chance(30) {
            g.here = g.new_name("w");
            g.call(Call::Mkdir(g.here.clone()));
        }
        for _ in 0..g.between(2, 5) {
            if g.chance(20) {
                g.here = g.any_directory();
            }
            g.work();
        }
    });
    let ms = g.pick(&[0, 20, 70, 200]);
    g.call(Call::Sleep(ms));
}

/// Stops a mount for much less than its lease.
pub fn pause(g: &mut Generator) {
    let (mount, ms) = (g.any_mount(), g.pick(&[10, 50, 200]));
    g.steps.push(Step::Event(Event::Pause(mount, ms)));
    g.work();
}

/// Restarts a mount, and keeps working for as long as that takes.
pub fn restart(g: &mut Generator) {
    let mount = g.any_mount();
    g.steps.push(Step::Event(Event::Restart(mount)));
    for _ in 0..g.between(1, 4) {
        let ms = g.pick(&[0, 20, 70]);
        g.call(Call::Sleep(ms));
        g.work();
    }
}

/// Kills a mount that has changes to replay, perhaps in the middle of a call.
pub fn crash(g: &mut Generator) {
    g.work();
    let (mount, ms) = (if g.chance(80) { g.me.mount } else { g.any_mount() }, g.pick(&[0, 1, 3, 10, 30]));
    g.steps.push(Step::Event(Event::Crash(mount, ms)));
    g.work();
}

pub fn snapshot(g: &mut Generator) {
    work_alone(g);
    g.steps.push(Step::Event(Event::Snapshot));
}

pub fn kill(g: &mut Generator) {
    work_alone(g);
    let mount = if g.chance(90) { g.me.mount } else { g.peer().mount };
    g.steps.push(Step::Event(Event::Kill(mount)));
}

/// Fences a mount, perhaps with a record that it has not flushed.
pub fn expire(g: &mut Generator) {
    work_alone(g);
    if g.chance(60) {
        let (path, record) = (g.file(), g.record());
        let fd = g.open(g.me, Access::Append, &path);
        g.call(Call::Fsync(fd));
        g.call(Call::Append(fd, record));
    }
    g.steps.push(Step::Event(Event::Expire(g.me.mount)));
}
