//! Declares which keys each operation uses, which decides what a token may submit and see.
//!
//! The match has no wildcard, so a new operation does not compile until it has been added here.

use bytes::Bytes;
use consortium_application::KeyAccess;
use consortium_rules::RuleSet;

use super::operation::Operation;
use super::private_fields::keys_for_rights;
use super::transaction::Transaction;
use super::update::Update;

impl Operation {
    /// See `Application::key_access`.
    pub(crate) fn into_key_access(self) -> KeyAccess {
        match self {
            Self::Transact(transaction) => of_transaction(transaction),
            Self::Update(update) => of_update(&update),
            Self::Propose(proposal) => match proposal.update {
                Some(update) => of_agreed_update(update),
                None => of_transaction(proposal.transaction.without_title()),
            },
            Self::AcceptUpdate(_, update) => {
                let mut access = of_agreed_update(update);
                access.reads.extend_from_slice(&access.writes);
                access
            }
            // The result tells whether the stored proposal has exactly these values.
            Self::Accept(_, transaction) => {
                let mut access = of_transaction(transaction.without_title());
                access.reads.extend_from_slice(&access.writes);
                access
            }
            Self::CreateSpaceWith(space) => of_management(space.prefix, space.rule_set),
            Self::SetRules {
                prefix, rule_set, ..
            } => of_management(prefix, Some(rule_set)),
            Self::CreateSpace(prefix, _)
            | Self::ClaimSpace(prefix, _)
            | Self::ChangeSpace(prefix, _)
            | Self::RemoveSpace(prefix)
            | Self::ClearSpace(prefix)
            | Self::Close(prefix)
            | Self::AgreeToClosing(prefix)
            | Self::AdvanceClosing { prefix, .. }
            | Self::CancelClosing(prefix)
            | Self::ConfirmClosing { prefix, .. }
            | Self::ChangeReaders(prefix, _) => of_management(prefix, None),
            // Rules can reject an erasure, and so reveal as much as when they reject a write.
            Self::Forget(key) => KeyAccess::new(vec![key.clone()], vec![key]),
            // A rulebook can manage any prefix.
            Self::ProposeRulebook(_) | Self::AnswerRulebook(_) => of_management(Bytes::new(), None),
            // These name no key, and their results do not depend on any.
            Self::RemoveAccount(_)
            | Self::AnnounceReadingKey(_)
            | Self::AnnounceSignedKey(..)
            | Self::Reject(_) => KeyAccess::default(),
        }
    }
}

fn of_transaction(mut transaction: Transaction) -> KeyAccess {
    transaction.take_declaration();
    let Transaction {
        conditions,
        changes,
    } = transaction.without_people();

    let reads = conditions.into_iter().map(|(key, _)| key).collect();
    let writes = keys_for_rights(changes.into_iter().map(|(key, _)| key).collect());
    KeyAccess::new(reads, writes)
}

/// Setting a field counts as reading the record, because the result has the whole of it.
fn of_update(update: &Update) -> KeyAccess {
    let mut access = of_transaction(update.outline());
    access.reads.extend(update.records().cloned());
    access
}

fn of_agreed_update(mut update: Update) -> KeyAccess {
    update.transaction = update.transaction.without_title();
    of_update(&update)
}

/// Managing a prefix counts as reading it, because the result tells whether it has entries.
fn of_management(prefix: Bytes, rule_set: Option<Bytes>) -> KeyAccess {
    // Rules that do not compile are never stored, so they read nothing.
    let rules = rule_set.and_then(|bytes| RuleSet::from_any_bytes(&bytes));
    let reads = rules.unwrap_or_default().reads(&prefix);

    let mut access = KeyAccess::new(vec![prefix], Vec::new());
    access.later_reads = reads.into_iter().map(|read| read.prefix.into()).collect();
    access
}
