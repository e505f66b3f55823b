//! The interface through which another crate lets `bench` measure its application.

use bytes::Bytes;
use consortium_engine_client::Client;

/// What `bench` needs to know about an application that understands the `put` of `kv`.
pub trait Extension: Sync {
    /// Returns the name of the application.
    fn application(&self) -> &'static str;

    /// Adds the checks without which `client` refuses to write to the application, or to one that
    /// wraps it.
    fn guard(&self, client: Client) -> Client;

    /// Returns one operation that writes `value` to all `keys`.
    fn put_all(&self, keys: Vec<Bytes>, value: Bytes) -> Result<Vec<u8>, String>;

    /// Returns the operations that open the accounts to which payments refer.
    fn openings(&self) -> Vec<Vec<u8>>;

    /// Returns the prefix and the value of a payment by `writer`, or of a refund to it.
    fn payment(&self, kind: Payment, writer: usize, is_refund: bool) -> (&'static str, String);
}

/// The two kinds of write that `--transfers` compares. Both have the same fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payment {
    /// A typed put that changes no balance.
    Note,
    /// A transfer into or out of one account that all writers share.
    Transfer,
}

/// Registers an [`Extension`], with `inventory::submit!(Registration(&EXTENSION))`.
pub struct Registration(pub &'static dyn Extension);

inventory::collect!(Registration);

pub(crate) fn registered() -> impl Iterator<Item = &'static dyn Extension> {
    inventory::iter::<Registration>().map(|Registration(extension)| *extension)
}
