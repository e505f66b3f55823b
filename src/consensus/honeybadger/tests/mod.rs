//! The engine's own cases: keys, subsets, encryption, power cuts, bad messages.

mod agreement;
mod net;

use std::ops::Range;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use hbbft_rand::rngs::StdRng;
use hbbft_rand::{Rng, SeedableRng};

use self::net::{Net, id, setup};
use super::topic::{Estimate, Kind, Message, Step, Topic, Vote};
use super::wire::{Body, Slot, Want};
use super::*;
use crate::{Conflict, EngineFault, EngineFaultKind, Item, JournalRecord, Mark, Participant};

const CHAIN: Digest = Digest([9; 32]);
const PUBLIC: &[(&str, &str)] = &[("coin", "public")];
const ENCRYPT: &[(&str, &str)] = &[("encrypt", "true")];
/// The branch whose items the judge refuses.
const FORGED: u8 = 66;

fn item(place: u64, branch: u8) -> Item {
    Item {
        place,
        digest: Digest([branch; 32]),
        payload: vec![branch; 100].into(),
    }
}

fn vote(round: u64, vote: Vote) -> Bytes {
    wire::bytes_of(&Message::Subset(1, Step::Agreement(round, vote)))
}

fn bval(round: u64, value: bool) -> Bytes {
    vote(round, Vote::Estimate(Estimate::BVal(value)))
}

fn subset_of(item: &Item) -> Vec<(MemberId, Bytes)> {
    codec::decode(&item.payload, usize::MAX).unwrap()
}

#[test]
#[ignore = "long: it repeats a shorter test with further sizes"]
fn groups_of_any_size_make_keys_and_agree_while_f_are_silent() {
    for n in [1, 2, 3, 4, 5, 7] {
        let (mut net, up) = (Net::new(PLUGIN.make, n, 1), n - (n - 1) / 3);
        net.loss = 0.1;
        net.start(0..up, &[]);
        net.submit(0..up, &item(3, 1));
        net.settle();
        assert_eq!(net.agreed(0..up), [item(3, 1)], "n = {n}");
        net.assert_faultless();
    }
}

#[test]
fn one_who_missed_the_keys_gets_a_share_that_decrypts_though_a_dealer_is_gone() {
    let mut net = Net::new(subsets, 4, 2);
    net.start(0..3, ENCRYPT);
    net.settle();
    net.hosts[0].engine = None;
    net.start(1..4, ENCRYPT);
    net.settle();
    net.start(3..4, ENCRYPT);
    net.submit(1..4, &item(1, 1));
    // Nobody hears member 1 decrypt, so member 2 needs the share of the latecomer.
    let decrypts = |message: &Bytes| Topic::of(message, 1000).unwrap().kind == Kind::Decryption;
    while !net.flying.is_empty() {
        let (from, to, mut bytes) = net.flying.remove(0);
        let (head, body) = wire::split(&bytes).unwrap();
        match wire::decode(body) {
            Some(Body::Says(mut messages)) if from == 1 => {
                messages.retain(|message| !decrypts(message));
                bytes = wire::encode(&CHAIN, head.slot, &Body::Says(messages));
            }
            Some(Body::Part(_)) => continue,
            _ => {}
        }
        assert!(!bytes.windows(20).any(|run| run == [1; 20]), "in the clear");
        net.deliver(from, to, bytes);
    }
    assert_eq!(subset_of(&net.agreed(1..4)[0])[0].1, item(1, 1).payload);
    net.assert_faultless();
}

#[test]
fn a_contribution_that_is_no_ciphertext_names_its_proposer_and_stops_nothing() {
    let mut net = Net::new(PLUGIN.make, 4, 3);
    net.start(0..2, ENCRYPT);
    net.start(2..3, &[]);
    net.submit(0..3, &item(1, 1));
    assert!((0..9000).any(|_| net.step() && !net.hosts[0].faults.is_empty()));
    assert_eq!(net.hosts[0].faults[0].who, Some(id(2)));
    net.start(3..4, ENCRYPT);
    net.submit(3..4, &item(1, 1));
    net.hosts[2].engine = None;
    net.settle();
    assert_eq!(net.agreed(0..2), [item(1, 1)]);
    assert_eq!(net.agreed(3..4), [item(1, 1)]);
}

/// Hosts restart alone or all at once, and submit something else each time.
fn power_cuts(n: usize, parameters: &[(&str, &str)], seed: u64) {
    let mut net = Net::new(subsets, n, seed);
    let (mut up, f) = (n, (n - 1) / 3);
    net.loss = 0.15;
    net.start(0..n, parameters);
    for place in 1..=2 {
        for life in 0..4 {
            for me in 0..up {
                net.submit(me..me + 1, &item(place, (4 * me + life) as u8));
            }
            for _ in 0..net.dice.gen_range(0, 4 * n.pow(3)) {
                net.step();
            }
            let first = net.dice.gen_range(0, up);
            net.flying.retain(|(from, ..)| *from < first);
            if up > n - f && net.dice.gen_bool(0.2) {
                up -= 1;
                net.hosts[up].engine = None;
            }
            net.start(first..up, parameters);
        }
        (0..up).for_each(|me| net.submit(me..me + 1, &item(place, 4 * me as u8)));
        net.settle();
        let last = net.agreed(0..up).last().unwrap();
        let subset = subset_of(last);
        assert_eq!(last.place, place, "seed {seed}");
        assert!(subset.len() >= n - f, "seed {seed}");
        assert!(subset.is_sorted_by(|a, b| a.0 < b.0), "seed {seed}");
        for (by, bytes) in subset {
            assert_eq!(by, id(usize::from(bytes[0] / 4)), "seed {seed}");
        }
    }
    net.assert_faultless();
}

