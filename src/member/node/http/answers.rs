//! Builds the responses to submissions and to transaction lookups.
//!
//! A response never claims a higher persistence level than the transaction has reached. A result is
//! backed either by a certificate and a proof (`group_proof`) or by this member's signature
//! (`signed_reply`).

use std::collections::BTreeMap;

use consortium_api::{self as api, Answer, Answers, DeferredAnswers, Refusal, Wait};
use consortium_blocks::proof::Proof;
use consortium_blocks::receipts::GroupProof;
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::store::long_results::{is_long, is_truncated};
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_replica::ledger::remembered;
use consortium_replica::{Executed, Verdict};

use super::host::not_found;
use super::signed_reply::reply;
use super::{group_proof, late_retries, responses, retention};
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::{Settled, Settlement};

/// Like [`answers`], but adds a proof that links the results to the block certificate. Long results
/// are loaded only when the response needs them.
pub(crate) fn proved(
    handle: &Handle,
    origins: &[group_proof::Origin],
    mut settlement: Settlement,
    wait: Wait,
) -> DeferredAnswers {
    let parts = &*handle.parts;
    late_retries::add_first_results(parts, &mut settlement);
    let proof = group_proof::bind(parts, origins, &mut settlement);

    let signed_replies = match wait {
        Wait::Durable => signed_replies(parts, &settlement, proof.as_ref()),
        // If the client did not wait for durability, `answers` already signs every result.
        Wait::Ordered | Wait::Executed => Vec::new(),
    };

    let results = defer_long_results(handle, &mut settlement);
    let mut answers = answers(parts, settlement, wait);
    for (at, signed) in signed_replies {
        if let Some(api::Settled::Done(submitted)) = answers.transactions.get_mut(at) {
            submitted.reply = Some(signed);
        }
    }

    let answers = Answers { proof, ..answers };
    DeferredAnswers { answers, results }
}

/// Truncates the long results of a submission, and returns futures that load the full results when
/// they are needed.
fn defer_long_results(
    handle: &Handle,
    settlement: &mut Settlement,
) -> BTreeMap<usize, Answer<'static, api::Outcome>> {
    let mut results = BTreeMap::<_, Answer<'static, _>>::new();
    for (position, (_, settled)) in settlement.transactions.iter_mut().enumerate() {
        if let Settled::Answered(Verdict::Executed(executed) | Verdict::Repeated(executed), _) =
            settled
            && (is_long(&executed.outcome) || is_truncated(executed))
        {
            *executed = remembered(executed);
            let handle = handle.clone();
            let executed = executed.clone();
            let load = move |parts: &Parts| {
                let whole = parts.index.whole_result(&executed).map_err(not_found)?;
                Ok(responses::outcome(&whole.unwrap_or(executed.outcome)))
            };
            results.insert(position, Box::pin(async move { handle.read(load).await }));
        }
    }
    results
}

/// Signs a reply for each result that the Merkle proof does not cover. Returns each reply together
/// with the position of its transaction in the submission.
fn signed_replies(
    parts: &Parts,
    settlement: &Settlement,
    proof: Option<&GroupProof>,
) -> Vec<(usize, api::Reply)> {
    let is_bound = |at: usize| {
        let others = proof.map(|proof| proof.others.iter());
        others.is_some_and(|mut others| others.all(|other| *other as usize != at))
    };

    let places = settlement.transactions.iter().enumerate();
    let unbound = places.filter(|(at, _)| !is_bound(*at));
    let signed = |(at, (sequence, settled)): (usize, &(u64, Settled))| {
        let executed = group_proof::executed(settled)?;
        Some((at, reply(parts, &settlement.client, *sequence, executed)))
    };
    unbound.filter_map(signed).collect()
}

/// Returns whether any of the submitted transactions had already executed before this submission.
/// If so, the member must read from disk to build the response.
pub(crate) fn has_repeats(settlement: &Settlement) -> bool {
    let mut all = settlement.transactions.iter();
    all.any(|(_, settled)| {
        matches!(
            settled,
            Settled::Answered(Verdict::Repeated(_) | Verdict::Completed(_), _)
        )
    })
}

/// Returns one response for each transaction of a submission.
pub(crate) fn answers(parts: &Parts, settlement: Settlement, wait: Wait) -> Answers {
    let Settlement {
        transactions,
        certificate,
        client,
    } = settlement;

    let is_alone = transactions.len() == 1;
    let mut busy = None;
    let settled = transactions.into_iter().map(|(sequence, settled)| {
        let refuse = |error| refused(client, sequence, error);
        let answer = |executed: &Executed, block| {
            let alone = if is_alone { certificate.clone() } else { None };
            let done = done(parts, client, sequence, executed, block, wait, alone);
            api::Settled::Done(Box::new(done))
        };

        match settled {
            Settled::Ordered(height) => {
                api::Settled::Done(Box::new(ordered(client, sequence, height)))
            }
            Settled::Answered(Verdict::Executed(executed), block) => answer(&executed, Some(block)),
            Settled::Answered(Verdict::Repeated(executed), _) => answer(
                &executed,
                proofs::header_digest(&parts.index, executed.height).ok(),
            ),
            Settled::Answered(Verdict::Completed(first), _) => {
                refuse(late_retries::without_result(first))
            }
            Settled::Answered(Verdict::Conflict, _) => refuse(Refusal::Conflict.into()),
            Settled::Answered(Verdict::PossibleRetry, _) => {
                refuse(super::former_keys::possible_retry())
            }
            Settled::Answered(Verdict::Expired, _) => {
                let reason =
                    "the transaction's expiry height has passed or is too far ahead".into();
                refuse(Refusal::Expired { reason }.into())
            }
            Settled::Answered(Verdict::Busy, _) => {
                refuse(busy.get_or_insert_with(|| why_busy(parts, &client)).clone())
            }
            Settled::Answered(Verdict::NotListed, _) => {
                refuse(super::signers::not_listed(parts, &client))
            }
        }
    });

    let transactions = settled.collect();
    Answers {
        proof: None,
        certificate,
        transactions,
    }
}

