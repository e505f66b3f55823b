//! What proofs disclose, and that no change to a proof changes its answer.

use consortium_application::queries::{ProvedQuery, language};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::closed::Source;
use super::forms::damaged;
use super::forms_of_terms::vectors;
use super::*;

const KEYS: u32 = 120;
const BLOCKS: u64 = 12;

/// Returns a ledger with rows of every kind. Under `s/`, each value has a marker of its own, and
/// only three versions of a key are retained.
fn busy(format: u8, seed: u64) -> Ledger {
    let mut ledger = Ledger::of(format, Records::new());
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let terms = vectors("operations").into_iter();
    ledger.block(&Vec::from_iter(terms.map(|(_, bytes)| ("alice", bytes))));
    let space = create("s/", &["bob"], json!({"keep_versions": 3}));
    assert_eq!(ledger.block(&[("alice", bytes(&space))])[0].code, 0);

    for block in 0..BLOCKS {
        let mut operations = Vec::new();
        for index in 0..40 {
            let key = format!("s/{}", rng.random_range(0..KEYS));
            let padding = " ".repeat([0, 40, 300, 2000][rng.random_range(0..4)]);
            let operation = if rng.random_bool(0.15) {
                del(&key)
            } else {
                put(&key, &format!("<value {block:02}.{index:02}>{padding}"))
            };
            operations.push(("bob", bytes(&operation)));
        }
        ledger.block(&operations);
    }
    ledger
}

/// Returns the markers of the values that appear anywhere in `bytes`.
fn markers(bytes: &[u8]) -> BTreeSet<&[u8]> {
    let windows = bytes.windows("<value 00.00>".len());
    BTreeSet::from_iter(windows.filter(|window| window.starts_with(b"<value ")))
}

fn entries_of(answer: &Answer) -> impl Iterator<Item = &Entry> {
    let sides = answer.differences.iter();
    let sides = sides.flat_map(|difference| difference.before.iter().chain(&difference.after));
    answer.entries.iter().chain(sides)
}

fn markers_of(answer: &Answer) -> BTreeSet<&[u8]> {
    let values = entries_of(answer).filter_map(|entry| entry.version.as_ref()?.value.as_deref());
    BTreeSet::from_iter(values.flat_map(markers))
}

/// Returns a query of each kind, with random keys, moments and limits.
fn queries(rng: &mut ChaCha8Rng) -> Vec<Query> {
    let key = Bytes::from(format!("s/{}", rng.random_range(0..KEYS + 20)));
    let range = Range {
        prefix: key.slice(..rng.random_range(0..=key.len().min(3))),
        from: key.slice(..rng.random_range(0..=key.len())),
        limit: [1, 3, LIMIT_MAX][rng.random_range(0..3)],
    };
    let height = rng.random_range(0..BLOCKS + 3);
    let since = Moment::Height(rng.random_range(0..=height));
    let moments = [Moment::Height(height), Moment::Time(height * SECOND)];
    let at = moments.get(rng.random_range(0..3)).copied();
    let version = rng.random_bool(0.7).then(|| rng.random_range(0..6));

    let mut all = vec![
        Query::Get(key.clone(), at),
        Query::List(range.clone(), at),
        Query::Diff(range.clone(), since, at),
        Query::History {
            key: key.clone(),
            from: version,
            limit: range.limit,
        },
        Query::Histories {
            range: range.clone(),
            version,
            at,
        },
        Query::Provenance { key, version },
        Query::Spaces(range.clone()),
        Query::Closings(range.clone()),
        Query::ClosingRequests(range.clone()),
        Query::Erasures(range),
        Query::Signatures(vec![key_of("alice").0]),
        Query::AgreementTerms(Digest::ZERO),
    ];
    let terms = vectors("queries").into_iter();
    all.extend(terms.map(|(_, bytes)| Query::from_bytes(&bytes).expect("a valid query")));
    all
}

fn facts(root: &Digest, proof: &Bytes) -> ProvedQuery {
    let language = language().expect("records registers one");
    language.verify(root, proof).expect("the proof is valid")
}

/// Returns the size of the part of a proof that names `query`.
fn head_bytes(query: &Query) -> usize {
    1 + 32 + 4 + query.to_bytes().expect("within bounds").len()
}

