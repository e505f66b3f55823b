//! A member does not retransmit its batches while it replays views that have ended.

use super::*;

#[test]
fn a_member_that_replays_ended_views_sends_its_batch_again_only_in_the_current_view() {
    rotate_every(8);
    let mut bench = Bench::new(fresh);
    let away = bench.follower();
    let other = (away + 1) % 4;
    bench.cut = vec![away];
    bench.command(away, Command::Submit(large(1_000)));
    bench.submit_each(other, 1..=60, 500);
    bench.pass(10_000);
    let current = bench.replicas[other].view().id();
    assert!(current >= ViewId(3), "{current}");

    bench.cut.clear();
    bench.connect(away);
    // Lose the copies that it sends before it hears from its peers, so that it has to send more.
    bench
        .frames
        .retain(|(.., it)| !matches!(it, Message::Batch(_)));
    bench.spread[away].clear();
    let deadline = bench.now + Span::from_ms(60_000);
    while bench.replicas[away].view().id() < current {
        let view = bench.replicas[away].view().id();
        assert!(
            bench.spread[away].is_empty(),
            "it sent a batch in view {view}"
        );
        assert!(
            bench.deliver_one() || bench.ring(deadline),
            "it is stuck in view {view}"
        );
    }
    bench.pass(10_000);
    let ledger = bench.replicas[other].ledger();
    assert!(ledger.executed(&secret(3, 0).public(), 1_000).is_some());
}

#[test]
fn only_more_than_f_committee_members_in_a_later_view_stop_retransmission() {
    let mut bench = Bench::new(fresh);
    let member = bench.follower();
    bench.cut = vec![member];
    bench.command(member, Command::Submit(large(1)));
    bench.pass(500);
    let (first, second) = (id((member + 1) % 4), id((member + 2) % 4));
    let observer = MemberId(Digest([9; 32]));
    for (peer, batches) in [(first, 1), (first, 1), (observer, 1), (second, 0)] {
        bench.command(member, Command::Elsewhere(peer, ViewId(7)));
        bench.spread[member].clear();
        bench.pass(40_000);
        assert_eq!(bench.spread[member].len(), batches, "after {peer:?}");
    }
}
