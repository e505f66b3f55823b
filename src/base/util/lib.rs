//! Small utilities that several crates share. None of them knows about the ledger.
//!
//! Only [`fs`] performs I/O, so the protocol crates may use everything else.

mod backoff;
pub mod fs;
mod plugins;
mod reader;
mod secrets;

pub use self::backoff::Backoff;
pub use self::plugins::{choice_name, choice_parameters};
pub use self::reader::{Malformed, Reader};
pub use self::secrets::without_secrets;
