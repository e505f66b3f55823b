//! Finds the range of events that the members still retain.

use std::cmp::Reverse;
use std::ops::Range;

use crate::cli::shell::failure::Failure;
use crate::cli::shell::target::{QUICK, Targets};
use crate::crypto::Digest;

/// The chain id and the range of available events.
pub(crate) struct Reach {
    pub(crate) chain: Digest,
    /// The sequence numbers that members retain.
    pub(crate) kept: Range<u64>,
}

/// Returns the chain id and the range of available events. It queries all members, so that a single
/// one that lies or lags cannot decide the range.
pub(crate) async fn reach(targets: &Targets) -> Result<Reach, Failure> {
    let answers = targets.every(async |api, _| api.status(QUICK).await);
    let statuses = targets.responses(answers.await)?;

    let members = targets.asks();
    let end = members.newest(&statuses, |status| status.tip.sequence);
    let first = members.newest(&statuses, |status| Reverse(status.retained.first_sequence));
    let chain = members.newest(&statuses, |status| status.member.chain);

    Ok(Reach {
        chain: chain.map_or(Digest::ZERO, |status| status.member.chain),
        kept: first.map_or(0, |status| status.retained.first_sequence)
            ..end.map_or(0, |status| status.tip.sequence),
    })
}

/// Returns the sequence numbers of the transactions that the members retain.
pub(crate) async fn retained(targets: &Targets) -> Result<Range<u64>, Failure> {
    Ok(reach(targets).await?.kept)
}
