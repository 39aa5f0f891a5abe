//! The events of a run: a digest that two runs of a seed must share, and lines to read.

use std::cell::RefCell;

use crate::machine;
use crate::random::mix;

#[derive(Default)]
struct Trace {
    digest: u64,
    events: u64,
    print: bool,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
}

/// Sets whether later events are printed.
pub fn print(print: bool) {
    TRACE.with_borrow_mut(|trace| trace.print = print);
}

/// Returns the digest and the number of all events so far.
pub fn digest() -> (u64, u64) {
    TRACE.with_borrow(|trace| (trace.digest, trace.events))
}

/// Records an event.
pub fn event(what: std::fmt::Arguments<'_>) {
    let line = format!("{:>9.3} {:<4} {what}", machine::now() as f64 / 1e9, machine::current_name());
    TRACE.with_borrow_mut(|trace| {
        let words = line.as_bytes().chunks(8).map(|chunk| {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            u64::from_le_bytes(word)
        });
        trace.digest = words.fold(trace.digest, |digest, word| mix(digest ^ word));
        trace.events += 1;
        if trace.print {
            println!("{line}");
        }
    });
}

/// Records an event. Takes the arguments of `format!`.
#[macro_export]
macro_rules! event {
    ($($what:tt)*) => { $crate::trace::event(format_args!($($what)*)) };
}
