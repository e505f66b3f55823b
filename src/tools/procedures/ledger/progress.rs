//! Makes a read include the writes that were acknowledged only as executed.
//!
//! A current read includes every durable write, but a block becomes durable only shortly after it
//! has executed. A command should still see what `submit --wait executed` has just reported. It
//! therefore also asks how far the members have executed, and waits briefly for that state.

use std::time::Duration;

use consortium_blocks::Genesis;
use consortium_committee::{Height, Sizes};
use consortium_engine_client::{AskError, Proved, other_ledger};
use futures_util::FutureExt;
use futures_util::future::try_join;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{Ledger, RequestError};

/// How long to wait for the certificate of a block that the members have executed.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(10);

/// How far the members report that they have executed the chain.
pub struct Progress {
    /// At least one correct member has executed this many transactions.
    pub executed: u64,
    /// At least one correct member has reached this height.
    pub height: Height,
    /// Whether a quorum of the listed members responded, and none of them has a block after
    /// genesis. It is never true for a successor, whose state is not empty at genesis.
    pub is_at_genesis: bool,
}

impl Progress {
    /// Asks the members for their status. Fails if no running member of this ledger responds.
    pub async fn ask(ledger: &Ledger) -> Result<Self, RequestError> {
        Self::ask_notifying(ledger, &Notify::new()).await
    }

    /// Like [`Progress::ask`] and then [`Progress::read`], but normally in one round trip. If the
    /// ledger [is at genesis](Self::is_at_genesis), nothing is read, because a member would have to
    /// create a block for the proof.
    pub async fn ask_and_read<T: Proved, F>(
        ledger: &Ledger,
        read: impl Fn() -> F,
    ) -> Result<(Self, Option<Result<T, AskError>>), RequestError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let has_blocks = Notify::new();
        let mut asked = Box::pin(Self::ask_notifying(ledger, &has_blocks));
        let (progress, early) = tokio::select! {
            biased;
            () = has_blocks.notified() => {
                try_join(asked, Box::pin(read()).map(|found| Ok(Some(found)))).await?
            }
            progress = &mut asked => (progress?, None),
        };

        let found = match early {
            Some(Ok(found)) if progress.is_in(&found) => Some(Ok(found)),
            Some(Err(error)) => Some(Err(error)),
            None if progress.is_at_genesis => None,
            Some(Ok(_)) | None => Some(progress.read(read).await),
        };
        Ok((progress, found))
    }

    /// Notifies `has_blocks` as soon as one member reports a block after genesis.
    async fn ask_notifying(ledger: &Ledger, has_blocks: &Notify) -> Result<Self, RequestError> {
        let genesis = ledger.genesis.as_ref();
        let chain = genesis.map(Genesis::chain);
        let members = ledger.asks();
        let answers = members.ask_most(|api, limit| async move {
            let status = api.status(limit).await?;
            if chain.is_some_and(|chain| chain != status.member.chain) {
                return Err(other_ledger());
            }
            if status.tip.height > Height(0) {
                has_blocks.notify_one();
            }
            Ok(status.tip)
        });
        let tips = ledger.responses(answers.await)?;

        let executed = members.newest(tips.iter().map(|tip| tip.sequence), |count| *count);
        let height = members.newest(tips.iter().map(|tip| tip.height), |height| *height);
        let is_at_genesis = tips.len() >= Sizes::of(ledger.apis().len().max(1)).q
            && genesis.is_none_or(|genesis| genesis.successor_of.is_none())
            && tips.iter().all(|tip| tip.height == Height(0))
            && is_confirmed_at_genesis(ledger).await;

        Ok(Self {
            executed: executed.unwrap_or_default(),
            height: height.unwrap_or_default(),
            is_at_genesis,
        })
    }

    /// Repeats `read` until its state includes the executed transactions. If their block is not
    /// certified soon, an older state is accepted.
    pub async fn read<T: Proved, F>(&self, read: impl Fn() -> F) -> Result<T, AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let deadline = Instant::now() + CERTIFIED_WITHIN;
        loop {
            let found = read().await?;
            if self.is_in(&found) || Instant::now() >= deadline {
                return Ok(found);
            }
            sleep(RETRY).await;
        }
    }

    fn is_in(&self, found: &impl Proved) -> bool {
        found.header().receipts.size >= self.executed
    }
}

/// Returns whether a quorum confirms that there is no block. A member's status does not show that,
/// because the member may have missed all blocks, but it answers no other read without a quorum.
async fn is_confirmed_at_genesis(ledger: &Ledger) -> bool {
    let members = ledger.asks();
    let status = members.ask(|api, limit| async move { api.upgrade(limit).await });
    Box::pin(status)
        .await
        .is_ok_and(|status| status.height == Height(0))
}
