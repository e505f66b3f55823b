//! The shared list from outside its crate, over every engine.

use consortium::consensus::engines;
use consortium::membership::{Consistency, SharedListError};

use super::*;

fn group_engines() -> Vec<&'static str> {
    let registry = engines().expect("names differ");
    let gates = registry.iter().filter(|plugin| plugin.roles.gates_group);
    gates.map(|plugin| plugin.name).collect()
}

/// Starts the founders, or starts them again from their disks; each of them may propose.
fn start(network: &mut Network, engine: &str) -> Result<()> {
    for name in FOUNDERS {
        let mut setup = setup(name, engine)?;
        setup.rule = Arc::new(|_, _, _| true);
        network.start(name, setup)?;
    }
    Ok(())
}

fn has_eve(network: &Network, name: &str) -> bool {
    let list = network.list(name).roster().list();
    list.get(&listed("eve").id).is_some()
}

#[test]
fn every_job_has_one_worker_and_who_was_away_catches_up() -> Result<()> {
    for engine in group_engines() {
        let mut network = run(engine)?;
        network.start("bea", setup("bea", engine)?)?;
        assert_eq!(network.list("bea").roster().list().height(), Height(1));
        network.run_to(Height(2))?;
        let own = |name| jobs_of(name, network.list(name).roster().list());
        let mut jobs = ["ada", "cy", "dan", "eve"].map(own).concat();
        jobs.sort_unstable();
        assert_eq!(jobs, JOBS, "{engine}");
        assert!(own("bea").is_empty(), "{engine}");
    }
    Ok(())
}

#[test]
fn a_proposal_outlives_power_cuts_of_all() -> Result<()> {
    for engine in group_engines() {
        let mut network = Network::default();
        start(&mut network, engine)?;
        network.propose("ada", &[Edit::Put(listed("eve"))])?;
        for ticks in 0..4 {
            (0..ticks).try_for_each(|_| network.tick())?;
            network.under_way.clear();
            start(&mut network, engine)?;
        }
        network.run_to(Height(1))?;
        assert!(
            FOUNDERS.iter().all(|name| has_eve(&network, name)),
            "{engine}"
        );
    }
    Ok(())
}

#[test]
fn two_proposals_at_once_make_one_list_where_the_engine_says_so() -> Result<()> {
    for engine in group_engines() {
        let mut network = Network::default();
        start(&mut network, engine)?;
        network.propose("ada", &[Edit::Put(listed("eve"))])?;
        network.propose("bea", &[Edit::Put(listed("fay"))])?;
        network.run_to(Height(1))?;
        let is_one = FOUNDERS
            .iter()
            .all(|name| has_eve(&network, name) == has_eve(&network, "ada"));
        let is_promised = network.list("ada").consistency() != Consistency::AsProposed;
        assert_eq!(is_one, is_promised, "{engine}");
    }
    Ok(())
}

#[test]
fn proposals_that_cannot_be_granted_are_refused() -> Result<()> {
    let mut network = Network::default();
    for name in ["ada", "bea", "eve"] {
        network.start(name, setup(name, "quorum-broadcast")?)?;
    }
    let join = [Edit::Put(listed("eve"))];
    let nobody = FOUNDERS.map(|name| Edit::Remove(listed(name).id));
    let huge = [Edit::Put(listed(&"e".repeat(70_000)))];
    for (name, edits, refusal) in [
        ("bea", &join[..], Some(SharedListError::NotAllowed)),
        ("eve", &join, Some(SharedListError::NotAllowed)),
        ("ada", &nobody, Some(SharedListError::Size)),
        ("ada", &huge, Some(SharedListError::Size)),
        ("ada", &join, None),
        ("ada", &join, Some(SharedListError::Busy)),
    ] {
        let error = network.propose(name, edits).err();
        assert_eq!(
            error.as_ref().and_then(|error| error.downcast_ref()),
            refusal.as_ref()
        );
    }
    Ok(())
}

#[test]
fn no_changed_or_cut_proposal_is_taken() -> Result<()> {
    // This engine takes whatever the list lets through.
    let mut network = Network::default();
    start(&mut network, "certified")?;
    network.under_way.clear();
    network.propose("ada", &[Edit::Put(listed("eve"))])?;
    network.crash("ada");
    let (from, _, bytes) = std::mem::take(&mut network.under_way).remove(0);
    let to = listed("bea").id;
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at % 8);
        network
            .under_way
            .extend([(from, to, changed), (from, to, bytes[..at].to_vec())]);
    }
    network.tick()?;
    assert_eq!(network.list("bea").roster().list().height(), Height(0));
    network.under_way.push((from, to, bytes));
    network.tick()?;
    assert!(has_eve(&network, "bea"));
    Ok(())
}

#[test]
fn the_word_of_one_member_does_not_move_a_follower() -> Result<()> {
    let engine = "quorum-broadcast";
    let mut network = run(engine)?;
    for name in ["cy", "dan"] {
        network.crash(name);
    }
    network.start("fay", setup("fay", engine)?)?;
    (0..200).try_for_each(|_| network.tick())?;
    assert!(!has_eve(&network, "fay"));
    network.start("cy", setup("cy", engine)?)?;
    network.run_to(Height(2))
}
