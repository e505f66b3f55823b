//! Compares the searches for spaces with what a scan of all spaces would find.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_blocks::testing::full_genesis;
use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};

use super::source::can_vouch_for_empty;
use super::spaces::{Listed, PAGE_SPACES, Space, SpaceSource, Spaces};
use crate::AskError;
use crate::api::Problem;

/// A list of spaces that records where each request starts.
struct List {
    prefixes: BTreeSet<Bytes>,
    is_scoped: bool,
    requests: Vec<Bytes>,
}

impl SpaceSource for List {
    async fn proved(&mut self, from: Bytes) -> Result<Listed, AskError> {
        if self.is_scoped {
            return Err(AskError::Problem(Problem::new(
                403,
                ProblemCode::ProofWithheld,
                "",
                "",
            )));
        }
        self.agreed(Bytes::new(), from).await
    }

    async fn agreed(&mut self, prefix: Bytes, from: Bytes) -> Result<Listed, AskError> {
        self.requests.push(from.clone());
        let overlaps =
            |it: &&Bytes| prefix.starts_with(it) || it.starts_with(&prefix) && **it >= from;
        let mut all = self.prefixes.iter().filter(overlaps).cloned();
        let spaces = all.by_ref().take(PAGE_SPACES.into()).map(|prefix| Space {
            is_forgettable: prefix.ends_with(b"!"),
            prefix,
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
    }
}

#[tokio::test]
async fn a_search_among_many_spaces_does_not_send_the_name() {
    for key in ["_private/al/bids/~", "_private/al/Bids/~", "people/~"] {
        let others = |number| ["#", "_private/a", "pa"].map(|it| format!("{it}/{number}/"));
        let all = (0..300)
            .flat_map(others)
            .chain(["_private/al/bids/".into()]);
        let mut spaces = spaces(all, false);
        spaces.covering(key.as_bytes()).await.unwrap();

        let requests = spaces.source.requests;
        assert!(requests.iter().all(|sent| sent != key), "{requests:?}");
    }
}

#[tokio::test]
async fn a_protected_space_is_found_on_any_page() {
    for (other, is_protected) in [
        ("notes/", false),
        ("!", true),
        ("m!", true),
        ("z!", true),
        ("_private/al/bids/", true),
    ] {
        let ordinary = (0..50).flat_map(|number| ["A", "p"].map(|it| format!("{it}/{number}/")));
        let mut spaces = spaces(ordinary.chain([other.into()]), false);
        spaces.covering(b"p/4/x").await.unwrap();
        assert_eq!(spaces.has_protected().await, Ok(is_protected), "{other}");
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
