//! Resources used by the process, under the names that Prometheus' own libraries use.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::MetricsWriter;

/// Writes memory, processor time, open files and the time of start. Values that cannot be read are left out.
pub fn process(page: &mut MetricsWriter<'_>) {
    let (ticks, page_size) = (clock_ticks_per_second() as f64, page_size() as f64);
    if let Some([user, system, threads, started, resident_pages]) = stat() {
        let seconds = (user + system) / ticks;
        page.counter_f64("process_cpu_seconds", "Processor time used, in seconds", seconds);
        let resident = resident_pages * page_size;
        page.gauge("process_resident_memory_bytes", "Memory in use, in bytes", resident);
        page.gauge("process_threads", "Threads", threads);
        if let Some(booted) = booted() {
            let started = booted.as_secs_f64() + started / ticks;
            page.gauge("process_start_time_seconds", "When it started, in seconds since 1970", started);
        }
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Open files and connections", open.count() as f64);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        page.gauge("process_max_fds", "Files and connections that may be open", limit as f64);
    }
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    page.info("cairn_build", "The program's version", &version);
}

/// Returns the ticks in user and in system mode, the threads, the tick of the start, and the resident pages.
fn stat() -> Option<[f64; 5]> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The command's name may contain a closing parenthesis, but the fields after it do not.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |index: usize| fields.get(index)?.parse().ok();
    Some([field(11)?, field(12)?, field(17)?, field(19)?, field(21)?])
}

/// Returns the time when the machine started, since 1970.
fn booted() -> Option<Duration> {
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    let seconds: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    now.checked_sub(Duration::try_from_secs_f64(seconds).ok()?)
}
