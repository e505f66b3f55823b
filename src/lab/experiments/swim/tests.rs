//! Whole groups of `swim`: what its papers promise, and what went wrong in other implementations.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_membership::Liveness;
use consortium_overlays::OverlayInput;

use super::*;
use crate::{self as lab, Options, Scheme, mean, metric};

/// A world, and what its members told their hosts.
struct Run {
    group: Group,
    world: World<Swim>,
    /// For each member, whom it was told to suspect and not to trust since.
    gone: Vec<BTreeSet<usize>>,
    delivered: Vec<Vec<Bytes>>,
    sent: usize,
}

impl Run {
    fn new(n: usize, seed: u64, parameters: Parameters<'_>) -> Self {
        let group = Group::new(n, Scheme::Simulated, seed);
        Self::of(world(&group, Links::LOCAL, seed, parameters), group)
    }

    fn of(world: World<Swim>, group: Group) -> Self {
        let n = group.directory().len();
        Self {
            group,
            world,
            gone: vec![BTreeSet::new(); n],
            delivered: vec![Vec::new(); n],
            sent: 0,
        }
    }

    /// Runs so many seconds, in which nobody may be at fault; gives the messages that were sent.
    fn run(&mut self, seconds: u64) -> usize {
        let (before, until) = (self.sent, self.world.now() + Span(seconds * PERIOD.0));
        self.world.run_until(until, |step| {
            let gone = &mut self.gone[step.member];
            for output in step.outputs {
                let place = |id| self.group.directory().below(id);
                match output {
                    OverlayOutput::Suspect(id) => assert!(gone.insert(place(id))),
                    OverlayOutput::Trust(id) => assert!(gone.remove(&place(id))),
                    OverlayOutput::Deliver { bytes, .. } => {
                        self.delivered[step.member].push(bytes.clone());
                    }
                    OverlayOutput::Send { to, .. } => {
                        assert_ne!(place(to), step.member, "it sends to itself");
                        self.sent += 1;
                    }
                    OverlayOutput::Fault(fault) => panic!("nobody is faulty, yet {fault:?}"),
                    OverlayOutput::Arm { .. } | OverlayOutput::Cancel(_) => {}
                }
            }
        });
        self.sent - before
    }

    /// The member starts again and remembers nothing.
    fn restart(&mut self, member: usize, life: u64) {
        let list = Arc::clone(self.group.directory());
        self.world
            .restart(member, machine(&self.group, member, life, &[]));
        self.world
            .act(member, |swim, now, out| swim.list(now, list, out));
        self.gone[member].clear();
    }

