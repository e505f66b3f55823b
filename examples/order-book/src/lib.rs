//! The order book of `docs/use/write-an-application.md`.

mod book;

pub use self::book::{Bid, Operation, OrderBook, Rejection};

/// Runs the Rust examples of the pages that use the order book as documentation tests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/use/embed.md")]
#[doc = include_str!("../../../docs/use/simulate.md")]
mod pages {}
