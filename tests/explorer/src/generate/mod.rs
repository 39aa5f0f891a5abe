//! Turns a seed into a program, without I/O.
//!
//! A program is a chain of idioms that real programs use. Each seed draws a few of them, so that those meet often.
//! They work on a few names in one directory at a time, and mounts take turns, so that caches and delegations are
//! both built up and taken away. The generator only guesses which names exist: a call that fails is a test, too.

mod descriptors;
mod faults;
mod names;
mod threads;

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::call::{Access, Call, Data, Fd, Path, Reading};
use crate::program::{Actor, Event, Mount, Program, Step};

/// Number of steps after which no further idiom starts.
const STEPS: usize = 70;
/// Number of recently used paths that other threads look at.
const RECENT_PATHS: usize = 4;

type Idiom = fn(&mut Generator);

/// The idioms that a single thread runs in a known order.
const ORDERED: &[(&str, Idiom)] = &[
    ("burst", names::burst),
    ("rewrite", names::rewrite),
    ("replace", names::replace),
    ("rotate", names::rotate),
    ("remove", names::remove),
    ("links", names::links),
    ("publish", names::publish),
    ("remake", names::remake),
    ("attributes", names::attributes),
    ("copy", names::copy),
    ("relative", names::relative),
    ("scratch", descriptors::scratch),
    ("edit", descriptors::edit),
    ("direct", descriptors::direct),
    ("journal", descriptors::journal),
];

/// The idioms of several threads or mounts.
const SHARED: &[(&str, Idiom)] = &[
    ("claim", names::claim),
    ("share", names::share),
    ("quota", names::quota),
    ("locked", descriptors::locked),
    ("follow", descriptors::follow),
    ("hold", descriptors::hold),
    ("race", threads::race),
    ("parallel", threads::parallel),
    ("checkpoint", threads::checkpoint),
    ("reload", threads::reload),
    ("pause", faults::pause),
    ("restart", faults::restart),
    ("crash", faults::crash),
    ("snapshot", faults::snapshot),
];

/// The idioms that end a program. Each costs a session's lease.
const FINAL: &[(&str, Idiom)] = &[("kill", faults::kill), ("expire", faults::expire)];

const OPTIONS: &[&str] = &[
    "delegate_existing",
    "delegate_existing",
    "delegate_existing",
    "delegate_existing,noshortcircuit",
    "nodelegate_existing",
    "defaults",
    "nodelegate",
];

/// Returns the names of all idioms.
pub fn idiom_names() -> Vec<&'static str> {
    [ORDERED, SHARED, FINAL].concat().into_iter().map(|(name, _)| name).collect()
}

/// Returns the program of a seed, made of some of the named idioms.
pub fn generate(seed: u64, idioms: &[&str]) -> Program {
    let mut generator = Generator::new(seed);
    let mounts = (0..generator.mounts).map(|_| generator.pick(OPTIONS).to_owned()).collect();
    let named = |all: &[(&str, Idiom)]| -> Vec<Idiom> {
        all.iter().filter(|(name, _)| idioms.contains(name)).map(|(_, idiom)| *idiom).collect()
    };
    generator.ordered = generator.some_of(&named(ORDERED), 4);
    let drawn = [generator.some_of(&named(SHARED), 2), generator.ordered.clone()].concat();
    if idioms.contains(&"quota") && generator.chance(40) {
        let spare = generator.pick(&[0, 0, 10, 1000]);
        generator.steps.push(Step::Event(Event::Quota(spare)));
    }
    names::populate(&mut generator);
    if idioms.contains(&"share") && generator.chance(40) {
        names::share(&mut generator);
    }
    while !drawn.is_empty() && generator.steps.len() < STEPS {
        generator.next_turn();
        generator.pick(&drawn)(&mut generator);
    }
    let last = named(FINAL);
    // The fewer idioms are named, the more often a program ends with one of these.
    if generator.below(idioms.len().max(1)) < last.len() {
        generator.pick(&last)(&mut generator);
    }
    Program { mounts, steps: generator.steps }
}

