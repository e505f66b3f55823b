//! The interface through which the simulator runs an application other than `kv`.
//!
//! The simulator's own clients and oracles know only the ledger. A [`Subject`] adds an application,
//! and a [`Workload`] that generates its operations and checks its state. Other crates register
//! their subjects with `inventory`, so that `simulate --application` finds them by name.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, Outcome};
use consortium_blocks::Genesis;
use consortium_crypto::{Digest, SecretKey};
use consortium_replica::{Execute, Execution};

use crate::Rng;
use crate::oracles::ledger::Broken;
use crate::world::World;

/// The operations and the oracles of an application, for one run.
///
/// A seed replays a run only if the workload draws all its randomness from the given generators, or
/// from its own streams of [`Founding::seed`].
pub trait Workload: Any {
    /// Returns the next operation of signer number `signer`, or `None` for a random one of `kv`.
    /// The clients have the lowest numbers, and the founders follow.
    fn operation(&mut self, signer: usize, rng: &mut Rng) -> Option<Bytes>;

    /// Learns the `outcome` of the operation with this digest, as a client would.
    fn observe(&mut self, _operation: &Digest, _outcome: &Outcome) {}

    /// Lets one of the `machines` act on its own state, which is `None` while it is down. Returns
    /// its index, and an operation that it signs with its identity key.
    fn act(&mut self, _machines: &[Option<&dyn Application>]) -> Option<(usize, Bytes)> {
        None
    }

    /// Sees a block before any member executes it, because the execution may panic.
    fn before_execution(&mut self, _block: &Execute) {}

    /// Checks a correct member that has just executed a block.
    fn judge(&mut self, executed: &ExecutedBlock<'_>, findings: &mut Findings);

    /// Makes the last checks, even if the run `has_failed`. The violations that it finds are
    /// reported first, because they may explain the others.
    fn conclude(&mut self, _has_failed: bool, _findings: &mut Findings) {}
}

/// The ledger for which a workload is created.
#[non_exhaustive]
pub struct Founding<'a> {
    /// The seed of the run.
    pub seed: u64,
    /// The genesis document.
    pub genesis: &'a Genesis,
    /// The keys of the clients that are not founders.
    pub clients: Vec<SecretKey>,
}

/// A block that a correct member has just executed.
#[non_exhaustive]
pub struct ExecutedBlock<'a> {
    /// The index of the member.
    pub member: usize,
    /// The member's state after the block.
    pub application: &'a dyn Application,
    /// The block.
    pub block: &'a Execute,
    /// The member's results.
    pub execution: &'a Execution,
}

/// A workload's part of the report.
#[derive(Debug, Default)]
pub struct Findings {
    events: Vec<&'static str>,
    broken: Vec<Broken>,
}

impl Findings {
    /// Counts one occurrence of `event`.
    pub fn count(&mut self, event: &'static str) {
        self.events.push(event);
    }

    /// Reports that the check named `oracle` has failed, which ends the run.
    pub fn breaks(&mut self, oracle: &'static str, what: String) {
        self.broken.push(Broken { oracle, what });
    }
}

type MakeWorkload = dyn Fn(Founding<'_>) -> Box<dyn Workload> + Send + Sync;

/// An application to simulate, with its workload. Its ledger has the newest format.
#[derive(Clone)]
pub struct Subject {
    name: &'static str,
    pub(crate) application: Arc<dyn Fn() -> Box<dyn Application> + Send + Sync>,
    pub(crate) workload: Arc<MakeWorkload>,
    pub(crate) is_users: bool,
}

impl Subject {
    /// Creates the subject with this `name` from the constructors of an empty state and of a
    /// workload.
    pub fn new(
        name: &'static str,
        application: impl Fn() -> Box<dyn Application> + Send + Sync + 'static,
        workload: impl Fn(Founding<'_>) -> Box<dyn Workload> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            application: Arc::new(application),
            workload: Arc::new(workload),
            is_users: false,
        }
    }

    /// Returns the subjects that this program has registered, ordered by name.
    pub fn registered() -> Vec<Self> {
        let registrations = inventory::iter::<Registration>();
        let mut subjects = Vec::from_iter(registrations.map(|Registration(make)| make()));
        subjects.sort_by_key(Self::name);
        subjects
    }

    /// Returns the name of the application.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns whether it comes from a user's [`Test`](crate::user::Test). Its runs then test the
    /// application rather than the ledger, and always have checkpoints and view changes.
    pub fn is_users(&self) -> bool {
        self.is_users
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Offers a [`Subject`] to `simulate --application`, with `inventory::submit!(Registration(make))`.
#[derive(Debug)]
pub struct Registration(pub fn() -> Subject);

inventory::collect!(Registration);

impl World {
    /// Shows the workload the block that the member `index` has just executed.
    pub(crate) fn judge_application(
        &mut self,
        index: usize,
        block: &Execute,
        execution: &Execution,
    ) {
        let Some(workload) = &mut self.clients.workload else {
            return;
        };
        let Some(running) = &self.members[index].running else {
            return;
        };
        if self.oracle.is_faulty(index) {
            return;
        }

        let executed = ExecutedBlock {
            member: index,
            application: &*running.app,
            block,
            execution,
        };
        let mut findings = Findings::default();
        workload.judge(&executed, &mut findings);
        self.add_findings(findings);
    }

    /// Lets the workload make its last checks.
    pub(crate) fn conclude(&mut self) {
        let Some(workload) = &mut self.clients.workload else {
            return;
        };

        let earlier = std::mem::take(&mut self.oracle.broken);
        let mut findings = Findings::default();
        workload.conclude(!earlier.is_empty(), &mut findings);
        self.add_findings(findings);
        self.oracle.broken.extend(earlier);
    }

    fn add_findings(&mut self, findings: Findings) {
        for event in findings.events {
            self.count(event);
        }
        for Broken { oracle, what } in findings.broken {
            self.breaks(oracle, what);
        }
    }
}
