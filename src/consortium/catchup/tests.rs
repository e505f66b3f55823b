//! The machine as transcripts: a line tells it something, and what it then wants follows behind
//! arrows.
//!
//! Members are letters: we are `a`, and `a` to `d` sit in the view, so that one may be faulty.
//! Batches are numbers, and a proposal is a height with a letter.

use std::fmt::Write as _;

use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;

use super::machine::{CatchUp, Input, Output, Surroundings};
use super::missing_batches::Proposed;
use super::peers::Peers;
use super::pruned_peers::PrunedPeers;

const SEATS: [&str; 4] = ["a", "b", "c", "d"];
/// Heights above what is applied that a seat decides itself.
const WINDOW: u64 = 8;

fn letter(name: &str) -> Digest {
    Digest([name.as_bytes()[0]; 32])
}

fn member(name: &str) -> MemberId {
    MemberId(letter(name))
}

fn name(digest: &Digest) -> char {
    char::from(digest.0[0])
}

fn batch(number: u64) -> Digest {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    Digest(bytes)
}

/// Batches as they are written: `7 20-30`.
fn batches(words: &[&str]) -> Vec<Digest> {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let range = |word: &&str| {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        number(first)..=number(last)
    };
    words.iter().flat_map(range).map(batch).collect()
}

fn written(batches: &[Digest]) -> String {
    let number = |digest: &Digest| {
        let (head, _) = digest.0.split_first_chunk().expect("32 bytes");
        u64::from_be_bytes(*head)
    };
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for one in batches.iter().map(number) {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == one => *last = one,
            Some(_) | None => ranges.push((one, one)),
        }
    }
    let range = |(first, last): &(u64, u64)| {
        if first == last {
            format!(" {first}")
        } else {
            format!(" {first}-{last}")
        }
    };
    ranges.iter().map(range).collect()
}

/// The machine, and what is around it.
struct Scene {
    machine: CatchUp,
    here: Surroundings,
    /// Whether blocks lack batches: then the next one is not wholly here.
    is_lacking: bool,
}

impl Scene {
    fn new(me: &str) -> Self {
        let is_seat = SEATS.contains(&me);
        let here = Surroundings {
            applied: Height(0),
            reach: Height(0),
            newest: Height(0),
            deciding: Height(if is_seat { WINDOW } else { 0 }),
            leader: Some(member("b")),
            follows: false,
            executes: false,
            has_room: true,
            has_halted: false,
        };
        Self {
            machine: CatchUp::new(member(me), &SEATS.map(member)),
            here,
            is_lacking: false,
        }
    }

    /// What a line says; some only change what is around the machine.
    fn input(&mut self, line: &str) -> Option<Input> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let height = |word: &str| Height(word.parse().expect("a height"));
        let proposal = |at: &str, payload: &str| -> Proposed { (height(at), letter(payload)) };
        let input = match words[..] {
            ["start"] => Input::Start,
            ["connected", who] => Input::Connected(member(who)),
            ["disconnected", who] => Input::Disconnected(member(who)),
            ["ahead", who] => Input::Ahead(member(who)),
            ["timer"] => Input::Timer,
            ["certificate", newest] => {
                self.here.newest = height(newest);
                Input::Certificate
            }
            ["blocks", "to", last] => {
                let are_first = self.here.reach == self.here.applied;
                self.here.reach = height(last);
                self.here.follows = true;
                Input::Blocks { are_first }
            }
            ["pushed"] => Input::Pushed,
            ["(the", "overlay", "suspects", who, "now)"] => {
                self.machine.suspect(member(who), true);
                return None;
            }
            ["more"] => Input::More,
            ["applied", last] => {
                self.here.applied = height(last);
                Input::Applied
            }
            ["proposal", at, payload, "lacks", ref missing @ ..] => Input::Proposal {
                proposal: proposal(at, payload),
                missing: batches(missing),
                replaced: Vec::new(),
            },
            [
                "proposal",
                at,
                payload,
                "replaces",
                old,
                "lacks",
                ref missing @ ..,
            ] => Input::Proposal {
                proposal: proposal(at, payload),
                missing: batches(missing),
                replaced: vec![proposal(at, old)],
            },
            ["blocks", "lack", ref missing @ ..] => {
                self.is_lacking = !missing.is_empty();
                Input::Lacking(batches(missing).into_iter().collect())
            }
            ["batch", number] => Input::Batch {
                digest: batches(&[number])[0],
                bytes: 1_000,
            },
            ["pruned", "by", who, "below", first] => Input::Pruned {
                from: member(who),
                first: height(first),
                lacking: if self.is_lacking {
                    self.here.applied.next()
                } else {
                    self.here.reach.next()
                },
            },
            ["checkpoint", "of", who, "at", at] => Input::Shorter(member(who), height(at)),
            ["(no", "room)"] => {
                self.here.has_room = false;
                return None;
            }
            ["(room)"] => {
                self.here.has_room = true;
                return None;
            }
            _ => panic!("no such line: {line}"),
        };
        Some(input)
    }
}

