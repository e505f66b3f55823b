//! Runs a consensus engine either inline or, if its computations are slow, on a separate thread.
//!
//! The inputs for a slow engine are queued. The driver takes the engine and the queued inputs as a
//! [`Job`], and runs the job on the other thread. It then hands back the engine and its outputs.
//! The engine is moved between the threads and never shared, so neither thread waits for the other.
//!
//! Invariants:
//! - Inputs are handled in order. Enforced by `handle`.
//! - At most one job is running, and it has the only copy of the engine. Asserted in `finish`.
//! - If the engine is replaced while its job runs, all outputs of that job are discarded, as if the
//!   engine had crashed. Tested by
//!   `what_a_replaced_engine_did_is_dropped_and_the_next_waits_for_its_return`.

use std::collections::BTreeMap;

use consortium_committee::MemberId;
use consortium_consensus::{Engine, EngineInput, EngineOutput};
use consortium_machine::Time;

use crate::journal::Owner;

/// The maximum size of one participant's queued messages. Further ones are dropped, as the network
/// might drop them.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// Each queued message is counted as at least this many bytes. The queue's size limit therefore
/// also limits the number of messages.
const MESSAGE_BYTES_MIN: usize = 1 << 10;

/// Holds the current consensus engine and its queued inputs. The engine can be replaced, for
/// example at the start of a view.
pub(crate) struct Hosted {
    owner: Owner,
    /// `None` if there is no engine, or while it is running in a job.
    engine: Option<Box<dyn Engine>>,
    away: Option<Away>,
    has_thread: bool,
    /// The inputs for the next job. The field `bytes` limits each sender's queued messages. Timers
    /// and submissions need no limit here, because the engine and the replica only create a bounded
    /// number.
    waiting: Vec<EngineInput>,
    bytes: BTreeMap<MemberId, usize>,
}

impl Hosted {
    /// Creates a holder that has no engine yet.
    pub(crate) fn new(owner: Owner) -> Self {
        Self {
            owner,
            engine: None,
            away: None,
            has_thread: false,
            waiting: Vec::new(),
            bytes: BTreeMap::new(),
        }
    }

    /// From now on, queues the inputs of slow engines for another thread instead of handling them
    /// inline.
    pub(crate) fn use_thread(&mut self) {
        self.has_thread = true;
    }

    /// Replaces or removes the engine, and discards its queued inputs.
    pub(crate) fn replace(&mut self, engine: Option<Box<dyn Engine>>) {
        self.engine = engine;
        if self.away.is_some() {
            self.away = Some(Away::Replaced);
        }
        self.waiting.clear();
        self.bytes.clear();
    }

    /// Returns whether there is an engine, including one that is running in a job.
    pub(crate) fn is_running(&self) -> bool {
        self.engine.is_some() || self.away == Some(Away::Present)
    }

    /// Passes `input` to the engine and returns its outputs. Returns no outputs if the input was
    /// queued for a job.
    pub(crate) fn handle(&mut self, now: Time, input: EngineInput) -> Vec<EngineOutput> {
        let mut outputs = Vec::new();
        if let Some(engine) = &mut self.engine
            && (!self.has_thread || !engine.is_heavy())
        {
            engine.handle(now, input, &mut outputs);
        } else if self.is_running() && self.reserve(&input) {
            self.waiting.push(input);
        }
        outputs
    }

    /// Takes the engine and its queued inputs as a job, unless a job is running or nothing is
    /// queued.
    pub(crate) fn take_job(&mut self, now: Time) -> Option<Job> {
        if self.away.is_some() || self.waiting.is_empty() {
            return None;
        }

        let engine = self.engine.take()?;
        self.away = Some(Away::Present);
        self.bytes.clear();
        Some(Job {
            owner: self.owner,
            engine,
            now,
            inputs: std::mem::take(&mut self.waiting),
            outputs: Vec::new(),
        })
    }

