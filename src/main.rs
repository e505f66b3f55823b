//! The `consortium` program. All of its behaviour is in `consortium::cli`.

use std::process::ExitCode;

/// A member allocates and frees tree pages of many sizes on different threads, which takes much
/// longer with the allocator of the C library.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}