struct Generator {
    random: StdRng,
    mounts: usize,
    steps: Vec<Step>,
    /// The drawn idioms that a single thread runs.
    ordered: Vec<Idiom>,
    /// The thread whose turn it is, and the directory that it works in.
    me: Actor,
    here: Path,
    /// No other thread looks at what this one does.
    is_alone: bool,
    /// The calls are part of a phase.
    is_concurrent: bool,
    /// The names that probably exist.
    files: BTreeSet<Path>,
    directories: BTreeSet<Path>,
    recent: Vec<Path>,
    /// Descriptors that stay open between idioms.
    held: Vec<(Actor, Fd)>,
    /// The last number that was used for a pattern, a name or a descriptor.
    serial: u32,
}

impl Generator {
    fn new(seed: u64) -> Generator {
        let mut random = StdRng::seed_from_u64(seed);
        Generator {
            mounts: if random.random_ratio(1, 4) { 3 } else { 2 },
            random,
            steps: Vec::new(),
            ordered: Vec::new(),
            me: Mount(0).thread(0),
            here: Path("d".into()),
            is_alone: false,
            is_concurrent: false,
            files: BTreeSet::new(),
            directories: BTreeSet::new(),
            recent: Vec::new(),
            held: Vec::new(),
            serial: 0,
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.random_range(0..limit)
    }

    fn between(&mut self, least: usize, most: usize) -> usize {
        self.random.random_range(least..=most)
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn some_of<T: Clone>(&mut self, choices: &[T], count: usize) -> Vec<T> {
        (0..if choices.is_empty() { 0 } else { count }).map(|_| self.pick(choices)).collect()
    }

    fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    /// Returns a length or an offset: mostly within a few pages, and seldom more than a request of the kernel.
    fn length(&mut self) -> usize {
        match self.below(100) {
            0..45 => self.between(1, 200),
            45..85 => self.between(1, 10_000),
            85..92 => 4096 * self.below(4),
            92..99 => self.between(1, 200_000),
            _ => self.between(1, 1_500_000),
        }
    }

    fn data(&mut self) -> Data {
        Data { length: self.length(), pattern: self.next_serial() }
    }

    fn record(&mut self) -> Data {
        Data { length: self.between(1, 300), pattern: self.next_serial() }
    }

    fn reading(&mut self) -> Reading {
        self.pick(&[Reading::Pread, Reading::Pread, Reading::Sendfile, Reading::Splice, Reading::Map])
    }

    /// Returns a name in the current directory that has not been used.
    fn new_name(&mut self, prefix: &str) -> Path {
        let serial = self.next_serial();
        self.here.join(&format!("{prefix}{serial}"))
    }

    fn children(&self, directory: &Path) -> Vec<Path> {
        self.files.iter().filter(|file| file.parent() == *directory).cloned().collect()
    }

    /// Returns a file of the current directory, which is made first if there is none.
    fn file(&mut self) -> Path {
        let children = self.children(&self.here);
        if !children.is_empty() {
            return self.pick(&children);
        }
        let path = self.new_name("f");
        self.put(&path);
        path
    }

    /// Returns a file, or a new name.
    fn target(&mut self) -> Path {
        if self.chance(50) { self.file() } else { self.new_name("f") }
    }

    fn any_directory(&mut self) -> Path {
        let all: Vec<Path> = self.directories.iter().cloned().collect();
        if all.is_empty() { self.here.clone() } else { self.pick(&all) }
    }

    fn any_mount(&mut self) -> Mount {
        Mount(self.below(self.mounts))
    }

    /// Returns a thread on another mount than the current one.
    fn peer(&mut self) -> Actor {
        Mount((self.me.mount.0 + self.between(1, self.mounts - 1)) % self.mounts).thread(0)
    }

    /// Perhaps goes on with another thread, in another directory, or after a time in which timers fire.
    fn next_turn(&mut self) {
        if self.chance(45) {
            self.me = self.peer();
        }
        if self.chance(10) {
            self.me.thread = self.below(2) as u8;
        }
        if self.chance(25) || !self.directories.contains(&self.here) {
            self.here = self.any_directory();
        }
        if self.chance(8) {
            let ms = self.pick(&[20, 60, 60, 300, 300, 1100]);
            self.call(Call::Sleep(ms));
        }
    }

    fn call(&mut self, call: Call) {
        self.call_by(self.me, call);
    }

    fn call_by(&mut self, actor: Actor, call: Call) {
        self.guess_effect(&call);
        self.steps.push(if self.is_concurrent {
            Step::Concurrent(actor, call)
        } else {
            Step::Call(actor, call)
        });
    }

    fn guess_effect(&mut self, call: &Call) {
        if !call.only_looks() {
            self.recent.extend(call.paths().into_iter().filter(|path| path.0.starts_with('d')).cloned());
            self.recent.drain(..self.recent.len().saturating_sub(RECENT_PATHS));
        }
        match call {
            Call::Put(path, _)
            | Call::Create(path, _)
            | Call::Add(path, _)
            | Call::Log(path, _)
            | Call::Copy(_, _, path)
            | Call::Link(_, path)
            | Call::Open(_, Access::Create | Access::Truncate | Access::Append | Access::Direct, path) => {
                self.files.insert(path.clone());
            }
            Call::Mkdir(path) => drop(self.directories.insert(path.clone())),
            Call::Unlink(path) => drop(self.files.remove(path)),
            Call::Rmdir(path) => drop(self.directories.remove(path)),
            Call::Rename(from, to) | Call::NoReplace(from, to) => {
                let moved = |path: &Path| match path.starts_with(from) {
                    true => Path(format!("{to}{}", &path.0[from.0.len()..])),
                    false => path.clone(),
                };
                self.files = self.files.iter().map(moved).collect();
                self.directories = self.directories.iter().map(moved).collect();
            }
            _ => {}
        }
    }

    fn put(&mut self, path: &Path) {
        let data = self.data();
        self.call(Call::Put(path.clone(), data));
    }

    fn open(&mut self, actor: Actor, access: Access, path: &Path) -> Fd {
        let fd = self.next_serial() as Fd;
        self.call_by(actor, Call::Open(fd, access, path.clone()));
        fd
    }

    /// Has a thread look at a path in one of the ways that programs do.
    fn look(&mut self, actor: Actor, path: &Path) {
        let (path, how) = (path.clone(), self.reading());
        let call = match self.below(10) {
            0..2 => Call::Stat(path),
            2..4 => Call::Peek(path),
            4 => Call::List(path.parent()),
            _ if self.directories.contains(&path) => Call::List(path),
            _ => Call::Get(how, path),
        };
        self.call_by(actor, call);
    }

    /// Makes a change, perhaps between two looks of another mount: the first fills its caches, the second tests them.
    fn observed(&mut self, paths: &[&Path], change: impl FnOnce(&mut Generator)) {
        let observer = (!self.is_alone && self.chance(55)).then(|| self.peer());
        if let Some(observer) = observer {
            self.look(observer, paths[0]);
        }
        change(self);
        let Some(observer) = observer else { return };
        for _ in 0..self.between(1, 2) {
            let path =
                if self.chance(80) { self.pick(paths).clone() } else { self.pick(&self.recent.clone()) };
            match self.chance(85) {
                true => self.look(observer, &path),
                false => self.as_thread(observer, |generator| generator.put(&path)),
            }
        }
    }

    /// Generates calls of a thread that nobody looks at.
    fn as_thread(&mut self, actor: Actor, work: impl FnOnce(&mut Generator)) {
        let before = (self.me, self.is_alone);
        (self.me, self.is_alone) = (actor, true);
        work(self);
        (self.me, self.is_alone) = before;
    }

    /// Perhaps does other work in the middle of an idiom.
    fn meanwhile(&mut self) {
        if self.chance(55) {
            self.as_thread(self.me, names::burst);
        }
    }

    /// Runs one of the drawn idioms of a single thread.
    fn work(&mut self) {
        let idiom = if self.ordered.is_empty() { names::burst } else { self.pick(&self.ordered.clone()) };
        idiom(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_has_one_program() {
        assert_eq!(generate(7, &idiom_names()), generate(7, &idiom_names()));
        assert_ne!(generate(7, &idiom_names()), generate(8, &idiom_names()));
    }

    #[test]
    fn each_idiom_makes_programs_by_itself() {
        for idiom in idiom_names() {
            for seed in 0..20 {
                assert!(generate(seed, &[idiom]).steps.len() > generate(seed, &[]).steps.len(), "{idiom}");
            }
        }
    }
}