    /// Takes back the engine from a completed job, and returns its outputs.
    pub(crate) fn finish(&mut self, job: Job) -> Vec<EngineOutput> {
        assert_eq!(
            job.owner, self.owner,
            "an engine job must be returned to the component that created it"
        );
        assert!(
            job.inputs.is_empty(),
            "an engine job must have handled all its inputs before it is returned"
        );

        let away = self.away.take();
        match away.expect("only an engine job that was started may be finished") {
            Away::Replaced => Vec::new(),
            Away::Present => {
                assert!(
                    self.engine.is_none(),
                    "a running job must have the only engine"
                );
                self.engine = Some(job.engine);
                job.outputs
            }
        }
    }

    /// Charges `input` to its sender's queue limit, and returns whether it fits.
    fn reserve(&mut self, input: &EngineInput) -> bool {
        let EngineInput::Message { from, bytes } = input else {
            return true;
        };

        let held = self.bytes.entry(*from).or_default();
        *held = held.saturating_add(bytes.len().max(MESSAGE_BYTES_MIN));
        *held <= WAITING_BYTES_MAX
    }
}

/// Whether the engine in the running job is still the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Away {
    Present,
    Replaced,
}

/// An engine with its inputs, which can be run on another thread.
pub struct Job {
    owner: Owner,
    engine: Box<dyn Engine>,
    now: Time,
    inputs: Vec<EngineInput>,
    outputs: Vec<EngineOutput>,
}

impl Job {
    pub(crate) fn owner(&self) -> Owner {
        self.owner
    }

    /// Passes all inputs to the engine. This can take a long time.
    pub fn run(&mut self) {
        for input in self.inputs.drain(..) {
            self.engine.handle(self.now, input, &mut self.outputs);
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_consensus::Finality;
    use consortium_crypto::Digest;

    use super::*;

    /// Answers each input with how many it has had.
    struct Counter(u64);

    impl Engine for Counter {
        fn name(&self) -> &'static str {
            "counter"
        }
        fn finality(&self) -> Finality {
            Finality::Certificate
        }
        fn is_heavy(&self) -> bool {
            true
        }
        fn handle(&mut self, _: Time, _: EngineInput, out: &mut Vec<EngineOutput>) {
            self.0 += 1;
            out.push(EngineOutput::Cancel(self.0));
        }
        fn ignored(&self) -> u64 {
            0
        }
    }

    fn away() -> (Hosted, Job) {
        let mut hosted = Hosted::new(Owner::Group);
        hosted.use_thread();
        hosted.replace(Some(Box::new(Counter(0))));
        assert_eq!(hosted.handle(Time(0), EngineInput::Start), []);
        let job = next_job(&mut hosted);
        (hosted, job)
    }

    fn next_job(hosted: &mut Hosted) -> Job {
        let mut job = hosted.take_job(Time(0)).expect("something waits");
        job.run();
        job
    }

    #[test]
    fn what_a_replaced_engine_did_is_dropped_and_the_next_waits_for_its_return() {
        let (mut hosted, job) = away();
        hosted.replace(Some(Box::new(Counter(10))));
        hosted.handle(Time(0), EngineInput::Start);
        assert!(hosted.take_job(Time(0)).is_none());
        assert_eq!(hosted.finish(job), []);
        let job = next_job(&mut hosted);
        assert_eq!(hosted.finish(job), [EngineOutput::Cancel(11)]);
    }

    #[test]
    fn a_flood_costs_only_its_senders_messages() {
        let (mut hosted, job) = away();
        let most = WAITING_BYTES_MAX / MESSAGE_BYTES_MIN;
        for who in std::iter::repeat_n(1, 2 * most).chain([2]) {
            let (from, bytes) = (MemberId(Digest([who; 32])), bytes::Bytes::new());
            hosted.handle(Time(0), EngineInput::Message { from, bytes });
        }
        assert_eq!(hosted.finish(job), [EngineOutput::Cancel(1)]);
        let job = next_job(&mut hosted);
        assert_eq!(hosted.finish(job).len(), most + 1);
    }
}
