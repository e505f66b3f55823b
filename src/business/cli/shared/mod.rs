//! The options, steps and texts that several commands have in common. They import no command.

pub(crate) mod agreements;
pub(crate) mod application_ballot;
pub(crate) mod attachments;
pub(crate) mod closing;
pub(crate) mod confidential;
pub(crate) mod desk;
pub(crate) mod document_report;
pub(crate) mod effects;
pub(crate) mod entry_advice;
pub(crate) mod entry_reader;
pub(crate) mod explain;
pub(crate) mod field_sets;
pub(crate) mod figures;
pub(crate) mod governing;
pub(crate) mod listing;
pub(crate) mod page_tables;
pub(crate) mod parties;
pub(crate) mod private_fields;
pub(crate) mod quota;
pub(crate) mod reads;
pub(crate) mod record_proof;
pub(crate) mod rejection;
pub(crate) mod remote_job;
pub(crate) mod rule_text;
pub(crate) mod rulebook;
pub(crate) mod rules;
pub(crate) mod spreadsheet;
pub(crate) mod text;
pub(crate) mod value;
pub(crate) mod verification;
pub(crate) mod wording;
pub(crate) mod writer;

/// The extension of the engine's command line. Each command implements its own part of it.
pub(crate) struct Business;
