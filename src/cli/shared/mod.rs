//! The options, steps and texts that several commands have in common. These modules build on
//! `shell`, and import no command.

pub(crate) mod engines;
pub mod error_probability;
pub(crate) mod evidence;
pub(crate) mod formats;
pub(crate) mod founders;
pub(crate) mod founding;
pub mod job;
pub mod keys;
pub mod membership;
pub mod neighbours;
pub mod operation_words;
pub mod operations;
pub mod outcome;
pub(crate) mod pending;
pub(crate) mod plugins;
pub mod reads;
pub mod signers;
pub(crate) mod time_stamps;
pub mod value;
pub mod verification;
pub mod wording;
