//! Counts and times are those that follow from the protocol.

use super::*;

/// Only links take time, and so little that no timer runs out.
const LINKS_ONLY: Costs = Costs {
    sign_us: 0.0,
    check_us: 0.0,
    frame_us: 0.0,
    kib_us: 0.0,
    sync_us: 0.0,
    transaction_us: 0.0,
    sync_wait_us: 0.0,
    link_us: 100.0,
};

fn experiment(members: usize, load: Load, costs: Costs) -> Experiment {
    Experiment {
        members,
        load,
        costs,
        length: Span(1),
        pace: PaceOptions {
            first: Span::from_ms(2_000),
            least: Span::from_ms(300),
            most: Span::from_ms(60_000),
        },
        resend: Span::from_ms(250),
    }
}

fn figures(members: usize, load: Load, costs: Costs) -> Figures {
    experiment(members, load, costs).run(|_| {}).unwrap()
}

#[test]
fn a_lone_transaction_takes_one_proposal_and_three_votes_from_each_to_each() {
    for members in [4, 7, 10] {
        let figures = figures(members, Load::ALL[0], LINKS_ONLY);
        let (n, block) = (members as f64, figures.per_block);
        assert_eq!(figures.tx_per_block, 1.0);
        assert_eq!(block.votes, 3.0 * n * (n - 1.0));
        assert_eq!(block.proposals, n - 1.0);
        // The batch goes only to the leader, which embeds it, so nobody acknowledges it.
        assert_eq!(block.batches, 1.0);
        assert_eq!(block.acknowledgements, 0.0);
        assert_eq!(block.frames, block.votes + block.proposals + 1.0);
        assert_eq!(block.signatures_made, 3.0 * n + 1.0);
        // Every member checks the client; the carried certificate is made of votes that it knows.
        assert_eq!(block.signatures_checked, block.votes + block.proposals + n);
    }
}

#[test]
fn a_lone_transaction_crosses_seven_links() {
    // Request, batch, PROPOSE, WRITE, ACCEPT, PERSIST, answer.
    assert_eq!(figures(4, Load::ALL[0], LINKS_ONLY).p50_ms, 0.7);
}

#[test]
fn members_are_busy_for_what_they_are_charged() {
    let costs = Costs {
        transaction_us: 500.0,
        ..LINKS_ONLY
    };
    let lone = figures(4, Load::ALL[0], costs);
    assert_eq!(lone.p50_ms, 0.7 + 0.5);
    assert_eq!(lone.per_tx.processor_us, 4.0 * 500.0);
    // Each member executes everything, 2,000 a second.
    let rate = figures(4, Load::ALL[1], costs).committed_per_second;
    assert!((1_500.0..2_100.0).contains(&rate), "{rate}");
}

#[test]
fn processor_time_is_the_counts_at_their_prices() {
    let costs = Costs::STANDARD;
    let tx = figures(4, Load::ALL[0], costs).per_tx;
    let bytes = 2.0 * tx.sent_bytes + tx.log_bytes + OPERATION_BYTES as f64;
    let priced = tx.signatures_made * costs.sign_us
        + tx.signatures_checked * costs.check_us
        + 2.0 * (tx.frames + 1.0) * costs.frame_us
        + bytes / 1024.0 * costs.kib_us
        + tx.syncs * costs.sync_us
        + 4.0 * costs.transaction_us;
    assert!((priced / tx.processor_us - 1.0).abs() < 0.01, "{tx:?}");
}

#[test]
fn under_load_an_operation_goes_to_each_member_about_once() {
    let figures = figures(4, Load::ALL[2], Costs::STANDARD);
    let copies = figures.per_tx.sent_bytes / (3 * OPERATION_BYTES) as f64;
    assert!((0.95..1.3).contains(&copies), "{figures:?}");
    assert_eq!(figures.leader_changes, 0);
}

#[test]
fn the_same_experiment_gives_the_same_figures() {
    let run = || figures(4, Load::ALL[1], Costs::STANDARD);
    assert_eq!(run(), run());
}

#[test]
fn a_ledger_that_answers_nobody_is_reported() {
    let costs = Costs {
        sync_wait_us: 60e6,
        ..LINKS_ONLY
    };
    assert!(experiment(4, Load::ALL[0], costs).run(|_| {}).is_err());
}
