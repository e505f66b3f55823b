//! Virtual time for the simulator, the laboratory and tests.
//!
//! [`Queue`] orders events deterministically. [`Timeline`] adds a clock and the timers of each
//! simulated node. Each simulation adds its own model of the links, because they differ on purpose:
//! for example, the overlay experiments distinguish datagrams from TCP, and the conformance suite
//! delays messages in the ways that an engine must tolerate.

mod queue;
mod timeline;

pub use self::queue::Queue;
pub use self::timeline::{Due, Timeline};

#[cfg(test)]
mod tests;