fn said(output: &Output) -> String {
    match output {
        Output::AskBlocks(peer, from) => format!("ask {} for blocks from {from}", name(&peer.0)),
        Output::AskBatches(peer, batches) => {
            format!("ask {} for batches{}", name(&peer.0), written(batches))
        }
        Output::Arm(after) => format!("timer in {after}"),
        Output::Complete((at, payload)) => format!("proposal {at} {} is whole", name(payload)),
        Output::TooFar => "too far behind".into(),
        Output::Shorter => "a checkpoint is shorter".into(),
    }
}

/// Tells the machine of `me` every line without an arrow; those with one must follow from it.
fn play(me: &str, transcript: &str) {
    let mut scene = Scene::new(me);
    let (mut want, mut got) = (String::new(), String::new());
    for line in transcript.lines().map(str::trim) {
        writeln!(want, "{line}").expect("a string takes everything");
        if line.is_empty() || line.starts_with("->") {
            continue;
        }
        writeln!(got, "{line}").expect("a string takes everything");
        let input = scene.input(line);
        let outputs = input.map(|input| scene.machine.handle(input, &scene.here));
        for output in outputs.iter().flatten() {
            writeln!(got, "-> {}", said(output)).expect("a string takes everything");
        }
    }
    let want = want.trim();
    assert!(got.trim() == want, "it went\n\n{got}\nand not\n\n{want}");
}

#[test]
fn a_silent_peer_costs_one_turn() {
    play(
        "a",
        "connected b
         connected c
         connected d
         certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         timer
         -> ask c for blocks from 1
         -> timer in 200ms
         blocks to 64
         more
         -> ask c for blocks from 65",
    );
}

