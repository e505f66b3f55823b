//! Tests of one member of `full-gossip`.
//!
//! The tests of whole groups are in `src/lab/experiments/full_gossip_tests.rs`.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test picks the outputs it is about"
)]

use std::collections::BTreeSet;

use consortium_blocks::codec;
use consortium_crypto::Domain;
use consortium_crypto::internal::{simulated_key, simulated_verifier};
use proptest::prelude::*;

use super::envelope::{Envelope, Kind, Seal};
use super::*;

fn world_secret() -> Digest {
    Digest::of(Domain::Audit, b"overlays")
}

fn secret(i: usize) -> SecretKey {
    simulated_key([u8::try_from(i).expect("few") + 1; 32], world_secret())
}

fn member(i: usize) -> MemberId {
    MemberId::of(&secret(i).public())
}

fn members(n: usize) -> Vec<(MemberId, PublicKey)> {
    (0..n).map(|i| (member(i), secret(i).public())).collect()
}

fn setup(i: usize) -> OverlaySetup {
    OverlaySetup {
        chain: Digest::of(Domain::Chain, b"test"),
        identity: secret(i),
        verifier: simulated_verifier(world_secret()),
        seed: [u8::try_from(i).expect("few") * 20; 32],
        first_counter: 1 << 40,
    }
}

/// Returns the bytes that a broadcast of member `i` has on a link.
fn pushed(i: usize, counter: u64, content: &[u8]) -> Bytes {
    let seal = Seal::new("full-gossip", &setup(i));
    let content = Bytes::copy_from_slice(content);
    seal.close(Kind::Payload, counter, content).to_bytes()
}

/// Returns the message in which member `i` offers the broadcasts with these origins and counters.
fn offer(i: usize, names: Vec<(MemberId, u64)>) -> Bytes {
    let seal = Seal::new("full-gossip", &setup(i));
    seal.close(Kind::Have, 0, codec::encode(&names).into())
        .to_bytes()
}

pub(crate) fn tell(overlay: &mut dyn Overlay, input: OverlayInput) -> Vec<OverlayOutput> {
    tell_at(overlay, Time(0), input)
}

pub(crate) fn tell_at(
    overlay: &mut dyn Overlay,
    now: Time,
    input: OverlayInput,
) -> Vec<OverlayOutput> {
    let mut out = Vec::new();
    overlay.handle(now, input, &mut out);
    out
}

fn receive(overlay: &mut dyn Overlay, from: usize, bytes: Bytes) -> Vec<OverlayOutput> {
    let from = member(from);
    tell(overlay, OverlayInput::Message { from, bytes })
}

fn delivered(out: &[OverlayOutput]) -> Vec<(MemberId, Bytes)> {
    let deliver = |output: &OverlayOutput| match output {
        OverlayOutput::Deliver { origin, bytes } => Some((*origin, bytes.clone())),
        _ => None,
    };
    out.iter().filter_map(deliver).collect()
}

fn recipients(out: &[OverlayOutput]) -> Vec<MemberId> {
    let to = |output: &OverlayOutput| match output {
        OverlayOutput::Send { to, .. } => Some(*to),
        _ => None,
    };
    out.iter().filter_map(to).collect()
}

fn faults(out: &[OverlayOutput]) -> Vec<(MemberId, OverlayFaultKind)> {
    let fault = |output: &OverlayOutput| match output {
        OverlayOutput::Fault(fault) => Some((fault.who, fault.what)),
        _ => None,
    };
    out.iter().filter_map(fault).collect()
}

/// Member `i` that was told of `n` members, all of them reached.
fn listening(i: usize, n: usize) -> Box<dyn Overlay> {
    let registry = overlays().expect("names differ");
    let mut overlay = (registry.get("full-gossip").expect("it is ours").make)(setup(i));
    tell(&mut *overlay, OverlayInput::Members(members(n)));
    for other in (0..n).filter(|other| *other != i) {
        let up = OverlayInput::Reachable(member(other), true);
        tell(&mut *overlay, up);
    }
    overlay
}

