//! Plans, proposes and approves rulebooks.
//!
//! `state` reads the rulebook and its proposals from the ledger. A [`Plan`] compares a text with
//! the existing spaces, `sentences` puts that into words, and [`Approval`] signs exactly that plan.
//!
//! The ledger stores a text beside the spaces that it declares, but cannot check that they match.
//! A plan for a proposal therefore compiles the text again, and refuses it if they differ.

mod agreements;
mod approval;
mod approved;
mod companies;
mod derived;
mod documents;
mod edition;
mod export;
mod governing;
mod labels;
mod plan;
mod private_fields;
mod protections;
mod recount;
mod sentences;
mod signatures;
mod state;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use consortium_client::confidential::ConfidentialError;
use consortium_datadir::member_dir::FileError;
use consortium_records::FormError;
use consortium_rulebook::{ExportError, Rulebook, Space};

pub use self::approval::{Approval, Outcome, grant, reject};
pub use self::approved::check_not_lost;
pub use self::export::{Exported, export};
pub use self::governing::Governing;
pub use self::plan::{Depth, Plan};
pub use self::private_fields::possible_readers;
pub use self::sentences::{Section, Sentence, Topic, missing_in_words, needed_in_words};
pub use self::state::{Adopted, Proposed, Records};
use crate::ledger::RequestError;
use crate::rejection::Rejection;
use crate::upgrade::NeedsUpgrade;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the rulebook is invalid: {0}")]
    Invalid(#[from] consortium_rulebook::Error),
    #[error("the text of the proposed rulebook does not match the spaces that it would set")]
    Mismatch,
    #[error(
        "the proposed rulebook is outdated, because the one in effect, a space or the members have \
         changed"
    )]
    Outdated,
    #[error("the rulebook cannot take effect: {reason}")]
    Impossible { reason: String },
    #[error("only the identity key of a voting member can propose or answer a rulebook")]
    NotAMember,
    #[error("the rulebook cannot be sent: {0}")]
    Form(#[from] FormError),
    #[error("this program does not understand what the ledger has stored about the rulebook")]
    Unreadable,
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(transparent)]
    NeedsUpgrade(#[from] NeedsUpgrade),
    #[error("the key has no retained version with that number")]
    NoVersion,
    #[error("the key may be a hidden name, which must not be sent to the members")]
    HiddenName,
    #[error(
        "this company approved version {number} of the rulebook, which the restored ledger lacks, \
         so the readers and writers that it removed are back"
    )]
    Lost { number: u64, record: PathBuf },
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Entries(#[from] consortium_client::entries::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Confidential(#[from] ConfidentialError),
    #[error(transparent)]
    Rejected(Box<Rejection>),
}

/// Returns the space of `rulebook` that has exactly this prefix.
fn declared_at<'a>(rulebook: Option<&'a Rulebook>, prefix: &[u8]) -> Option<&'a Space> {
    let mut spaces = rulebook?.spaces().iter();
    spaces.find(|space| space.prefix == prefix)
}
