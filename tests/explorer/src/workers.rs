//! The threads of a program. Only they touch a mount, so that the explorer goes on if a call hangs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use crate::process::Process;
use crate::program::Actor;
use crate::sys;

type Job = Box<dyn FnOnce(&mut Process) + Send>;

/// The threads, which are started when they are first needed.
pub struct Workers {
    /// The top of the tree on each mount.
    tops: Vec<PathBuf>,
    /// Each thread's jobs, and a channel that is closed when it has closed its files.
    threads: BTreeMap<Actor, (Sender<Job>, Receiver<()>)>,
}

impl Workers {
    pub fn new(tops: Vec<PathBuf>) -> Workers {
        Workers { tops, threads: BTreeMap::new() }
    }

    /// Has a thread do a job after its earlier ones. Returns where the result arrives.
    pub fn start<T: Send + 'static>(
        &mut self,
        actor: Actor,
        job: impl FnOnce(&mut Process) -> T + Send + 'static,
    ) -> Receiver<T> {
        let (jobs, _) = self.threads.entry(actor).or_insert_with(|| spawn(self.tops[actor.mount.0].clone()));
        let (sender, result) = channel();
        jobs.send(Box::new(move |process| drop(sender.send(job(process))))).expect("a running thread");
        result
    }

    /// Ends the threads that `selects` returns true for. Returns whether each has closed its files within `limit`.
    pub fn end(&mut self, limit: Duration, selects: impl Fn(Actor) -> bool) -> bool {
        let ending: Vec<Receiver<()>> =
            self.threads.extract_if(.., |actor, _| selects(*actor)).map(|(_, (_, ended))| ended).collect();
        ending.iter().all(|ended| ended.recv_timeout(limit) != Err(RecvTimeoutError::Timeout))
    }
}

fn spawn(top: PathBuf) -> (Sender<Job>, Receiver<()>) {
    let ((sender, jobs), (running, ended)) = (channel::<Job>(), channel());
    std::thread::spawn(move || {
        sys::isolate_thread().expect("a thread can have descriptors of its own, as on Linux 5.9 and later");
        let mut process = Process::new(top);
        jobs.into_iter().for_each(|job| job(&mut process));
        drop(process);
        drop(running);
    });
    (sender, ended)
}
