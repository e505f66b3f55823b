//! Lists the changes of jointly owned spaces for which only some of the owners have asked.
//!
//! The state has only the digest of each owner's request, so it cannot say what was asked for.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::read::cursor_over;
use consortium_crypto::Digest;

use crate::encoding::rows::{self, APPROVALS};
use crate::encoding::space::Space;
use crate::state::trees::State;

/// An operation that takes effect once the other owners of a space submit it too.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OwnerRequest {
    /// The space's prefix.
    pub prefix: Bytes,
    /// The owners that have asked for it.
    pub asked_by: Vec<String>,
    /// The other owners.
    pub waiting_for: Vec<String>,
}

/// Returns one request for each distinct operation that an owner of `space` has asked for.
pub(crate) fn of_space(state: &State, space: &Space) -> Vec<OwnerRequest> {
    if !space.owner.is_joint() {
        return Vec::new();
    }
    let Some(stored) = state.tree.get(&rows::row(APPROVALS, &space.prefix)) else {
        return Vec::new();
    };

    // The row has one digest for each owner, in the order of the owners' names.
    let mut cursor = cursor_over(&stored);
    let digests = std::iter::repeat_with(|| cursor.array().map_or(Digest::ZERO, Digest));
    let by_owner = BTreeMap::from_iter(space.owner.accounts().zip(digests));

    let mut asked = BTreeSet::from_iter(by_owner.values().copied());
    asked.remove(&Digest::ZERO);
    let request = |wanted: Digest| {
        let owners = by_owner.keys().map(ToString::to_string);
        let (asked_by, waiting_for) = owners.partition(|owner| by_owner[&**owner] == wanted);
        OwnerRequest {
            prefix: space.prefix.clone(),
            asked_by,
            waiting_for,
        }
    };
    asked.into_iter().map(request).collect()
}
