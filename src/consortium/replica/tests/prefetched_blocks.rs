//! Blocks that come while a snapshot is fetched: which members are asked for them, what is kept
//! of them.

use consortium_blocks::ViewChain;
use consortium_bootstrap::Ask;

use super::*;

/// Blocks of the ledger that newcomers ask for here, each certified and with a batch of its own.
const BLOCKS: u64 = 8;

/// What a member of that ledger has.
struct Chain {
    records: Vec<Record>,
}

impl Chain {
    fn new() -> Self {
        let mut bench = Bench::new(fresh);
        let follower = bench.follower();
        for sequence in 1..=BLOCKS {
            let long = Bytes::from(vec![7; pool::INLINE_BYTES_MAX + 1]);
            let submission = submission_of(sequence, long);
            bench.command(follower, Command::Submit(submission));
            bench.pass(200);
        }
        bench.assert_certified(BLOCKS);
        let records = bench.records.swap_remove(0);
        Self { records }
    }

    /// The blocks of these heights, as a member gives them.
    fn extent(&self, heights: std::ops::RangeInclusive<u64>) -> Message {
        let saved = Saved(&self.records);
        let certificate = saved.certificate_at_or_after(Height(*heights.end()));
        let certificate = certificate.expect("each is certified");
        assert_eq!(certificate.ballot.height, Height(*heights.end()));
        let blocks = heights.map(|height| saved.block(Height(height)));
        Message::Extent(message::Extent {
            blocks: blocks.map(|block| block.expect("it is there")).collect(),
            certificate,
        })
    }

    /// The batch of a block, and its name.
    fn batch(&self, height: u64) -> (Digest, Message) {
        let saved = Saved(&self.records);
        let block = saved.block(Height(height)).expect("it is there");
        let names: Vec<Digest> = block.body.batches().map(BatchRef::digest).collect();
        let [name] = names[..] else {
            panic!("{names:?}");
        };
        let batch = saved.batch(&name).expect("it is there");
        (name, Message::Batch(batch))
    }
}

fn above(snapshot: u64) -> PrefetchedBlocks {
    let views = ViewChain::of(&genesis()).expect("a view");
    PrefetchedBlocks::above(Height(snapshot), views, simulated_verifier(WORLD))
}

fn peers(numbers: &[usize]) -> BTreeSet<MemberId> {
    numbers.iter().map(|n| sorted()[*n]).collect()
}

/// Members in the order of their turns.
fn sorted() -> Vec<MemberId> {
    let all: BTreeSet<MemberId> = (0..4).map(id).collect();
    all.into_iter().collect()
}

fn at(ms: u64) -> Time {
    Time(0) + Span::from_ms(ms)
}

/// What is asked of whom: the member's place in [`sorted`].
fn asked(
    deferred: &mut PrefetchedBlocks,
    ms: u64,
    peers: &BTreeSet<MemberId>,
) -> Option<(usize, Ask)> {
    let (who, ask) = deferred.ask(at(ms), peers)?;
    Some((sorted().iter().position(|one| *one == who)?, ask))
}

fn deliver(deferred: &mut PrefetchedBlocks, ms: u64, from: usize, message: &Message) {
    let heard = deferred.hear(at(ms), sorted()[from], message);
    heard.expect("it holds");
}

#[test]
fn members_are_asked_in_turns_and_who_is_silent_is_passed_over() {
    let (chain, all) = (Chain::new(), peers(&[0, 1, 2]));
    let deferred = &mut above(0);
    let blocks = |from| Ask::Blocks(Height(from));
    assert_eq!(asked(deferred, 0, &all), Some((0, blocks(1))));
    assert_eq!(asked(deferred, 999, &all), None, "one at a time");
    deliver(deferred, 999, 1, &chain.extent(1..=2));
    assert!(deferred.is_empty(), "it was not asked");
    deliver(deferred, 999, 0, &chain.extent(2..=2));
    assert!(deferred.is_empty(), "block 1 is missing");
    deliver(deferred, 999, 0, &chain.extent(1..=1));
    assert!(!deferred.is_empty());

    let (name, batch) = chain.batch(1);
    let fetch = Ask::Batches(vec![name]);
    assert_eq!(asked(deferred, 999, &all), Some((1, fetch.clone())));
    assert_eq!(asked(deferred, 1_999, &all), Some((2, fetch)));
    deliver(deferred, 2_000, 2, &batch);
    assert_eq!(asked(deferred, 2_000, &all), Some((0, blocks(2))));
    deliver(deferred, 2_000, 0, &chain.extent(2..=2));
    let fetch = Ask::Batches(vec![chain.batch(2).0]);
    let next = asked(deferred, 2_000, &all);
    assert_eq!(next, Some((2, fetch)), "1 was silent");
    deliver(deferred, 2_001, 1, &chain.batch(2).1);
    let next = asked(deferred, 2_001, &all);
    assert_eq!(next, Some((0, blocks(3))), "what came late was heard");

    assert_eq!(asked(deferred, 2_002, &peers(&[1])), Some((1, blocks(3))));
    assert_eq!(asked(deferred, 9_000, &peers(&[])), None);
}

