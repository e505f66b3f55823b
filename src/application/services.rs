//! What an application declares about itself, so that a member need not know it by name.

use bytes::Bytes;
use consortium_blocks::WriteLimit;

use crate::Application;

/// Something that a member provides only if the application [offers](crate::Application::offers)
/// it. All but the first belong to the business ledger, and need its state and its reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Service {
    /// Tokens without the scope `read` can submit operations, follow events and get proofs. The
    /// application must implement [`key_access`](crate::Application::key_access), and prove its
    /// values with a [`MapProof`](crate::map::MapProof) or with a [query](crate::queries).
    PrefixTokens,
    /// Lists, history and the other queries of `records`.
    Queries,
    /// Members store the values of forgettable spaces outside the chain, and erase them on request.
    ForgettableValues,
    /// Values under `_private/` are encrypted, so a member never signs one for a caller.
    ConfidentialSpaces,
}

impl Service {
    /// Returns the only one of the `registered` implementations of this service, or `None` if
    /// `application` does not offer the service.
    ///
    /// # Errors
    ///
    /// Fails if the application offers the service, but there is no implementation or several.
    pub fn provider<T>(
        self,
        application: &dyn Application,
        registered: impl IntoIterator<Item = T>,
    ) -> Result<Option<T>, Unprovided> {
        if !application.offers(self) {
            return Ok(None);
        }

        let mut registered = Vec::from_iter(registered);
        match registered.len() {
            1 => Ok(registered.pop()),
            count => Err(Unprovided {
                service: self,
                count,
            }),
        }
    }
}

/// The error for a service that an application offers, but that the program cannot provide.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the application offers the service {service:?}, but this program has {count} implementations \
     of it instead of one. Build it with the feature `business` of the crate `consortium`"
)]
#[non_exhaustive]
pub struct Unprovided {
    /// The service.
    pub service: Service,
    /// The number of implementations that are registered.
    pub count: usize,
}

/// The keys that one operation uses. A key prefix stands for all keys that start with it.
///
/// A token may submit the operation if it may read `reads` and `later_reads`. It sees the same
/// operation from another client if it may read `reads` and `writes`, unless both are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyAccess {
    /// The keys and prefixes whose contents the operation returns, compares, copies or manages.
    pub reads: Vec<Bytes>,
    /// The keys that it sets or deletes.
    pub writes: Vec<Bytes>,
    /// The keys and prefixes that it makes later operations read, for example by storing a rule.
    pub later_reads: Vec<Bytes>,
}

impl KeyAccess {
    /// Creates the access of an operation that makes no later operation read anything.
    pub fn new(reads: Vec<Bytes>, writes: Vec<Bytes>) -> Self {
        Self {
            reads,
            writes,
            later_reads: Vec::new(),
        }
    }
}

/// What one operation can change, which decides whether a client with a [`WriteLimit`] may sign it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// It changes nothing, or only what its signer needs in order to read. Any client may sign it.
    Nothing,
    /// It changes, manages or agrees to a change of these keys and prefixes.
    Keys(Vec<Bytes>),
    /// It could change anything, so no client with a limit may sign it.
    Unknown,
}

impl Reach {
    /// Returns whether a client with `limit` may sign the operation.
    pub fn is_within(&self, limit: &WriteLimit) -> bool {
        match self {
            Self::Nothing => true,
            Self::Keys(keys) => limit.permits(keys),
            Self::Unknown => false,
        }
    }
}
