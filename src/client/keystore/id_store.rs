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

    /// Saves each transaction of `batch` under its name for at least a day, and waits until all of
    /// them are durable. None of them is sent before that.
    fn put_all<'a>(&'a self, batch: &'a [(Digest, Kept)]) -> BoxFuture<'a, Result<(), String>>;
}
