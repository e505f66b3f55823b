//! Starts a member's threads, so that a panic in any of them is reported and stops the member.

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use consortium_datadir::error::NodeError;
use consortium_storage::damaged_tables;

use crate::replica::executor::ApplicationPanic;
use crate::status::SharedStatus;
use crate::threads::no_thread;

/// The nice value of background threads. On a busy processor, they get about a tenth of a normal
/// thread's share.
const NICE: i32 = 10;

/// The threads that have been started.
pub(super) struct Spawner {
    shared_status: Arc<SharedStatus>,
    tables_dir: PathBuf,
    threads: Vec<JoinHandle<()>>,
}

impl Spawner {
    /// Creates a spawner whose threads report panics to `shared_status`. `tables_dir` is the
    /// directory of the local database.
    pub(super) fn new(shared_status: Arc<SharedStatus>, tables_dir: PathBuf) -> Self {
        Self {
            shared_status,
            tables_dir,
            threads: Vec::new(),
        }
    }

    /// Starts a thread that runs `work`.
    pub(super) fn start(
        &mut self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<(), NodeError> {
        let status = Arc::clone(&self.shared_status);
        let tables_dir = self.tables_dir.clone();

        let spawned = thread::Builder::new().name(name.into()).spawn(move || {
            if let Err(panicked) = panic::catch_unwind(AssertUnwindSafe(work)) {
                report_panic(name, &*panicked, &status, &tables_dir);
            }
        });
        self.threads.push(spawned.map_err(no_thread)?);
        Ok(())
    }

    /// Starts a thread with low priority, for work that consensus does not wait for.
    pub(super) fn start_background(
        &mut self,
        name: &'static str,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<(), NodeError> {
        self.start(name, move || {
            lower_priority(name);
            work();
        })
    }

    /// Returns the threads' join handles.
    pub(super) fn threads(self) -> Vec<JoinHandle<()>> {
        self.threads
    }
}

/// Lowers the priority of the calling thread. This is done only on Linux, because on other systems
/// the nice value applies to the whole process.
fn lower_priority(name: &str) {
    let is_per_thread = cfg!(target_os = "linux");
    if is_per_thread && let Err(error) = rustix::process::setpriority_process(None, NICE) {
        tracing::warn!(%error, name, "cannot lower the thread's priority");
    }
}

/// Stops or restarts the member after a panic of its thread `name`.
fn report_panic(name: &str, panicked: &(dyn Any + Send), status: &SharedStatus, tables_dir: &Path) {
    // An application panics if it cannot read one of its pages, which a restart repairs.
    if damaged_tables(tables_dir) {
        tracing::warn!("the local database is damaged; restarting to rebuild it");
        status.restart();
    } else if let Some(ApplicationPanic(what)) = panicked.downcast_ref() {
        status.fail_in_application(what.clone());
    } else {
        status.fail(format!("thread {name} failed"));
    }
}
