//! Fuzzes the proofs that a client accepts from a member that it does not trust.
//!
//! The first byte selects the kind of proof, and the rest is the proof. The target verifies the
//! proof against a fixed test ledger. If verification succeeds but the proved statement is false
//! for that ledger, the fuzzer has forged a proof and the target panics. Signed statements
//! and TLS certificates come from the same untrusted members, so they are fuzzed here too.

use std::sync::LazyLock;

use bytes::Bytes;
use consortium::api::Scopes;
use consortium::api::statements::{
    ApiAddress, ClientGrant, Greeting, KeyToken, Statement, Unverified, host_of,
};
use consortium::application::kv::Kv;
use consortium::application::records::{self, Moment, Query, Range, Records};
use consortium::application::{Application, Block, LedgerRules, Signers};
use consortium::blocks::proof::{Proof, Proved, ProvedRoot};
use consortium::blocks::receipts::{
    MemoryNodes, ReceiptTree, leaf_hash, verify_inclusion, verify_several,
};
use consortium::blocks::{Genesis, Step, ViewChain};
use consortium::crypto::{Digest, PublicKey, SecretKey, Verifier};
use consortium_keyfiles::pem;
use consortium_node::access::fuzz_statement_frame;

use crate::budget::{Budget, Cost};
use crate::fixture::{KEYS, put};
use crate::{Run, Target, forks, record_proofs};

/// The fuzz target that verifies proof files, committee changes, and Merkle proofs of values,
/// queries and receipts.
pub const PROOFS: Target = Target {
    name: "proofs",
    budget: Budget {
        // An encoded committee change can declare a long list, for which serde reserves up to 1
        // MiB.
        fixed: Cost {
            peak_bytes: 4 << 20,
            allocated_bytes: 8 << 20,
            time_ns: 200_000_000,
        },
        // The slowest input per byte is a list of signatures, each 64 bytes long.
        per_byte: Cost {
            time_ns: 50_000,
            ..Budget::PARSER.per_byte
        },
    },
    seeds,
    body,
};

const FILE: u8 = 0;
const STEP: u8 = 1;
const VALUE: u8 = 2;
const QUERY: u8 = 3;
const RECEIPTS: u8 = 4;
const STATEMENT: u8 = 5;
const CERTIFICATE: u8 = 6;
const STATEMENT_FRAME: u8 = 7;
const SCOPES: u8 = 8;
const URL: u8 = 9;
const FORK: u8 = 16;
const RECORD: u8 = 17;
const EXCERPT: u8 = 18;

const FILES: [&str; 3] = [
    include_str!("../../tests/golden/transaction.proof.json"),
    include_str!("../../tests/golden/state.proof.json"),
    include_str!("../../tests/golden/view-2.proof.json"),
];

/// The number of keys, and also of receipts, in the test ledger. It is large enough that the B+
/// tree of the `records` application has several nodes.
const ENTRIES: u8 = 100;

/// The statement that a proof file proves, without the certificates and Merkle paths that prove it.
#[derive(Debug, PartialEq)]
enum Shown {
    Transaction(Proved),
    Root(ProvedRoot),
}

struct Truth {
    genesis: Genesis,
    shown: Vec<Shown>,
    steps: Vec<Step>,
    kv: Kv,
    kv_root: Digest,
    records: Records,
    records_root: Digest,
    /// The same records in format 7, whose pages are hashed by rows.
    by_rows: Records,
    by_rows_root: Digest,
    receipts: ReceiptTree<MemoryNodes>,
}

static TRUTH: LazyLock<Truth> = LazyLock::new(|| {
    let genesis = Genesis::from_json(include_str!("../../tests/golden/proof-genesis.json"));
    let genesis = genesis.expect("a valid document");
    let proofs = FILES.map(|file| Proof::from_json(file).expect("a valid file"));
    let show = |proof| verify_file(proof, &genesis).expect("a valid proof");
    let Proof::State(later) = &proofs[2] else {
        panic!("the proof of view 2 is a proof of state");
    };
    let (mut kv, mut records) = (Kv::new(), Records::new());
    let (by_rows, by_rows_root) = converted();
    let mut receipts = ReceiptTree::default();
    for index in 0..ENTRIES {
        receipts.append(leaf_hash(&[index]));
    }
    Truth {
        shown: proofs.iter().map(show).collect(),
        steps: later.views.clone(),
        genesis,
        kv_root: fill(&mut kv),
        records_root: fill(&mut records),
        kv,
        records,
        by_rows,
        by_rows_root,
        receipts,
    }
});

