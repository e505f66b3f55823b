//! Runs unchanged programs deterministically, on a virtual clock, inside one process.
//!
//! Rust's standard library and Tokio reach the operating system through a few functions of the C
//! library. A program that links this crate gets our definitions of them. Inside [`simulate`], they
//! let only one thread run at a time, choose the next one by the seed, and move the clock forward
//! when all threads wait. On any other thread, they call the C library.
//!
//! The simulated code therefore needs no seams for clocks, randomness, threads or sockets, and no
//! seeded randomness exists in the crates of a release.
//!
//! Files are real. A call that blocks and is not replaced here, such as a read from a blocking
//! socket or a wait for a real process, stops the whole simulation. This needs Linux with glibc.
//!
//! Invariants:
//! - At most one simulated thread runs at a time. Asserted in `with_kernel`.
//! - A seed determines the order of threads, the clock and all random bytes. Tested by
//!   `a_seed_determines_the_order_of_threads_and_the_random_bytes`.
//! - Only the business simulator links this crate. Tested by
//!   `only_the_business_simulator_links_the_virtual_kernel`.

#[macro_use]
mod interpose;

mod allocator;
mod clock;
mod files;
mod process;
mod random;
mod scheduler;
mod sockets;
mod state;
mod threads;

#[cfg(test)]
mod tests;

pub use self::allocator::Allocator;
pub use self::clock::suspend;
pub use self::process::{Process, Surroundings};
pub use self::sockets::traffic_digest;
pub use self::state::simulate;
