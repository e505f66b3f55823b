//! The `consortium` program. All of its behaviour is in `consortium::cli`.

use std::process::ExitCode;

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}
