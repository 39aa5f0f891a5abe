//! Idioms of threads that run at the same time.

use super::Generator;
use crate::call::{Access, Call, Path, Writing};
use crate::program::{Actor, Step};

const MAX_THREADS: usize = 8;

/// Returns `count` threads, all on the current mount or spread over all mounts.
fn team(g: &mut Generator, count: usize, is_spread: bool) -> Vec<Actor> {
    (1..=count)
        .map(|thread| if is_spread { g.any_mount() } else { g.me.mount }.thread(thread as u8))
        .collect()
}

fn phase(g: &mut Generator, work: impl FnOnce(&mut Generator)) {
    g.is_concurrent = true;
    work(g);
    g.is_concurrent = false;
    // Ends the phase, also if another one follows.
    g.call(Call::List(g.here.clone()));
}

/// Perhaps has another mount list the current directory for as long as the phase lasts.
fn watch(g: &mut Generator, percent: usize) {
    if g.chance(percent) {
        let (watcher, pause_ms) = (g.peer(), g.pick(&[0, 1, 2, 5, 10, 20]));
        g.call_by(watcher, Call::Watch(g.here.clone(), pause_ms));
    }
}

/// Threads make the same call at once: one wins, or each gets its turn.
pub fn race(g: &mut Generator) {
    let (old, new) = (g.file(), g.new_name("won"));
    let count = g.between(0, MAX_THREADS - 2);
    let actors = [vec![g.me, g.peer()], team(g, count, true)].concat();
    if g.chance(50) {
        actors[..2].iter().for_each(|actor| g.look(*actor, &old));
    }
    let call = match g.below(9) {
        0 => Call::Create(new, g.record()),
        1 => Call::Mkdir(new),
        2 => Call::Link(old, new),
        3 => Call::Unlink(old),
        4 => Call::Add(old, g.record()),
        5 => Call::Log(g.pick(&[old, new]), g.record()),
        6 => Call::Increment(old),
        _ => Call::Rename(old, new),
    };
    g.guess_effect(&call);
    g.steps.push(Step::Race(actors, call));
}

/// Threads work in one directory or in one each, as in a parallel build.
pub fn parallel(g: &mut Generator) {
    let (count, is_spread, here) = (g.between(1, MAX_THREADS), g.chance(50), g.here.clone());
    let has_own_directories = g.chance(40);
    let actors = team(g, count, is_spread);
    phase(g, |g| {
        watch(g, 40);
        for actor in actors {
            g.as_thread(actor, |g| {
                if has_own_directories {
                    g.here = g.new_name("t");
                    g.call(Call::Mkdir(g.here.clone()));
                }
                g.work();
                g.here = here.clone();
            });
        }
    });
}

/// Threads write several checkpoints. What goes wrong here is a race, so one would seldom be enough.
pub fn checkpoint(g: &mut Generator) {
    (0..g.between(3, 6)).for_each(|_| write_checkpoint(g));
}

/// Each thread writes its own part of a result, in several pieces, while another mount waits for the parts.
fn write_checkpoint(g: &mut Generator) {
    let (count, is_spread, exist) = (g.between(4, MAX_THREADS), g.chance(25), g.chance(50));
    let actors = team(g, count, is_spread);
    let directory = g.new_name("c");
    let here = std::mem::replace(&mut g.here, directory);
    let (maker, parts): (Actor, Vec<Path>) = (g.peer(), actors.iter().map(|_| g.new_name("part")).collect());
    g.call_by(maker, Call::Mkdir(g.here.clone()));
    for part in parts.iter().filter(|_| exist) {
        g.as_thread(maker, |g| g.put(part));
    }
    let (pieces, stagger_ms) = (g.between(2, 4), g.below(4));
    phase(g, |g| {
        watch(g, 80);
        for (index, (actor, part)) in actors.into_iter().zip(&parts).enumerate() {
            let fd = g.open(actor, Access::Create, part);
            g.call_by(actor, Call::Sleep((index * stagger_ms) as u64));
            for piece in 0..pieces {
                let (data, end) =
                    (g.record(), if piece + 1 < pieces { Call::Flush(fd) } else { Call::Close(fd) });
                g.call_by(actor, Call::Write(Writing::Pwrite, fd, 300 * piece as u64, data));
                g.call_by(actor, end);
            }
        }
    });
    g.here = here;
}

/// Threads read a file while it is replaced again and again. They always find one.
pub fn reload(g: &mut Generator) {
    let (path, count) = (g.file(), g.between(1, 3));
    let readers = team(g, count, true);
    phase(g, |g| {
        for _ in 0..g.between(2, 4) {
            let temporary = g.new_name("tmp");
            g.put(&temporary);
            g.call(Call::Rename(temporary, path.clone()));
            for reader in &readers {
                let (how, ms) = (g.reading(), g.below(4) as u64);
                g.call_by(*reader, Call::Sleep(ms));
                g.call_by(*reader, Call::Get(how, path.clone()));
            }
        }
    });
}
