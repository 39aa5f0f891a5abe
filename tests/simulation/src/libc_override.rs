//! Replaces the operating system's randomness by the seed's, and its time of day by a constant.
//!
//! Hash maps, identifiers, backoff and election timeouts all draw from `getrandom(2)` in the end. Defining
//! that symbol here makes all of them repeatable without a change of the code that ships. A run must begin in
//! a fresh process and thread, because generators keep the state they drew once.
//!
//! The time of day is constant: HTTP servers put it into their responses, whose sizes would otherwise depend
//! on the load of this machine. The cluster reads the time from its simulated clocks.
//!
//! On a [fiber], `std::time::Instant` and `std::thread::sleep` follow the time of the run.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering};
use std::time::Duration;

use crate::nodes::fiber;

static SEEDED: AtomicBool = AtomicBool::new(false);
static STATE: AtomicU64 = AtomicU64::new(0);
/// The monotonic clock outside of fibers, in nanoseconds; 0: it is the real one.
static MONOTONIC_NS: AtomicU64 = AtomicU64::new(0);

/// Has `std::time::Instant` follow the time of the run, for a mount. Between two calls, each reading adds a nanosecond.
pub fn advance_monotonic(now_ns: u64) {
    // Beyond any uptime, so that the clock does not go back.
    MONOTONIC_NS.fetch_max((1 << 60) + now_ns, Ordering::Relaxed);
}

fn monotonic_ns() -> Option<u64> {
    (MONOTONIC_NS.load(Ordering::Relaxed) != 0).then(|| MONOTONIC_NS.fetch_add(1, Ordering::Relaxed))
}

/// Makes all later random numbers of the process follow from `seed`.
pub fn seed(seed: u64) {
    STATE.store(seed ^ 0x51_7c_c1_b7_27_22_0a_95, Ordering::Relaxed);
    SEEDED.store(true, Ordering::Relaxed);
}

/// Returns whether randomness and the time of day are in fact repeatable in this build.
pub fn is_repeatable() -> bool {
    let draw = || {
        seed(1);
        std::thread::spawn(|| RandomState::new().hash_one(1)).join().ok()
    };
    let (one, other) = (draw(), draw());
    let today = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    SEEDED.store(false, Ordering::Relaxed);
    one.is_some() && one == other && today.is_ok_and(|today| today.as_secs() == FIXED_TIME as u64)
}

/// Fills a buffer as `getrandom(2)` does.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(
    buffer: *mut libc::c_void,
    length: libc::size_t,
    flags: libc::c_uint,
) -> libc::ssize_t {
    if !SEEDED.load(Ordering::Relaxed) {
        // SAFETY: the arguments are the caller's own.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as libc::ssize_t;
    }
    let mut at = 0;
    while at < length {
        let mixed =
            crate::random::mix(STATE.fetch_add(crate::random::GAMMA, Ordering::Relaxed)).to_le_bytes();
        let part = mixed.len().min(length - at);
        // SAFETY: `at + part` is at most `length`, for which the caller vouches.
        unsafe { std::ptr::copy_nonoverlapping(mixed.as_ptr(), buffer.cast::<u8>().add(at), part) };
        at += part;
    }
    length as libc::ssize_t
}

/// The constant time of day of every run, in seconds since the epoch.
const FIXED_TIME: libc::time_t = 1_767_225_600;

/// `clock_gettime(2)` of the C library, once it was looked up.
static REAL_CLOCK: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());

/// Reads a clock as `clock_gettime(2)` does, except for the time of day, and on a fiber.
///
/// # Safety
/// `time` must be valid for a write.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if SEEDED.load(Ordering::Relaxed) && clock == libc::CLOCK_REALTIME {
        // SAFETY: the caller vouches for `time`.
        unsafe { time.write(libc::timespec { tv_sec: FIXED_TIME, tv_nsec: 0 }) };
        return 0;
    }
    if let (libc::CLOCK_MONOTONIC, Some(now_ns)) = (clock, fiber::now_ns().or_else(monotonic_ns)) {
        let now = Duration::from_nanos(now_ns);
        // SAFETY: the caller vouches for `time`.
        unsafe {
            time.write(libc::timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos() as _ })
        };
        return 0;
    }
    let mut real = REAL_CLOCK.load(Ordering::Relaxed);
    if real.is_null() {
        // SAFETY: the name ends with a NUL.
        real = unsafe { libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr()) };
        REAL_CLOCK.store(real, Ordering::Relaxed);
    }
    if real.is_null() {
        // SAFETY: the arguments are the caller's own.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    }
    type Function = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> libc::c_int;
    // SAFETY: this is the C library's function of that name and type, and the arguments are the caller's own.
    unsafe { std::mem::transmute::<*mut libc::c_void, Function>(real)(clock, time) }
}

/// Sleeps as `clock_nanosleep(2)` does; a fiber sleeps in the time of the run.
///
/// # Safety
/// `time` must be valid for a read, and `left` null or valid for a write.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_nanosleep(
    clock: libc::clockid_t,
    flags: libc::c_int,
    time: *const libc::timespec,
    left: *mut libc::timespec,
) -> libc::c_int {
    let Some(now_ns) = fiber::now_ns() else {
        // SAFETY: the arguments are the caller's own.
        return match unsafe { libc::syscall(libc::SYS_clock_nanosleep, clock, flags, time, left) } {
            0 => 0,
            _ => std::io::Error::last_os_error().raw_os_error().unwrap_or(libc::EINVAL),
        };
    };
    // SAFETY: the caller vouches for `time`.
    let time = unsafe { Duration::new((*time).tv_sec as u64, (*time).tv_nsec as u32) };
    let from = if flags == libc::TIMER_ABSTIME { Duration::from_nanos(now_ns) } else { Duration::ZERO };
    fiber::block_on(tokio::time::sleep(time.saturating_sub(from)));
    0
}

/// Sleeps as `nanosleep(2)` does, which earlier versions of Rust call instead.
///
/// # Safety
/// As for [`clock_nanosleep`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nanosleep(time: *const libc::timespec, left: *mut libc::timespec) -> libc::c_int {
    // SAFETY: the arguments are the caller's own. The system call has set `errno` if it failed.
    if unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) } == 0 { 0 } else { -1 }
}
