//! The operations that a directory and a cloud store both provide.

use std::io;

use bytes::Bytes;

use super::{Listed, ObjectsError};

/// A place for named objects. Every name has passed `check_name`.
pub(super) trait Store: Send + Sync {
    /// Lists the objects under `folder` whose names `is_wanted` accepts, in any order.
    fn list(
        &self,
        folder: &str,
        depth: Depth,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> StoreResult<Vec<Listed>>;

    /// Reads an object, unless the store reports that it has more than `most` bytes.
    fn get(&self, name: &str, most: u64) -> StoreResult<Bytes>;

    /// Reads up to `bytes` bytes from the start of an object.
    fn beginning(&self, name: &str, bytes: u64) -> StoreResult<Bytes>;

    /// Returns the current version of an object, or `None` if the object does not exist.
    fn version(&self, name: &str) -> StoreResult<Option<Version>>;

    /// Fails with [`StoreError::Missing`] unless the store retains the version with this id.
    fn check_version(&self, name: &str, id: &str) -> StoreResult<()>;

    /// Writes an object if its version is still `seen`, and returns whether it did.
    fn put(&self, name: &str, bytes: &Bytes, seen: Option<Version>) -> StoreResult<bool>;

    /// Deletes an object.
    fn remove(&self, name: &str) -> StoreResult<()>;
}

/// How far a listing descends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    OneLevel,
    Any,
}

/// Identifies the contents that an object had when it was inspected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    /// Changes with every write, like an HTTP entity tag.
    pub(super) tag: Option<String>,
    /// The id under which a bucket with versions retains these contents.
    pub(super) id: Option<String>,
}

pub(super) type StoreResult<T> = Result<T, StoreError>;

/// An [`ObjectsError`] without the names of the operation and the object.
#[derive(Debug)]
pub(super) enum StoreError {
    Missing,
    TooLong {
        got: u64,
        most: u64,
    },
    Failed {
        what: String,
    },
    #[cfg(feature = "cloud")]
    Refused {
        what: String,
        next: String,
    },
}

impl StoreError {
    pub(super) fn check_length(got: u64, most: u64) -> StoreResult<()> {
        if got > most {
            return Err(Self::TooLong { got, most });
        }
        Ok(())
    }

    pub(super) fn about(self, act: &'static str, name: &str) -> ObjectsError {
        let name = name.to_owned();
        match self {
            Self::Missing => ObjectsError::Missing { name },
            Self::TooLong { got, most } => ObjectsError::TooLong { name, got, most },
            Self::Failed { what } => ObjectsError::Failed { act, name, what },
            #[cfg(feature = "cloud")]
            Self::Refused { what, next } => ObjectsError::Refused {
                act,
                name,
                what,
                next,
            },
        }
    }
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        let what = error.to_string();
        Self::Failed { what }
    }
}
