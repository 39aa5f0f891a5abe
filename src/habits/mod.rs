//! Command lines as people of other file systems type them: options that are understood, and advice for the rest.

mod advice;
mod arguments;
mod reading;

pub use advice::advised;
pub use arguments::translated;
pub use reading::only_reads;