/// Writes two versions of every key, and returns the state root.
fn fill(application: &mut dyn Application) -> Digest {
    let mut root = None;
    for height in [1, 2] {
        let puts: Vec<_> = (0..ENTRIES).map(|key| put(&[key], &[height; 3])).collect();
        let operations: Vec<&[u8]> = puts.iter().map(Vec::as_slice).collect();
        let block = Block {
            height: height.into(),
            timestamp_us: height.into(),
            operations: &operations,
            sealed: true,
        };
        root = application.execute(&block).state_root;
    }
    root.expect("a sealed block has a root")
}

/// Returns the records of [`fill`] after their conversion to format 7, and their state root.
fn converted() -> (Records, Digest) {
    let mut records = Records::new();
    let mut root = Some(fill(&mut records));
    let signers = Signers::default().under(LedgerRules::new(7, 0));
    for height in 3..100 {
        let block = Block {
            height,
            timestamp_us: height,
            operations: &[],
            sealed: true,
        };
        root = records.execute_signed(&block, &signers).state_root;
    }
    (records, root.expect("a sealed block has a root"))
}

fn body(input: &[u8]) -> Run {
    Run::accepted_if(match input {
        [FILE, text @ ..] => check_file(text),
        [FORK, text @ ..] => forks::check(text),
        [RECORD, text @ ..] => record_proofs::check(text),
        [STEP, step @ ..] => check_step(step),
        [VALUE, key, proof @ ..] => check_value(*key, proof),
        [QUERY, proof @ ..] => check_query(proof),
        [EXCERPT, proof @ ..] => check_excerpt(proof),
        [RECEIPTS, index, size, path @ ..] => check_receipts(*index, *size, path),
        [STATEMENT, text @ ..] => check_statement(&String::from_utf8_lossy(text)),
        [STATEMENT_FRAME, frame @ ..] => check_statement_frame(frame),
        [SCOPES, text @ ..] => check_scopes(&String::from_utf8_lossy(text)),
        [URL, text @ ..] => check_url(&String::from_utf8_lossy(text)),
        [CERTIFICATE, file @ ..] => check_certificate(file),
        _ => false,
    })
}

fn verify_file(proof: &Proof, genesis: &Genesis) -> Option<Shown> {
    let verifier = &Verifier::ed25519();
    Some(match proof {
        Proof::Transaction(it) => {
            Shown::Transaction(it.verify(genesis, verifier).ok()?.into_inner())
        }
        Proof::State(it) => Shown::Root(it.verify(genesis, verifier).ok()?.into_inner()),
    })
}

fn check_file(text: &[u8]) -> bool {
    // `from_json` accepts only one exact JSON layout, so most mutated inputs would never reach
    // verification. Fall back to a lenient parser for those inputs.
    let strict = str::from_utf8(text).ok().map(Proof::from_json);
    let strict = strict.and_then(Result::ok);
    let proof = strict.or_else(|| serde_json::from_slice(text).ok());
    let Some(shown) = proof.and_then(|proof| verify_file(&proof, &TRUTH.genesis)) else {
        return false;
    };
    assert!(TRUTH.shown.contains(&shown), "forged: {shown:?}");
    true
}

/// A key, and the address, grant, token and greeting that it has signed.
static STATEMENTS: LazyLock<(PublicKey, [String; 4])> = LazyLock::new(|| {
    let (secret, chain) = (SecretKey::from_seed([1; 32]), Digest::ZERO);
    let (key, url) = (secret.public(), String::from("https://[::1]:7200/a"));
    let (since, view) = (
        consortium::committee::Height(1),
        consortium::committee::ViewId(1),
    );
    let address = ApiAddress::new(Some(url.clone()), 1);
    let grant = ClientGrant::new(key, since, "read:a/".into(), 1);
    let greeting = Greeting::new(chain, url, vec!["AAAA".into()], 1, view);
    let texts = [
        address.sign(&secret, &chain),
        grant.sign(&secret, &chain),
        KeyToken::new(key, 1).sign(&secret, &chain),
        greeting.sign(&secret, &chain),
    ];
    (key, texts)
});

