//! Lets a program save its signed transactions in a database of its own.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;

use consortium_crypto::Digest;
use futures_util::future::BoxFuture;

use super::Kept;

/// Takes the place of a keystore's files, each of which needs two syncs, for a program whose
/// concurrent writes can share one commit. The program must not use one id in two calls at once.
pub trait IdStore: Debug + RefUnwindSafe + Send + Sync {
    /// Returns the transaction that is saved under `name`, or why it cannot be read.
    fn get(&self, name: &Digest) -> Result<Option<Kept>, String>;

    /// Saves `kept` for at least a day, and waits until that is durable.
    fn put<'a>(&'a self, name: &'a Digest, kept: &'a Kept) -> BoxFuture<'a, Result<(), String>>;
}
