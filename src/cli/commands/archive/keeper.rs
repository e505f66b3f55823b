//! Lets the `archive` job also keep data that the application has moved out of its state.

use std::path::Path;

use crate::shared::job::Job;
use crate::shell::failure::Failure;
use crate::shell::options::Common;

/// Keeps a member's copies of such data, beside the archiving of blocks. `()` keeps nothing.
pub trait Keeper {
    /// Returns the keeper for the member in `dir` and the archive at `url`. `earlier` is the
    /// problem that the previous run has left.
    fn new(common: &Common, dir: &Path, url: &str, follows: bool, earlier: Option<String>) -> Self;

    /// Returns the keeper's part of a job's `problem`.
    fn problem_in(_problem: &str) -> Option<String> {
        None
    }

    /// Starts the work in the background, unless it is running.
    fn start(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// Does everything that is due, unless the work is running in the background.
    fn run(&mut self, _job: &Job) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns whether the member has made copies in any archive.
    fn has_copies(&self) -> bool {
        false
    }

    /// Returns whether the member has made copies in the archive of this job.
    fn has_used_own_archive(&self) -> bool {
        false
    }

    /// Prints the new problems, and returns a summary of all for the member's status.
    fn problem(&mut self) -> Result<Option<String>, Failure> {
        Ok(None)
    }

    /// Fails if a single run has left a problem that needs the operator.
    fn verdict(&self) -> Result<(), Failure> {
        Ok(())
    }
}

impl Keeper for () {
    fn new(_: &Common, _: &Path, _: &str, _: bool, _: Option<String>) {}
}

/// The keeper, and the other problems that the job reports with the keeper's.
pub(super) struct Keeping<K> {
    pub(super) keeper: K,
    /// The problems that the last complete round of archiving has found. An error leaves them.
    pub(super) round_problems: Vec<String>,
}

impl<K: Keeper> Keeping<K> {
    pub(super) fn new(keeper: K) -> Self {
        Self {
            keeper,
            round_problems: Vec::new(),
        }
    }

    /// Keeps and reports the copies, although the job is about to fail because of its blocks.
    pub(super) fn run_before_exit(&mut self, job: &Job) -> Result<(), Failure> {
        self.keeper.run(job)?;
        self.report(job, None)
    }

    /// Tells the member about all problems and about `error`.
    pub(super) fn report(&mut self, job: &Job, error: Option<String>) -> Result<(), Failure> {
        let of_keeper = self.keeper.problem()?;
        let of_round = self.round_problems.iter().cloned();
        let all = Vec::from_iter(error.into_iter().chain(of_round).chain(of_keeper));
        job.problem((!all.is_empty()).then(|| all.join("; ")));
        Ok(())
    }
}
