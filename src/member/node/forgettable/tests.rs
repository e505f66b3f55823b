//! Tests the queue, the schedule and the frames for forgettable values. The store is tested
//! together with the application that uses it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::Reader;
use consortium_application::forgettable::{
    Forgettable, Prefixes, ProposedValue, StandIns, Written,
};
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::Salted;
use consortium_datadir::forgettable::files::{Name, Place};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::fetcher::{ANSWER_LIMIT, FIRST_PAUSE, Fetcher, Lacking, OPEN_MAX, SOUGHT_MAX};
use super::frame::{Claim, Frame, MARK, Offer};
use super::inbox::Inbox;
use crate::threads::messages::{FORGETTABLE_FRAMES_OF_ONE_MAX, FORGETTABLE_KEYS_MAX};

/// Describes a state that refers to no value.
pub(super) struct NothingWanted;

impl Forgettable for NothingWanted {
    fn prefixes(&self, _: &dyn Reader) -> Box<dyn Prefixes> {
        unreachable!("these tests scan no keys")
    }

    fn stand_ins<'a>(&self, _: &'a dyn Reader, _: &'a [u8]) -> Option<Box<dyn StandIns + 'a>> {
        None
    }

    fn is_erasable(&self, _: &dyn Reader, _: &[u8]) -> bool {
        false
    }

    fn erasures(&self, _: &dyn Reader, _: &[u8]) -> u64 {
        0
    }

    fn written(&self, _: &[u8]) -> Vec<Written> {
        Vec::new()
    }

    fn is_unsealed(&self, _: &dyn Reader, _: &[u8], _: &[u8; 32], _: &[u8]) -> bool {
        false
    }

    fn is_released(&self, _: &dyn Reader, _: &[u8]) -> bool {
        false
    }

    fn has_released(&self, _: &dyn Reader) -> bool {
        false
    }

    fn admits_proposals(&self, _: &dyn Reader) -> bool {
        false
    }

    fn is_proposed(&self, _: &dyn Reader, _: &[u8], _: &Digest) -> bool {
        false
    }

    fn proposed(&self, _: &dyn Reader, _: &[u8]) -> Vec<ProposedValue> {
        Vec::new()
    }
}

fn salted(key: impl Into<Bytes>, number: u8) -> Salted {
    Salted {
        key: key.into(),
        salt: [number; 32],
        value: format!("value {number}").into(),
    }
}

#[test]
fn the_inbox_is_bounded_and_says_that_it_lost_keys() {
    let (inbox, lack) = (Inbox::default(), Frame::Lack(Digest::ZERO).to_bytes());
    assert!(!inbox.on_frame(Digest::ZERO, &Bytes::from_static(&[1, 0, 0, 0])));
    (0..1000).for_each(|_| assert!(inbox.on_frame(Digest::ZERO, &lack)));
    assert!(inbox.on_frame(Digest([1; 32]), &lack));
    inbox.touch((0..=FORGETTABLE_KEYS_MAX).map(|number| number.to_string().into()));
    let mail = inbox.next(Duration::ZERO);
    let counts: Vec<usize> = mail.frames.values().map(Vec::len).collect();
    assert_eq!(counts, [FORGETTABLE_FRAMES_OF_ONE_MAX, 1]);
    assert!(mail.has_lost_keys);
}

fn lacking(number: usize) -> Lacking {
    let salted = salted(number.to_string(), 0);
    Lacking {
        digest: salted.digest(),
        key: salted.key,
        number: 1,
    }
}

