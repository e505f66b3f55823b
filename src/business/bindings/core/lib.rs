//! The Rust client in a form that any language can call. `README.md` lists the calls.
//!
//! Python and Node.js bind this crate, so that signing, encryption and retries exist only once. A
//! call has a name, takes and returns a [`Value`], and acts on an opaque [`Handle`]. A binding
//! therefore needs only to convert values, and to turn the callback of [`start`] into a future of
//! its language.
//!
//! Invariants:
//! - A call with an unknown or invalid argument has no effect. Enforced by `Arguments`.
//! - The callback of a call runs exactly once. Enforced by `Completion`.
//! - A forked process neither uses nor closes its parent's connections. Enforced by `PerProcess`.

// A module imports only from the modules above it in this table, and this file only names their
// items. `tests/tidy` checks that. A handle can be any object, so `value` does not know its type.
//
// | Module | Subject |
// |---|---|
// | `process` | State that a fork must not inherit |
// | `value` | The values that cross the boundary |
// | `error` | The kinds and codes of errors |
// | `arguments` | Reading the arguments of a call |
// | `results` | Entries, agreements, changes and events as values |
// | `keys` | Key files and name requests |
// | `client` | The settings and the connection of a client |
// | `streams` | Listings, followers, feeds and events |
// | `reads` | The calls that read |
// | `writes` | The calls that write |
// | `calls` | Finding and running a call |

mod arguments;
mod calls;
mod client;
mod error;
mod keys;
mod process;
mod reads;
mod results;
mod streams;
mod value;
mod writes;

#[cfg(test)]
mod tests;

pub use consortium_client::Bytes;

pub use self::calls::{Task, call, start};
pub use self::error::Error;
pub use self::value::{Handle, Value};
