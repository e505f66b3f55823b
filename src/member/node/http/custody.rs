//! Asks the committee who holds an erasable (forgettable) value, before a write or for a read.
//!
//! From format 7, a member admits a transaction only when f + 1 committee members have vouched for
//! each of its values, so that a correct one has it. It passes a value on to those that lack it,
//! which makes an upload to one member enough. The answers need no signatures, because they arrive
//! over authenticated links and convince only the member that has asked.
//!
//! Like the rest of admission, this does not apply to another member's batch. A correct client does
//! not depend on it, because it signs only after f + 1 members hold the value, and they keep that
//! until the transaction has expired. A faulty client with a faulty member can write a digest
//! without a value. Only reads of that version fail, and the members warn of it.
//!
//! Invariants:
//! - A member says that a value is missing only after n − f members have said that they lack it.
//!   Tested by `a_value_is_missing_only_if_too_few_members_can_have_it`.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Problem, ProblemCode, Refusal};
use consortium_blocks::{Feature, Transaction};
use consortium_committee::Sizes;
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::Salted;
use consortium_net::{Lane, PeerId};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep_until, timeout};

use crate::forgettable::{Claim, Found, Frame, Holdings, QUESTIONS_MAX};
use crate::handle::{Handle, Parts};
use crate::threads::messages::ToReplica;

/// How long a question may take, including the wait for its turn. The caller then tries again.
const LIMIT: Duration = Duration::from_secs(3);
/// The pause before a question is repeated. A peer drops frames if it is busy, and a link that is
/// down loses them.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// A question to the committee about an erasable value.
enum Question {
    /// Who vouches for the value of a transaction? We pass it on if we have it.
    Claim(Claim, Option<Salted>),
    /// Who can send us the value of a version or an open agreement?
    Want(Digest, Bytes),
}

/// Logs a failure of the store, and returns what the caller is told.
pub(super) fn disk_failure(error: io::Error) -> Refusal {
    tracing::error!(%error, "cannot read or write forgettable values");
    let reason = "its forgettable values cannot be read or written".into();
    Refusal::Failed { reason }
}

/// Returns this member's values, if the ledger's format requires them before their transactions.
pub(super) fn required_by(parts: &Parts) -> Option<&Holdings> {
    let holdings = parts.forgettable.as_deref()?;
    let (_, register) = parts.shared_status.register();
    let is_required = register.rules_in_effect().has(Feature::StoredValues);
    is_required.then_some(holdings)
}

/// Returns the claims that the committee must confirm before `transaction` is admitted.
pub(super) fn claims(
    parts: &Parts,
    holdings: &Holdings,
    signer: PublicKey,
    transaction: &Transaction,
) -> Vec<Claim> {
    // A transaction that has expired cannot execute, and only asks what has become of its id.
    let mut written = holdings.wanted.written(&transaction.operation);
    if written.is_empty() || transaction.expiry <= parts.shared_status.tip().header.height {
        return Vec::new();
    }

    let state = holdings.state();
    written.retain(|value| holdings.wanted.is_erasable(&*state, &value.key));
    let operation = Claim::digest_of(&transaction.operation);
    let claim = |value| Claim {
        signer,
        sequence: transaction.sequence,
        operation,
        value,
    };
    written.into_iter().map(claim).collect()
}

/// Fails unless f + 1 members hold the value of each claim.
pub(super) async fn confirm(handle: &Handle, claims: Vec<Claim>) -> Result<(), Problem> {
    let Some(holdings) = &handle.parts.forgettable else {
        return Ok(());
    };

    let each = stream::iter(claims).map(|claim| confirm_one(handle, holdings, claim));
    each.buffer_unordered(QUESTIONS_MAX).try_collect().await
}

async fn confirm_one(
    handle: &Handle,
    holdings: &Arc<Holdings>,
    claim: Claim,
) -> Result<(), Problem> {
    let own = Arc::clone(holdings);
    let asked = claim.clone();
    let vouched = handle.read(move |_| own.hold_for(&asked).map_err(disk_failure));
    let value = match vouched.await? {
        Found::Held(salted) => Some(salted),
        // Its version reads as erased, if the ledger accepts it at all.
        Found::Forgotten => return Ok(()),
        Found::TooLong => {
            let message = "an erasable value is longer than the size class of its transaction";
            let help = "Nothing was submitted. Declare a larger class.";
            return Err(Problem::new(422, ProblemCode::Invalid, message, help));
        }
        Found::Lacking | Found::Absent => None,
    };

    if ask(&handle.parts, holdings, Question::Claim(claim, value)).await? {
        return Ok(());
    }
    let message = "too few members hold an erasable value of this transaction";
    let help = "Nothing was submitted. Upload the value with PUT /v1/forgettable, and then send \
                the transaction again within ten minutes.";
    Err(Problem::new(422, ProblemCode::ValueMissing, message, help))
}

