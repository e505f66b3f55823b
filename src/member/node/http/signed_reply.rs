//! Signs a member's statement of a transaction's result, for use when no certificate proves it.
//!
//! A client can trust f + 1 matching replies, because at least one comes from a correct member. A
//! reply is signed with the identity key and is not a consensus vote. Its format is described in
//! `docs/reference/formats.md`.

use consortium_api::{self as api, Reply};
use consortium_crypto::PublicKey;
use consortium_replica::Executed;

use crate::handle::Parts;

/// Returns this member's signed reply for the client's transaction with this sequence number.
pub(crate) fn reply(
    parts: &Parts,
    client: &PublicKey,
    sequence: u64,
    executed: &Executed,
) -> Reply {
    let name = (client, sequence);
    let place = (executed.height, executed.index);
    let chain = parts.who.chain;
    let statement = api::reply_statement(&chain, name, place, &executed.outcome_digest);

    Reply {
        member: parts.who.me,
        outcome: executed.outcome_digest,
        signature: parts.who.identity.sign(&statement),
    }
}
