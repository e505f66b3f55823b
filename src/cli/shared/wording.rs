//! Lets an application say in words what its operations and results mean.
//!
//! Results are described deep inside conversions of errors, which have no access to the program's
//! extension. An application therefore registers its wording, like the application itself.

use serde_json::Value;

/// The words for what an application adds to `kv`. Register it with `inventory::submit!`.
pub struct Wording {
    /// Classifies an encoded operation, if it has a special result.
    pub kind: fn(&[u8]) -> Option<Kind>,
    /// Like `kind`, for an operation in the JSON form that members serve.
    pub kind_of_json: fn(&Value) -> Option<Kind>,
    /// Returns the keys that an operation in JSON uses, if it can have several.
    pub keys: fn(&Value) -> Option<Vec<KeyUse>>,
    /// Returns a clearer form of the reason for a rejection.
    pub reason: fn(&str) -> Option<String>,
    /// Returns what a stored value stands for, as a clause such as `which is a digest`.
    pub remark: fn(&[u8]) -> Option<&'static str>,
}

inventory::collect!(Wording);

/// Returns the first answer that a registered wording has to `question`.
pub(crate) fn find<T>(question: impl FnMut(&Wording) -> Option<T>) -> Option<T> {
    inventory::iter::<Wording>().find_map(question)
}

/// The kinds of operation whose successful result has a known encoding.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A `put` of `kv`.
    Put,
    /// An operation of the ledger itself, such as a vote.
    Ledger,
    /// An operation of an application, with the function that explains its successful result.
    Worded(fn(&[u8]) -> Option<String>),
    /// Any other operation.
    Other,
}

/// What an operation does to one key.
pub struct KeyUse {
    /// The name of the operation, such as `put` or `del`.
    pub action: String,
    /// The key.
    pub key: Vec<u8>,
    /// The value that it writes.
    pub value: Option<Vec<u8>>,
}