/// Checks the proofs of random queries, and returns how many of them have neighbours.
fn check_queries(ledger: &Ledger, seed: u64, rounds: usize) -> usize {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (root, source) = (ledger.root(), ledger.source());
    let mut with_neighbours = 0;
    for _ in 0..rounds {
        let queries = queries(&mut rng);
        let proofs = Vec::from_iter(queries.iter().map(|query| ledger.proof(query)));
        for (query, proof) in queries.iter().zip(&proofs) {
            let (_, answer) = check_answer(&root, proof).expect("the proof is valid");
            let direct = source.answer(query, &|_| None);
            assert_eq!(direct.as_ref(), Ok(&answer), "seed {seed}: {query:?}");

            if facts(&root, proof).has_neighbours {
                with_neighbours += 1;
            } else {
                assert_eq!(
                    markers(proof),
                    markers_of(&answer),
                    "seed {seed}: {query:?}"
                );
            }

            for _ in 0..4 {
                let changed = Bytes::from(damaged(proof, &mut rng));
                let is_rejected = check_answer(&root, &changed).is_err();
                assert!(is_rejected || changed == proof, "seed {seed}: {query:?}");
            }

            // The rows of another query are authentic, but can at most give a shorter page.
            for (other, rows) in queries.iter().zip(&proofs).take(6) {
                let joined = [&proof[..head_bytes(query)], &rows[head_bytes(other)..]].concat();
                if let Ok((_, page)) = check_answer(&root, &joined.into()) {
                    assert_continues(ledger, query, page, seed);
                }
            }
        }
    }
    with_neighbours
}

/// Checks that `page` and the pages from its `next` on are the whole answer to `query`.
fn assert_continues(ledger: &Ledger, query: &Query, mut page: Answer, seed: u64) {
    let large = |query: Query| ledger.ask(query.limited(LIMIT_MAX));
    if let Some(next) = query.after(&page) {
        let rest = large(next);
        page.entries.extend(rest.entries);
        page.differences.extend(rest.differences);
        page.spaces.extend(rest.spaces);
        page.grants.extend(rest.grants);
        page.agreements.extend(rest.agreements);
    }

    (page.next, page.next_version) = (None, None);
    assert_eq!(page, large(query.clone()), "seed {seed}: {query:?}");
}

#[test]
fn a_proof_contains_no_value_outside_its_answer() {
    for seed in 0..consortium_testing::tiered(2, 40) {
        assert_eq!(check_queries(&busy(7, seed), seed, 12), 0, "seed {seed}");
    }
}

#[test]
fn a_proof_says_that_it_has_neighbours_until_its_pages_are_converted() {
    let mut ledger = busy(6, 0);
    assert!(check_queries(&ledger, 0, 2) > 0);

    ledger.format = 7;
    let mut stages = 0;
    while ledger.records.draft.state.map.is_some() {
        ledger.block(&[]);
        check_queries(&ledger, stages, 1);
        stages += 1;
    }
    assert!(stages > 5, "{stages}");
    assert_eq!(check_queries(&ledger, 1, 2), 0);
}

#[test]
fn the_proof_of_a_value_names_no_other_key_and_fits_no_other() {
    let ledger = busy(7, 0);
    let root = ledger.root();
    let entries = ledger.ask(Query::List(Range::of("s/"), None)).entries;
    let values = entries.into_iter();
    let values = values.filter_map(|entry| Some((entry.key, entry.version?.value?)));
    let values = BTreeMap::from_iter(values);
    assert!((50..KEYS as usize).contains(&values.len()));

    for number in 0..KEYS + 20 {
        let key = Bytes::from(format!("s/{number}"));
        let proof = Bytes::from(ledger.records.prove(&key, &root).expect("it is sealed"));
        let value = ledger.records.verify(&root, &key, &proof);
        assert_eq!(value.expect("it is valid").as_ref(), values.get(&key));
        assert!(ledger.records.verify(&root, b"s/", &proof).is_err());
        assert!(ledger.records.verify(&root, b"", &proof).is_err());
        let of_query = ledger.proof(&Query::Get(key.clone(), None));
        assert!(ledger.records.verify(&root, &key, &of_query).is_err());

        let is_present = values.contains_key(&key);
        assert_eq!(facts(&root, &proof).shows_only_value, is_present);
        if is_present {
            // The query and the row each have the key.
            let names = proof.windows(4).filter(|it| it.ends_with(b"\0es/"));
            assert_eq!(names.count(), 1, "{key:?}");
        }

        let past = ledger.proof(&Query::Get(key.clone(), Some(Moment::Height(5))));
        let past = proof::into_value_proof(past.to_vec());
        assert!(ledger.records.verify(&root, &key, &past).is_err());
    }
}

#[test]
fn a_proof_with_a_value_that_its_query_does_not_need_is_rejected() {
    let ledger = busy(7, 0);
    let short = Query::List(Range::of("s/"), None).limited(1);
    let long = short.clone().limited(3);
    let head = &ledger.proof(&short)[..head_bytes(&short)];
    let joined = [head, &ledger.proof(&long)[head_bytes(&long)..]].concat();
    assert!(check_answer(&ledger.root(), &joined.into()).is_err());
}

