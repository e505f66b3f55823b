//! A signed wish to change a list, and whether it may be granted.
//!
//! In: edits, or bytes of anybody. Out: signed bytes, the next list. Holds: a proposal is good for
//! one list of one group; the verdict on it follows from that list and its bytes alone.
//! Elsewhere: which proposal is taken (`super`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SharedListError;
use crate::blocks::{MEMBERS_MAX, codec};
use crate::committee::MemberId;
use crate::consensus::{Item, PAYLOAD_BYTES_MAX};
use crate::crypto::{Digest, Domain, SecretKey, SignBytes, Signature, Verifier};
use crate::membership::{List, Listed};

/// One change of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Edit {
    /// Lists a member, or lists it otherwise.
    Put(Listed),
    /// Lists it no more.
    Remove(MemberId),
}

/// Whether this member may make these edits of this list. It must answer alike at every member.
pub type EditRule = Arc<dyn Fn(&Listed, &[Edit], &List) -> bool + Send + Sync>;

/// A list, as proposals are made for it and judged by it.
pub(super) struct Basis {
    pub(super) list: List,
    /// Names the group and the list; all that is signed about the next list names it.
    pub(super) digest: Digest,
    rule: EditRule,
}

impl Basis {
    pub(super) fn new(group: &str, list: List, rule: EditRule) -> Self {
        let digest = Digest::of(Domain::List, &codec::encode(&(group, &list)));
        Self { list, digest, rule }
    }

    /// The height of the next list.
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

    /// The list that `proposal` leads to.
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
        let mut members: BTreeMap<_, _> = members.map(|one| (one.id, one.clone())).collect();
        for edit in edits {
            match edit {
                Edit::Put(member) => members.insert(member.id, member),
                Edit::Remove(id) => members.remove(&id),
            };
        }
        if !(1..=MEMBERS_MAX).contains(&members.len()) {
            return Err(SharedListError::Size);
        }
        Ok(List::new(
            self.list.height().next(),
            members.into_values().collect(),
        )?)
    }

    /// No engine signs this: their names have no spaces.
    fn statement(&self, edits: &[Edit]) -> SignBytes {
        SignBytes::of_engine("shared list", &self.digest).bytes(&codec::encode(&edits))
    }
}
