//! Whole worlds, small and large.

mod abuse;
mod checkpoints;
mod clocks;
mod engines;
mod forgotten;
mod handover;
#[cfg(feature = "hbbft")]
mod leaderless;
mod load;
mod overlays;
mod rollbacks;
mod sampling;
mod unanimity;
mod upgrades;

use consortium_committee::Height;
use consortium_machine::{Input, Span};
use consortium_replica::Command;
use consortium_testing::tiered;

use super::event_queue::Happening;
use super::links::Spread;
use super::setting::Setting;
use super::world::World;
use super::*;

pub(crate) fn world(seed: u64, faults: &str) -> Options {
    Options {
        seed,
        members: 4,
        steps: 4_000,
        membership: Some(0),
        faults: faults.parse().expect("known faults"),
        ..Options::default()
    }
}

/// Returns `kv` on the newest format.
pub(crate) fn newest_kv() -> Subject {
    struct Plain;

    impl Workload for Plain {
        fn operation(&mut self, _: usize, _: &mut Rng) -> Option<bytes::Bytes> {
            None
        }

        fn judge(&mut self, _: &ExecutedBlock<'_>, _: &mut Findings) {}
    }

    let plugin = &consortium_application::kv::PLUGIN;
    Subject::new(plugin.name, plugin.make, |_| Box::new(Plain))
}

pub(crate) fn assert_clean(options: &Options) -> Report {
    let report = run(options);
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert!(report.blocks > 0, "no chain: {report:?}");
    report
}

/// Runs all the simulations, and asserts that each of the events `names` occurred in one of them.
fn assert_occur(runs: impl IntoIterator<Item = Options>, names: &[&str]) {
    let reports: Vec<Report> = runs.into_iter().map(|it| assert_clean(&it)).collect();
    for name in names {
        let count: u64 = reports.iter().map(|report| times(report, name)).sum();
        assert!(count > 0, "no run had {name}: {reports:#?}");
    }
}

/// Asserts that each of the planted bugs breaks a rule within `seeds` runs.
fn assert_all_found(options: &Options, plants: &[Mutant], seeds: u64) {
    let hunt = hunt(options, plants, seeds, 2, &|prey| println!("{prey:?}"));
    let missed: Vec<_> = hunt.plants.iter().filter(|prey| !prey.found).collect();
    assert!(missed.is_empty(), "{missed:#?}");
}

/// Returns how often a run counted the event `name`.
fn times(report: &Report, name: &str) -> u64 {
    report.faults.get(name).copied().unwrap_or(0)
}

/// Returns the names of the oracles that found a violation.
fn broken(world: &World) -> Vec<&'static str> {
    world.oracle.broken.iter().map(|it| it.oracle).collect()
}

/// A world whose members are up and order, without clients of its own any more.
pub(crate) fn warmed(seed: u64) -> World {
    let mut world = World::new(&world(seed, "none"));
    world.begin();
    world.run_for(3_000_000);
    for _ in 0..20 {
        if world.oracle.height() <= Height(3) {
            world.run_for(3_000_000);
        }
    }
    assert!(world.oracle.height() > Height(3), "it orders");
    world
}

