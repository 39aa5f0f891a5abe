//! Idioms that work on paths.

use super::Generator;
use crate::call::{Access, Call, Path, Reading};
use crate::program::{Event, Step};

/// Makes the tree that the program starts with.
pub fn populate(g: &mut Generator) {
    for directory in &["d", "d/p", "d2"][..g.between(1, 3)] {
        g.here = Path((*directory).into());
        g.call(Call::Mkdir(g.here.clone()));
        for _ in 0..g.between(1, 4) {
            let path = g.new_name("f");
            g.put(&path);
        }
    }
}

/// Writes and closes new files, as an unpacker or a compiler does.
pub fn burst(g: &mut Generator) {
    for _ in 0..g.between(2, 6) {
        let (path, data) = (g.new_name("f"), g.data());
        let call = if g.chance(70) { Call::Put(path, data) } else { Call::Create(path, data) };
        g.call(call);
    }
}

/// Writes existing files again, perhaps with the same time as before, as `cp -p` can.
pub fn rewrite(g: &mut Generator) {
    let keeps_time = g.chance(20);
    let first = g.file();
    g.observed(&[&first], |g| {
        let others = g.children(&g.here).into_iter().filter(|path| *path != first).take(g.below(6));
        for path in [first.clone()].into_iter().chain(others) {
            g.put(&path);
            if keeps_time {
                g.call(Call::Touch(path, 1000));
            }
        }
    });
}

/// Writes a temporary file, and renames it over another one.
pub fn replace(g: &mut Generator) {
    let (path, temporary, syncs) = (g.file(), g.new_name("tmp"), g.chance(30));
    g.observed(&[&path], |g| {
        g.put(&temporary);
        if syncs {
            g.call(Call::Sync(temporary.clone()));
        }
        if g.chance(85) {
            g.call(Call::Rename(temporary, path.clone()));
        } else {
            g.call(Call::Exchange(temporary.clone(), path.clone()));
            g.call(Call::Unlink(temporary));
        }
        if syncs {
            g.call(Call::Sync(path.parent()));
        }
    });
}

/// Moves a file away, and perhaps writes a new one in its place, as editors and log rotation do.
pub fn rotate(g: &mut Generator) {
    let path = g.file();
    let directory = if g.chance(70) { g.here.clone() } else { g.any_directory() };
    let kept = directory.join(&format!("old{}", g.below(3)));
    g.observed(&[&path, &kept], |g| {
        let rename = if g.chance(80) { Call::Rename } else { Call::NoReplace };
        g.call(rename(path.clone(), kept.clone()));
        if g.chance(50) {
            g.put(&path);
        }
    });
}

/// Removes or truncates a file.
pub fn remove(g: &mut Generator) {
    let (path, size) = (g.file(), g.length() as u64);
    g.observed(&[&path], |g| match g.below(3) {
        0 => g.call(Call::Truncate(path.clone(), size)),
        1 => g.call(Call::Unlink(path.clone())),
        _ => {
            g.call(Call::Unlink(path.clone()));
            g.put(&path);
        }
    });
}

/// Gives a file a second name, and changes it through one of the two.
pub fn links(g: &mut Generator) {
    let path = g.file();
    if g.chance(35) {
        let link = g.here.clone().join(&format!("s{}", g.below(2)));
        return g.observed(&[&link], |g| {
            g.call(Call::Unlink(link.clone()));
            g.call(Call::Symlink(Path(path.name().into()), link.clone()));
            let reader = if g.is_alone { g.me } else { g.peer() };
            g.call_by(reader, Call::Readlink(link.clone()));
        });
    }
    let link = g.any_directory().join(&format!("h{}", g.next_serial()));
    g.observed(&[&path, &link], |g| {
        g.call(Call::Link(path.clone(), link.clone()));
        g.put(&path);
        g.look(g.me, &link);
        if g.chance(30) {
            g.call(Call::Unlink(path.clone()));
        }
    });
}

/// Fills a directory under a temporary name and renames it, or moves an existing one.
pub fn publish(g: &mut Generator) {
    let here = g.here.clone();
    let (from, to) = if g.chance(70) {
        let temporary = g.new_name("tmp");
        g.call(Call::Mkdir(temporary.clone()));
        (temporary, g.new_name("v"))
    } else {
        (g.any_directory(), g.any_directory().join(&format!("v{}", g.next_serial())))
    };
    g.here = from.clone();
    let inside = g.file();
    g.here = here;
    if to.starts_with(&from) {
        // It fails, so the names stay.
        return g.steps.push(Step::Call(g.me, Call::Rename(from, to)));
    }
    let moved = to.join(inside.name());
    g.observed(&[&inside, &moved, &to, &from], |g| g.call(Call::Rename(from.clone(), to.clone())));
    if g.here.starts_with(&from) {
        g.here = to;
    }
}

