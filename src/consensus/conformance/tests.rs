//! The suite over our engines and over broken ones; what each engine makes of a fork; its cost.

use std::collections::BTreeSet;

use consortium_machine::{Span, Time};
use consortium_testing::tiered;

use super::chain::TRUNK;
use super::scenario::{Crashes, FORK, Faulty};
use super::*;
use crate::{
    Agreed, Engine, EngineFault, EngineFaultKind, EngineInput, EngineOutput, EngineSetup, Finality,
    ItemJudge, MakeError, engines, quorum_broadcast,
};

const SAMPLING: &str = "snowball:k=12,alpha=10,beta=10";

fn choice(text: &str) -> EngineChoice<'_> {
    EngineChoice::parse(text).expect("it is ours")
}

fn conforms(text: &str, members: usize, seeds: u64) {
    for seed in 0..seeds {
        assert_eq!(
            check_among(&choice(text), members, seed),
            Ok(()),
            "{text} among {members}"
        );
    }
}

fn gates_conform(members: usize, seeds: u64) {
    for plugin in engines().unwrap().iter().filter(|it| it.roles.gates_group) {
        match plugin.name {
            "honeybadger" => conforms("honeybadger:coin=public", members, seeds.div_ceil(3)),
            name => conforms(name, members, seeds),
        }
    }
}

#[test]
fn every_gate_conforms_among_up_to_4() {
    (1..=3).for_each(|members| gates_conform(members, 1));
    gates_conform(4, tiered(3, 9));
}

#[test]
#[ignore = "long: a larger committee than the test above"]
fn every_gate_conforms_among_7() {
    gates_conform(7, tiered(1, 2));
}

#[test]
#[ignore = "a further size"]
fn every_gate_conforms_among_10() {
    gates_conform(10, 1);
}

#[test]
#[ignore = "takes minutes"]
fn every_gate_conforms_among_31() {
    gates_conform(31, 1);
}

#[test]
#[ignore = "makes keys in each scenario, which takes long"]
#[cfg(feature = "hbbft")]
fn honeybadger_conforms_with_a_secret_coin() {
    conforms("honeybadger", 4, 1);
}

#[test]
fn snowball_conforms_where_it_samples() {
    conforms(SAMPLING, 20, tiered(1, 2));
}

#[test]
#[ignore = "takes minutes"]
fn the_engines_that_vote_conform_under_many_seeds() {
    for (members, seeds) in [(4, 300), (5, 50), (7, 50), (10, 30)] {
        conforms("snowball", members, seeds);
        conforms("quorum-broadcast", members, seeds / 3);
    }
    conforms(SAMPLING, 20, 20);
    conforms("snowball", 70, 1);
}

/// The places at which correct members end. All of them must have named the fork.
fn ends(text: &str, members: usize, scenario: Scenario, seed: u64) -> Vec<u64> {
    let (choice, places) = (choice(text), TRUNK + 1);
    let world = Subject::of(&choice, members, seed)
        .run(Scenario { places, ..scenario })
        .unwrap();
    let correct = || world.hosts.iter().filter(|host| host.is_correct);
    let named = world.oracle.conflicts.values().filter(|at| **at == places);
    assert_eq!(
        named.count(),
        correct().count(),
        "{members}, {scenario:?}, seed {seed}"
    );
    Vec::from_iter(BTreeSet::from_iter(correct().map(|host| host.mark.place)))
}

#[test]
fn snowball_settles_two_blocks_also_with_a_third_silent_or_a_tenth_lying() {
    for (text, members) in [
        ("snowball", 4),
        ("snowball", 7),
        ("snowball", 13),
        (SAMPLING, 20),
    ] {
        for (faulty, crashes, second_percent) in [
            (Faulty::None, Crashes::None, 50),
            (Faulty::None, Crashes::All, 50),
            (Faulty::Silent, Crashes::None, 34),
            (Faulty::Twins, Crashes::None, 50),
        ] {
            let fork = Scenario {
                faulty,
                crashes,
                second_percent,
                ..FORK
            };
            for seed in 0..tiered(2, 5) {
                let ends = ends(text, members, fork, seed);
                assert_eq!(ends, [TRUNK + 1], "{members}, {fork:?}, seed {seed}");
            }
        }
    }
}

#[test]
fn snowball_settles_a_long_fork_at_its_lowest_place() {
    let choice = choice("snowball");
    for seed in 0..20 {
        let world = Subject::of(&choice, 4, seed).run(FORK).unwrap();
        assert!(
            world.hosts.iter().all(|host| host.mark.place == TRUNK + 1),
            "seed {seed}"
        );
    }
}

#[test]
fn quorum_broadcast_stops_where_echoes_split_and_else_emits_one() {
    for seed in 0..5 {
        let uneven = Scenario {
            second_percent: 25,
            ..FORK
        };
        assert_eq!(ends("quorum-broadcast", 4, FORK, seed), [TRUNK]);
        assert_eq!(ends("quorum-broadcast", 4, uneven, seed), [TRUNK + 1]);
    }
}

fn trial(members: usize, loss_percent: u32, blocks: u64) -> Trial {
    Trial {
        members,
        loss_percent,
        blocks,
        seed: 1,
    }
}