fn check_statement(text: &str) -> bool {
    fn is_valid<T: Statement>(text: &str) -> bool {
        let parsed = Unverified::<T>::parse(text, &Digest::ZERO);
        parsed.is_ok_and(|it| it.issuer == STATEMENTS.0 && it.verify().is_ok())
    }
    let found = [
        is_valid::<ApiAddress>(text),
        is_valid::<ClientGrant>(text),
        is_valid::<KeyToken>(text),
        is_valid::<Greeting>(text),
    ];
    let expected = STATEMENTS.1.each_ref().map(|it| it == text);
    assert_eq!(found, expected, "a forged statement");

    let key = &STATEMENTS.0;
    let token = Unverified::parse_token(text, &Digest::ZERO, key, std::time::Duration::ZERO);
    let is_token = token.is_ok_and(|token| token.issuer == *key && token.verify().is_ok());
    assert_eq!(is_token, STATEMENTS.1[2] == text, "a forged token");
    found.contains(&true)
}

fn check_statement_frame(frame: &[u8]) -> bool {
    let (key, [address, ..]) = &*STATEMENTS;
    let kept = fuzz_statement_frame(frame, *key);
    assert!(kept.iter().all(|it| it == address), "a forged address");
    !kept.is_empty()
}

fn check_scopes(text: &str) -> bool {
    let Ok(scopes) = text.parse::<Scopes>() else {
        return false;
    };
    assert_eq!(scopes.to_string().parse().ok(), Some(scopes));
    true
}

fn check_url(text: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_graphic() && !"@?#\\".contains(it);
    let is_valid = host_of(text).is_some();
    assert!(!is_valid || text.chars().all(is_plain));
    is_valid
}

/// Returns whether `file` has certificates. The other readers only must not panic.
fn check_certificate(file: &[u8]) -> bool {
    let Ok(chain) = pem::certificates(file) else {
        return false;
    };
    pem::certified_key(chain, file).ok();
    true
}

fn check_step(bytes: &[u8]) -> bool {
    let Ok(step) = Step::from_bytes(bytes) else {
        return false;
    };
    let mut chain = ViewChain::of(&TRUTH.genesis).expect("a valid document");
    let steps = [step];
    if chain.walk(&steps, &Verifier::ed25519()).is_err() {
        return false;
    }
    assert_eq!(steps[0].body, TRUTH.steps[0].body, "a forged view");
    true
}

fn check_value(key: u8, proof: &[u8]) -> bool {
    let Ok(value) = TRUTH.kv.verify(&TRUTH.kv_root, &[key], proof) else {
        return false;
    };
    assert_eq!(value.as_ref(), TRUTH.kv.map().get(&[key]), "a forged value");
    true
}

fn check_query(proof: &[u8]) -> bool {
    let proof = Bytes::copy_from_slice(proof);
    let Ok((query, _)) = records::check_answer(&TRUTH.records_root, &proof) else {
        return false;
    };
    assert_eq!(
        proof,
        prove_query(&TRUTH.records, &query),
        "a query has one proof"
    );
    true
}

/// Several excerpts can prove one query, and a short one ends the page early.
fn check_excerpt(proof: &[u8]) -> bool {
    let check = |proof: Vec<u8>| records::check_answer(&TRUTH.by_rows_root, &proof.into());
    let Ok((query, answer)) = check(proof.to_vec()) else {
        return false;
    };

    let (_, truth) = check(prove_query(&TRUTH.by_rows, &query)).expect("a valid proof");
    if answer.next.is_none() {
        assert_eq!(answer, truth, "a forged answer");
    }
    assert!(truth.entries.starts_with(&answer.entries), "a forged entry");
    let is_true = truth.differences.starts_with(&answer.differences);
    assert!(is_true, "a forged difference");
    true
}