#[test]
fn a_book_shows_other_values_only_if_it_was_closed_before_format_7() {
    for format in [6, 7] {
        let mut ledger = busy(format, 0);
        let close = bytes(&json!({"close": {"prefix": "s/1"}}));
        let agree = Operation::AgreeToClosing("s/1".into()).to_bytes().unwrap();
        // Only format 6 takes a prefix that is itself a key. The pages keep their form.
        ledger.format = 6;
        ledger.block(&[("alice", close), ("bob", agree)]);
        let archive = ledger.confirm_at_both("s/1");
        ledger.format = 7;
        ledger.reach(b"s/1", Phase::Closed);
        while ledger.records.draft.state.map.is_some() {
            ledger.block(&[]);
        }

        let root = ledger.root();
        let anchor = ledger.source().anchor(b"s/1").expect("it is sealed");
        let own = ledger.ask(Query::Get("s/1".into(), None));
        assert_eq!(markers(&anchor), markers_of(&own), "format {format}");

        let book = Source::from_anchor(&root, &anchor.into()).expect("the anchor is intact");
        let fetch = |id: &closed::PageId| archive.get(&id.digest).cloned();
        let mut with_neighbours = 0;
        for number in (10..20).chain(100..130) {
            let key = Bytes::from(format!("s/{number}"));
            let all = [
                Query::Get(key.clone(), Some(Moment::Height(8))),
                Query::histories(key.clone(), None),
                Query::Provenance { key, version: None },
            ];
            for query in all {
                let proof = Bytes::from(book.prove(&query, &fetch).expect("the book has it"));
                let of_member = ledger.source().prove(&query, &fetch);
                assert_eq!(of_member.as_deref(), Ok(&proof[..]), "{query:?}");

                let (_, answer) = check_answer(&root, &proof).expect("the proof is valid");
                if facts(&root, &proof).has_neighbours {
                    with_neighbours += 1;
                } else {
                    assert_eq!(markers(&proof), markers_of(&answer), "{query:?}");
                }
            }
        }
        assert_eq!(with_neighbours > 0, format == 6);

        // The anchor has at most the key of the next entry, which must not pass for its absence.
        let outside = book.prove(&Query::Get("s/2".into(), None), &fetch);
        assert!(matches!(outside, Err(closed::ClosedError::Missing { .. })));
    }
}

#[test]
fn proofs_of_one_record_are_smaller_than_with_whole_pages() {
    let [whole, by_rows] = [6, 7].map(|format| {
        let mut ledger = Ledger::of(format, Records::new());
        ledger.block(&[("alice", bytes(&space("s/", &["bob"])))]);
        let write = |number| ("bob", bytes(&put(&format!("s/{number}"), &"v".repeat(100))));
        ledger.block(&Vec::from_iter((0..5000).map(write)));

        let get = |number| ledger.proof(&Query::Get(format!("s/{number}").into(), None));
        (0..5000)
            .step_by(100)
            .map(|number| get(number).len())
            .sum::<usize>()
    });
    assert!(2 * by_rows < whole, "{by_rows} and {whole}");
}

/// Returns what a vector's proof shows, in the form in which the vectors state it.
fn outcome(root: &Digest, key: Option<&str>, proof: Bytes) -> Result<Value, VerifyError> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if let Some(key) = key {
        let value = Records::new().verify(root, key.as_bytes(), &proof)?;
        return Ok(json!({"value": value.as_deref().map(text)}));
    }

    let (_, answer) = check_answer(root, &proof)?;
    let describe = |entry: &Entry| {
        let key = text(&entry.key);
        let Some(Version { number, value, .. }) = &entry.version else {
            return format!("{key} not_kept");
        };
        match value {
            Some(value) => format!("{key} {number} ={}", text(value)),
            None => format!("{key} {number} deleted"),
        }
    };
    let next = answer.next.as_ref().map(|next| match next {
        Next::Key(key) => json!(text(key)),
        Next::Version(number) => json!(number),
    });

    let entries = Vec::from_iter(entries_of(&answer).map(describe));
    let mut outcome = json!({"entries": entries, "next": next});
    if let Some(version) = answer.next_version {
        outcome["next_version"] = version.into();
    }
    Ok(outcome)
}

#[test]
fn the_vectors_of_an_independent_prover_have_their_stated_outcomes() {
    let file = include_str!("../../../../tests/golden/records-proofs.json");
    let vectors: Vec<serde_json::Map<_, _>> = serde_json::from_str(file).expect("JSON");
    for mut stated in vectors {
        let mut take = |name| Some(stated.remove(name)?.as_str()?.to_owned());
        let [name, root, proof] = ["name", "root", "proof"].map(|it| take(it).expect("text"));
        let key = take("key");

        let proof = hex::decode(proof).expect("hex").into();
        let found = outcome(&root.parse().expect("a digest"), key.as_deref(), proof);
        let found = found.unwrap_or_else(|_| json!({"rejected": true}));
        assert_eq!(found, Value::Object(stated), "{name}");
    }
}