/// Removes a directory with all that it has and makes it again, as a build does with its output.
pub fn remake(g: &mut Generator) {
    let directory = g.here.join("out");
    let result = directory.join(&format!("r{}", g.below(2)));
    if !g.directories.contains(&directory) {
        g.call(Call::Mkdir(directory.clone()));
        g.put(&result);
    }
    g.observed(&[&directory, &result], |g| {
        g.children(&directory).into_iter().for_each(|path| g.call(Call::Unlink(path)));
        g.call(Call::Rmdir(directory.clone()));
        g.call(Call::Mkdir(directory.clone()));
        g.put(&result);
    });
}

/// Changes modes, times and extended attributes.
pub fn attributes(g: &mut Generator) {
    let path = if g.chance(80) { g.file() } else { g.here.clone() };
    g.observed(&[&path], |g| {
        for _ in 0..g.between(1, 4) {
            let call = match g.below(5) {
                0 => Call::Chmod(path.clone(), g.below(8) as u8),
                1 => Call::Touch(path.clone(), g.below(5000) as u16),
                2 => Call::RemoveXattr(path.clone(), g.below(2) as u8),
                _ => Call::SetXattr(path.clone(), g.below(2) as u8, g.record()),
            };
            g.call(call);
        }
        let reader = if g.is_alone || g.chance(30) { g.me } else { g.peer() };
        g.call_by(reader, Call::Xattrs(path.clone()));
    });
}

/// Has a directory hand down its group, and perhaps an access control list.
pub fn share(g: &mut Generator) {
    let team = g.below(8) as u8;
    g.call(Call::Share(g.here.clone(), team));
    burst(g);
}

/// Sets a quota while directories may be delegated. It has ample room, as it knows nothing of their pending removals.
pub fn quota(g: &mut Generator) {
    g.steps.push(Step::Event(Event::Quota(1000)));
}

/// Copies a file that another mount may just have written.
pub fn copy(g: &mut Generator) {
    let (from, to) = (g.file(), g.target());
    if !g.is_alone && g.chance(50) {
        g.look(g.me, &from);
        let writer = g.peer();
        g.as_thread(writer, |g| g.put(&from));
    }
    let how = if g.chance(40) { Reading::Range } else { g.reading() };
    g.observed(&[&to], |g| g.call(Call::Copy(how, from, to.clone())));
}

/// Works from a working directory or an open one, which may be moved meanwhile.
pub fn relative(g: &mut Generator) {
    let (directory, file) = (g.here.clone(), g.file());
    let access = g.pick(&[Access::Read, Access::Path]);
    let fd = g.chance(50).then(|| g.open(g.me, access, &directory));
    if fd.is_none() {
        g.call(Call::Chdir(directory.clone()));
    }
    if g.chance(40) {
        let mover = if g.is_alone { g.me } else { g.peer() };
        g.here = Path(format!("{directory}m"));
        g.call_by(mover, Call::Rename(directory, g.here.clone()));
    }
    let base = Path(fd.map_or(".".into(), |fd| format!("@{fd}")));
    let (old, new) = (base.join(file.name()), base.join(&format!("f{}", g.next_serial())));
    g.look(g.me, &old);
    g.put(&new);
    g.call(Call::Rename(new, old));
    g.call(Call::List(base));
    fd.into_iter().for_each(|fd| g.call(Call::Close(fd)));
}

/// Workers on several mounts claim a job by renaming it. Only the first one gets it.
pub fn claim(g: &mut Generator) {
    let (job, taken) = (g.file(), g.new_name("taken"));
    let workers = [g.me, g.peer()];
    for worker in workers {
        if g.chance(70) {
            g.look(worker, &job);
        }
    }
    let has_own_names = g.chance(40);
    for worker in workers {
        let taken = if has_own_names { g.new_name("taken") } else { taken.clone() };
        g.as_thread(worker, |g| {
            g.meanwhile();
            g.call(Call::Rename(job.clone(), taken));
        });
    }
}
