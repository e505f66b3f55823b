//! The commands that run a member in this process or prepare it to run: `start`, `rejoin` and
//! `config`.

pub(crate) mod config;
mod exposure;
pub(crate) mod rejoin;
pub(crate) mod start;
