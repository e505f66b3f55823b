//! Wall clocks that are set while members run.

use consortium_blocks::Feature;
use consortium_committee::{Kind, Regency};

use super::*;
use crate::wall_clock::{FreshProposal, WallClock};

const HOUR_US: u64 = 3_600_000_000;

impl Bench {
    /// The wall clock of member `n` is set to `wall_us`.
    fn set_clock(&mut self, n: usize, wall_us: u64) {
        self.replicas[n].set_wall(self.now, Time(wall_us));
    }

    /// Lets `ms` pass while every ACCEPT of the first leader term is lost.
    fn pass_without_first_accepts(&mut self, ms: u64) {
        let until = self.now + Span::from_ms(ms);
        loop {
            self.frames.retain(|(.., message)| {
                let Message::Order(fsm::Message::Vote(vote)) = message else {
                    return true;
                };
                (vote.ballot.kind, vote.ballot.regency) != (Kind::Accept, Regency(0))
            });
            if !self.deliver_one() && !self.ring(until) {
                return;
            }
        }
    }

    fn newest_timestamp(&self, n: usize) -> u64 {
        self.replicas[n].ledger().tip().timestamp_us
    }
}

#[test]
fn proposals_name_the_time_of_a_clock_that_was_set_meanwhile() {
    let mut bench = Bench::new(fresh);
    for n in 0..4 {
        bench.set_clock(n, 50 * HOUR_US);
    }
    bench.submit(0, 1);
    bench.pass(1_000);
    assert!(bench.newest_timestamp(1) >= 50 * HOUR_US);
}

#[test]
fn a_clock_that_is_put_right_lets_proposals_in_again() {
    let mut bench = Bench::new(fresh);
    let late = bench.follower();
    for n in (0..4).filter(|n| *n != late) {
        bench.set_clock(n, 50 * HOUR_US);
    }
    bench.submit(late, 1);
    bench.pass(300);
    let refused = bench.replicas[late].untimely().expect("it refuses");
    assert!(refused.ahead >= Span(49 * HOUR_US), "{refused:?}");
    bench.set_clock(late, 50 * HOUR_US);
    bench.submit(late, 2);
    bench.pass(1_000);
    assert_eq!(bench.replicas[late].untimely(), None);
}

const YEAR_US: u64 = 365 * 24 * HOUR_US;

/// Returns members that trust the first hour, and of which `wrong` have clocks ten years ahead.
fn with_wrong_clocks(wrong: &[usize]) -> Bench {
    let mut bench = Bench::new(fresh);
    for n in 0..4 {
        bench.replicas[n].set_trusted_time(Time(HOUR_US));
        bench.set_clock(
            n,
            if wrong.contains(&n) {
                10 * YEAR_US
            } else {
                HOUR_US
            },
        );
    }
    bench
}

#[test]
fn a_jump_of_all_clocks_waits_until_a_quorum_has_confirmed_it() {
    let mut bench = with_wrong_clocks(&[0, 1, 2, 3]);
    bench.submit(0, 1);
    for n in 0..3 {
        bench.pass(20_000);
        assert!(bench.newest_timestamp(0) < HOUR_US, "{n} have confirmed");
        bench.replicas[n].set_trusted_time(Time(10 * YEAR_US));
    }
    bench.pass(200_000);
    assert!((0..4).all(|n| bench.newest_timestamp(n) >= 10 * YEAR_US));
}

#[test]
fn members_whose_clocks_have_jumped_vote_for_the_time_of_a_correct_one() {
    for wrong in [[0, 1, 2], [1, 2, 3]] {
        let mut bench = with_wrong_clocks(&wrong);
        bench.submit(0, 1);
        bench.pass(60_000);
        assert!((HOUR_US..2 * HOUR_US).contains(&bench.newest_timestamp(0)));
    }
}

const MONTH_US: u64 = 30 * 24 * HOUR_US;

/// Returns `n` members a year after their last block. The clock of `wrong` shows `wall_us` instead.
fn with_one_wrong_clock(n: usize, wrong: impl Fn(usize) -> usize, wall_us: u64) -> (Bench, usize) {
    MEMBERS.set(n);
    let mut bench = Bench::new(fresh);
    bench.pass(100);
    let wrong = wrong(bench.leader());
    for member in 0..n {
        bench.set_clock(member, if member == wrong { wall_us } else { YEAR_US });
    }
    (bench, wrong)
}

