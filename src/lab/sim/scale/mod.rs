//! Predicts the throughput and latency of ledgers that are too large to run on one machine.
//!
//! Real replicas run without faults in virtual time. Their work is counted, and a cost model
//! converts it into processor time. The counts are therefore those of the real code, and only the
//! times are estimates. The same [`Experiment`] always gives the same [`Figures`]. See
//! `src/lab/sim/README.md`.

mod cluster;
mod costs;
mod frame;
mod load;
mod server;

use consortium_fsm::PaceOptions;
use consortium_machine::Span;
use serde::Serialize;

use self::cluster::{Cluster, ROUND_SECONDS_MAX};
pub use self::costs::{Costs, Counts};
pub use self::load::{Load, OPERATION_BYTES};

/// The minimum number of measured rounds, however slow the ledger is.
const ROUNDS_MIN: u64 = 10;
/// The maximum number of measured rounds, because members keep their whole logs in memory.
const ROUNDS_MAX: u64 = 1_000;
/// The measurement is this many times as long as the warm-up.
const WARM_UP_DIVISOR: u64 = 5;

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub struct Experiment {
    /// The number of members, all of which are on the committee.
    pub members: usize,
    /// What the clients send.
    pub load: Load,
    /// What each kind of work costs.
    pub costs: Costs,
    /// The simulated time to measure.
    pub length: Span,
    /// See [`consortium_replica::Options::pace`].
    pub pace: PaceOptions,
    /// See [`consortium_replica::Options::resend`].
    pub resend: Span,
}

impl Experiment {
    /// Warms the ledger up and measures it. Calls `progress` with the completed share, from 0 to 1.
    ///
    /// # Errors
    ///
    /// Returns [`Stalled`] if the ledger stops answering.
    pub fn run(&self, progress: impl FnMut(f64)) -> Result<Figures, Stalled> {
        let mut cluster = Cluster::new(self);
        self.run_rounds(&mut cluster, WARM_UP_DIVISOR, |_| {})?;
        cluster.take_tally();

        let length_ns = self.run_rounds(&mut cluster, 1, progress)? as f64;
        let mut tally = cluster.take_tally();
        tally.latencies_ns.sort_unstable();

        let groups = tally.latencies_ns.len();
        let committed = groups * self.load.batch_signature;
        let blocks = tally.applied as f64 / self.members as f64;
        let busiest_ns = tally.busy_ns.iter().copied().max().unwrap_or_default();
        Ok(Figures {
            members: self.members,
            load: self.load,
            simulated_seconds: length_ns / 1e9,
            committed,
            committed_per_second: committed as f64 * 1e9 / length_ns,
            p50_ms: tally.latencies_ns[groups / 2] as f64 / 1e6,
            tx_per_block: committed as f64 / blocks,
            // The total can exceed the measured period, because a task's whole processor time is
            // counted when the task starts.
            busiest_percent: (busiest_ns as f64 * 100.0 / length_ns).min(100.0),
            refusals: tally.refusals,
            leader_changes: cluster.shared.regency,
            per_tx: tally.counts.per(committed as f64),
            per_block: tally.counts.per(blocks),
        })
    }

    /// Runs for the experiment's length divided by `divisor`, and returns the nanoseconds that
    /// passed.
    ///
    /// It runs whole rounds, because responses come in bursts and a partial round would distort the
    /// rate.
    fn run_rounds(
        &self,
        cluster: &mut Cluster,
        divisor: u64,
        mut progress: impl FnMut(f64),
    ) -> Result<u64, Stalled> {
        let since_ns = cluster.now_ns;
        let length_ns = self.length.0 * 1_000;
        let share = |part: u64, whole: u64| (part * divisor) as f64 / whole as f64;

        let mut rounds = 0;
        let mut done = 0.0;
        while done < 1.0 {
            cluster.round()?;
            rounds += 1;
            let by_time = share(cluster.now_ns - since_ns, length_ns);
            done = by_time.clamp(share(rounds, ROUNDS_MAX), share(rounds, ROUNDS_MIN));
            progress(done.min(1.0));
        }

        Ok(cluster.now_ns - since_ns)
    }
}

/// The results of an experiment.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figures {
    /// The number of members.
    pub members: usize,
    /// What the clients send.
    #[serde(flatten)]
    pub load: Load,
    pub(crate) simulated_seconds: f64,
    pub(crate) committed: usize,
    /// The transactions that became durable in each simulated second.
    pub committed_per_second: f64,
    /// The median time from sending a transaction until its client learns that it is durable.
    pub p50_ms: f64,
    /// The mean number of transactions in a block.
    pub tx_per_block: f64,
    /// The processor utilisation of the busiest member.
    pub busiest_percent: f64,
    /// How often a member refused a client's request.
    pub refusals: u64,
    /// The number of leader changes, including those during the warm-up.
    pub leader_changes: u64,
    /// The work of all members together, per transaction.
    pub per_tx: Counts,
    /// The work of all members together, per block.
    pub per_block: Counts,
}

/// The error for a simulated ledger that has stopped producing blocks. Either the simulated CPU,
/// disk and network delays exceed the protocol's timeouts, or there is a bug.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "clients waited for {ROUND_SECONDS_MAX} simulated seconds (changes of leader: {leader_changes})"
)]
pub struct Stalled {
    leader_changes: u64,
}

#[cfg(test)]
mod tests;