/// Returns the response for a transaction that was refused with `error`.
pub(super) fn refused(client: PublicKey, sequence: u64, error: api::Problem) -> api::Settled {
    api::Settled::Refused(api::Refused {
        client,
        sequence,
        error,
    })
}

/// Returns a response that has neither a proof nor a certificate.
pub(super) fn unproved(transactions: Vec<api::Settled>) -> Answers {
    Answers {
        proof: None,
        certificate: None,
        transactions,
    }
}

/// Returns the `busy` error for a transaction that was ordered but not executed. The verdict does
/// not say which limit was hit, so the signer's room for remembered transactions decides the text.
fn why_busy(parts: &Parts, client: &PublicKey) -> api::Problem {
    if super::usage::has_room_to_remember(parts, client) {
        let help = "The transaction had no effect. Send it again with the same sequence number.";
        let message = if super::usage::lacks_room_for_ids(parts, client) {
            "busy: the signer has no room left for ids, or has used its share of the block's work"
        } else {
            "busy: the signer has used its share of the block's work"
        };
        return api::Problem {
            message: message.into(),
            help: help.into(),
            ..Refusal::Busy { retry_after_ms: 50 }.into()
        };
    }

    let help = "The request had no effect. Room returns as transactions expire, so send it again \
                later, with an earlier expiry if you can. GET /v1/usage shows who uses the room.";
    api::Problem {
        message: "busy: the signer has no room left for remembered transactions".into(),
        help: help.into(),
        ..Refusal::Busy {
            retry_after_ms: 1_000,
        }
        .into()
    }
}

fn ordered(client: PublicKey, sequence: u64, height: Height) -> api::Submitted {
    api::Submitted {
        client,
        sequence,
        height,
        index: None,
        block: None,
        result: None,
        persistence: Wait::Ordered,
        certificate: None,
        reply: None,
    }
}

fn done(
    parts: &Parts,
    client: PublicKey,
    sequence: u64,
    executed: &Executed,
    block: Option<Digest>,
    persistence: Wait,
    certificate: Option<Certificate>,
) -> api::Submitted {
    // A durable result has a certificate, which is stronger than one member's signature.
    let is_durable = persistence == Wait::Durable;
    let reply = (!is_durable).then(|| reply(parts, &client, sequence, executed));
    api::Submitted {
        client,
        sequence,
        height: executed.height,
        index: Some(executed.index),
        block,
        result: Some(responses::outcome(&executed.outcome)),
        // The transaction has executed, even if the client only waited for it to be ordered.
        persistence: persistence.max(Wait::Executed),
        certificate,
        reply,
    }
}

/// Returns the remembered result of a transaction, with a proof if `with_proof` is set.
pub(crate) fn transaction(
    parts: &Parts,
    client: PublicKey,
    sequence: u64,
    executed: &Executed,
    with_proof: bool,
) -> Result<api::Transaction, Refusal> {
    let what = format!(
        "block {}, which contains transaction {sequence} of {client},",
        executed.height
    );
    let missing = |error: LookupError| retention::missing(parts, &what, executed.height, error);

    // The result can be returned even if its block was pruned. Only the proof needs the block.
    let block = match proofs::header_digest(&parts.index, executed.height).map_err(missing) {
        Ok(digest) => Some(digest),
        Err(Refusal::Pruned { .. }) if !with_proof => None,
        Err(refusal) => return Err(refusal),
    };

    let newest = parts.shared_status.newest_certified();
    let covering = newest.filter(|newest| newest.header.height >= executed.height);
    let persistence = match covering {
        Some(_) => Wait::Durable,
        None => Wait::Executed,
    };
    let certificate = covering.as_ref().map(|newest| newest.certificate.clone());

    let proof = match (&covering, with_proof) {
        (_, false) => None,
        (None, true) => {
            let what = "a certificate that covers the transaction".into();
            return Err(Refusal::NotFound { what });
        }
        (Some(newest), true) => {
            let proof = proofs::transaction(&parts.index, newest, client, sequence, executed);
            Some(Proof::Transaction(proof.map_err(missing)?))
        }
    };

    Ok(api::Transaction {
        submitted: done(
            parts,
            client,
            sequence,
            executed,
            block,
            persistence,
            certificate,
        ),
        proof,
    })
}