#[test]
fn blocks_that_no_quorum_certified_are_refused() {
    let (chain, one) = (Chain::new(), peers(&[0]));
    let deferred = &mut above(0);
    let lies: [&dyn Fn(&mut message::Extent); 4] = [
        &|extent| extent.blocks[0].header.timestamp_us ^= 1,
        &|extent| extent.blocks[1].body = Body::Transactions(Vec::new()),
        &|extent| extent.certificate.signatures.swap(0, 1),
        &|extent| drop(extent.blocks.pop()),
    ];
    for lie in lies {
        asked(deferred, 0, &one);
        let mut message = chain.extent(1..=2);
        let Message::Extent(extent) = &mut message else {
            panic!("{message:?}");
        };
        lie(extent);
        let heard = deferred.hear(at(0), sorted()[0], &message);
        assert!(heard.is_err_and(|error| !error.is_innocent()));
        assert!(deferred.is_empty());
    }
}

#[test]
fn what_is_here_is_given_once_and_the_rest_is_asked_for() {
    let (chain, one) = (Chain::new(), peers(&[0]));
    let deferred = &mut above(0);
    asked(deferred, 0, &one).expect("blocks");
    deliver(deferred, 0, 0, &chain.extent(1..=3));
    let (_, ask) = asked(deferred, 0, &one).expect("batches");
    let names: Vec<Digest> = (1..=3).map(|height| chain.batch(height).0).collect();
    let in_order: BTreeSet<Digest> = names.iter().copied().collect();
    assert_eq!(ask, Ask::Batches(in_order.into_iter().collect()));
    deliver(deferred, 0, 0, &chain.batch(4).1);
    deliver(deferred, 0, 0, &chain.batch(1).1);
    deliver(deferred, 0, 0, &chain.batch(2).1);
    assert_eq!(asked(deferred, 0, &one), None, "the third is on its way");

    let sent = |message: &Message| (sorted()[0], message.to_bytes());
    let fetch = |names: &[Digest]| Message::Fetch(names.to_vec());
    let found = vec![sent(&chain.batch(1).1), sent(&chain.batch(2).1)];
    let rest = Some(fetch(&names[2..]));
    assert_eq!(deferred.answer(fetch(&names)), (found, rest));
    let again = fetch(&names[..1]);
    assert_eq!(
        deferred.answer(again.clone()),
        (Vec::new(), None),
        "it is checked now"
    );
    assert_eq!(
        deferred.answer(again.clone()),
        (Vec::new(), Some(again)),
        "it was lost"
    );

    let request = |from| Message::Request(Height(from));
    assert_eq!(deferred.answer(request(4)), (Vec::new(), Some(request(4))));
    let found = vec![sent(&chain.extent(1..=3))];
    assert_eq!(deferred.answer(request(2)), (found, None));
    assert_eq!(deferred.answer(request(2)), (Vec::new(), Some(request(2))));
    assert_eq!(deferred.bytes(), 0);
    deferred.applied(Height(2));
    assert!(!deferred.is_empty());
    deferred.applied(Height(3));
    assert!(deferred.is_empty());
}

#[test]
fn a_full_queue_asks_for_nothing_and_is_freed_block_by_block() {
    let (chain, one) = (Chain::new(), peers(&[0]));
    let deferred = &mut above(0);
    deferred.bytes_max = 4 * pool::INLINE_BYTES_MAX;
    let mut height = 0;
    while let Some((_, ask)) = asked(deferred, 0, &one) {
        if let Ask::Blocks(from) = ask {
            height = from.0;
            deliver(deferred, 0, 0, &chain.extent(height..=height));
        } else {
            assert_eq!(ask, Ask::Batches(vec![chain.batch(height).0]));
            deliver(deferred, 0, 0, &chain.batch(height).1);
        }
    }
    assert!((3..BLOCKS).contains(&height), "{height}");
    assert!(deferred.bytes() <= deferred.bytes_max);
    assert_eq!(asked(deferred, 9_000, &one), None, "the replica asks now");
    let full = deferred.bytes();
    deferred.applied(Height(1));
    assert!((1..full).contains(&deferred.bytes()));
    deferred.applied(Height(height));
    assert_eq!((deferred.bytes(), deferred.is_empty()), (0, true));
}
