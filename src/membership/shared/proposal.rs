//! Signed proposals to change a shared list, and their validation.
//!
//! A proposal is valid for only one version of one shared list. Validation depends only on that
//! list and the proposal's bytes, so every member reaches the same verdict.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{MEMBERS_MAX, codec};
use consortium_committee::MemberId;
use consortium_consensus::{Item, PAYLOAD_BYTES_MAX};
use consortium_crypto::{Digest, Domain, SecretKey, SignBytes, Signature, Verifier};
use serde::{Deserialize, Serialize};

use super::SharedListError;
use crate::{List, Listed};

/// One change to a shared list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Edit {
    /// Adds a member, or replaces its entry.
    Put(Listed),
    /// Removes a member.
    Remove(MemberId),
}

/// Decides whether a member may apply the given edits to the given list. It must return the same
/// result at every member.
pub type EditRule = Arc<dyn Fn(&Listed, &[Edit], &List) -> bool + Send + Sync>;

/// The current list, against which proposals are created and validated.
pub(super) struct Basis {
    pub(super) list: List,
    /// A digest of the shared list's name and current contents. Every signature about the next
    /// version of the list covers this digest, so that the signature cannot be replayed for another
    /// list or version.
    pub(super) digest: Digest,
    rule: EditRule,
}

impl Basis {
    pub(super) fn new(group: &str, list: List, rule: EditRule) -> Self {
        let digest = Digest::of(Domain::List, &codec::encode(&(group, &list)));
        Self { list, digest, rule }
    }

    /// Returns the height of the next list.
    pub(super) fn place(&self) -> u64 {
        self.list.height().next().0
    }

    pub(super) fn proposal(&self, author: &SecretKey, edits: &[Edit]) -> Bytes {
        let signature = author.sign(&self.statement(edits));
        codec::encode(&(MemberId::of(&author.public()), edits, signature)).into()
    }

    pub(super) fn item(&self, proposal: Bytes) -> Item {
        Item {
            place: self.place(),
            digest: Digest::of(Domain::Proposal, &proposal),
            payload: proposal,
        }
    }

    /// Validates `proposal` and returns the list that it produces.
    pub(super) fn apply(&self, proposal: &[u8]) -> Result<List, SharedListError> {
        let (author, edits, signature): (MemberId, Vec<Edit>, Signature) =
            codec::decode(proposal, PAYLOAD_BYTES_MAX).map_err(|_| SharedListError::Size)?;
        let author = self.list.get(&author).ok_or(SharedListError::NotAllowed)?;
        let statement = self.statement(&edits);
        let is_signed = Verifier::ed25519().is_valid(&author.identity, &statement, &signature);
        if !is_signed || !(self.rule)(author, &edits, &self.list) {
            return Err(SharedListError::NotAllowed);
        }

        let members = self.list.members().iter();
        let mut members: BTreeMap<_, _> =
            members.map(|member| (member.id, member.clone())).collect();
        for edit in edits {
            match edit {
                Edit::Put(member) => members.insert(member.id, member),
                Edit::Remove(id) => members.remove(&id),
            };
        }

        if !(1..=MEMBERS_MAX).contains(&members.len()) {
            return Err(SharedListError::Size);
        }
        let members = members.into_values().collect();
        Ok(List::new(self.list.height().next(), members)?)
    }

    /// Returns the bytes that a proposal's author signs. Their domain tag contains a space, so it
    /// cannot collide with the name of an engine.
    fn statement(&self, edits: &[Edit]) -> SignBytes {
        SignBytes::of_engine("shared list", &self.digest).bytes(&codec::encode(&edits))
    }
}
