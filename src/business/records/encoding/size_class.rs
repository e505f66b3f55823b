//! Size classes, with which a writer promises that its forgettable values are short.
//!
//! The ledger never sees such a value, so it charges the longest one that members would store. A
//! transaction lowers that limit with a last condition that a key such as `_size/4k` is absent.
//! The class travels in a condition, so that the state and events have the plain salted digest.
//! There are few classes, so that they reveal little about a value.

use bytes::Bytes;
use consortium_application::kv;

use super::operation::Operation;
use super::transaction::{Condition, KEYS_MAX, Transaction};

/// The start of a declaration's key.
const START: &str = "_size/";
/// The end of a declaration's key if the transaction stands for a `put` or a `cas`.
const KV: &str = "/kv";

/// A limit on the size of a forgettable value, in KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SizeClass(u8);

impl SizeClass {
    /// The smallest class is one disk block, which a value's file takes anyway.
    pub(crate) const ALL: [Self; 3] = [Self(4), Self(16), Self(64)];

    pub(crate) fn bytes(self) -> u64 {
        u64::from(self.0) << 10
    }

    pub(crate) fn name(self) -> String {
        format!("{}k", self.0)
    }

    pub(crate) fn parse(name: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|class| class.name().as_bytes() == name)
    }
}

/// What the last condition of a transaction declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Declaration {
    /// The class of all forgettable values that the transaction writes.
    pub(crate) class: SizeClass,
    /// Whether the transaction is to have the result of the equivalent `put` or `cas`.
    pub(crate) is_kv: bool,
}

impl Transaction {
    /// Removes the last condition if it declares a size class.
    pub(crate) fn take_declaration(&mut self) -> Option<Declaration> {
        let (key, Condition::Absent) = self.conditions.last()? else {
            return None;
        };

        let rest = key.strip_prefix(START.as_bytes())?;
        let name = rest.strip_suffix(KV.as_bytes());
        let declaration = Declaration {
            class: SizeClass::parse(name.unwrap_or(rest))?,
            is_kv: name.is_some(),
        };

        self.conditions.pop();
        Some(declaration)
    }

    /// Returns the `put` or `cas` that does the same as this transaction, if there is one.
    pub(crate) fn as_kv(&self) -> Option<kv::Operation<'_>> {
        let [(key, Some(new))] = &self.changes[..] else {
            return None;
        };

        let old = match &self.conditions[..] {
            [] => return Some(kv::Operation::Put { key, value: new }),
            [(same, Condition::Absent)] if same == key => None,
            [(same, Condition::Value(old))] if same == key => Some(&old[..]),
            _ => return None,
        };
        Some(kv::Operation::CompareAndSet { key, old, new })
    }
}

/// Returns a transaction that does the same as the `put`, `cas` or `transact` in `operation`, and
/// promises that none of its forgettable values is longer than `value_bytes`. From format 4, the
/// values are then charged by their size class, and members refuse to store longer ones. An update
/// stays an update.
///
/// Returns `None` if no class is large enough, or if the operation cannot declare one.
pub fn with_size_class(operation: &[u8], value_bytes: usize) -> Option<Vec<u8>> {
    let mut classes = SizeClass::ALL.into_iter();
    let class = classes.find(|class| value_bytes as u64 <= class.bytes())?;

    let (transaction, end) = match Operation::from_bytes(operation) {
        Ok(Operation::Update(mut update)) => {
            let key = format!("{START}{}", class.name());
            update.transaction = update.transaction.only_if(key, Condition::Absent);
            return Operation::Update(update).to_bytes().ok();
        }
        Ok(Operation::Transact(transaction)) => (transaction, ""),
        Ok(_) | Err(_) => (of_kv(operation)?, KV),
    };
    if transaction.conditions.len() + transaction.changes.len() >= KEYS_MAX {
        return None;
    }

    let key = format!("{START}{}{end}", class.name());
    let declared = transaction.only_if(key, Condition::Absent);
    Operation::Transact(declared).to_bytes().ok()
}

/// The inverse of [`Transaction::as_kv`].
pub(crate) fn of_kv(operation: &[u8]) -> Option<Transaction> {
    let copy = Bytes::copy_from_slice;
    let put = |key, value| Transaction::default().put(copy(key), copy(value));
    match kv::Operation::from_bytes(operation).ok()? {
        kv::Operation::Put { key, value } => Some(put(key, value)),
        kv::Operation::CompareAndSet { key, old, new } => {
            let condition = old.map_or(Condition::Absent, |old| Condition::Value(copy(old)));
            Some(put(key, new).only_if(copy(key), condition))
        }
        kv::Operation::Get { .. } | kv::Operation::Delete { .. } | kv::Operation::Raw { .. } => {
            None
        }
    }
}