#[test]
fn a_block_costs_what_the_profiles_say() {
    for (text, expected) in [
        ("certified", [0.0; 5]),
        ("snowball", [12.0, 696.0, 0.0, 1.0, 10.0]),
        ("quorum-broadcast", [24.0, 1_944.0, 4.0, 2.0, 20.0]),
    ] {
        let it = measure(&choice(text), trial(4, 0, 3)).unwrap();
        assert_eq!(
            [it.messages, it.bytes, it.saves, it.rounds, it.latency_ms],
            expected
        );
    }
}

#[test]
fn loss_costs_time_and_a_seed_measures_the_same_again() {
    for text in ["snowball", "snowball:k=5", "quorum-broadcast"] {
        let under = |loss| measure(&choice(text), trial(10, loss, 3)).unwrap();
        assert!(under(30).latency_ms > under(0).latency_ms, "{text}");
        assert_eq!(under(30), under(30));
    }
}

#[test]
fn a_trial_out_of_range_is_refused_with_the_range() {
    for bad in [
        trial(0, 0, 1),
        trial(1_001, 0, 1),
        trial(4, 51, 1),
        trial(4, 0, 0),
    ] {
        let refusal = measure(&choice("certified"), bad).unwrap_err();
        assert!(refusal.what.contains(" to "), "{refusal}");
    }
}

#[test]
#[ignore = "sends a million messages"]
fn a_thousand_members_decide_a_block_in_15_rounds_of_snowball() {
    let measured = measure(&choice("snowball"), trial(1_000, 0, 1)).unwrap();
    assert_eq!(measured.rounds, 2.0 * 15.0);
}

#[test]
fn an_engine_that_does_not_agree_is_not_held_to_forks() {
    let certified = choice("certified");
    assert_eq!(check(certified.plugin, 0), Ok(()));
    assert!(Subject::of(&certified, 4, 0).run(FORK).is_err());
}

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    SaysThingsOnce,
    NeverRests,
    Hoards,
    ForgetsItsMark,
    BelievesAnything,
    Slanders,
    AsksNobody,
    AltersPayloads,
}

/// `quorum-broadcast` with one flaw.
struct Flawed {
    engine: Box<dyn Engine>,
    flaw: Flaw,
    hoarded: usize,
}

fn flawed(mut setup: EngineSetup, flaw: Flaw) -> Result<Box<dyn Engine>, MakeError> {
    if flaw == Flaw::ForgetsItsMark {
        setup.emitted.place = 0;
    }
    setup
        .participants
        .retain(|p| flaw != Flaw::AsksNobody || Some(p.id) == setup.me);
    let engine = (quorum_broadcast::PLUGIN.make)(setup)?;
    Ok(Box::new(Flawed {
        engine,
        flaw,
        hoarded: 0,
    }))
}

impl Engine for Flawed {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn finality(&self) -> Finality {
        self.engine.finality()
    }

    fn handle(&mut self, now: Time, input: EngineInput, out: &mut Vec<EngineOutput>) {
        match (self.flaw, &input) {
            (Flaw::SaysThingsOnce, EngineInput::Timer(_)) => return,
            (Flaw::NeverRests, _) => out.push(EngineOutput::Arm {
                timer: 7,
                after: Span::from_ms(1_000),
            }),
            (Flaw::Hoards, EngineInput::Submit(item)) => self.hoarded += item.payload.len(),
            (Flaw::Slanders, EngineInput::Message { from, bytes }) => {
                out.push(EngineOutput::Fault(EngineFault {
                    who: Some(*from),
                    what: EngineFaultKind::BadMessage,
                    evidence: bytes.clone(),
                }));
            }
            _ => {}
        }
        self.engine.handle(now, input, out);
        for output in out.iter_mut().filter(|_| self.flaw == Flaw::AltersPayloads) {
            if let EngineOutput::Emit(Agreed { item, .. }) = output {
                item.payload.truncate(1);
            }
        }
    }

    fn ignored(&self) -> u64 {
        self.engine.ignored()
    }

    fn judge_by(&mut self, judge: ItemJudge) {
        let is_lax = self.flaw == Flaw::BelievesAnything;
        self.engine
            .judge_by(std::sync::Arc::new(move |item| is_lax || judge(item)));
    }

    fn agrees(&self) -> bool {
        true
    }

    fn held_bytes(&self) -> usize {
        self.hoarded
    }
}

#[test]
fn the_suite_finds_each_flaw() {
    let finds = |make, what: &str| {
        let plugin = EnginePlugin {
            make,
            ..quorum_broadcast::PLUGIN
        };
        let broken = check(&plugin, 0).expect_err(what);
        assert!(broken.what.contains(what), "{broken}");
    };
    finds(|it| flawed(it, Flaw::SaysThingsOnce), "stuck at");
    finds(|it| flawed(it, Flaw::NeverRests), "still active");
    finds(|it| flawed(it, Flaw::Hoards), "the limit is");
    finds(|it| flawed(it, Flaw::ForgetsItsMark), "but was at");
    finds(|it| flawed(it, Flaw::BelievesAnything), "without proof");
    finds(|it| flawed(it, Flaw::Slanders), "blames a correct member");
    finds(|it| flawed(it, Flaw::AsksNobody), "of one branch");
    finds(|it| flawed(it, Flaw::AltersPayloads), "no host submitted");
}
