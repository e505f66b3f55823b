//! The `executor` thread, which owns the application.
//!
//! It executes every block exactly once and in order. It sends the results to the replica, and
//! publishes the newest state for readers. At each block whose header the committee signs, it also
//! sends the accumulated state changes to the `write-behind` thread, which stores them.
//!
//! The next block arrives only when the previous one is durable. This thread therefore finishes
//! the block in the replica's place and syncs the log, instead of waking two threads and sleeping.

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};

use consortium_application::Application;
use consortium_blocks::Feature;
use consortium_committee::Height;
use consortium_datadir::store::saved_state::StateChanges;
use consortium_host::{execute, extra_work};
use consortium_replica::Execute;
use consortium_replica::ledger::Base;
use consortium_storage::CommitHelper;

use crate::forgettable::Watch;
use crate::status::latest::Latest;
use crate::threads::messages::{ApplicationWork, CheckpointWork, TableNote, ToReplica};
use crate::threads::wakeup::WakingSender;

/// The application's state at the previous certified block is normally kept for readers. That state
/// is released immediately if the next certified block is more than this many blocks later. Such a
/// gap means that the member is catching up. Without this limit, the state versions in the gap
/// would fill its memory.
const VERSIONS_MAX: u64 = 16;

/// The payload with which the thread unwinds if the application panics. It says where and why.
pub(crate) struct ApplicationPanic(pub(crate) String);

impl ApplicationPanic {
    fn new(name: &str, height: Height, panicked: &(dyn Any + Send)) -> Self {
        let formatted = panicked.downcast_ref::<String>().map(String::as_str);
        let literal = panicked.downcast_ref::<&str>().copied();
        let message = formatted.or(literal).unwrap_or("no message");
        Self(format!(
            "the application '{name}' panicked while it executed block {height}: {message}"
        ))
    }
}

/// The state of the `executor` thread.
pub(crate) struct Executor {
    pub(crate) application: Box<dyn Application>,
    /// The name of the application in the genesis file.
    pub(crate) name: String,
    pub(crate) to_replica: WakingSender<ToReplica>,
    pub(crate) log: CommitHelper,
    pub(crate) write_behind: SyncSender<Vec<TableNote>>,
    pub(crate) checkpointer: SyncSender<CheckpointWork>,
    /// The target size of a snapshot segment.
    pub(crate) segment_bytes: usize,
    pub(crate) latest: Arc<Latest>,
    /// Reports changes to keys whose values can be erased on request (forgettable keys), if the
    /// application has any.
    pub(crate) forgettable: Option<Watch>,
}

impl Executor {
    /// Processes work until all senders have stopped.
    pub(crate) fn run(mut self, work: &Receiver<ApplicationWork>) {
        // The previous certified state is retained, because a reader may not have seen the newer
        // certificate yet.
        let mut certified = Height(0);
        while let Ok(work) = work.recv() {
            match work {
                ApplicationWork::Block(block) => {
                    if !self.execute(&block) {
                        return;
                    }
                }
                ApplicationWork::Certified(height) => {
                    let is_near = height.0 <= certified.0.saturating_add(VERSIONS_MAX);
                    let released = if is_near { certified.0 } else { height.0 };
                    self.application.release(released);
                    certified = height;

                    // Publish a new read handle, because the old one keeps the released state
                    // versions in memory. On an idle ledger, no new block would cause it to be
                    // replaced.
                    self.latest.set(self.application.reader());
                }
                ApplicationWork::Snapshot(base) => {
                    let segment_bytes = self.segment_bytes_at(&base);
                    let snapshot = self.application.snapshot(segment_bytes);
                    let paged = self.application.paged();
                    let pieces = paged.map(|paged| paged.pieces(segment_bytes));
                    let taking = CheckpointWork::Take(base, snapshot, pieces);
                    if self.checkpointer.try_send(taking).is_err() {
                        tracing::warn!(
                            "skipping a snapshot, because the previous one is still being written"
                        );
                    }
                }
            }
        }
    }

    /// Returns the size of the application's segments in the snapshot of `base`.
    fn segment_bytes_at(&self, base: &Base) -> usize {
        // A member that does not support format 5 still takes a snapshot at the switch to it.
        let rules = base.register.rules_in_effect();
        let is_switch = base.register.rules_since() > base.parts.tip.height;
        if is_switch && rules.format() == Feature::LargeStates.first_format() {
            return self.segment_bytes;
        }

        let usage = self.application.reader().usage();
        usage.segment_bytes(rules, self.segment_bytes)
    }

