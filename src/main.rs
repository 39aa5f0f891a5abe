//! The entry point of `cairn`. The program is the library beside this file.

/// Servers free most of their memory on another thread than the one that allocated it, where the C library is slow.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cairn::run()
}
