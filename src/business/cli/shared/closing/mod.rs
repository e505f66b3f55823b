//! Lists closings, and gives advice for the errors of closed books.

pub(crate) mod book;
pub(crate) mod listing;
pub(crate) mod subject;