fn prove_query(records: &Records, query: &Query) -> Vec<u8> {
    let request = query.to_bytes().expect("a valid query");
    records.query(&request).expect("a valid query")
}

/// Returns whether `path` verifies as the Merkle proof of receipt `index` among `size` receipts.
fn check_receipts(index: u8, size: u8, path: &[u8]) -> bool {
    let (tree, leaf) = (&TRUTH.receipts, leaf_hash(&[index]));
    let (index, size) = (u64::from(index), u64::from(size));
    let Ok(root) = tree.root_at(size) else {
        return false;
    };
    let path: Vec<Digest> = path.as_chunks().0.iter().copied().map(Digest).collect();
    let is_included = verify_inclusion(&root, size, index, &leaf, &path);
    if is_included {
        assert_eq!(tree.inclusion_proof(index, size).as_ref(), Ok(&path));
    }
    if verify_several(&root, size, &[(index, leaf)], &path) {
        assert_eq!(tree.inclusion_of(&[index], size).as_ref(), Ok(&path));
    }
    is_included
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut add = |head: &[u8], proof: &[u8]| seeds.push([head, proof].concat());
    for file in FILES {
        add(&[FILE], file.as_bytes());
    }
    for file in forks::seeds() {
        add(&[FORK], file.as_bytes());
    }
    for file in record_proofs::seeds() {
        add(&[RECORD], file.as_bytes());
    }
    for text in &STATEMENTS.1 {
        add(&[STATEMENT], text.as_bytes());
    }
    add(&[STATEMENT_FRAME, 1], STATEMENTS.1.join("\n").as_bytes());
    add(&[SCOPES], b"monitor,read:a%2C/,submit,sign-as:shop");
    add(&[URL], b"https://[::1]:7200/a");
    let both = concat!(
        include_str!("../../tests/system/credentials/server.pem"),
        include_str!("../../tests/system/credentials/test.key")
    );
    add(&[CERTIFICATE], both.as_bytes());
    add(&[STEP], &TRUTH.steps[0].to_bytes());
    for key in [0, ENTRIES, ENTRIES + 1, ENTRIES + 2] {
        let proof = TRUTH.kv.prove(&[key], &TRUTH.kv_root);
        add(&[VALUE, key], &proof.expect("the root is retained"));
    }
    for query in queries(&[7]) {
        add(&[QUERY], &prove_query(&TRUTH.records, &query));
        add(&[EXCERPT], &prove_query(&TRUTH.by_rows, &query));
    }
    let tree = &TRUTH.receipts;
    let path = tree
        .inclusion_proof(5, 77)
        .expect("the log has 77 receipts");
    let bytes: Vec<u8> = path.iter().flat_map(|node| node.0).collect();
    add(&[RECEIPTS, 5, 77], &bytes);
    seeds
}

/// Returns one query of each kind about `key`.
pub(crate) fn queries(key: &'static [u8]) -> [Query; 16] {
    [
        Query::Get(key.into(), Some(Moment::Height(1))),
        Query::List(Range::of(key), None),
        Query::History {
            key: key.into(),
            from: None,
            limit: 10,
        },
        Query::histories(key, Some(Moment::Height(1))),
        Query::Diff(Range::of(key), Moment::Time(1), None),
        Query::Spaces(Range::of("")),
        Query::Closings(Range::of(key)),
        Query::ClosingRequests(Range::of(key)),
        Query::Erasures(Range::of(key)),
        Query::Rules(key.into(), Some(Moment::Height(1))),
        Query::Confidential {
            key: key.into(),
            reader: Some(KEYS[0].identity.public()),
            from: 0,
            limit: 10,
        },
        Query::ReadingKeys(vec![KEYS[0].identity.public()]),
        Query::Signatures(vec![KEYS[0].identity.public().0]),
        Query::Agreement(Digest::ZERO),
        Query::Agreements {
            member: "a".into(),
            from: Default::default(),
            limit: 10,
        },
        Query::Provenance {
            key: key.into(),
            version: Some(1),
        },
    ]
}
