//! Closing a prefix. `model` tests it among random writes, and the transcripts show its rules.

mod agreed;
mod model;

use consortium_application::forgettable::{Prefixes as _, StandIns as _};
use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::closed::{ClosedError, PageId, Source, page_digest};
use super::forms::damaged;
use super::wanted::{Prefixes, StandIns, is_released};
use super::*;

/// The pages of closed prefixes, by their digests.
type Archive = BTreeMap<Digest, Bytes>;

impl Ledger {
    pub(super) fn source(&self) -> Source {
        Source::of(&*self.records.reader()).expect("it is a state of records")
    }

    pub(super) fn closing(&self, prefix: &[u8]) -> Closing {
        self.source().closing_of(prefix).expect("it is closed")
    }

    /// Returns an operation with which a member confirms the closing of `prefix`.
    fn confirmation(&self, prefix: &[u8], location: Option<&str>) -> Vec<u8> {
        let closing = self.closing(prefix);
        encoded(&Operation::ConfirmClosing {
            prefix: closing.prefix,
            content: closing.content.expect("it is sealed"),
            location: location.map(str::to_owned),
        })
    }

    pub(super) fn reach(&mut self, prefix: &[u8], phase: Phase) {
        for _ in 0..10_000 {
            if self.closing(prefix).phase >= phase {
                return;
            }
            self.block(&[]);
        }
        panic!("the closing does not reach {phase:?}");
    }

    /// Has alice close `prefix` and both members confirm it. Returns their copy.
    pub(super) fn close_and_confirm(&mut self, prefix: &str) -> Archive {
        assert_eq!(self.says("alice", close(prefix)), "done");
        self.confirm_at_both(prefix)
    }

    /// Has both members confirm the closing of `prefix`. Returns their copy.
    pub(super) fn confirm_at_both(&mut self, prefix: &str) -> Archive {
        self.reach(prefix.as_bytes(), Phase::Copying);
        let archive = self.copy(prefix.as_bytes(), 1 << 20);
        let both = ["alice", "bob"].map(|it| (it, self.confirmation(prefix.as_bytes(), Some(it))));
        assert!(self.block(&both).iter().all(|outcome| outcome.code == 0));
        archive
    }