#[test]
fn power_cuts_strand_nobody_and_make_nobody_contradict_himself() {
    (0..30).for_each(|seed| power_cuts(4, PUBLIC, seed));
    power_cuts(7, PUBLIC, 0);
    power_cuts(4, ENCRYPT, 0);
}

#[test]
#[ignore = "takes minutes"]
fn power_cuts_under_many_seeds() {
    (30..900).for_each(|seed| power_cuts(4 + usize::from(seed % 4 == 0), PUBLIC, seed));
    (1..40).for_each(|seed| power_cuts(7, PUBLIC, seed));
    (1..20).for_each(|seed| power_cuts(4, &[], seed));
}

#[test]
fn what_the_host_lost_is_emitted_again_from_the_journal_alone() {
    let mut net = Net::new(subsets, 4, 4);
    net.start(0..4, PUBLIC);
    (1..=6).for_each(|place| net.submit(0..4, &item(place, 1)));
    net.settle();
    net.hosts[0].emitted.truncate(1);
    net.start(0..1, PUBLIC);
    assert_eq!(net.agreed(0..4).len(), 6);
}

#[test]
fn a_laggard_gets_the_longest_subset_from_those_who_restarted_above_it() {
    let mut net = Net::new(|setup| subsets_of(setup, CONTRIBUTION_BYTES_MAX), 4, 5);
    let mut long = item(1, 1);
    long.payload = vec![1; CONTRIBUTION_BYTES_MAX].into();
    net.start(0..3, PUBLIC);
    net.submit(0..3, &long);
    net.settle();
    net.hosts[0].engine = None;
    net.start(1..4, PUBLIC);
    net.submit(1..4, &item(2, 1));
    net.settle();
    assert_eq!(net.agreed(1..4).len(), 2);
    assert_eq!(subset_of(&net.hosts[3].emitted[0])[2].1, long.payload);
}

#[test]
fn an_item_of_another_branch_never_follows_an_emission() {
    let mut net = Net::new(PLUGIN.make, 4, 9);
    net.start(0..4, PUBLIC);
    net.submit(0..3, &item(1, 1));
    net.submit(3..4, &item(2, 2));
    assert!((0..2000).all(|_| net.step()));
    // Member 2 lies: it backs both branches. Member 3 never had the first.
    net.submit(2..3, &item(2, 2));
    net.submit(0..1, &item(2, 1));
    assert!((0..2000).all(|_| net.step()));
    assert_eq!(net.agreed(0..4), [item(1, 1)]);
    net.start(1..2, PUBLIC);
    net.submit(1..2, &item(2, 1));
    net.settle();
    assert_eq!(net.agreed(0..4), [item(1, 1), item(2, 1)]);
}

#[test]
fn a_candidate_counts_only_with_a_quorums_signatures_and_the_judges_approval() {
    let judge: ItemJudge = std::sync::Arc::new(|it| it.digest.0[0] != FORGED);
    let group = |me| Group::of(setup(4, me), Rule::Gate(Some(judge.clone()))).unwrap();
    let part = |it: Item, signers: &[usize]| {
        let what = group(0)
            .statement("backing")
            .u64(it.place)
            .digest(&it.digest)
            .u64(0);
        let claims = signers
            .iter()
            .map(|by| (0u64, group(*by).secret.sign(&what)));
        let claims = Vec::from_iter((0u16..).zip(claims));
        (
            0,
            wire::bytes_of(&(it.place, it.digest, it.payload, None::<()>, claims)),
        )
    };
    let batch = vec![
        part(item(5, 1), &[0, 1, 2]),
        part(item(6, 1), &[0, 1, 2]),
        part(item(7, 1), &[0, 1]),
        part(item(8, 1), &[0, 1, 1]),
        part(item(9, FORGED), &[0, 1, 2]),
        (0, Bytes::new()),
    ];
    let select = |next| backing::Candidate::select(&group(0), next, batch.clone(), &batch[0].1);
    assert_eq!(select(3), batch[1..2]);
    assert_eq!(select(7), []);
}

#[test]
fn of_two_items_at_one_place_all_emit_the_same_and_then_nothing() {
    let mut net = Net::new(PLUGIN.make, 4, 6);
    net.start(0..4, PUBLIC);
    net.submit(0..2, &item(1, 1));
    net.submit(2..4, &item(1, 2));
    net.settle();
    net.start(0..4, PUBLIC);
    net.submit(0..4, &item(2, 1));
    net.settle();
    let [emitted] = net.agreed(0..4) else {
        panic!("one is emitted");
    };
    for host in &net.hosts {
        assert_eq!(host.faults.len(), 2, "once in each life");
        let conflict = Conflict::from_bytes(&host.faults[1].evidence).unwrap();
        assert_eq!(conflict.emitted, emitted.digest);
        assert_ne!(conflict.other, emitted.digest);
    }
}

