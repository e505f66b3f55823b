//! Compares the searches for spaces and near misses with what a scan of all spaces would find.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::testing::full_genesis;
use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};

use super::first_edition::near_miss::{known_matches, matches};
use super::source::can_vouch_for_empty;
use super::spaces::{Listed, PAGE_SPACES, Space, SpaceSource, Spaces};
use crate::AskError;
use crate::api::Problem;
use crate::connect::denial::PROOF_WITHHELD;

/// A list of spaces that records where each request starts.
struct List {
    prefixes: BTreeSet<Bytes>,
    is_scoped: bool,
    requests: Vec<Bytes>,
}

impl SpaceSource for List {
    async fn proved(&mut self, from: Bytes) -> Result<Listed, AskError> {
        if self.is_scoped {
            return Err(AskError::Problem(Problem::new(403, PROOF_WITHHELD, "", "")));
        }
        self.agreed(Bytes::new(), from).await
    }

    async fn agreed(&mut self, prefix: Bytes, from: Bytes) -> Result<Listed, AskError> {
        self.requests.push(from.clone());
        let overlaps =
            |it: &&Bytes| prefix.starts_with(it) || it.starts_with(&prefix) && **it >= from;
        let mut all = self.prefixes.iter().filter(overlaps).cloned();
        let spaces = all.by_ref().take(PAGE_SPACES.into()).map(|prefix| Space {
            prefix,
            is_forgettable: true,
            is_once: false,
            has_private_fields: false,
        });
        Ok(Listed {
            spaces: spaces.collect(),
            next: all.next(),
        })
    }
}

fn spaces(prefixes: impl IntoIterator<Item = String>, is_scoped: bool) -> Spaces<List> {
    Spaces::new(List {
        prefixes: prefixes.into_iter().map(Bytes::from).collect(),
        is_scoped,
        requests: Vec::new(),
    })
}

#[tokio::test]
async fn the_search_finds_the_same_space_as_a_scan() {
    for seed in 0..8 {
        let mut rng = ChaCha12Rng::seed_from_u64(seed);
        let mut word = |shortest| {
            let length = shortest + rng.next_u32() % 6;
            let letter = |_| ['a', 'b', 'A', '/', '\0'][rng.next_u32() as usize % 5];
            String::from_iter((0..length).map(letter))
        };
        let mut all: Vec<String> = Vec::new();
        for new in (0..400).map(|_| word(3)) {
            if !(all.iter()).any(|it| it.starts_with(&new) || new.starts_with(it)) {
                all.push(new);
            }
        }
        let mut spaces = spaces(all.clone(), seed % 2 == 1);
        for key in (0..300).map(|_| word(2)) {
            let before = spaces.source.requests.len();
            let found = spaces.covering(key.as_bytes()).await.unwrap();
            let scanned = all.iter().find(|it| key.starts_with(*it)).cloned();
            let (found, scanned) = (found.map(|it| it.prefix), scanned.map(Bytes::from));
            assert_eq!(found, scanned, "seed {seed}, key {key:?}");
            assert!(spaces.source.requests.len() - before <= key.len() + 1);
        }
        all.retain(|it| it.starts_with('a'));
        all.sort();
        let listed = spaces.overlapping(&"a".into()).await.unwrap();
        assert_eq!(Vec::from_iter(listed.into_iter().map(|it| it.prefix)), all);
    }
}

#[tokio::test]
async fn near_misses_are_found_among_many_spaces_without_sending_the_name() {
    let own = ["people/", "HR_Files/", "/Ärzte/", "p_", "_private/al/Bids/"];
    for count in [0, 15, 16, 300] {
        for (key, meant) in [
            ("People/~", Some("people/~")),
            (" //peo\u{200b}ple /~", Some("people/~")),
            ("hrfiles/~", Some("HR_Files/~")),
            ("ärzte/~", Some("/Ärzte/~")),
            ("P_~", Some("p_~")),
            ("private/AL/bids/~", Some("_private/al/Bids/~")),
            ("/_private/al/Bids/_~", Some("_private/al/Bids/_~")),
            ("people/~", None),
            ("peoples/~", None),
            ("price", None),
            ("/", None),
        ] {
            let others = |number| ["!", "_private/a", "pa"].map(|it| format!("{it}/{number}/"));
            let all = (0..count).flat_map(others).chain(own.map(String::from));
            let mut spaces = spaces(all, false);
            let found = matches(&mut spaces, key.as_bytes()).await.unwrap();
            let found = Vec::from_iter(found.iter().map(|it| it.corrected(key.as_bytes())));
            assert_eq!(found, Vec::from_iter(meant), "{key:?} among {count}");
            let requests = spaces.source.requests;
            assert!(requests.len() <= 12, "{requests:?}");
            assert!(!requests.concat().contains(&b'~'), "{requests:?}");
        }
    }
}

#[tokio::test]
async fn no_key_under_a_public_prefix_is_in_a_space_or_near_one() {
    let all = ["ab/", "B_", "/ba", "a/b"].map(String::from);
    let word = |number: usize| [1, 5, 25, 125].map(|it| b"abB/_"[number / it % 5]);
    for is_scoped in [false, true] {
        let (mut cached, mut public) = (spaces(all.clone(), is_scoped), 0);
        for key in (0..625).map(word) {
            if cached.is_public(&key) {
                let mut fresh = spaces(all.clone(), is_scoped);
                assert_eq!(fresh.covering(&key).await.unwrap(), None, "{key:?}");
                assert!(
                    matches(&mut fresh, &key).await.unwrap().is_empty(),
                    "{key:?}"
                );
                public += 1;
            } else if cached.covering(&key).await.unwrap().is_none() {
                matches(&mut cached, &key).await.unwrap();
            }
        }
        assert!(public > 0);
    }
}

#[tokio::test]
async fn a_key_without_a_near_miss_is_searched_again_after_a_further_page() {
    let first_page = (0..=PAGE_SPACES).map(|number| format!("!{number}/"));
    let spaces = &mut spaces(first_page.chain(["people/".into()]), false);
    spaces.read(b"").await.unwrap();
    assert!(known_matches(spaces, b"People/1").await.unwrap().is_empty());
    assert!(spaces.is_unmatched(b"People/1"));

    spaces.read(b"p").await.unwrap();
    for _ in 0..2 {
        assert_eq!(known_matches(spaces, b"People/1").await.unwrap().len(), 1);
    }
}

#[test]
fn only_a_quorum_of_founders_can_say_that_the_ledger_is_empty() {
    let founders = full_genesis().founders;
    let name = |seat: usize| founders[seat].name.as_str();

    for (founders_count, listed, names, is_enough) in [
        (4, 1, vec![name(0)], false),
        (4, 3, vec![name(0), name(1), name(2)], true),
        (4, 3, vec![name(0), name(1), "newcomer"], false),
        (1, 1, vec![name(0)], true),
        (1, 1, vec!["newcomer"], false),
        (1, 2, vec![name(0)], false),
    ] {
        let mut genesis = full_genesis();
        genesis.founders.truncate(founders_count);
        let names = BTreeSet::from_iter(names);
        let found = can_vouch_for_empty(&genesis, listed, &names);
        assert_eq!(found, is_enough, "{names:?} of {listed} addresses");
    }
}
