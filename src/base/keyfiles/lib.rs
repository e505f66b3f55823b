//! Reads certificates and keys from files, for members, clients, databases and object stores.
//!
//! Companies get these files from many tools, and replace them while our programs run. All readers
//! share this crate, so that they accept the same files and explain a rejection in the same words.

pub mod pem;
pub mod protected;
pub mod renewed;
#[cfg(test)]
mod tests;
pub mod trust;
