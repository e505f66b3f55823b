//! Advice for the errors of the closed books in an archive.

pub(crate) use consortium_cli::shared::reads::archive::REPAIR;
