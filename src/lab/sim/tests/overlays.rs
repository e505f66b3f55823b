//! Worlds on other overlays than the default: who has no seat gets every block, and how.

use consortium_overlays::overlays;

use super::*;

const OBSERVERS: u32 = 8;

fn over(overlays: &[&str], seed: u64, faults: &str) -> Options {
    Options {
        overlays: overlays.iter().map(|name| (*name).into()).collect(),
        observers: Some(OBSERVERS),
        steps: 20_000,
        ..world(seed, faults)
    }
}

/// The first world without faults whose links are quick and steady, and whose batches are large.
fn steady(overlays: &[&str]) -> Options {
    let is_steady = |options: &Options| {
        let setting = Setting::draw(options);
        let weather = setting.weather;
        let is_quick = weather.spread == Spread::Constant && weather.delay_us < 10_000;
        is_quick && setting.large >= 40 && !setting.is_complete
    };
    let mut worlds = (0..).map(|seed| over(overlays, seed, "none"));
    worlds.find(is_steady).expect("seeds do not end")
}

#[test]
fn blocks_are_pushed_where_the_overlay_reaches_observers_and_pulled_elsewhere() {
    let pulls = |overlay| {
        let report = assert_clean(&steady(&[overlay]));
        let pulls = times(&report, "pulls");
        pulls as f64 / (report.blocks * u64::from(OBSERVERS)) as f64
    };
    let (pushed, pulled) = (pulls("hyparview"), pulls("full-gossip"));
    assert!(pushed < 0.05 && pulled > 0.5, "{pushed} and {pulled}");
}

#[test]
fn a_tree_brings_each_broadcast_about_once() {
    let mut world = World::new(&steady(&["hyparview"]));
    world.begin();
    let mut copies_after = |us| {
        world.run_for(us);
        let running = world.members.iter().flat_map(|member| &member.running);
        let stats = running.map(|running| running.replica.hosted_overlay().stats());
        stats.fold((0, 0), |sum, one| {
            (sum.0 + one.delivered, sum.1 + one.repeated)
        })
    };
    let (before, after) = (copies_after(10_000_000), copies_after(30_000_000));
    let (delivered, repeated) = (after.0 - before.0, after.1 - before.1);
    assert!(delivered > 100, "{delivered}");
    assert!(repeated * 20 <= delivered, "{repeated} of {delivered}");
}

#[test]
fn every_overlay_serves_a_ledger_that_rotates_and_prunes_under_every_fault() {
    let registry = overlays().expect("names differ");
    for (seed, plugin) in (1..).zip(registry.iter()) {
        assert_clean(&Options {
            rotation_blocks: 16,
            checkpoint_blocks: 20,
            observers: Some(3),
            ..over(&[plugin.name], seed, "all")
        });
    }
}

#[test]
fn nobody_lacks_blocks_because_overlays_differ() {
    for mixed in [
        &["hyparview", "full-gossip"][..],
        &["full-gossip", "hyparview", "swim"],
    ] {
        let options = over(mixed, 5, "loss,restart");
        assert!(options.replay().contains(" --overlay hyparview --"));
        assert_clean(&options);
    }
}

#[test]
#[ignore = "long: it repeats a shorter test with every overlay"]
fn newcomers_fetch_a_checkpoint_over_every_overlay() {
    let registry = overlays().expect("names differ");
    for plugin in registry.iter() {
        let report = assert_clean(&Options {
            checkpoint_blocks: 8,
            joiners: Some(2),
            observers: Some(0),
            ..steady(&[plugin.name])
        });
        let fetched = report.faults.get("snapshots fetched");
        assert!(fetched >= Some(&2), "{}: {report:?}", plugin.name);
    }
}
