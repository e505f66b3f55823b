//! One module for each command or family of commands, with its arguments. No module here imports
//! another, so whatever two of them need belongs in `shared` or `shell`.

pub(crate) mod access;
pub(crate) mod agreements;
pub(crate) mod archive;
#[cfg(feature = "lab")]
pub(crate) mod bench;
pub(crate) mod checkpoint;
pub(crate) mod client;
pub(crate) mod confidential;
pub(crate) mod deliver;
pub(crate) mod dev;
pub(crate) mod engines;
pub(crate) mod faults;
pub(crate) mod file;
pub(crate) mod import;
pub(crate) mod key;
#[cfg(feature = "lab")]
pub(crate) mod lab;
pub(crate) mod member;
pub(crate) mod overlay;
pub(crate) mod ping;
pub(crate) mod plugins;
pub(crate) mod process;
pub(crate) mod records;
pub(crate) mod restore;
pub(crate) mod rules;
#[cfg(feature = "lab")]
pub(crate) mod simulate;
pub(crate) mod status;
pub(crate) mod submit;
pub(crate) mod tables;
pub(crate) mod tail;
pub(crate) mod upgrade;
pub(crate) mod verify;
