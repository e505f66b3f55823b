//! Small utilities that several crates share. None of them knows about the ledger.
//!
//! Only [`fs`] and [`text_file`] perform I/O, so the protocol crates may use everything else.

mod backoff;
pub mod fs;
pub mod json;
mod plugins;
mod reader;
mod secrets;
mod text;
pub mod text_file;

pub use self::backoff::Backoff;
pub use self::plugins::{choice_name, choice_parameters};
pub use self::reader::{Malformed, Reader};
pub use self::secrets::without_secrets;
pub use self::text::{EncodingError, lookalike, saved_text};
