//! What every command needs: the global options, output, failures with their advice, and the choice
//! of members and keys. Nothing here imports from the rest of the crate.

mod address;
pub(crate) mod advice;
pub(crate) mod connections;
pub(crate) mod documents;
mod error_name;
pub mod failure;
pub(crate) mod key_access;
mod known_views;
pub mod lists;
pub mod logging;
pub mod next_step;
pub mod options;
pub mod output;
pub mod output_files;
pub mod packaged;
pub mod procedure;
pub(crate) mod program;
pub mod runtime;
pub mod signals;
pub mod signing;

pub(crate) mod system_errors;
pub mod target;
pub mod terminal;
pub mod values;