#[test]
fn damaged_messages_of_one_member_blame_nobody_else_and_stop_nothing() {
    let mut before = Net::new(PLUGIN.make, 4, 7);
    before.start(0..4, &[]);
    before.submit(0..4, &item(1, 1));
    before.settle();
    let samples = Vec::from_iter(before.samples.values());
    let mut net = Net::new(PLUGIN.make, 4, 7);
    net.start(0..3, &[]);
    net.submit(0..3, &item(1, 1));
    for turn in 0..20_000 {
        let mut bytes = samples[net.dice.gen_range(0, samples.len())].to_vec();
        let at = net.dice.gen_range(0, bytes.len());
        match net.dice.gen_range(0, 4) {
            0 => bytes.truncate(at),
            1 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 255),
            _ => bytes[at] ^= 1 << net.dice.gen_range(0, 8),
        }
        net.deliver(3, turn % 3, bytes.into());
        if turn % 50 == 0 {
            net.step();
        }
    }
    net.settle();
    assert_eq!(net.agreed(0..3), [item(1, 1)]);
    let mut faults = net.hosts.iter().flat_map(|host| &host.faults);
    assert!(faults.all(|fault| fault.who == Some(id(3))));
}

#[test]
fn a_flood_fills_neither_memory_nor_the_journal_nor_the_link() {
    let mut net = Net::new(subsets, 4, 8);
    net.start(0..1, PUBLIC);
    net.submit(0..1, &item(1, 1));
    net.flying.clear();
    for count in 0..5000 {
        for (place, body) in [
            (1, Body::Says(vec![bval(count, true)])),
            (1, Body::Ask(Want::Messages(0))),
            (count, Body::Part(vec![count as u8; 1000].into())),
        ] {
            net.deliver(3, 0, wire::encode(&CHAIN, Slot::at(place), &body));
        }
    }
    assert!(net.hosts[0].engine.as_ref().unwrap().held_bytes() < 300 << 10);
    assert_eq!((net.hosts[0].journal.len(), net.flying.len()), (1, 1));
}

#[test]
fn bad_setups_and_parameters_are_refused_and_a_watcher_is_silent() {
    assert!((PLUGIN.make)(setup(PARTICIPANTS_MAX + 1, 0)).is_err());
    let mut watcher = setup(4, 0);
    (watcher.me, watcher.secret) = (None, None);
    let mut engine = (PLUGIN.make)(watcher.clone()).unwrap();
    for bad in [("encrypt", "2"), ("coin", ""), ("k", "1"), ENCRYPT[0]] {
        let reason = engine.configure(&[PUBLIC[0], bad]).unwrap_err();
        assert!(reason.contains(&format!("'{}'", bad.0)), "{reason}");
    }
    let mut out = Vec::new();
    engine.handle(Time(0), EngineInput::Submit(item(1, 1)), &mut out);
    assert_eq!((out.len(), engine.ignored()), (0, 1));
    watcher.journal.push(Bytes::from_static(b"torn"));
    let broken = MakeError::Journal { index: 0 };
    assert_eq!((PLUGIN.make)(watcher).err(), Some(broken));
}

#[test]
fn only_one_who_works_on_a_place_opens_it() {
    let opens = |place, body| open_place(&wire::encode(&CHAIN, Slot::at(place), &body));
    assert_eq!(opens(5, Body::Says(vec![bval(0, true)])), Some(5));
    assert_eq!(opens(5, Body::Ask(Want::Messages(0))), Some(5));
    assert_eq!(opens(5, Body::Ask(Want::Backings)), None);
    assert_eq!(opens(0, Body::Ask(Want::Messages(0))), None);
}

#[test]
fn questions_about_ever_higher_slots_draw_our_backings_once() {
    let mut net = Net::new(PLUGIN.make, 4, 10);
    net.start(0..1, PUBLIC);
    net.submit(0..1, &item(1, 1));
    net.flying.clear();
    let ask = Body::Ask(Want::Backings);
    (1..50).for_each(|place| net.deliver(3, 0, wire::encode(&CHAIN, Slot::at(place), &ask)));
    assert_eq!(net.flying.len(), 1);
}

#[test]
fn a_flood_of_questions_about_keys_draws_the_row_and_the_points_once() {
    use keys::KeyMessage::{WantPoints, WantRow};
    let mut net = Net::new(PLUGIN.make, 4, 11);
    net.start(0..1, &[]);
    net.flying.clear();
    let key = wire::bytes_of(&net.dice.r#gen::<hbbft::crypto::SecretKey>().public_key());
    for want in [WantRow, WantPoints].repeat(20) {
        let body = Body::Keys(want(key.clone()));
        net.deliver(3, 0, wire::encode(&CHAIN, Slot::KEYS, &body));
    }
    assert_eq!(net.flying.len(), 2);
}
