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

impl Stored<'_> {
    /// Returns the length of a value that rules can read.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::Plain(value) => value.len(),
            Self::Absent | Self::Hidden => 0,
        }
    }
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

/// Receives a key with its old and its new value, and returns whether it wants the next change.
pub type ChangeVisitor<'a> = dyn FnMut(&[u8], Stored<'_>, Stored<'_>) -> bool + 'a;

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

    /// Returns whether the ledger has a member or a partner called `name`. Any name could be
    /// admitted, so a context without a ledger, such as a test case, accepts all.
    fn is_company(&self, _name: &str) -> bool {
        true
    }

    /// Returns what `key` held before the transaction. The key has 1 to 1,024 bytes.
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`] to end the check.
    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped>;

    /// Returns what `key` will hold after the whole transaction.
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`] to end the check.
    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped>;

    /// Returns when the value that [`Context::get`] gives for `key` was written, in seconds since
    /// the Unix epoch, or `None` if there is no value.
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`] to end the check, which is what a context without times does.
    fn written(&mut self, _key: &[u8]) -> Result<Option<i64>, Stopped> {
        Err(Stopped)
    }

    /// Returns the names of the signers, in any order.
    fn signers(&self) -> Vec<String> {
        Vec::new()
    }

    /// Passes the transaction's changes in this key's space to `visit`, in the order of their keys.
    fn changes(&mut self, visit: &mut ChangeVisitor<'_>) {
        visit(self.key(), self.old_value(), self.new_value());
    }

    /// Returns whether an earlier change of this transaction has met the same rules.
    fn is_repeated(&self) -> bool {
        false
    }

    /// If the key is being erased instead of changed, returns when it was last written, in seconds
    /// since the Unix epoch.
    fn forgetting(&self) -> Option<i64> {
        None
    }
}

/// Returns whether `signed(name)` holds for a signer that is called `signer`.
///
/// A member's name also covers its clients, so `bank` covers `bank/payments`. Unlike in a list of
/// writers, `everybody` has no special meaning. If it had, a writer could satisfy
/// `signed(new.buyer)` by naming that buyer.
pub fn names_signer(name: &str, signer: &str) -> bool {
    if name.is_empty() {
        return false;
    }

    let rest = signer.strip_prefix(name);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