#[test]
fn a_peer_that_dropped_off_costs_nothing() {
    play(
        "a",
        "connected b
         connected c
         certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         disconnected b
         -> ask c for blocks from 1
         -> timer in 200ms
         timer
         -> ask c for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn where_no_link_stands_each_is_asked_in_turn_all_the_same() {
    play(
        "a",
        "certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         timer
         -> ask c for blocks from 1
         -> timer in 200ms
         connected d
         -> ask d for blocks from 1",
    );
}

#[test]
fn a_member_of_a_later_view_is_asked_too() {
    play(
        "a",
        "ahead e
         connected e
         ahead e
         certificate 300
         -> ask e for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn what_we_are_about_to_decide_is_waited_for() {
    play(
        "a",
        "connected b
         connected c
         certificate 5
         -> timer in 200ms
         timer
         -> ask c for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn answers_that_come_late_count() {
    play(
        "a",
        "connected b
         connected c
         connected d
         certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         blocks to 64
         blocks lack 1-3
         -> ask b for batches 1-3
         more
         -> ask b for blocks from 65
         timer
         -> timer in 200ms
         -> ask c for blocks from 65
         timer
         -> ask d for batches 1-3
         -> timer in 200ms
         -> ask d for blocks from 65
         batch 1
         batch 2
         batch 3
         blocks to 128
         blocks lack 4-5
         -> ask d for batches 4-5
         more
         -> ask d for blocks from 129",
    );
}

#[test]
fn without_room_no_more_blocks_are_asked_for() {
    play(
        "a",
        "connected b
         connected c
         certificate 3000
         -> ask b for blocks from 1
         -> timer in 200ms
         blocks to 1100
         (no room)
         more
         timer
         -> timer in 200ms
         (room)
         timer
         -> ask b for blocks from 1101
         -> timer in 200ms",
    );
}

#[test]
fn a_peer_that_pruned_passes_its_turn_on() {
    play(
        "a",
        "connected b
         connected c
         connected d
         certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         pruned by b below 200
         -> ask c for blocks from 1
         blocks to 250
         more
         -> ask c for blocks from 251
         pruned by d below 200",
    );
}

#[test]
fn where_all_have_pruned_we_are_too_far_behind() {
    play(
        "a",
        "connected b
         connected c
         connected d
         certificate 300
         -> ask b for blocks from 1
         -> timer in 200ms
         pruned by b below 200
         -> ask c for blocks from 1
         pruned by c below 150
         -> ask d for blocks from 1
         pruned by d below 180
         -> too far behind
         timer
         -> ask b for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn who_gives_no_batches_is_asked_for_the_block_to_learn_whether_it_pruned_them() {
    play(
        "a",
        "connected b
         connected c
         connected d
         certificate 64
         -> ask b for blocks from 1
         -> timer in 200ms
         blocks to 64
         blocks lack 1-64
         -> ask b for batches 1-64
         more
         timer
         -> timer in 200ms
         timer
         -> ask d for batches 1-64
         -> timer in 200ms
         timer
         -> ask b for batches 1-64
         -> timer in 200ms
         -> ask d for blocks from 1
         pruned by d below 200
         timer
         -> ask c for batches 1-64
         -> timer in 200ms
         -> ask b for blocks from 1
         pruned by b below 200
         timer
         -> ask d for batches 1-64
         -> timer in 200ms
         -> ask c for blocks from 1
         pruned by c below 200
         -> too far behind",
    );
}

#[test]
fn an_observer_asks_each_peer_in_turn_for_what_follows() {
    play(
        "o",
        "start
         -> ask a for blocks from 1
         -> timer in 2000ms
         connected b
         connected c
         timer
         -> ask b for blocks from 1
         -> timer in 2000ms
         timer
         -> ask c for blocks from 1
         -> timer in 2000ms
         timer
         -> ask b for blocks from 1
         -> timer in 2000ms
         certificate 3
         -> ask b for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn a_proposal_is_whole_with_its_last_batch() {
    play(
        "a",
        "connected b
         proposal 4 x lacks 7 8
         -> ask b for batches 7-8
         -> timer in 200ms
         proposal 5 x lacks 8 9
         batch 7
         batch 8
         -> proposal 4 x is whole
         proposal 5 y replaces x lacks 10
         batch 9
         batch 10
         -> proposal 5 y is whole",
    );
}

#[test]
fn batches_that_a_liar_invented_starve_no_others() {
    play(
        "a",
        "connected b
         connected c
         connected d
         proposal 1 x lacks 1-256
         -> ask b for batches 1-256
         -> timer in 200ms
         proposal 2 x lacks 257-512
         proposal 3 y lacks 600
         timer
         -> ask c for batches 257-512
         -> timer in 200ms
         timer
         -> ask d for batches 600 1-255
         -> timer in 200ms
         blocks lack 700
         timer
         -> ask b for batches 700 256-510
         -> timer in 200ms",
    );
}

#[test]
fn more_than_may_be_faulty_make_a_checkpoint_the_shorter_way() {
    play(
        "a",
        "connected b
         connected c
         connected d
         connected e
         ahead e
         certificate 9000
         -> ask b for blocks from 1
         -> timer in 200ms
         blocks to 64
         more
         -> ask b for blocks from 65
         checkpoint of b at 5000
         checkpoint of e at 5000
         timer
         -> ask c for blocks from 1
         -> ask c for blocks from 65
         -> timer in 200ms
         checkpoint of c at 5000
         -> a checkpoint is shorter
         checkpoint of d at 5000",
    );
}

/// Whether who lags is stranded within 300 turns, two of three having pruned what it lacks, while
/// the third gives `given` blocks each turn and one is made.
fn strands_at(given: u64) -> bool {
    let mut peers = Peers::new(member("a"), &SEATS.map(member));
    let mut pruned_peers = PrunedPeers::default();
    SEATS[1..]
        .iter()
        .for_each(|peer| peers.connect(member(peer)));
    for peer in &SEATS[2..] {
        pruned_peers.on_report(member(peer), Height(20_000), true);
    }
    let mut distance = 10_000;
    (0..300).any(|_| {
        pruned_peers.progressed();
        distance = distance + 1 - given;
        pruned_peers.end_turn(1, distance);
        pruned_peers.should_report(&peers, 1, distance)
    })
}

#[test]
fn one_that_gives_blocks_as_slowly_as_they_are_made_keeps_nobody_from_a_checkpoint() {
    assert!(strands_at(1));
    assert!(!strands_at(32));
}

#[test]
fn a_suspect_has_its_turn_in_one_round_of_four() {
    let mut peers = Peers::new(member("a"), &SEATS.map(member));
    ["b", "c", "d"]
        .into_iter()
        .for_each(|who| peers.connect(member(who)));
    let turns = |peers: &mut Peers, count: usize| -> String {
        let asked = (0..count).filter_map(|_| peers.next());
        asked.map(|peer| name(&peer.0)).collect()
    };
    peers.suspect(member("b"), true);
    peers.suspect(member("d"), true);
    assert_eq!(turns(&mut peers, 12), "cccbcdcccbcd");
    peers.suspect(member("c"), true);
    assert_eq!(turns(&mut peers, 3), "bcd", "it never narrows to nothing");
}

#[test]
fn a_suspect_whose_link_stands_costs_no_turn() {
    play(
        "a",
        "connected b
         connected c
         (the overlay suspects b now)
         certificate 300
         -> ask c for blocks from 1
         -> timer in 200ms",
    );
}

#[test]
fn batches_of_pushed_blocks_get_one_turn_to_come_and_nobody_is_polled_meanwhile() {
    play(
        "z",
        "connected b
         pushed
         blocks to 2
         blocks lack 7 8
         -> timer in 200ms
         batch 7
         timer
         -> ask b for batches 8
         -> timer in 200ms
         batch 8
         blocks lack
         timer
         -> timer in 2000ms
         timer
         -> ask b for blocks from 3
         -> timer in 2000ms",
    );
}