#[test]
fn a_message_is_delivered_once_and_only_for_its_signer() {
    let mut overlay = listening(0, 4);
    let bytes = pushed(1, 5, b"hello");
    let out = receive(&mut *overlay, 2, bytes.clone());
    assert_eq!(delivered(&out), [(member(1), Bytes::from_static(b"hello"))]);
    assert_eq!(delivered(&receive(&mut *overlay, 1, bytes.clone())), []);
    assert_eq!(overlay.stats().repeated, 1);

    let mut forged = Envelope::from_bytes(&bytes).expect("it reads back");
    forged.counter = 6;
    let out = receive(&mut *overlay, 2, forged.to_bytes());
    assert_eq!(faults(&out), [(member(2), OverlayFaultKind::BadSignature)]);
    forged.kind = Kind::Have;
    let out = receive(&mut *overlay, 3, forged.to_bytes());
    assert_eq!(faults(&out), [(member(3), OverlayFaultKind::BadMessage)]);
    assert_eq!(delivered(&out), []);
}

#[test]
fn nothing_of_another_chain_or_overlay_is_heard() {
    let mut elsewhere = setup(1);
    elsewhere.chain = Digest::ZERO;
    let chain = Seal::new("full-gossip", &elsewhere);
    let overlay = Seal::new("swim", &setup(1));
    for (seal, from) in [(chain, 1), (overlay, 2)] {
        let mut overlay = listening(0, 4);
        let bytes = seal
            .close(Kind::Payload, 1, Bytes::from_static(b"x"))
            .to_bytes();
        let out = receive(&mut *overlay, from, bytes);
        assert_eq!(delivered(&out), []);
        assert_eq!(
            faults(&out),
            [(member(from), OverlayFaultKind::BadSignature)]
        );
    }
}

#[test]
fn who_is_not_listed_is_neither_heard_nor_suspected_nor_sent_to() {
    let mut overlay = listening(0, 3);
    let out = receive(&mut *overlay, 1, pushed(3, 1, b"x"));
    assert_eq!(out, [], "a relayed message of a stranger is dropped");
    assert_eq!(receive(&mut *overlay, 3, pushed(3, 1, b"x")), []);
    assert_eq!(receive(&mut *overlay, 3, pushed(1, 1, b"x")), []);
    assert_eq!(overlay.stats().refused, 3);
    for is_up in [true, false] {
        let input = OverlayInput::Reachable(member(3), is_up);
        assert_eq!(tell(&mut *overlay, input), []);
    }
    tell(&mut *overlay, OverlayInput::Members(members(2)));
    let out = tell(&mut *overlay, OverlayInput::Broadcast(Bytes::new()));
    assert_eq!(recipients(&out), [member(1)]);
}

#[test]
fn what_a_member_said_before_it_left_the_list_and_came_back_is_not_heard_twice() {
    let mut overlay = listening(0, 3);
    let said = pushed(1, 7, b"x");
    assert_eq!(delivered(&receive(&mut *overlay, 1, said.clone())).len(), 1);
    let stays = members(3).into_iter().filter(|(id, _)| *id != member(1));
    tell(&mut *overlay, OverlayInput::Members(stays.collect()));
    tell(&mut *overlay, OverlayInput::Members(members(3)));
    assert_eq!(delivered(&receive(&mut *overlay, 1, said)), []);
    assert_eq!(overlay.stats().repeated, 1);
}

#[test]
fn a_member_is_suspected_when_its_link_falls_and_trusted_when_it_stands() {
    let mut overlay = listening(0, 3);
    let mut say = |is_up| {
        let input = OverlayInput::Reachable(member(1), is_up);
        tell(&mut *overlay, input)
    };
    assert_eq!(say(false), [OverlayOutput::Suspect(member(1))]);
    assert_eq!(say(false), []);
    assert_eq!(say(true), [OverlayOutput::Trust(member(1))]);
    assert_eq!(say(true), []);
}

#[test]
fn a_flood_of_one_origin_is_cut_and_the_others_are_heard() {
    let mut overlay = listening(0, 4);
    let mut heard = 0;
    let mut told = Vec::new();
    for counter in 1..=4_000 {
        let out = receive(
            &mut *overlay,
            1 + usize::from(counter % 2 == 0),
            pushed(1, counter, b"x"),
        );
        heard += delivered(&out).len();
        told.extend(faults(&out));
    }
    assert_eq!(heard, 2_048, "four seconds of its share at once");
    assert_eq!(told, [(member(1), OverlayFaultKind::Flood)], "said once");
    let out = receive(&mut *overlay, 2, pushed(2, 1, b"y"));
    assert_eq!(delivered(&out).len(), 1);
}

