//! A state file is read whole and as it was written, or not at all.

use consortium_application::Block;
use consortium_application::kv::{Kv, Operation};
use consortium_blocks::testing::full_genesis;
use consortium_blocks::{Parameters, Predecessor, Transaction};
use consortium_crypto::PublicKey;
use consortium_replica::{Decided, Verdict};

use super::*;

fn application() -> Box<dyn Application> {
    Box::new(Kv::new())
}

/// A state of three keys, two names that were used, one id, and an empty list of partners.
fn carried() -> (PredecessorState, Arc<dyn Application>) {
    let mut kv = application();
    let puts: Vec<Vec<u8>> = (b'a'..=b'c')
        .map(|key| {
            let put = Operation::Put {
                key: &[key],
                value: b"value",
            };
            put.to_bytes().expect("a small one")
        })
        .collect();
    let operations: Vec<&[u8]> = puts.iter().map(Vec::as_slice).collect();
    kv.execute(&Block {
        height: 7,
        timestamp_us: 1,
        operations: &operations,
        sealed: true,
    });
    let kv: Arc<dyn Application> = kv.into();
    let name = |n: u8| ((PublicKey(Digest([n; 32])), u64::from(n)), Height(n.into()));
    // The chunk's number and times are 0, and it has one account with one record.
    let chunk = [&[0; 24][..], &[1, 0, 0, 0].repeat(3), &[7; 24]].concat();
    let carried = PredecessorState {
        names: Arc::new((1..=2).map(name).collect()),
        ids: vec![Arc::new(IdChunk::from_bytes(&chunk).expect("a chunk"))],
        partners: Inheritance::from_bytes(&[1, 0, 0, 0, 0, 0, 0, 0, 0]).map(Arc::new),
        source: EntrySource::Application(Arc::clone(&kv)),
        register: None,
        end_us: None,
    };
    (carried, kv)
}

fn successor(state_digest: Digest) -> Genesis {
    Genesis {
        successor_of: Some(Predecessor {
            chain: Digest([1; 32]),
            height: Height(7),
            digest: Digest([2; 32]),
            state_digest,
        }),
        parameters: Parameters::default(),
        ..full_genesis()
    }
}

#[test]
fn a_state_file_reads_back_beside_the_document_that_names_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let document = folder.path().join("genesis.json");
    let (carried, kv) = carried();
    let genesis = successor(carried.digest("kv", &*kv));
    let load = |genesis: &Genesis| PredecessorState::load(genesis, &document, application);
    assert!(load(&full_genesis()).expect("no file is needed").is_none());
    assert!(matches!(
        load(&genesis),
        Err(PredecessorStateError::Missing { .. })
    ));
    let path = PredecessorState::path(&document);
    carried.write(&path, &mut drop).expect("it is new");
    assert!(
        carried.write(&path, &mut drop).is_err(),
        "nothing is overwritten"
    );
    let read = load(&genesis).expect("it fits").expect("it is there");
    assert_eq!((&read.names, &read.ids), (&carried.names, &carried.ids));
    assert!(read.partners.is_some() && read.partners == carried.partners);
    assert_eq!(
        read.pass_to(Ledger::genesis(&genesis)).id_chunks(),
        read.ids
    );
    assert!(read.entries().expect("it opens").flatten().eq(kv.entries()));
    let mut filled = application();
    read.fill(&mut *filled, &|_| true).expect("it fits");
    assert_eq!(
        (filled.height(), filled.state_digest()),
        (0, kv.state_digest())
    );
    let other = successor(Digest([3; 32]));
    assert!(matches!(
        load(&other),
        Err(PredecessorStateError::Other { .. })
    ));
    // Every byte counts, and so does where it ends.
    let whole = fs::read(&path).expect("it is there");
    for place in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[place] ^= 1;
        fs::write(&path, bytes).expect("ours");
        assert!(load(&genesis).is_err(), "byte {place} is another");
        fs::write(&path, &whole[..place]).expect("ours");
        assert!(load(&genesis).is_err(), "cut at {place}");
    }
    fs::write(&path, [&whole[..], &[0]].concat()).expect("ours");
    assert!(load(&genesis).is_err(), "a byte more");

    // With the note, a start skips the entries, but damaged ones are still never loaded.
    note_checked(&read);
    let (in_names, in_value) = (180, whole.len() - 1);
    for place in [in_names, in_value] {
        let mut bytes = whole.clone();
        bytes[place] ^= 1;
        fs::write(&path, bytes).expect("ours");
        assert_eq!(load(&genesis).is_ok(), place == in_value);
    }
    assert!(matches!(
        read.fill(&mut *application(), &|_| true),
        Err(PredecessorStateError::Damaged { .. })
    ));
    fs::write(&path, whole).expect("ours");
    fs::write(path.with_extension(CHECKED), Digest::ZERO.to_string()).expect("ours");
    assert!(load(&genesis).is_ok(), "a wrong note is ignored");
}

#[test]
fn a_name_that_was_used_before_executes_nothing_while_it_would_have_been_remembered() {
    let (carried, _) = carried();
    let genesis = successor(Digest::ZERO);
    let mut ledger = Ledger::genesis(&genesis).inheriting(carried.names());
    for height in 1..=3 {
        let groups = (1..=3).map(|n: u8| consortium_blocks::Group {
            client: PublicKey(Digest([n; 32])),
            digest: Digest([height; 32]),
            transactions: vec![Transaction {
                sequence: n.into(),
                expiry: Height(100),
                operation: Bytes::from_static(b"x"),
            }],
        });
        let work = ledger.begin(Decided {
            height: Height(height.into()),
            view: consortium_committee::ViewId(0),
            proposed_us: 0,
            is_sealed: false,
            body: consortium_blocks::Body::Transactions(Vec::new()),
            groups: groups.collect(),
        });
        let mut application = application();
        let applied = ledger.finish(consortium_host::execute(&mut *application, &work));
        let answers = applied.expect("its results").answers;
        let is_expired = answers
            .iter()
            .map(|answer| answer.verdict == Verdict::Expired);
        // Name 1 was remembered up to height 1, name 2 up to height 2, and name 3 never.
        let want = [height <= 1, height <= 2, false];
        assert_eq!(is_expired.collect::<Vec<_>>(), want, "at {height}");
    }
}

#[test]
fn the_successor_of_a_successor_keeps_what_its_grandparent_remembered() {
    let (carried, _) = carried();
    let genesis = successor(Digest::ZERO);
    let ledger = Ledger::genesis(&genesis).inheriting(carried.names());
    let again = PredecessorState::capture(&ledger, application().into());
    assert_eq!(
        again.names(),
        carried.names(),
        "at height 0 nothing is over"
    );
}
