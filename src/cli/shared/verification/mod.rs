//! The report on a proof or on a stored ledger that has been verified.

pub(crate) mod attachment;
mod disclosure;
pub(crate) mod document;
pub(crate) mod proof;
mod statement;
pub(crate) mod stored;
mod terms;
