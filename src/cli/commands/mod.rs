//! One module for each command or family of commands, with its arguments. No module here imports
//! another, so whatever two of them need belongs in `shared` or `shell`.

pub(crate) mod access;
pub mod archive;
#[cfg(feature = "lab")]
pub(crate) mod bench;
pub(crate) mod block;
pub(crate) mod checkpoint;
pub mod client;
pub mod dev;
pub(crate) mod engines;
pub(crate) mod faults;
pub(crate) mod get;
pub(crate) mod init;
pub(crate) mod key;
#[cfg(feature = "lab")]
pub(crate) mod lab;
pub mod member;
pub(crate) mod overlay;
pub(crate) mod ping;
pub(crate) mod plugins;
pub(crate) mod process;
pub(crate) mod query;
pub mod restore;
#[cfg(feature = "simulator")]
pub(crate) mod simulate;
pub(crate) mod status;
pub mod submit;
pub mod tail;
pub(crate) mod upgrade;
pub mod verify;