/// Fetches a value that this member lacks from the committee. Returns false if nobody has it.
pub(super) async fn fetch(parts: &Parts, key: Bytes, digest: Digest) -> Result<bool, Refusal> {
    let Some(holdings) = &parts.forgettable else {
        return Ok(false);
    };

    let is_found = ask(parts, holdings, Question::Want(digest, key.clone())).await?;
    if !is_found {
        // The file may have vanished unnoticed, and the operator must then hear of it.
        holdings.check_again(key);
    }
    Ok(is_found)
}

/// Returns whether enough members have the value, or fails if too few of them answer.
async fn ask(parts: &Parts, holdings: &Holdings, question: Question) -> Result<bool, Refusal> {
    let answer = timeout(LIMIT, ask_until_decided(parts, holdings, &question)).await;
    answer.map_err(|_| Refusal::NotReady {
        state: "waiting for other members to confirm an erasable value".into(),
    })
}

async fn ask_until_decided(parts: &Parts, holdings: &Holdings, question: &Question) -> bool {
    let view = parts.shared_status.view();
    let sizes = view.sizes();
    let (subject, frame, needed, value) = match question {
        Question::Claim(claim, value) => {
            let frame = Frame::Claim(claim.clone());
            (claim.name(), frame, sizes.f + 1, value.as_ref())
        }
        Question::Want(digest, key) => (*digest, Frame::Want(*digest, key.clone()), 1, None),
    };
    let frame = frame.to_bytes();
    let is_up = |peer: &PeerId| parts.net.upgrade().is_some_and(|net| net.is_up(peer));
    let send = |peer, frame| {
        if let Some(net) = parts.net.upgrade() {
            net.send(peer, Lane::Bulk, frame);
        }
    };

    let mut listener = holdings.inbox.answers.listen(subject).await;
    let began = Instant::now();
    let mut repeat_at = began;
    let mut supplied = BTreeSet::new();
    loop {
        let mut tally = listener.tally.borrow_and_update().clone();
        tally.insert(parts.who.me.0, value.is_some());
        let seats = || view.seats().iter().map(|seat| seat.member.0);
        let those = |answer| Vec::from_iter(seats().filter(|id| tally.get(id).copied() == answer));
        let silent = those(None);
        let lacking = those(Some(false));

        // A member that lacks the value can still get it from us.
        let refusals = if value.is_some() { 0 } else { lacking.len() };
        match decide(sizes, needed, those(Some(true)).len(), refusals) {
            // Before format 7 a value could have a single holder, whose answer may be the last.
            Some(false) if silent.iter().any(is_up) && began.elapsed() < REPEAT_AFTER => {}
            Some(is_held) => return is_held,
            None => {}
        }

        if Instant::now() >= repeat_at {
            repeat_at = Instant::now() + REPEAT_AFTER;
            supplied.clear();
            if view.seat_of(&parts.who.me).is_none() {
                parts.to_replica.try_send(ToReplica::LinkCommittee).ok();
            }
            for peer in silent {
                send(peer, frame.clone());
            }
        }
        if let Question::Claim(claim, Some(salted)) = question {
            for peer in lacking.into_iter().filter(|peer| supplied.insert(*peer)) {
                let deposit = Frame::Deposit(claim.clone(), salted.clone());
                send(peer, deposit.to_bytes());
            }
        }

        tokio::select! {
            Ok(()) = listener.tally.changed() => {}
            () = sleep_until(repeat_at) => {}
        }
    }
}

/// Returns whether `needed` members have a value, or `None` if further answers could change that.
fn decide(sizes: Sizes, needed: usize, holding: usize, lacking: usize) -> Option<bool> {
    if holding >= needed {
        return Some(true);
    }
    (lacking >= sizes.n - sizes.f).then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_missing_only_if_too_few_members_can_have_it() {
        for (members, holding, lacking, expected) in [
            (1, 1, 0, Some(true)),
            (1, 0, 1, Some(false)),
            (3, 0, 2, None),
            (3, 1, 2, Some(true)),
            (4, 1, 2, None),
            (4, 1, 3, Some(false)),
            (4, 2, 2, Some(true)),
            (7, 2, 4, None),
        ] {
            let sizes = Sizes::of(members);
            let decided = decide(sizes, sizes.f + 1, holding, lacking);
            assert_eq!(decided, expected, "{holding} and {lacking} of {members}");
        }
    }
}