#[test]
fn a_slow_leader_is_replaced_before_it_dates_a_block() {
    for n in [3, 4, 7] {
        let (mut bench, slow) = with_one_wrong_clock(n, |leader| leader, YEAR_US - MONTH_US);
        let other = (slow + 1) % n;
        bench.submit(other, 1);
        bench.pass(20_000);
        assert_eq!(bench.replicas[other].ledger().height(), Height(1), "{n}");
        assert!(bench.newest_timestamp(other) >= YEAR_US, "{n}");
    }
}

#[test]
fn one_wrong_clock_neither_stops_a_bare_quorum_nor_moves_its_time_ahead() {
    for (n, down) in [(2, 0), (3, 1), (4, 1)] {
        for wall_us in [YEAR_US - MONTH_US, YEAR_US + MONTH_US] {
            for wrong in 0..n {
                let (mut bench, _) = with_one_wrong_clock(n, |_| wrong, wall_us);
                if down == 1 {
                    // Three members cannot change their leader while one of them is down.
                    let is_leader = |member| n == 3 && member == bench.leader();
                    let lost = (0..n).rfind(|it| *it != wrong && !is_leader(*it));
                    let lost = lost.expect("a third member");
                    bench.cut.push(lost);
                    for member in (0..n).filter(|it| *it != lost) {
                        bench.command(member, Command::Disconnected(id(lost)));
                    }
                }
                // They also stop if that leader is ahead, because future times are never accepted.
                if n == 3 && (wrong == bench.leader()) == (wall_us > YEAR_US) {
                    continue;
                }
                bench.submit(wrong, 1);
                bench.pass(200_000);
                // Later blocks need no further round of leaders.
                bench.submit(wrong, 2);
                bench.pass(400);
                let case = format!("{n} members, member {wrong} at {wall_us}");
                assert_eq!(bench.replicas[wrong].ledger().remembered(), 2, "{case}");
                assert!(bench.newest_timestamp(wrong) < YEAR_US + HOUR_US, "{case}");
            }
        }
    }
}

#[test]
fn a_proposal_that_we_refused_gets_our_vote_once_it_may_have_been_decided() {
    for wall_us in [YEAR_US - MONTH_US, YEAR_US + MONTH_US] {
        let (mut bench, wrong) = with_one_wrong_clock(4, |leader| (leader + 2) % 4, wall_us);
        let leader = bench.leader();
        bench.submit(leader, 1);
        // The members lock the proposal, but its ACCEPTs are lost, and then the leader fails.
        bench.pass_without_first_accepts(50);
        bench.cut.push(leader);
        bench.pass_without_first_accepts(60_000);
        assert_eq!(bench.replicas[wrong].ledger().height(), Height(1));
        assert!(bench.newest_timestamp(wrong) < YEAR_US + 1_000_000);
    }
}

#[test]
fn two_fast_clocks_neither_move_the_time_nor_hold_up_a_height_after_their_correction() {
    FORMAT.set(Feature::UnanimousDecisions.first_format());
    for offsets in [[0, 1, 2], [1, 2, 0], [1, 3, 2]] {
        let (mut bench, leader) = with_one_wrong_clock(4, |leader| leader, YEAR_US);
        let [fast, also_fast, down] = offsets.map(|offset| (leader + offset) % 4);
        bench.cut.push(down);
        bench.set_clock(fast, YEAR_US + MONTH_US);
        bench.set_clock(also_fast, YEAR_US + MONTH_US);
        bench.submit(fast, 1);
        bench.pass(20_000);

        bench.set_clock(fast, YEAR_US + 20_000_000);
        bench.set_clock(also_fast, YEAR_US + 20_000_000);
        bench.pass(200_000);

        assert_eq!(bench.replicas[fast].ledger().remembered(), 1, "{offsets:?}");
        assert!(
            bench.newest_timestamp(fast) < YEAR_US + HOUR_US,
            "{offsets:?}"
        );
    }
}

#[test]
fn a_refusal_from_long_ago_does_not_count_as_a_round_of_leaders() {
    let view = genesis().view().expect("a view");
    for (pause_us, is_accepted) in [(HOUR_US / 60, true), (24 * HOUR_US, false)] {
        let mut wall = WallClock::default();
        let past = |regency| FreshProposal {
            regency: Regency(regency),
            time: Time(0),
            newest_block: Time(0),
            is_only_leader: false,
        };
        assert!(!wall.accepts(Time(YEAR_US), &view, past(0)));
        assert!(!wall.accepts(Time(YEAR_US), &view, past(3)));
        let later = Time(YEAR_US + pause_us);
        assert_eq!(wall.accepts(later, &view, past(4)), is_accepted);
    }
}
