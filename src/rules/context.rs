//! What the ledger tells the rules about a write.

/// What a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stored<'a> {
    /// The key has no value. Rules see `null`.
    Absent,
    /// The key has this value, which rules read as JSON.
    Plain(&'a [u8]),
    /// The key has a value that members cannot read, because it is confidential or forgettable.
    /// Rules can only compare it with `null`.
    Hidden,
}

impl<'a> From<Option<&'a [u8]>> for Stored<'a> {
    fn from(value: Option<&'a [u8]>) -> Self {
        value.map_or(Self::Absent, Self::Plain)
    }
}

/// The ledger refuses to read another key, for example because of its own bound on work. The check
/// ends with [`Reason::Stopped`](crate::Reason::Stopped), and the ledger reports its own reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

/// One change to one key, and the state around it. Every member must give the same answers.
pub trait Context {
    /// Returns the key that is being changed.
    fn key(&self) -> &[u8];

    /// Returns what the key held before the transaction.
    fn old_value(&self) -> Stored<'_>;

    /// Returns what the key will hold after the transaction.
    fn new_value(&self) -> Stored<'_>;

    /// Returns the block's time in seconds since the Unix epoch.
    fn now(&self) -> i64;

    /// Returns the block's height.
    fn height(&self) -> i64;

    /// Returns whether `name` signed the transaction. The name may come from a user's value, so it
    /// can be any text. See [`names_signer`].
    fn signed(&self, name: &str) -> bool;

    /// Returns what `key` held before the transaction. The key has 1 to 1,024 bytes.
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`] to end the check.
    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped>;

    /// Like [`Context::get`], but returns what `key` will hold after the whole transaction.
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`] to end the check.
    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped>;
}

/// Returns whether `signed(name)` holds for a signer that is called `signer`.
///
/// A member's name also covers its clients, so `bank` covers `bank/payments`. Unlike in a list of
/// writers, `everybody` has no special meaning. If it had, a writer could satisfy
/// `signed(new.buyer)` by naming that buyer.
pub fn names_signer(name: &str, signer: &str) -> bool {
    let rest = signer.strip_prefix(name).filter(|_| !name.is_empty());
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
