//! Finds the closed books that would have too few copies without one member.
//!
//! Once the members have dropped a prefix, its books are the only copies. The ledger demands f + 1
//! of them only before it drops anything, so a later departure can take the last one away.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_records::{Closing, Phase};

use crate::ledger::{Ledger, RequestError, Scan};
use crate::members::has_vote;

/// A book of which fewer than f + 1 of the remaining members hold a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortBook {
    pub prefix: Bytes,
    pub copies: usize,
    /// The number of copies that the remaining members need.
    pub copies_needed: usize,
    /// Whether the departing member has the only copy.
    pub is_last_copy: bool,
}

/// Returns the books that would be short of copies without the member `leaving`. Those with the
/// fewest copies come first.
pub async fn short_without(
    ledger: &Ledger,
    leaving: MemberId,
) -> Result<Vec<ShortBook>, RequestError> {
    let closings = Scan::start(ledger).await?.closings("").await?;
    if closings.is_empty() {
        return Ok(Vec::new());
    }

    let mut staying = ledger.membership(false).await?.members;
    staying.retain(|member| has_vote(member) && member.id != leaving);
    let keys = BTreeSet::from_iter(staying.iter().map(|member| member.identity));

    // Confirmations have the names under which members sign, which the list may show differently.
    let signers = ledger.signers().await?.signers;
    let voters = signers.iter().filter(|signer| keys.contains(&signer.key));
    let voters = voters.map(|signer| signer.member.as_str().into()).collect();
    let own = signers
        .iter()
        .find(|signer| MemberId::of(&signer.key) == leaving);
    let name = own.map(|signer| signer.member.as_str());
    Ok(short_among(&closings, &voters, name))
}

fn short_among(
    closings: &[Closing],
    voters: &BTreeSet<Arc<str>>,
    leaving: Option<&str>,
) -> Vec<ShortBook> {
    let mut short = Vec::new();
    for closing in closings {
        // Before dropping begins, the ledger itself waits until there are enough copies again.
        let consent = closing.consent(voters);
        if closing.phase >= Phase::Dropping && consent.copies < consent.copies_needed {
            let mut copies = closing
                .confirmations
                .iter()
                .filter(|copy| copy.location.is_some());
            let is_keeper = copies.any(|copy| Some(copy.member.as_str()) == leaving);
            short.push(ShortBook {
                prefix: closing.prefix.clone(),
                copies: consent.copies,
                copies_needed: consent.copies_needed,
                is_last_copy: is_keeper && consent.copies == 0,
            });
        }
    }

    short.sort_by_key(|book| book.copies);
    short
}

#[cfg(test)]
mod tests;
