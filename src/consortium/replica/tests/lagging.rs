//! A member that was away catches up as fast as others give, whatever the timers are.

use super::*;

/// More than what one question prefetches, several times.
const BLOCKS: u64 = 256;

/// Members of whom one was away while the others made blocks; who it is, and where they stand.
fn lagging() -> (Bench, usize, Height) {
    // These batches are too large to be inline, so a member that lags must fetch each one.
    let (bench, away, height) = lagging_by(BLOCKS, 1, pool::INLINE_BYTES_MAX + 1);
    assert!(height >= Height(BLOCKS / 2), "{height}");
    (bench, away, height)
}

/// Cuts a member off for `blocks` blocks, each with `count` operations of `bytes` bytes.
fn lagging_by(blocks: u64, count: u64, bytes: usize) -> (Bench, usize, Height) {
    let mut bench = Bench::new(fresh);
    let follower = bench.follower();
    let away = (follower + 1) % 4;
    bench.cut = vec![away];
    for sequence in 1..=blocks * count {
        let submission = submission_of(sequence, Bytes::from(vec![7; bytes]));
        bench.command(follower, Command::Submit(submission));
        bench.pass(if sequence % count == 0 { 10 } else { 0 });
    }
    let height = bench.replicas[follower].overview().height;
    assert_eq!(bench.replicas[away].overview().height, Height(0));
    bench.cut.clear();
    bench.connect(away);
    (bench, away, height)
}

#[test]
fn who_lags_waits_for_no_timer_between_batches() {
    let (mut bench, away, height) = lagging();
    let begun = bench.now;
    while bench.replicas[away].overview().height < height {
        bench.pass(10);
        let lasts = bench.now - begun;
        let at = bench.replicas[away].overview().height;
        assert!(
            lasts < Span::from_ms(200),
            "{at} of {height} after {lasts:?}"
        );
    }
}

#[test]
fn who_lags_by_large_blocks_holds_few_of_them_at_once() {
    const MIB: usize = 1 << 20;
    let (mut bench, away, height) = lagging_by(40, 5, 100 << 10);
    let mut most = 0;
    while bench.replicas[away].overview().height < height {
        if !bench.deliver_one() {
            bench.pass(10);
        }
        most = most.max(bench.replicas[away].pool.bytes());
    }
    // Of 19 MiB: those that are fetched ahead, and what one answer may bring beyond.
    assert!(most < 13 * MIB, "{most} bytes");
}

#[test]
fn whoever_answers_slowly_keeps_its_turn_no_longer_for_it() {
    let (mut bench, away, height) = lagging();
    let (begun, mut asked) = (bench.now, BTreeSet::new());
    while bench.replicas[away].overview().height < height {
        if let Some((from, to, Message::Fetch(_))) = bench.frames.front()
            && *from == away
        {
            asked.insert(*to);
        }
        // One frame after the other: an answer takes a while, and no whole turn.
        bench.deliver_one();
        let now = bench.now + Span::from_ms(1);
        while bench.ring(now) {}
        bench.now = now;
        assert!(now - begun < Span::from_ms(30_000), "it does not catch up");
    }
    assert_eq!(asked.len(), 3, "{asked:?}");
}

/// The first blocks came, and nobody gives their batches: whether `away` hears that it is too far
/// behind.
fn strands(liar: Option<usize>, gone: Option<usize>) -> bool {
    let (mut bench, away, height) = lagging();
    let comes = |frames: &VecDeque<(usize, usize, Message)>| {
        let front = frames.front();
        front.is_some_and(|(_, to, what)| *to == away && matches!(what, Message::Extent(_)))
    };
    while !comes(&bench.frames) {
        assert!(bench.deliver_one() || bench.ring(bench.now + Span::from_ms(1_000)));
    }
    bench.deliver_one();
    let other = |place: usize| (away + place) % 4;
    bench.pruned = Some((height, liar.map(other)));
    if let Some(gone) = gone.map(other) {
        bench.cut = vec![gone];
        bench.command(away, Command::Disconnected(id(gone)));
    }
    bench.pass(10_000);
    assert_eq!(bench.replicas[away].overview().height, Height(0));
    bench.stranded == BTreeSet::from([away])
}

#[test]
fn who_has_blocks_whose_batches_the_others_pruned_hears_that_it_is_too_far_behind() {
    assert!(strands(None, None));
    for place in 1..4 {
        assert!(strands(None, Some(place)), "without {place}");
        assert!(strands(Some(place), None), "{place} gives blocks for ever");
    }
}