#[test]
fn a_broadcast_beyond_our_own_bounds_is_dropped_and_counted() {
    let mut overlay = listening(0, 2);
    let long = Bytes::from(vec![0; CONTENT_BYTES_MAX + 1]);
    assert_eq!(tell(&mut *overlay, OverlayInput::Broadcast(long)), []);
    let longest = Bytes::from(vec![0; CONTENT_BYTES_MAX]);
    let out = tell(&mut *overlay, OverlayInput::Broadcast(longest));
    let OverlayOutput::Send { bytes, .. } = &out[0] else {
        panic!("it is sent: {out:?}");
    };
    assert!(bytes.len() <= ENVELOPE_BYTES_MAX);
    assert_eq!(
        delivered(&receive(&mut *listening(1, 2), 0, bytes.clone())).len(),
        1
    );
    for _ in 0..2_000 {
        tell(&mut *overlay, OverlayInput::Broadcast(Bytes::new()));
    }
    let stats = overlay.stats();
    assert!(stats.dropped > 900 && stats.sent < 1_100, "{stats:?}");
}

#[test]
fn offers_of_what_does_not_exist_cost_a_bounded_number_of_requests() {
    let mut overlay = listening(0, 4);
    let mut requests = 0;
    for k in 0..100_u64 {
        let names: Vec<_> = (0..64).map(|i| (member(2), 1 + k * 64 + i)).collect();
        requests += recipients(&receive(&mut *overlay, 1, offer(1, names))).len();
    }
    assert_eq!(requests, 1, "64 names are asked for at a time");
    assert_eq!(overlay.stats().dropped, 99 * 64);
    let too_many: Vec<_> = (0..65_u64).map(|i| (member(2), i)).collect();
    let out = receive(&mut *overlay, 1, offer(1, too_many));
    assert_eq!(faults(&out), [(member(1), OverlayFaultKind::BadMessage)]);
}

#[test]
fn a_holder_that_does_not_answer_is_passed_over() {
    let mut overlay = listening(0, 4);
    let mut offered_by = |i| receive(&mut *overlay, i, offer(i, vec![(member(3), 9)]));
    assert_eq!(recipients(&offered_by(1)), [member(1)]);
    assert_eq!(recipients(&offered_by(2)), []);
    let late = Time(0) + Span::from_ms(301);
    let out = tell_at(&mut *overlay, late, OverlayInput::Timer(0));
    assert_eq!(recipients(&out), [member(2)]);
    let later = late + Span::from_ms(301);
    assert_eq!(
        tell_at(&mut *overlay, later, OverlayInput::Timer(0)),
        [],
        "given up, quiet"
    );
}

proptest! {
    #[test]
    fn no_bytes_panic_or_deliver(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let mut overlay = listening(0, 4);
        prop_assert_eq!(delivered(&receive(&mut *overlay, 1, bytes.into())), []);
    }

    #[test]
    fn no_flipped_bit_delivers(at in 0_usize..120, bit in 0_u32..8) {
        let mut bytes = pushed(1, 5, b"hello").to_vec();
        let at = at % bytes.len();
        bytes[at] ^= 1 << bit;
        let mut overlay = listening(0, 4);
        prop_assert_eq!(delivered(&receive(&mut *overlay, 2, bytes.into())), []);
    }

    #[test]
    fn a_counter_is_fresh_once(
        counters in proptest::collection::vec(
            prop_oneof![1_u64..3_000, u64::MAX - 3_000..=u64::MAX],
            1..200,
        )
    ) {
        let mut overlay = listening(0, 2);
        let mut heard = BTreeSet::new();
        for counter in counters {
            let out = receive(&mut *overlay, 1, pushed(1, counter, b"x"));
            let is_heard = !delivered(&out).is_empty();
            let highest = heard.last().copied().unwrap_or(0);
            let is_new = !heard.contains(&counter);
            prop_assert_eq!(is_heard, is_new && highest.saturating_sub(counter) < 1024);
            heard.extend(is_heard.then_some(counter));
        }
    }
}
