//! Who stands behind an operation, as the ledger tells it to the application.
//!
//! In: the keys of a block's clients, and what the register knows of them. Out: [`Signers`].
//! Holds: it follows from the decided prefix alone; a member's name is nobody else's, ever.
//! Elsewhere: who lists keys (`membership::register`), who acts on them (`application`).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::crypto::PublicKey;

/// Who asks for one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signer {
    /// A key that no member lists.
    Key(PublicKey),
    /// A member, by its identity key.
    Member {
        /// The key.
        key: PublicKey,
        /// The member's name.
        member: Arc<str>,
    },
    /// A key that a member lists as its own.
    Client {
        /// The key.
        key: PublicKey,
        /// The member's name.
        member: Arc<str>,
        /// What the member calls it.
        name: Arc<str>,
    },
    /// The members together: a ballot on this operation passed.
    Vote,
}

impl Signer {
    /// The key that signed; none for a vote.
    pub fn key(&self) -> Option<&PublicKey> {
        match self {
            Self::Key(key) | Self::Member { key, .. } | Self::Client { key, .. } => Some(key),
            Self::Vote => None,
        }
    }

    /// The member that answers for it.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Member { member, .. } | Self::Client { member, .. } => Some(member),
            Self::Key(_) | Self::Vote => None,
        }
    }

    /// `alice` for a member, `alice/billing` for a client of it; none for others.
    pub fn name(&self) -> Option<String> {
        match self {
            Self::Member { member, .. } => Some(member.to_string()),
            Self::Client { member, name, .. } => Some(format!("{member}/{name}")),
            Self::Key(_) | Self::Vote => None,
        }
    }
}

/// Who asks for the operations of one block, and which members there are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signers {
    each: Vec<Signer>,
    members: Arc<BTreeSet<Arc<str>>>,
}

impl Signers {
    /// One signer for each operation, in order, and the names of the members who have a vote.
    pub fn new(each: Vec<Signer>, members: Arc<BTreeSet<Arc<str>>>) -> Self {
        Self { each, members }
    }

    /// Who asks for the operation at `index`; where the host does not say, a key of zeros.
    pub fn of(&self, index: usize) -> &Signer {
        static NOBODY: Signer = Signer::Key(PublicKey(crate::crypto::Digest::ZERO));
        self.each.get(index).unwrap_or(&NOBODY)
    }

    /// Whether a member who has a vote is called `name`.
    pub fn is_member(&self, name: &str) -> bool {
        self.members.contains(name)
    }
}
