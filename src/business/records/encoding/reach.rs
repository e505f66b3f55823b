//! Declares what each operation can change, which decides whether a limited client may sign it.
//!
//! The match has no wildcard, so a new operation does not compile until it has been added here.
//! Certified results depend on the answers, so they must not change.

use consortium_application::Reach;

use super::operation::Operation;
use super::transaction::Transaction;

impl Operation {
    /// See `Application::reach`.
    pub(crate) fn into_reach(self) -> Reach {
        match self {
            Self::Transact(transaction) | Self::Accept(_, transaction) => changes(transaction),
            Self::Propose(proposal) => match proposal.update {
                Some(update) => changes(update.outline()),
                None => changes(proposal.transaction),
            },
            Self::Update(update) | Self::AcceptUpdate(_, update) => changes(update.outline()),
            // The keys are in the stored agreement, so they are checked when it executes.
            Self::Reject(_) => Reach::Keys(Vec::new()),
            Self::CreateSpaceWith(space) => Reach::Keys(vec![space.prefix]),
            Self::CreateSpace(prefix, _)
            | Self::ClaimSpace(prefix, _)
            | Self::ChangeSpace(prefix, _)
            | Self::RemoveSpace(prefix)
            | Self::ClearSpace(prefix)
            | Self::SetRules { prefix, .. }
            | Self::ChangeReaders(prefix, _)
            | Self::Close(prefix)
            | Self::Forget(prefix) => Reach::Keys(vec![prefix]),
            Self::AnnounceReadingKey(_) | Self::AnnounceSignedKey(..) => Reach::Nothing,
            Self::RemoveAccount(_) | Self::ConfirmClosing { .. } => Reach::Unknown,
            // The answer cannot depend on the format, and below format 5 these are unknown bytes.
            Self::AgreeToClosing(_) | Self::CancelClosing(_) => Reach::Unknown,
            Self::AdvanceClosing { .. } => Reach::Unknown,
            Self::ProposeRulebook(_) | Self::AnswerRulebook(_) => Reach::Unknown,
        }
    }
}

fn changes(transaction: Transaction) -> Reach {
    let changes = transaction.changes.into_iter();
    Reach::Keys(changes.map(|(key, _)| key).collect())
}