    /// How `member` stands with each of `others`, without repeats.
    fn views(&self, member: usize, others: impl Iterator<Item = usize>) -> Vec<(Liveness, u64)> {
        let peer = |i| self.world.machine(i).peer(&self.group.id(member));
        let peers = others.map(|i| peer(i).expect("it is listed"));
        let views = peers.map(|peer| (peer.liveness, peer.incarnation.expect("it has one")));
        views.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Everybody takes everybody for alive, at one incarnation.
    fn is_whole(&self) -> bool {
        let n = self.gone.len();
        let is_alive = |i| matches!(self.views(i, 0..n)[..], [(Liveness::Alive, _)]);
        (0..n).all(is_alive) && self.gone.iter().all(BTreeSet::is_empty)
    }

    fn total(&self, name: &str) -> u64 {
        let numbers = (0..self.gone.len()).map(|i| metric(self.world.machine(i), name));
        numbers.sum()
    }

    fn broadcast(&mut self, member: usize, text: &str) -> usize {
        let input = OverlayInput::Broadcast(Bytes::copy_from_slice(text.as_bytes()));
        sends(self.world.input(member, input))
    }
}

#[test]
fn memberlist_345_a_member_that_restarts_is_told_its_incarnation_and_lives() {
    let mut run = Run::new(12, 1, &[]);
    (1..=5).for_each(|zone| run.world.notice(0, tag(&zone.to_string())));
    run.run(10);
    run.world.crash(0);
    run.run(60);
    assert_eq!(run.views(0, 1..12), [(Liveness::Dead, 5)]);
    run.restart(0, 2);
    run.run(8);
    assert_eq!(run.views(0, 0..12), [(Liveness::Alive, 6)]);
    assert!(run.is_whole());
}

#[test]
fn serf_662_nobody_stays_left_after_all_have_left_and_restarted() {
    let mut run = Run::new(24, 2, &[]);
    for (half, others) in [(0..12, 12..24), (12..24, 0..12)] {
        for member in half.clone() {
            run.world.notice(member, Notice::Leave);
            run.world.crash(member);
        }
        run.run(10);
        for member in half.clone() {
            assert_eq!(run.views(member, others.clone()), [(Liveness::Left, 1)]);
            run.restart(member, 3);
        }
        run.run(20);
        assert!(run.is_whole());
    }
    assert_eq!(run.total("deaths"), 0, "who leaves does not die");
}

#[test]
fn tags_reach_everybody_and_those_of_a_new_life_replace_the_old() {
    for seed in 0..8 {
        let mut run = Run::new(6, seed, &[]);
        run.world.notice(0, tag("north"));
        run.run(15);
        run.restart(0, 9);
        run.world.notice(0, tag("south"));
        run.run(30);
        for member in 0..6 {
            let peer = run.world.machine(member).peer(&run.group.id(0));
            assert_eq!(
                peer.expect("listed").tags.as_map()["zone"],
                "south",
                "seed {seed}"
            );
        }
    }
}

#[test]
fn memberlist_350_groups_of_one_two_and_three_probe_and_notice_a_crash() {
    for (n, seed) in (1..=3).flat_map(|n| (0..10).map(move |seed| (n, seed))) {
        let mut run = Run::new(n, seed, &[("jitter_percent", 0)]);
        run.run(1);
        assert_eq!(run.run(10), if n == 1 { 0 } else { 20 * n }, "seed {seed}");
        assert!(run.is_whole());
        run.world.crash(0);
        run.run(40);
        assert!(
            run.gone[1..].iter().all(|gone| gone.iter().eq(&[0])),
            "{n} {seed}"
        );
    }
}

#[test]
fn serf_605_halves_that_were_apart_for_more_than_a_day_merge() {
    let mut run = Run::new(6, 3, &[("period_ms", 60_000)]);
    run.world.links.is_cut = |from, to| from / 3 != to / 3;
    run.run(25 * 3_600);
    assert!(run.gone[0].iter().eq(&[3, 4, 5]) && run.gone[5].iter().eq(&[0, 1, 2]));
    run.world.links = Links::LOCAL;
    run.run(20 * 60);
    assert!(run.is_whole());
}

#[test]
fn foca_15_a_member_that_lost_everybody_finds_them_again() {
    let mut run = Run::new(8, 4, &[]);
    run.world.links.is_cut = |from, to| from == 0 || to == 0;
    run.run(300);
    assert_eq!(run.gone[0].len(), 7);
    run.world.links = Links::LOCAL;
    run.run(40);
    assert!(run.is_whole());
    assert_eq!(run.total("deaths"), 7 + 7, "those of the cut, and no more");
}

#[test]
fn foca_25_two_that_called_each_other_dead_refute_it_once_and_fall_quiet() {
    let mut run = Run::new(2, 5, &[("jitter_percent", 0)]);
    run.world.links.is_cut = |_, _| true;
    run.run(60);
    assert!(run.gone.iter().all(|gone| gone.len() == 1));
    run.world.links = Links::LOCAL;
    run.run(100);
    assert_eq!(run.run(100), 2 * 2 * 100, "a probe and an answer");
    assert_eq!(
        (run.total("refutations"), run.total("records_queued")),
        (2, 0)
    );
}

#[test]
fn foca_34_nobody_probes_itself_and_no_broadcast_is_glued_to_a_probe() {
    let mut run = Run::new(3, 6, &[]);
    run.world.notice(0, tag("north"));
    run.run(5);
    run.restart(0, 7);
    run.broadcast(1, "a word of the user");
    let mut datagrams = 0;
    run.world.run_until(after(20), |step| {
        for output in step.outputs {
            if let OverlayOutput::Send { to, bytes } = output {
                assert_ne!(*to, run.group.id(step.member));
                let is_glued = bytes.windows(4).any(|word| word == b"user");
                assert!(!(is_glued && step.machine.is_datagram(bytes)));
                datagrams += usize::from(step.machine.is_datagram(bytes));
            }
        }
    });
    assert!(datagrams > 60);
}

#[test]
fn memberlist_wishes_the_timeout_follows_the_round_trips() {
    let mut run = Run::new(8, 7, &[]);
    for (delay_ms, timeout_us) in [(40, 88_000), (100, 220_000), (1, 20_000), (300, 500_000)] {
        run.world.links.delay_us = delay_ms * 1_000..=delay_ms * 1_000;
        run.run(120);
        assert_eq!(run.total("probe_timeout_us"), 8 * timeout_us);
    }
    assert_eq!(run.total("suspicions"), 0);
}

#[test]
fn backbone81_jitter_probes_over_links_and_gossip_apart_from_suspicion() {
    let mut run = Run::new(8, 8, &[("retransmit", 5), ("suspicion", 2)]);
    run.world.links.datagram_loss = 1.0;
    let mut periods = BTreeSet::new();
    run.world.run_until(after(50), |step| {
        if let Some(OverlayOutput::Arm { after, .. }) = step.outputs.get(2) {
            periods.insert(after.as_ms());
        }
    });
    assert!(periods.len() > 100 && periods.iter().all(|ms| (900..=1_100).contains(ms)));
    assert!(run.total("probes_late") > 300);
    assert_eq!(run.total("suspicions"), 0);
    let swim = run.world.machine(0);
    let numbers = ["transmissions", "suspicion_min_ms"].map(|name| metric(swim, name));
    assert_eq!(numbers, [11, 4_394], "5 ln 9 = 10.99, 2 ln 9 = 4.394");
}

#[test]
fn others_probe_across_a_broken_pair_and_several_probes_go_in_a_period() {
    let mut run = Run::new(6, 9, &[("probes", 3), ("jitter_percent", 0)]);
    run.world.links.is_cut = |from, to| from + to == 1;
    run.run(30);
    assert_eq!(
        (run.total("probes"), run.total("suspicions")),
        (6 * 3 * 30, 0)
    );
    assert!(run.total("probes_for_others") > 30);
}

#[test]
fn all_who_lose_their_link_to_a_crashed_member_soon_hold_an_accusation_of_their_own() {
    let mut run = Run::new(40, 10, &[]);
    run.world.crash(0);
    for member in 1..40 {
        let input = OverlayInput::Reachable(run.group.id(0), false);
        run.world.input(member, input);
    }
    run.run(20);
    for member in 1..40 {
        let held = run.world.machine(member).accusations(&run.group.id(0));
        assert!(held.iter().any(|one| one.accuser == run.group.id(member)));
        assert!(run.gone[member].iter().eq(&[0]));
    }
}

#[test]
fn a_broadcast_reaches_everybody_in_one_copy_each() {
    for n in [1, 2, 5, 17, 18, 300] {
        let mut run = Run::new(n, 11, &[("jitter_percent", 0)]);
        run.run(1);
        for origin in [0, n / 2, n - 1] {
            let copies = run.broadcast(origin, "x") + run.run(1) - 2 * n * usize::from(n > 1);
            assert_eq!(copies, n - 1);
        }
        assert_eq!(run.delivered.concat().len(), 3 * (n - 1));
    }
}

#[test]
fn probes_repair_the_broadcasts_that_crashes_and_losses_cut_off() {
    let mut run = Run::new(60, 12, &[]);
    run.world.links.link_loss = 0.1;
    (0..60)
        .step_by(3)
        .for_each(|member| run.world.crash(member));
    (0..20).for_each(|i| _ = run.broadcast(1, &i.to_string()));
    run.run(20);
    for member in (2..60).filter(|member| member % 3 != 0) {
        let distinct: BTreeSet<_> = run.delivered[member].iter().collect();
        assert_eq!((distinct.len(), run.delivered[member].len()), (20, 20));
    }
}

#[test]
fn observers_get_one_copy_each_pass_it_on_and_outlive_whom_they_follow() {
    let group = Group::new(12, Scheme::Simulated, 13);
    let entry = |i| group.entry(i);
    let mut world = World::new(&group, Links::LOCAL, 13, |i| machine(&group, i, 0, &[]));
    // Four members; the last observer is linked to one observer only.
    let is_linked = |a: usize, b: usize| a.max(b) < 11 || a.min(b) == 10;
    for i in 0..12 {
        world.notice(i, Notice::Observers((4..12).map(entry).collect()));
        world.input(i, OverlayInput::Members((0..4).map(entry).collect()));
        for other in (0..12).filter(|other| is_linked(i, *other)) {
            world.input(i, OverlayInput::Reachable(group.id(other), true));
        }
    }
    let mut run = Run::of(world, group);
    run.run(2);
    run.broadcast(0, "first");
    run.run(1);
    assert!(run.delivered[1..].iter().all(|got| got == &["first"]));
    assert!((0..12).all(|i| run.world.machine(i).stats().repeated == 0));

    (1..4).for_each(|member| run.world.crash(member));
    run.broadcast(0, "second");
    run.run(100);
    assert!(
        run.delivered[4..]
            .iter()
            .all(|got| got == &["first", "second"])
    );
    assert!(
        run.gone[4..11]
            .iter()
            .all(|gone| gone.iter().eq(&[1, 2, 3]))
    );
    assert_eq!(
        run.broadcast(0, "third"),
        7,
        "all follow the one that lives"
    );
}

#[test]
fn nobody_dies_under_loss_where_swim_without_suspicion_falls_apart() {
    for seed in 0..5 {
        assert_eq!(
            paper::joins(17, seed, &[], 0.1).last(),
            Some(&17),
            "seed {seed}"
        );
    }
    let at_once = [PAPER, &[("suspicion", 0)]].concat();
    assert!(paper::joins(17, 0, &at_once, 0.1).last() < Some(&5));
}

#[test]
fn slow_members_cause_no_storm_of_verdicts() {
    let group = Group::new(24, Scheme::Simulated, 14);
    let [plain, ours] = [PLAIN, &[]].map(|parameters| {
        let mut tally = slow::Tally::default();
        slow::stalls(&group, 14, parameters, 4, Span::from_ms(32_768), &mut tally);
        tally.wrong
    });
    assert!(plain > 100 && ours == 0, "{plain} and {ours}");
}

#[test]
fn three_times_the_natural_logarithm_reaches_everybody() {
    let group = Group::new(256, Scheme::Simulated, 15);
    let times = paper::receipts(&group, 15, PAPER);
    assert!(times.iter().all(|time| *time < 3.0 * 257_f64.ln()));
    assert!(mean(&times) > 2.0, "it rides, and is not sent to all");
}

#[test]
fn every_experiment_runs_small_and_the_seed_decides_all_but_the_costs() {
    let options = Options {
        seed: 1,
        members_max: 8,
        trials_max: 2,
    };
    let all: Vec<_> = EXPERIMENTS.iter().collect();
    let mut done = Vec::new();
    let found = lab::run(&all, options, &mut |steps| done.push(steps));
    assert!(done.is_sorted() && done.last() == Some(&(10 * lab::STEPS)));
    let numbers: BTreeSet<_> = found.figures.iter().map(|one| one.experiment).collect();
    assert_eq!(numbers, (1..=10).collect());
    assert!(found.charts.iter().all(|chart| chart.svg().is_ok()));
    let of_formulas = |one: &&lab::Figure| [4, 7].contains(&one.experiment);
    assert!(
        found
            .figures
            .iter()
            .filter(of_formulas)
            .all(|one| one.met == Some(true))
    );
    let again = lab::run(&all[..5], options, &mut |_| {}).figures;
    assert_eq!(again, found.figures[..again.len()]);
}