#[test]
fn each_member_is_asked_in_turn_and_rounds_grow_apart_until_they_end() {
    let (mut fetcher, start) = (Fetcher::default(), Instant::now());
    let (peers, mut asked) = ([1, 2, 3].map(|it| Digest([it; 32])), Vec::new());
    fetcher.seek(start, lacking(0));
    assert_eq!(fetcher.overdue().count(), 0);
    for pauses in 0..1000 {
        let now = start + FIRST_PAUSE * pauses;
        let mut round = BTreeSet::new();
        while let Some((peer, it)) = fetcher.questions(now, &peers, |_| true).pop() {
            assert!(!fetcher.answered(now, &Digest::ZERO, &it.digest), "unasked");
            assert!(fetcher.answered(now, &peer, &it.digest));
            assert!(round.insert(peer));
        }
        asked.extend((round.len() == peers.len()).then_some(pauses));
    }
    assert_eq!(asked, [1, 3, 7, 15, 31, 63, 127]);
    assert_eq!((fetcher.count(), fetcher.has_left_out), (0, false));
    fetcher.resume(start);
    assert_eq!(fetcher.count(), 1, "it is found without a scan of all keys");
    assert_eq!(fetcher.overdue().count(), 1, "its warning stays");
}

#[test]
fn questions_and_sought_values_are_bounded_and_silence_frees_a_place() {
    let (mut fetcher, now, peers) = (Fetcher::default(), Instant::now(), [Digest::ZERO]);
    (0..=SOUGHT_MAX).for_each(|number| fetcher.seek(now, lacking(number)));
    assert_eq!((fetcher.count(), fetcher.has_left_out), (SOUGHT_MAX, true));
    let mut ask = |after| fetcher.questions(now + after, &peers, |_| true).len();
    let counts = [FIRST_PAUSE, FIRST_PAUSE, FIRST_PAUSE + ANSWER_LIMIT].map(&mut ask);
    assert_eq!(counts, [OPEN_MAX, 0, OPEN_MAX]);
    let later = now + ANSWER_LIMIT * 10;
    assert!(fetcher.questions(later, &peers, |_| false).is_empty());
    assert_eq!(fetcher.count(), 0, "what came meanwhile is sought no more");
}

#[test]
fn frames_and_names_have_one_form_and_nothing_else_is_read() {
    for seed in 0..2000 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let digest = Digest(rng.random());
        let key: Vec<u8> = (0..rng.random_range(1..9)).map(|_| rng.random()).collect();
        let claim = Claim {
            signer: PublicKey(Digest(rng.random())),
            sequence: rng.random(),
            operation: Digest(rng.random()),
            value: Written {
                key: key.clone().into(),
                digest,
                value_bytes_max: rng.random(),
            },
        };
        let frames = [
            Frame::Claim(claim.clone()),
            Frame::Deposit(claim, salted(key.clone(), rng.random())),
            Frame::Want(digest, key.clone().into()),
            Frame::Offer(Offer {
                height: consortium_committee::Height(rng.random()),
                digest,
                key: key.clone().into(),
            }),
            Frame::Give(salted(key.clone(), rng.random())),
            Frame::Confirm(digest),
            Frame::Have(salted(key, rng.random())),
            Frame::Lack(digest),
        ];
        for frame in frames {
            let bytes = frame.to_bytes();
            assert_eq!(Frame::from_bytes(&bytes), Some(frame), "seed {seed}");
            let mut bytes = bytes[..rng.random_range(MARK.len() + 1..=bytes.len())].to_vec();
            let at = rng.random_range(0..bytes.len());
            bytes[at] ^= 1 << rng.random_range(0..8);
            let bytes = Bytes::from(bytes);
            let read = Frame::from_bytes(&bytes);
            assert!(read.is_none_or(|it| it.to_bytes() == bytes), "seed {seed}");
        }
        for name in [Name::Value(rng.random(), digest), Name::Floor(seed)] {
            assert_eq!(Name::parse(&name.to_string()), Some(name), "seed {seed}");
            assert_eq!(Name::parse(&format!("0{name}")), None, "seed {seed}");
        }
        let place = Place::of(digest.as_bytes());
        assert_eq!(Place::parse(&place.to_string()), Some(place), "seed {seed}");
        assert_eq!(Place::parse(&format!("../{digest}")), None, "seed {seed}");
    }
}