    /// Executes a block. Returns false if the other threads have stopped.
    fn execute(&mut self, block: &Execute) -> bool {
        let run = AssertUnwindSafe(|| execute(&mut *self.application, block));
        let execution = match panic::catch_unwind(run) {
            Ok(execution) => execution,
            Err(panicked) => {
                let described = ApplicationPanic::new(&self.name, block.height, &*panicked);
                panic::resume_unwind(Box::new(described))
            }
        };
        self.latest.set(self.application.reader());
        if let Some(watch) = &self.forgettable {
            watch.executed(block, &execution);
        }

        if block.is_sealed {
            let changes = StateChanges::drain(&mut *self.application, |changes| {
                if let Some(watch) = &mut self.forgettable {
                    watch.changed(changes);
                }
            });
            let note = TableNote::Changes(block.height, changes);
            if self.write_behind.send(vec![note]).is_err() {
                return false;
            }
        }

        let work = extra_work(&*self.application, block);
        let answer = ToReplica::Executed(execution, work);
        let is_sent = self.to_replica.enqueue(answer).is_ok();
        self.log.commit_after(|| self.to_replica.help());
        is_sent
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use bytes::Bytes;
    use consortium_application::kv::{Kv, Operation};
    use consortium_storage::{GroupCommit, GroupOptions, Log, Options, Reading, StoreId};

    use super::*;
    use crate::threads::wakeup::{self, Wakeup};

    #[test]
    fn a_panic_is_described_with_its_application_height_and_message() {
        let payloads: [Box<dyn Any + Send>; 2] = [Box::new("boom"), Box::new("boom".to_owned())];
        for payload in payloads {
            let ApplicationPanic(what) = ApplicationPanic::new("exchange", Height(17), &*payload);
            for part in ["exchange", "17", "boom"] {
                assert!(what.contains(part), "{what}");
            }
        }
    }

    fn put(height: u64) -> ApplicationWork {
        let (key, value) = (b"key", &height.to_be_bytes()[..]);
        let operation = Operation::Put { key, value }.to_bytes();
        ApplicationWork::Block(Execute {
            height: Height(height),
            timestamp_us: height,
            is_sealed: true,
            operations: vec![Bytes::from(operation.expect("a small operation"))],
            signers: consortium_application::Signers::default(),
        })
    }

    /// The heights up to `top` whose state a reader can prove, after this work.
    fn provable(works: Vec<ApplicationWork>, top: u64) -> Vec<u64> {
        let application = Box::new(Kv::new());
        let latest = Arc::new(Latest::new(&*application));
        let (to_replica, answers) = wakeup::waking_queue(&Arc::new(Wakeup::default()), 64);
        let ((to_write_behind, _notes), (to_checkpointer, _)) = (sync_channel(64), sync_channel(1));
        let (sender, work) = sync_channel(64);
        works
            .into_iter()
            .for_each(|one| sender.send(one).expect("it has room"));
        drop(sender);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = StoreId([1; 16]);
        let opened = Log::open(dir.path(), store, Options::default(), Reading::ALL, |_| {});
        let (log, _) = opened.expect("a new log");
        let log = GroupCommit::start(log, GroupOptions::default()).expect("a thread");
        let executor = Executor {
            application,
            name: "kv".into(),
            to_replica,
            log: log.helper(),
            write_behind: to_write_behind,
            checkpointer: to_checkpointer,
            segment_bytes: 1 << 16,
            latest: Arc::clone(&latest),
            forgettable: None,
        };
        executor.run(&work);
        let roots = answers.try_iter().filter_map(|answer| {
            let ToReplica::Executed(done, _) = answer else {
                return None;
            };
            done.state
        });
        let reader = latest.get();
        let is_held = |(_, root): &(u64, _)| reader.prove(b"key", root).is_ok();
        let held = (1..=top).zip(roots).filter(is_held);
        held.map(|(height, _)| height).collect()
    }

    #[test]
    fn who_caught_up_keeps_no_versions_of_the_state_on_the_way() {
        let blocks = |from, to| (from..=to).map(put);
        let certified = |height| [ApplicationWork::Certified(Height(height))];
        let all = blocks(1, 40).chain(certified(40)).collect();
        assert_eq!(provable(all, 40), [40]);
        // At work the one before stays: a caller may just have been told of it.
        let works = blocks(1, 8).chain(certified(8)).chain(blocks(9, 16));
        let works = works.chain(certified(16)).collect();
        assert_eq!(provable(works, 16), (8..=16).collect::<Vec<_>>());
    }
}
