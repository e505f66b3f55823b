//! Limits how many HTTP requests decode a whole block at once.
//!
//! Decoding a block can take tens of megabytes even if the request is tiny, and a server has
//! hundreds of connections. Each kind of request has its own queue, so that a flood of one kind
//! does not delay the others. The limits protect the process's memory, so all members in one
//! process share them.

use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet, spawn_blocking};

/// The number of blocks that one queue decodes at once. It is 2 so that one large block does not
/// hold up the whole queue.
const READERS_MAX: usize = 2;

/// The queue for pages of blocks.
pub(super) static PAGES: BlockReaders = BlockReaders::new();
/// The queue for event streams and proofs of events.
pub(super) static EVENTS: BlockReaders = BlockReaders::new();
/// The queue for proofs of transactions and responses to repeated submissions.
pub(super) static TRANSACTIONS: BlockReaders = BlockReaders::new();
/// The queue for dry runs. They decode no block, but rules can make them as costly.
pub(super) static DRY_RUNS: BlockReaders = BlockReaders::new();

/// A queue of work that decodes blocks.
pub(super) struct BlockReaders(Semaphore);

impl BlockReaders {
    const fn new() -> Self {
        Self(Semaphore::const_new(READERS_MAX))
    }

    /// Waits for a free slot, and then runs `work` on a blocking thread. Dropping the future gives
    /// up the place in the queue.
    pub(super) async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        // Wait for the semaphore's permit in a separate task, which keeps running even if the
        // caller is not polled. The server stops polling a response stream when the client stops
        // reading. If that stream waited for the permit itself, it would receive the permit and
        // never release it.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let permit = self.0.acquire().await;
            let permit = permit.expect("the semaphore must never be closed");
            // Move the semaphore's permit into the blocking task. The task keeps running even if
            // the request times out, and must count against the limit until it ends.
            let work = move || {
                let _permit = permit;
                work()
            };
            spawn_blocking(work).await
        });

        task.join_next().await.expect("a task must be running")?
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn readers_that_are_no_longer_polled_do_not_block_the_queue() {
        static READERS: BlockReaders = BlockReaders::new();
        let all = READERS.0.acquire_many(READERS_MAX as u32).await;
        let mut parked = [(); READERS_MAX].map(|()| Box::pin(READERS.run(|| 1)));
        for reader in &mut parked {
            assert!(reader.now_or_never().is_none());
        }
        drop(all);
        let next = timeout(PATIENCE, READERS.run(|| 2)).await;
        assert_eq!(next.expect("its turn comes").expect("it runs"), 2);
        for reader in parked {
            assert_eq!(reader.await.expect("it runs"), 1);
        }
    }

    #[tokio::test]
    async fn a_reader_that_gives_up_leaves_the_queue_without_running() {
        static READERS: BlockReaders = BlockReaders::new();
        let _all = READERS.0.acquire_many(READERS_MAX as u32).await;
        let (sender, receiver) = oneshot::channel();
        assert!(
            READERS
                .run(move || sender.send(()))
                .now_or_never()
                .is_none()
        );
        let receiver = timeout(PATIENCE, receiver).await;
        assert!(receiver.expect("the work is dropped").is_err());
    }
}
