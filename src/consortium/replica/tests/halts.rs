//! A member whose state is not the certified one signs nothing any more, in no view.

use super::*;

/// Replicas with a snapshot due every eight blocks, in views of `rotation_blocks`; all four know
/// each other.
fn checkpointing(rotation_blocks: u32) -> Bench {
    CHECKPOINTS.set(CheckpointRules {
        every_blocks: 8,
        ..CheckpointRules::default()
    });
    RULES.set(ViewRules {
        rotation_blocks,
        ..ViewRules::default()
    });
    let mut bench = Bench::new(fresh);
    (0..4).for_each(|n| bench.connect(n));
    bench
}

impl Bench {
    /// The snapshot of `height`, as everybody but who failed takes it.
    fn taken(&self, height: u64) -> Taken {
        let height = Height(height);
        let block = Saved(&self.records[0]).block(height);
        Taken {
            height,
            header: block.expect("it was applied").header.digest(),
            manifest: Digest([1; 32]),
            state: Digest([2; 32]),
            bytes: 1,
            segments: 1,
        }
    }

    fn submit_until(&mut self, first: u64, is_there: impl Fn(&Self) -> bool) -> u64 {
        let mut next = first;
        while !is_there(self) {
            assert!(next < first + 100, "it does not come");
            self.submit(0, next);
            self.pass(40);
            next += 1;
        }
        next
    }

    /// Its snapshot is durable; gives whether it vouches for it.
    fn take(&mut self, n: usize, taken: Taken) -> bool {
        self.command(n, Command::Taken(taken));
        let is_vote = |(from, _, message): &(usize, usize, Message)| {
            *from == n && matches!(message, Message::Snapshot(_))
        };
        let vouches = self.frames.iter().any(is_vote);
        self.deliver();
        vouches
    }

    fn last_checkpoint(&self, n: usize) -> Height {
        self.replicas[n].ledger().parts().checkpoint.height
    }

    /// How much of what `n` saved are promises of its voter.
    fn promises(&self, n: usize) -> usize {
        let records = self.records[n].iter();
        let promises = records.filter(|record| matches!(record, Record::Voter(..)));
        promises.count()
    }
}

fn other(taken: Taken) -> Taken {
    Taken {
        state: Digest([9; 32]),
        ..taken
    }
}

/// The ledger goes on without member 3, which says so and signs nothing, whatever it is asked.
fn assert_halted(bench: &mut Bench, next: u64) {
    assert_eq!(bench.replicas[3].overview().state, "failed");
    let (promised, height) = (bench.promises(3), bench.replicas[0].ledger().height());
    bench.submit(0, next);
    bench.pass(3_000);
    assert!(bench.replicas[0].ledger().height() > height);
    assert_eq!(bench.promises(3), promised, "it signs nothing");
    for (n, replica) in bench.replicas.iter().enumerate().take(4) {
        assert_eq!(replica.overview().losses.lost, [id(3)], "at {n}");
    }
}

#[test]
fn a_member_whose_snapshot_is_not_the_certified_one_signs_nothing_any_more() {
    let mut bench = checkpointing(0);
    let next = bench.submit_until(1, |bench| bench.replicas[3].ledger().height() >= Height(8));
    let taken = bench.taken(8);
    assert!(bench.take(3, other(taken)));
    assert_ne!(bench.replicas[3].overview().state, "failed");
    (0..3).for_each(|n| assert!(bench.take(n, taken)));
    let next = bench.submit_until(next, |bench| bench.last_checkpoint(0) > Height(0));
    assert_halted(&mut bench, next);
}

#[test]
fn a_snapshot_that_comes_behind_later_checkpoints_is_held_against_its_own() {
    let mut bench = checkpointing(0);
    let mut next = 1;
    for height in [8, 16] {
        next = bench.submit_until(next, |bench| {
            let reached = bench
                .replicas
                .iter()
                .map(|replica| replica.ledger().height());
            reached.min() >= Some(Height(height))
        });
        let taken = bench.taken(height);
        (0..3).for_each(|n| assert!(bench.take(n, taken)));
        next = bench.submit_until(next, |bench| bench.last_checkpoint(3) > Height(height));
    }
    let reached = |bench: &Bench| bench.replicas[3].ledger().height() >= Height(24);
    let next = bench.submit_until(next, reached);
    let late = other(bench.taken(8));
    assert!(!bench.take(3, late));
    let open = bench.taken(24);
    assert!(!bench.take(3, open), "it vouches for nothing");
    assert!(bench.take(2, open), "another one does");
    assert_halted(&mut bench, next);
}

#[test]
fn who_halted_between_two_views_signs_nothing_in_the_next_one() {
    let mut bench = checkpointing(24);
    let next = bench.submit_until(1, |bench| bench.replicas[3].ledger().height() >= Height(8));
    let taken = bench.taken(8);
    (0..3).for_each(|n| assert!(bench.take(n, taken)));
    // Its cut ends while the driver forgets the old view's key.
    bench.late = Some((3, other(taken)));
    let in_next = |bench: &Bench| bench.replicas[3].overview().view == 1;
    let next = bench.submit_until(next, in_next);
    assert_halted(&mut bench, next);
    let signs = |record: &Record| matches!(record, Record::Voter(view, _) if view.0 == 1);
    assert!(!bench.records[3].iter().any(signs));
    assert!(bench.records[0].iter().any(signs));
}

#[test]
fn who_halted_within_a_view_is_lost_in_the_next_one_and_asks_for_nothing() {
    let mut bench = checkpointing(24);
    let next = bench.submit_until(1, |bench| bench.replicas[3].ledger().height() >= Height(8));
    let taken = bench.taken(8);
    assert!(bench.take(3, other(taken)));
    (0..3).for_each(|n| assert!(bench.take(n, taken)));
    let next = bench.submit_until(next, |bench| bench.replicas[0].overview().view == 1);
    assert_eq!(bench.replicas[3].overview().view, 0);
    assert_halted(&mut bench, next);
    assert!(!bench.timers[3].contains_key(&Timer::Fetch));
}
