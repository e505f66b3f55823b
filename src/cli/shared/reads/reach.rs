//! Finds the range of events that the members still retain.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use consortium_api::Status;
use consortium_crypto::Digest;
use consortium_engine_client::{Api, AskError};

use crate::shell::failure::Failure;
use crate::shell::target::{QUICK, Targets};

/// The chain id and the range of available events.
pub struct Reach {
    pub(crate) chain: Digest,
    /// The sequence numbers that members retain.
    pub kept: Range<u64>,
}

/// Returns the chain id and the range of available events. It queries all members, so that a single
/// one that lies cannot decide the range. Fails unless a quorum confirms that its end is current.
pub async fn reach(targets: &Targets) -> Result<Reach, Failure> {
    reach_by(targets, async |api, limit| {
        // A member reports its status without a quorum, but answers no read of the state.
        api.upgrade(limit).await?;
        api.status(QUICK).await
    })
    .await
}

/// Like [`reach`], but the ledger may have later events that the members do not know of.
pub(crate) async fn last_known_reach(targets: &Targets) -> Result<Reach, Failure> {
    reach_by(targets, async |api, _| api.status(QUICK).await).await
}

async fn reach_by(
    targets: &Targets,
    status: impl AsyncFn(Api, Duration) -> Result<Status, AskError>,
) -> Result<Reach, Failure> {
    let answers = targets.every(status);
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

/// Returns the sequence numbers of the transactions that the members retain, for a follower that
/// also gets all later ones.
pub async fn retained(targets: &Targets) -> Result<Range<u64>, Failure> {
    Ok(last_known_reach(targets).await?.kept)
}
