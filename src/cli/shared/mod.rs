//! The options, steps and texts that several commands have in common. These modules build on
//! `shell`, and import no command.

pub(crate) mod agreements;
pub(crate) mod closing;
pub(crate) mod confidential;
pub(crate) mod document_report;
pub(crate) mod effects;
pub(crate) mod engines;
pub(crate) mod entry_advice;
pub(crate) mod entry_reader;
pub(crate) mod error_probability;
pub(crate) mod evidence;
pub(crate) mod field_sets;
pub(crate) mod formats;
pub(crate) mod founders;
pub(crate) mod founding;
pub(crate) mod governing;
pub(crate) mod job;
pub(crate) mod listing;
pub(crate) mod membership;
pub(crate) mod operation_words;
pub(crate) mod operations;
pub(crate) mod outcome;
pub(crate) mod page_tables;
pub(crate) mod pending;
pub(crate) mod plugins;
pub(crate) mod quota;
pub(crate) mod reads;
pub(crate) mod rejection;
pub(crate) mod rule_text;
pub(crate) mod rulebook;
pub(crate) mod rules;
pub(crate) mod signers;
pub(crate) mod time_stamps;
pub(crate) mod value;
pub(crate) mod verification;
pub(crate) mod writer;