    /// Copies a closing as a client does, which checks each batch against the anchor.
    fn copy(&self, prefix: &[u8], batch_bytes: usize) -> Archive {
        let (member, anchor) = (self.source(), self.anchor(prefix));
        let (mut pages, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(from) = next {
            let batch = member.pages(prefix, &from, batch_bytes, &|_| None);
            let batch = batch.expect("the member has the pages");
            let sent = batch.pages.iter();
            let named = |bytes: &Bytes| (page_digest(bytes).unwrap(), bytes.clone());
            let sent = Archive::from_iter(sent.map(|page| named(&page.bytes)));
            let checked = anchor.pages(prefix, &from, batch_bytes, &fetch_from(&sent));
            assert_eq!(checked.as_ref(), Ok(&batch));
            pages.extend(batch.pages.into_iter().filter(|it| it.id.low >= from));
            next = batch.next;
        }
        let place = |id: &PageId| (id.low.clone(), u8::MAX - id.level);
        assert!(pages.is_sorted_by(|one, next| place(&one.id) < place(&next.id)));
        Archive::from_iter(pages.into_iter().map(|it| (it.id.digest, it.bytes)))
    }

    pub(super) fn anchor(&self, prefix: &[u8]) -> Source {
        let anchor = self.source().anchor(prefix).expect("it is sealed");
        Source::from_anchor(&self.root(), &anchor.into()).expect("the anchor is intact")
    }
}

fn fetch_from(archive: &Archive) -> impl Fn(&PageId) -> Option<Bytes> {
    |id| archive.get(&id.digest).cloned()
}

/// Returns the verified pages of `query` up to the first that cannot be proved, and the reason.
fn proved(
    source: &Source,
    root: &Digest,
    query: &Query,
    archive: &Archive,
) -> (Answer, Option<ClosedError>) {
    let (mut all, mut next) = (Answer::default(), Some(query.clone()));
    while let Some(query) = next {
        let proof = match source.prove(&query, &fetch_from(archive)) {
            Ok(proof) => proof,
            Err(error) => return (all, Some(error)),
        };
        let (_, mut page) = check_answer(root, &proof.into()).expect("its proof holds");
        next = query.after(&page);
        all.entries.append(&mut page.entries);
        all.differences.append(&mut page.differences);
        all.spaces.append(&mut page.spaces);
        all.grants.append(&mut page.grants);
        (all.rules, all.confidential) = (page.rules, page.confidential);
    }
    (all, None)
}

/// Returns a ledger whose space `a/` has two versions of `count` keys under `a/old/`.
fn filled(records: Records, count: usize, space: Value) -> Ledger {
    let mut ledger = Ledger::of(4, records);
    ledger.succeeds("alice", create("a/", &["bob"], space));
    let value = "v".repeat(200);
    let write = |number| put(&format!("a/old/{number}"), &value);
    for _ in 0..2 {
        ledger.all_succeed("bob", (0..count).map(write));
    }
    ledger
}

#[test]
fn dropping_does_bounded_work_and_frees_quota_memory_and_pages() {
    let (limit, store) = (16 << 20, Arc::new(Counted::default()));
    let records = Records::with_limits(limit, limit, 100);
    let mut ledger = filled(records, 2000, json!({"keep_seconds": 1_000_000}));
    let mut moved = Records::with_limits(limit, limit, 100);
    moved.use_store(store.clone());
    let loaded = moved.load(&mut ledger.records.entries().map(Ok), ledger.records.height);
    loaded.expect("the rows load");
    ledger.records = moved;
    let stored = || store.bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert!(stored() > 1 << 20);

    ledger.close_and_confirm("a/old/");
    let mut blocks = 0;
    while ledger.closing(b"a/old/").phase < Phase::Closed {
        ledger.block(&[]);
        // The last batch of a block can exceed its limit / 64 of work.
        assert!(ledger.records.counted_work() < limit / 64 + (160 << 10));
        blocks += 1;
    }
    assert!(blocks > 5, "{blocks}");
    let closing = ledger.closing(b"a/old/");
    assert_eq!(closing.dropped_keys, 2000);
    assert_eq!(closing.dropped_bytes, closing.bytes);
    assert_eq!(ledger.used(Resource::KeyBytes, "bob"), 0);
    assert_eq!(ledger.used(Resource::StoredBytes, "bob"), 0);
    // The record, the newest versions, and the earlier versions of keys of four lengths.
    let charge = 6 * (1024 + 2 * 6);
    assert_eq!(ledger.used(Resource::KeyBytes, "alice"), charge);
    let state = &ledger.records.draft.state;
    let map = state.map.as_ref().unwrap();
    assert_eq!(map.len(), 1, "the map has only the tree's root");
    assert!(state.tree.bytes() < 500, "no expiry row is left");
    assert!(ledger.records.entries().count() < 40);
    ledger.records.release(u64::MAX);
    assert!(stored() < 1000, "{}", stored());
}

#[test]
fn a_closing_needs_distinct_copies_and_waits_14_days_for_the_last_member() {
    let mut ledger = filled(Records::new(), 1, json!({}));
    // Executes a block with other voters, and returns the phase and whether the time is running.
    let block = |ledger: &mut Ledger, voters: &str, confirming: &[(&str, Option<&str>)]| {
        let confirm = |(_, location): &(_, _)| ledger.confirmation(b"a/", *location);
        let operations = Vec::from_iter(confirming.iter().map(confirm));
        let each = confirming.iter().map(|(name, _)| Signer::Member {
            key: key_of(name),
            member: (*name).into(),
        });
        let voters = Arc::new(voters.split(' ').map(Arc::from).collect());
        let signers = Signers::new(each.collect(), voters).under(LedgerRules::new(4, 0));
        ledger.time_us += SECOND;
        let block = Block {
            height: ledger.records.height + 1,
            timestamp_us: ledger.time_us,
            operations: &Vec::from_iter(operations.iter().map(Vec::as_slice)),
            sealed: true,
        };
        let results = ledger.records.execute_signed(&block, &signers).results;
        assert!(results.iter().all(|outcome| outcome.code == 0));
        let closing = ledger.closing(b"a/");
        (closing.phase, closing.ready_us.is_some())
    };
    ledger.does("alice", close("a/"));
    let (waiting, counting) = ((Phase::Copying, false), (Phase::Copying, true));
    let one_bucket = [("a", Some("s3://x")), ("b", Some("s3://x")), ("c", None)];
    assert_eq!(block(&mut ledger, "a b c d", &one_bucket), waiting);
    let own_bucket = [("b", Some("s3://y"))];
    assert_eq!(block(&mut ledger, "a b c d", &own_bucket), counting);
    // The copy of a former member does not count, and the time then starts again.
    ledger.time_us += (CLOSING_WAIT_SECONDS - 10) * SECOND;
    assert_eq!(block(&mut ledger, "a c d e", &[("e", None)]), waiting);
    let another = [("e", Some("s3://z"))];
    assert_eq!(block(&mut ledger, "a c d e", &another), counting);
    ledger.time_us += (CLOSING_WAIT_SECONDS - 2) * SECOND;
    assert_eq!(block(&mut ledger, "a c d e", &[]), counting);
    assert_eq!(block(&mut ledger, "a c d e", &[]).0, Phase::Closed);
}

#[test]
fn a_state_that_hides_pages_behind_their_digests_is_rejected() {
    let mut ledger = filled(Records::new(), 100, json!({}));
    ledger.does("alice", close("a/old/"));
    let state = &ledger.records.draft.state;
    let forge = |low: &[u8], is_new: bool, is_dropped: bool| {
        let (mut tree, mut cache) = (state.tree.clone(), Cache::default());
        if is_new {
            let range = Bytes::copy_from_slice(low)..Bytes::from_static(b"t");
            tree.pin(&range, &mut cache, &mut Vec::new());
        }
        if is_dropped {
            tree.drop_leaves(low, 1, &cache, &mut Vec::new());
        } else {
            tree.unpin(low, &mut Vec::new());
        }
        Records::new().load(&mut tree.entries().map(Ok), 1).is_ok()
    };
    assert!(forge(b"s", true, false), "a pin that was released is fine");
    assert!(!forge(b"s", true, true), "the spaces are hidden");
    assert!(!forge(b"ea/old/\0", false, true), "dropped too early");
    assert!(!forge(b"ea/old/\0", false, false), "a pin is missing");
}

#[test]
fn a_successor_keeps_closed_data_provable_and_asks_for_confirmations_again() {
    let mut ledger = filled(Records::new(), 50, json!({}));
    let query = Query::List(Range::of("a/old/"), None);
    let entries = ledger.ask(query.clone()).entries;
    let archive = ledger.close_and_confirm("a/old/");
    ledger.does("alice", close("a/new/"));
    ledger.block(&[("alice", ledger.confirmation(b"a/new/", Some("here")))]);
    let mut records = Records::new();
    let loaded = records.load(&mut ledger.records.entries().map(Ok), 0);
    loaded.expect("the rows load");
    ledger.records = records;
    ledger.block(&[("bob", ledger.confirmation(b"a/new/", None))]);
    let pending = ledger.closing(b"a/new/");
    assert_eq!(
        (pending.phase, pending.confirmations.len()),
        (Phase::Copying, 1)
    );
    assert_eq!(ledger.says("bob", put("a/old/1", "x")), "closed");
    for source in [ledger.source(), ledger.anchor(b"a/old/")] {
        let (answer, error) = proved(&source, &ledger.root(), &query, &archive);
        assert_eq!((answer.entries, error), (entries.clone(), None));
    }
}

#[test]
fn members_erase_the_values_of_frozen_keys_and_release_those_of_dropped_ones() {
    let mut ledger = Ledger::of(4, Records::new());
    ledger.does(
        "alice",
        create("f/", &["bob"], json!({"forgettable": true})),
    );
    for key in ["f/1", "f/1", "f/2"] {
        let value = stand_in(key.as_bytes(), &[ledger.records.height as u8; 32], b"");
        ledger.does("bob", put(key, &String::from_utf8_lossy(&value)));
    }
    ledger.does("alice", close("f/"));
    let mut prefixes = Prefixes::of(&*ledger.records.reader());
    ledger.records.drain_changes();
    let mut touched = |ledger: &mut Ledger| prefixes.touched(&ledger.records.drain_changes());
    let status = |ledger: &Ledger, key: &[u8]| {
        let reader = ledger.records.reader();
        let floor = StandIns::of(&*reader, key).map(|it| it.floor());
        (floor, is_released(&*reader, key))
    };
    assert_eq!(status(&ledger, b"f/1"), (Some(1), false));
    ledger.does("alice", forget("f/1"));
    assert_eq!(touched(&mut ledger), ["f/1"]);
    assert_eq!(status(&ledger, b"f/1"), (Some(3), false));
    ledger.block(&["alice", "bob"].map(|it| (it, ledger.confirmation(b"f/", Some(it)))));
    assert_eq!(touched(&mut ledger), ["f/1", "f/2", "f/"]);
    assert_eq!(status(&ledger, b"f/2"), (None, true));
    ledger.does("alice", forget("f/2"));
    assert_eq!(touched(&mut ledger), ["f/2"]);
    assert_eq!(status(&ledger, b"f/1"), (Some(3), true));
    assert_eq!(status(&ledger, b"f/2"), (Some(u64::MAX), true));
    // A member that has missed these erasures finds them by scanning.
    let keys = prefixes.keys(&*ledger.records.reader(), b"f/0");
    assert_eq!(keys, ["f/1", "f/2"]);
    assert_eq!(ledger.used(Resource::StoredBytes, "bob"), 0);
}

#[test]
fn removing_a_space_passes_its_closed_keys_with_bounded_work() {
    let mut ledger = filled(Records::new(), 0, json!({}));
    // These keys stay, and together they take more than one block's work to read.
    let prefixes = Vec::from_iter((0..140).map(|number| format!("a/{number:03}")));
    for prefixes in prefixes.chunks(20) {
        let value = "v".repeat(128 << 10);
        let both = |it: &String| {
            [
                ("bob", bytes(&put(it, &value))),
                ("alice", bytes(&close(it))),
            ]
        };
        ledger.block(&Vec::from_iter(prefixes.iter().flat_map(both)));
        for prefix in prefixes.iter().map(String::as_bytes) {
            ledger.reach(prefix, Phase::Copying);
            ledger.block(&["alice", "bob"].map(|it| (it, ledger.confirmation(prefix, Some(it)))));
        }
    }
    ledger.does("bob", put("a/open", "1"));
    ledger.does("vote", json!({"clear_space": {"prefix": "a/"}}));
    assert_eq!(ledger.records.removals.len(), 1);
    ledger.block(&[]);
    assert_eq!(
        (ledger.records.removals.len(), ledger.records.spaces.len()),
        (0, 0)
    );
    assert_eq!(ledger.history("a/open"), []);
    assert_eq!(ledger.history("a/139").len(), 1);
}

#[test]
fn an_account_has_at_most_64_unfinished_closings() {
    let mut ledger = filled(Records::new(), 0, json!({}));
    let operations = (0..65).map(|number| ("alice", bytes(&close(&format!("a/{number}/")))));
    let outcomes = ledger.block(&Vec::from_iter(operations));
    let codes = Vec::from_iter(outcomes.iter().filter_map(|it| code_name(it.code)));
    assert_eq!(codes, [&["done"; 64][..], &["full"]].concat());
}

#[test]
fn the_content_digest_is_what_the_reference_says() {
    let mut ledger = filled(Records::new(), 0, json!({}));
    ledger.does("alice", close("a/"));
    let hash = |parts: &[&[u8]]| Digest::of(Domain::Map, &parts.concat());
    // The only range is an inner page with one empty leaf.
    let pin = hash(&[&[6, 4, 0], b"ea/\0", &[32, 0, 0, 0], &hash(&[&[5]]).0]);
    let content = hash(&[b"closing\0", &pin.0]);
    assert_eq!(ledger.closing(b"a/").content, Some(content));
}

#[test]
fn a_listing_of_the_past_advances_to_a_key_that_equals_a_closed_prefix() {
    let mut ledger = filled(Records::new(), 1, json!({}));
    let query = Query::List(Range::of("a/"), Some(Moment::Height(2)));
    let expected = ledger.ask(query.clone());
    let archive = ledger.close_and_confirm("a/old/0");
    ledger.reach(b"a/old/0", Phase::Closed);

    let source = ledger.source();
    let first = source.answer(&query, &|_| None).expect("it needs no book");
    assert!(first.entries.is_empty());
    assert_eq!(first.next, Some(Next::Key("a/old/0".into())));

    let rest = query.after(&first).expect("the listing continues");
    assert!(source.prove(&rest, &|_| None).is_err());
    let (found, _) = proved(&source, &ledger.root(), &rest, &archive);
    assert_eq!(found.entries, expected.entries);
}

#[test]
fn the_largest_record_fits_into_a_row() {
    let name = "m".repeat(consortium_blocks::NAME_BYTES_MAX);
    let mut ledger = filled(Records::new(), 1, json!({}));
    ledger.does("alice", close("a/"));
    let mut closing = ledger.closing(b"a/");
    let confirmation = Confirmation {
        member: name.clone(),
        time_us: 0,
        location: Some("l".repeat(LOCATION_BYTES_MAX)),
    };
    closing.confirmations = vec![confirmation; encoding::closing::CONFIRMATIONS_MAX];
    closing.ranges = vec![closing.ranges[0]; 1025];
    closing.closed_by.signer = Some(format!("{name}/{name}"));
    (closing.account, closing.cursor) = (name, vec![0; 1040].into());
    closing.ready_us = Some(0);
    assert!(closing.to_body().len() <= crate::merkle::tree::BODY.max);
    assert_eq!(Closing::read(b"a/", &closing.to_body()), Ok(closing));
}

#[test]
fn damaged_operations_anchors_and_pages_are_harmless() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut ledger = filled(Records::new(), 30, json!({}));
    let query = Query::Get("a/old/7".into(), Some(Moment::Height(2)));
    let expected = ledger.ask(query.clone());
    let archive = ledger.close_and_confirm("a/old/");
    let anchor = ledger.source().anchor(b"a/old/").expect("it is sealed");
    let root = ledger.root();
    for _ in 0..300 {
        let source = Source::from_anchor(&root, &damaged(&anchor, &mut rng).into());
        let answer = source.map(|source| source.answer(&query, &fetch_from(&archive)));
        assert!(answer.into_iter().flatten().all(|it| it == expected));
    }
    let wrong = archive.values().next().cloned();
    let error = ledger.source().prove(&query, &|_| wrong.clone()).err();
    let prefix = Some(Bytes::from_static(b"a/old/"));
    assert!(matches!(error, Some(ClosedError::Missing { prefix: it, .. }) if it == prefix));

    for whole in [
        bytes(&close("a/b")),
        ledger.confirmation(b"a/old/", Some("é")),
    ] {
        ledger.execute_damaged(&whole, &mut rng);
    }
    ledger.reloaded();
}
