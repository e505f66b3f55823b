//! From format 5, snapshots stay in proportion to the log, and slow ones get certified.

use consortium_blocks::CheckpointRules;

use super::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// A schedule with the default rules, under a constant load.
#[derive(Default)]
struct Model {
    schedule: Snapshots,
    height: Height,
    state_bytes: u64,
    /// What each block adds to the log and to the state.
    operation_bytes: u64,
    growth_bytes: u64,
    /// How many blocks it takes to write and certify a snapshot.
    writing_blocks: u64,
    is_always_asked: bool,
    snapshot_bytes: u64,
}

impl Model {
    fn of(state_bytes: u64) -> Self {
        Self {
            state_bytes,
            operation_bytes: 4 * MIB,
            ..Self::default()
        }
    }

    fn apply(&mut self, body: &Body) {
        self.height = self.height.next();
        self.state_bytes += self.growth_bytes;
        self.schedule.is_asked |= self.is_always_asked;

        let block_ref = BlockRef {
            height: self.height,
            digest: Digest::ZERO,
        };
        self.schedule.track_sizes(4);
        self.schedule.apply(
            block_ref,
            body,
            self.operation_bytes,
            &CheckpointRules::default(),
        );
        if self.schedule.open == Some(block_ref) {
            self.snapshot_bytes = self.state_bytes;
        }
    }

    /// Runs until the next checkpoint, and returns the blocks between its snapshot and the last.
    fn checkpoint(&mut self) -> u64 {
        let previous = self.schedule.last;
        for _ in 0..2_000_000 {
            if let Some(open) = self.schedule.open
                && self.height >= open.height.plus(self.writing_blocks)
            {
                self.apply(&checkpoint_of(open, self.snapshot_bytes));
                return open.height.0 - previous.0;
            }
            self.apply(&Body::Transactions(Vec::new()));
        }
        panic!("no snapshot was certified: {:?}", self.schedule);
    }
}

#[test]
fn snapshots_write_about_as_much_as_the_log_however_the_state_grows() {
    for percent in [0, 10, 25, 50, 100] {
        let mut model = Model::of(2 * GIB);
        model.growth_bytes = model.operation_bytes * percent / 100;
        for _ in 0..4 {
            model.checkpoint();
        }

        let previous_bytes = model.snapshot_bytes;
        let blocks = model.checkpoint();
        let ratio = model.snapshot_bytes as f64 / (blocks * model.operation_bytes) as f64;
        assert!(ratio <= 1.3, "{percent} %: {ratio}");
        // This bounds what a new member replays.
        assert!((blocks - 1) * model.operation_bytes <= 4 * previous_bytes);
    }
}

#[test]
fn a_slow_snapshot_is_certified_even_if_a_member_keeps_requesting_another() {
    for is_always_asked in [false, true] {
        let mut model = Model {
            writing_blocks: 10_000,
            is_always_asked,
            ..Model::of(2 * GIB)
        };
        for _ in 0..3 {
            assert!(model.checkpoint() <= 3 * model.writing_blocks);
        }
    }
}

#[test]
fn a_request_is_not_delayed_and_a_state_that_has_shrunk_returns_to_the_period() {
    let mut model = Model::of(100 * GIB);
    let period = model.checkpoint();

    model.state_bytes = MIB;
    model.schedule.is_asked = true;
    assert_eq!(model.checkpoint(), 8);
    assert_eq!(model.checkpoint(), period);
}

#[test]
fn empty_blocks_reach_a_snapshot_at_the_announced_height() {
    let mut model = Model::of(GIB / 2);
    model.checkpoint();
    model.operation_bytes = 0;

    let (announced, _) = model.schedule.due(&CheckpointRules::default());
    assert!(model.checkpoint() > 100_000);
    assert_eq!(Some(model.schedule.last), announced);
}

#[test]
fn only_a_large_state_of_format_5_waits_also_after_loading_a_snapshot() {
    for (version, bytes, is_delayed) in [(4, GIB, false), (5, 63 * MIB, false), (5, 64 * MIB, true)]
    {
        let mut genesis = own::founded(Clients::Open);
        genesis.version = version;
        genesis.parameters.checkpoints.every_blocks = 8;
        let mut ledger = Ledger::genesis(&genesis);
        while ledger.base().is_none() {
            apply(&mut ledger, Vec::new());
        }
        let body = checkpoint_of(tip(&ledger), bytes);
        apply_body(&mut ledger, body);

        let mut ledger = signers::through_a_snapshot(&genesis, &ledger);
        while ledger.height() < Height(16) {
            apply(&mut ledger, Vec::new());
        }
        assert_eq!(ledger.base().is_none(), is_delayed, "{version}, {bytes}");
    }
}