pub(crate) fn assert_settles(world: &mut World) {
    world.calm();
    world.settle();
    let broken = &world.oracle.broken;
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn quiet_worlds_order_and_settle_without_a_regency_change_where_delays_are_steady() {
    let quiet = (0..).map(|seed| world(seed, "none"));
    let is_steady = |options: &Options| {
        let setting = Setting::draw(options);
        let (weather, patience) = (setting.weather, setting.pace().first);
        let is_slow = weather.spread != Spread::Constant || weather.delay_us >= 10_000;
        !is_slow && patience >= Span::from_ms(200)
    };
    for options in quiet.filter(is_steady).take(3) {
        let report = assert_clean(&options);
        assert_eq!(report.regencies, 0, "seed {}", options.seed);
    }
}

#[test]
fn a_retry_that_is_signed_again_after_its_expiry_does_not_execute_again() {
    let options = |seed| Options {
        application: Some(newest_kv()),
        checkpoint_blocks: 20,
        steps: 15_000,
        ..world(seed, "restart,crash")
    };
    let mut worlds = (1..).map(|seed| World::new(&options(seed)));
    let expires_soon = |it: &World| it.ground.genesis.parameters.expiry_blocks_max == 64;
    let mut world = worlds.find(expires_soon).expect("the seeds never end");
    world.run();
    assert!(world.oracle.broken.is_empty(), "{:#?}", world.oracle.broken);
    assert!(world.oracle.late_retries > 0, "{:?}", world.report());
}

#[test]
fn two_dozen_short_worlds_of_every_kind_break_no_rule() {
    let options = Options {
        steps: 1_500,
        ..world(1_000, "all")
    };
    let summary = run_many(&options, 24, 2, &|_| {});
    assert!(summary.violations.is_empty(), "{:#?}", summary.violations);
}

#[test]
fn worlds_with_each_family_of_faults_order_and_settle() {
    let links = "loss,duplicate,reorder";
    let partitions = "partition,one-way,isolate,flap,slow-link,clog";
    let crashes = "restart,crash,pause,crash-loop,all-down,torn";
    for (seeds, faults) in [
        (10..16, links),
        (20..26, partitions),
        (30..36, crashes),
        (40..46, "all"),
    ] {
        for seed in seeds {
            assert_clean(&world(seed, faults));
        }
    }
}

#[test]
fn worlds_with_bad_disks_and_clocks_order_and_settle() {
    for seed in [61, 62, 63, 69] {
        let disks = "crash,torn,sync-fails,bit-flip,full,slow-disk,jump,drift";
        assert_clean(&world(seed, disks));
    }
}

#[test]
fn worlds_with_ambushes_order_and_settle_beside_a_schemer_and_without() {
    let mut sprung = 0;
    for (seed, villain) in [
        (14, None),
        (15, None),
        (16, Some("schemer")),
        (17, Some("schemer")),
    ] {
        let report = assert_clean(&Options {
            steps: 20_000,
            villain: villain.map(|name| name.parse().expect("a villain")),
            ..world(seed, "ambush")
        });
        sprung += times(&report, "sprung ambushes");
    }
    assert!(sprung > 4, "{sprung} members were cut off");
}

#[test]
fn members_with_an_older_disk_sign_nothing_that_contradicts_them_and_follow() {
    let mut lapses = 0;
    for seed in 60..66 {
        let mut world = warmed(seed);
        for victim in [1, 1, 2] {
            let is_second = victim == 2;
            assert_eq!(
                world.roll_back(victim, &mut Rng::new(seed, 0)),
                !is_second,
                "seed {seed}: f is one"
            );
            world.run_for(1_500_000);
        }
        assert_settles(&mut world);
        let wiped = world.overviews().filter(|at| at.state == "wiped").count();
        assert!(wiped <= 1, "seed {seed}");
        lapses += wiped;
    }
    assert!(
        lapses >= 2,
        "an older disk mostly lacks a vote, not in {lapses} of 3"
    );
}

#[test]
fn committees_of_one_and_of_seven_order_and_settle() {
    for (seed, members) in [(50, 1), (51, 7), (52, 2)] {
        let options = Options {
            members,
            ..world(seed, "all")
        };
        assert_clean(&options);
    }
}

#[test]
fn one_seed_is_one_history() {
    for seed in [47, 49] {
        let (first, second) = (run(&world(seed, "all")), run(&world(seed, "all")));
        assert_eq!(first.audit, second.audit);
        assert_eq!(first.steps, second.steps);
        assert_ne!(first.audit, run(&world(seed + 1, "all")).audit);
    }
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_follows_when_it_returns() {
    let mut world = warmed(3);
    let leader = world.leader().expect("somebody leads");
    let before = world.oracle.height();
    isolate(&mut world, leader, false, true);
    world.run_for(20_000_000);
    // On links as slow as these a regency may end early, and its turn may come to the absent one.
    for _ in 0..40 {
        if world.leader() != Some(leader) {
            break;
        }
        world.run_for(500_000);
    }
    let overviews: Vec<_> = world.overviews().collect();
    assert_ne!(world.leader(), Some(leader), "{overviews:#?}");
    assert!(world.oracle.height() > before.plus(3), "the others go on");
    isolate(&mut world, leader, false, false);
    assert_settles(&mut world);
    let regencies: Vec<_> = world.overviews().map(|at| at.regency).collect();
    let seats = &regencies[..4];
    assert!(
        seats.iter().all(|regency| *regency == seats[0]),
        "{seats:?}"
    );
}

#[test]
fn one_member_and_then_all_restart_from_their_logs() {
    let mut world = warmed(5);
    world.restart(1, 1);
    world.run_for(2_000_000);
    let mut rng = Rng::new(5, 0);
    for member in 0..world.members.len() {
        world.lose_power(member, &mut rng);
    }
    let before = world.oracle.certified;
    assert!(before > Height(0), "something was promised");
    for member in 0..world.members.len() {
        world.start(member);
    }
    // This world's links are slow, and reconnecting alone takes seconds.
    let deadline = world.now + 30_000_000;
    world.run_until(deadline, |world| world.oracle.height() > before);
    assert!(world.oracle.height() > before, "the chain goes on");
    assert_settles(&mut world);
}

#[test]
fn an_application_that_errs_at_one_member_is_found() {
    let report = run(&Options {
        plant: Some(Mutant::OwnResults),
        ..world(8, "none")
    });
    let first = report.violations.first().expect("the planted bug is found");
    assert_eq!(first.oracle, "agreement");
    assert!(first.replay.contains("--seed 8"), "{first:?}");
}

#[test]
fn copies_of_what_executed_are_found_where_members_take_it_in_again() {
    let plain = Options {
        format: Some(1),
        ..world(8, "none")
    };
    assert_clean(&plain);
    let report = run(&Options {
        plant: Some(Mutant::TakenAgain),
        ..plain
    });
    let first = report.violations.first().expect("the planted bug is found");
    assert_eq!(first.oracle, "copies", "{first:?}");
}

#[test]
fn a_violation_shrinks_to_a_lesser_world_that_shows_it_too() {
    let options = Options {
        plant: Some(Mutant::OwnResults),
        ..world(8, "crash,loss,drift")
    };
    let first = run(&options).violations.remove(0);
    let least = shrink(&options, &first.oracle, &mut |_| {});
    assert!(least.steps < options.steps, "{least:?}");
    assert_eq!(least.faults, Faults::none());
    assert_eq!(run(&least).violations[0].oracle, first.oracle);
}

#[test]
fn many_runs_sum_up_in_the_order_of_seeds_on_any_number_of_threads() {
    let options = Options {
        steps: 1_000,
        ..world(60, "all")
    };
    let summary = run_many(&options, 4, 2, &|_| {});
    let alone = run_many(&options, 4, 1, &|_| {});
    assert_eq!(summary.blocks, alone.blocks);
    assert_eq!((summary.seeds, summary.first, summary.cores), (4, 60, 2));
    assert_eq!(summary.violations, alone.violations);
}

#[test]
fn faults_read_back_as_they_are_written() {
    for text in ["none", "all", "loss", "torn,drift", "crash,villains"] {
        assert_eq!(text.parse::<Faults>().expect("known").to_string(), text);
    }
    assert!("bogus".parse::<Faults>().is_err());
}

/// BFT-SMaRt came to a livelock after one node was cut off and came back.
#[test]
fn each_member_cut_off_in_turn_stops_nobody_else() {
    let mut world = warmed(3);
    for alone in 0..4 {
        let before = world.oracle.height();
        isolate(&mut world, alone, false, true);
        world.run_for(60_000_000);
        let height = world.oracle.height();
        assert!(
            height > before.plus(3),
            "{before} to {height} without {alone}"
        );
        isolate(&mut world, alone, false, false);
        world.run_for(2_000_000);
    }
    assert_settles(&mut world);
}

/// TigerBeetle met a storm of view changes behind a replica that was heard and heard nothing.
#[test]
#[ignore = "long: it simulates several minutes for each case"]
fn a_member_that_is_heard_and_hears_nothing_stops_nobody() {
    for deaf in 0..4 {
        let mut world = warmed(4);
        for other in (0..world.members.len()).filter(|other| *other != deaf) {
            world.net.cut(other, deaf, true);
        }
        let mut changes = Vec::new();
        for _ in 0..4 {
            let (height, regency) = (world.oracle.height(), world.counts.regencies);
            world.run_for(45_000_000);
            assert!(
                world.oracle.height() > height.plus(3),
                "it orders beside {deaf}"
            );
            changes.push(world.counts.regencies - regency);
        }
        assert!(changes[3] <= 1, "regencies beside {deaf}: {changes:?}");
        assert_settles(&mut world);
    }
}

#[test]
#[ignore = "long: it checks the simulator, and no behaviour of the product"]
fn ten_of_the_planted_bugs_break_a_rule_within_a_few_short_worlds() {
    let quick = [
        Mutant::SmallQuorum,
        Mutant::BlindAccept,
        Mutant::LockLost,
        Mutant::RegencyForgotten,
        Mutant::WriteTwice,
        Mutant::EagerJoin,
        Mutant::SequenceForgotten,
        Mutant::OwnResults,
        Mutant::EagerPersist,
    ];
    let options = Options {
        steps: 80_000,
        ..Options::default()
    };
    assert_all_found(&options, &quick, 5);

    // This one needs a transaction that happens to expire between its admission and its block.
    assert_all_found(&options, &[Mutant::ExpiryIgnored], 40);
}

#[test]
fn planted_bugs_in_the_code_shared_with_real_members_are_found() {
    let plants = [
        Mutant::SendOvertakesSave,
        Mutant::SkippedRecord,
        Mutant::EarlySnapshotDeletion,
    ];
    let options = Options {
        steps: 10_000,
        ..Options::default()
    };
    assert_all_found(&options, &plants, 60);
}

/// Cuts or restores every link of `alone`. If `in_silence` is set, no member is notified.
fn isolate(world: &mut World, alone: usize, in_silence: bool, is_cut: bool) {
    for other in (0..world.members.len()).filter(|other| *other != alone) {
        for (from, to) in [(alone, other), (other, alone)] {
            if in_silence {
                world.net.cut(from, to, is_cut);
            } else {
                world.cut_link(from, to, is_cut);
            }
        }
    }
}

/// What one member alone admits while the leader stands still is committed within so long, in
/// microseconds.
fn outcome_of_lone_work(seed: u64, in_silence: bool, is_origin_cut: bool) -> u64 {
    const PAUSE_US: u64 = 90_000_000;
    let mut world = warmed(seed);
    world.is_calm = true; // No more clients: nobody else has any work.
    world.run_for(20_000_000);
    let leader = world.leader().expect("somebody leads");
    let origin = (leader + 2) % 4;
    world.pause(leader, PAUSE_US);
    if is_origin_cut {
        isolate(&mut world, origin, in_silence, true);
        world.run_for(10_000);
    }
    let probe = world.clients.probe(world.oracle.height());
    let names = probe.1.transactions.iter();
    let names: Vec<_> = names.map(|t| (probe.1.client, t.sequence)).collect();
    world.input(origin, Input::Command(Command::Submit(probe)));
    if is_origin_cut {
        world.run_for(3_000_000);
        isolate(&mut world, origin, in_silence, false);
    }
    let start = world.now;
    for _ in 0..1_000 {
        if names.iter().all(|name| world.oracle.is_answered(name)) {
            return world.now - start;
        }
        world.run_for(100_000);
    }
    let at: Vec<_> = world.overviews().collect();
    panic!("seed {seed}: what {origin} admitted waits for {leader}: {at:#?}");
}

#[test]
fn work_that_one_member_alone_admitted_beside_a_leader_that_stands_still_is_committed() {
    for seed in 70..consortium_testing::tiered(71, 74) {
        for (in_silence, is_origin_cut) in [(false, false), (false, true), (true, true)] {
            let took = outcome_of_lone_work(seed, in_silence, is_origin_cut);
            println!("{seed} {in_silence} {is_origin_cut}: {took}");
            assert!(
                took < 30_000_000,
                "{seed} {in_silence} {is_origin_cut}: {took}"
            );
        }
    }
}

/// L5: regencies stop, whatever share of a leader's links flaps.
#[test]
#[ignore = "long: it simulates several minutes for each case"]
fn links_of_leaders_that_flap_for_minutes_change_few_regencies_and_then_none() {
    let cases = [(80, 1), (81, 2), (82, 3), (83, 3)];
    for (seed, share) in cases.into_iter().take(tiered(3, 4)) {
        let mut world = warmed(seed);
        let mut rng = Rng::new(seed, 9);
        let mut changes = Vec::new();
        for _ in 0..4 {
            let (before, height) = (world.counts.regencies, world.oracle.height());
            let end = world.now + 60_000_000;
            while world.now < end {
                // Whoever leads loses so many of its links at once, again and again.
                let one = world.leader().unwrap_or_default();
                let lasts = rng.within(20_000, 900_000);
                for other in (0..4).filter(|other| *other != one).take(share) {
                    world.cut_link(one, other, true);
                    world.later(lasts, Happening::Cut(one, other, false));
                }
                world.run_for(lasts + rng.within(50_000, 900_000));
            }
            assert!(world.oracle.height() > height, "seed {seed}: it orders");
            changes.push(world.counts.regencies - before);
        }
        assert!(changes.iter().sum::<u64>() <= 6, "seed {seed}: {changes:?}");
        assert!(changes[3] <= 1, "seed {seed}: {changes:?}");
        let before = world.counts.regencies;
        world.run_for(60_000_000);
        assert_eq!(world.counts.regencies, before, "seed {seed}: calm links");
        assert_settles(&mut world);
    }
}

#[test]
#[ignore = "long: it checks the simulator, and no behaviour of the product"]
fn planted_bugs_that_need_the_network_are_found_where_it_does_nothing_else() {
    let subtle = [
        Mutant::LowestLock,
        Mutant::DecisionProvesBelow,
        Mutant::UnprovedLock,
        Mutant::StopDataReused,
    ];
    let options = Options {
        steps: 60_000,
        faults: Faults::none().with(Fault::Ambush),
        // Ambushes wait for a lock, which members rarely take if they can decide unanimously.
        format: Some(1),
        ..Options::default()
    };
    // The rarest shows in one of these worlds of fifty or so.
    assert_all_found(&options, &subtle, 400);
}

#[test]
fn views_rotate_where_nothing_goes_wrong() {
    for seed in 90..tiered(91, 93) {
        let report = assert_clean(&Options {
            seed,
            steps: 20_000,
            faults: Faults::none(),
            rotation_blocks: 8,
            ..Options::default()
        });
        assert!(report.views > 3, "seed {seed}: {} views", report.views);
    }
}

#[cfg(feature = "threshold")]
#[test]
#[ignore = "long: the replica's tests draw a sample too, and so does `.ci/simulate`"]
fn samples_are_drawn_where_nothing_goes_wrong() {
    let report = assert_clean(&Options {
        seed: 90,
        members: 6,
        steps: 20_000,
        faults: Faults::none(),
        sample: true,
        ..Options::default()
    });
    assert!(report.views > 3, "{} views", report.views);
}
