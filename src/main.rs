//! The `consortium` program. All of its behaviour is in `consortium::cli`.

use std::ffi::c_long;
use std::process::ExitCode;

/// A member allocates and frees tree pages of many sizes on different threads, which takes much
/// longer with the allocator of the C library.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How much memory the allocator maps at a time while the process is small. Its default of 1 GiB
/// would count against the data limit (`ulimit -d`) even if it were never used.
const ARENA_KIB: c_long = 64 << 10;

fn main() -> ExitCode {
    // This must come before the first allocation, which maps the first arena.
    mimalloc::option_set(mimalloc::sys::mi_option_arena_reserve, ARENA_KIB);
    consortium::cli::main(std::env::args_os())
}
