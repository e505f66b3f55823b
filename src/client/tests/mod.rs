//! Grouping, escalation, wait levels and ids, over a simulated transport.

mod liars;
mod once;
mod safeguard;
mod slow;
mod views;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{
    Answers, MemberName, Order, Outcome, Problem, ProblemCode, Refused, Reply, Role, Settled,
    Status, Submitted, Tip, ViewEntry, Views, Wait, reply_statement,
};
use consortium_blocks::proof::{Proof, TransactionProof};
use consortium_blocks::receipts::{GroupProof, MemoryNodes, Receipt, ReceiptTree, leaf_hash};
use consortium_blocks::testing::Builder;
use consortium_blocks::{
    Founder, Genesis, Header, Parameters, ReceiptRoot, SignedGroup, Step, Transaction, ViewChain,
    codec,
};
use consortium_committee::{
    Ballot, Certificate, Height, KeyProof, Kind, MemberId, Regency, Seat, ViewId,
};
use consortium_crypto::{Digest, Domain, PublicKey, SecretKey};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::*;
use crate::write::queue::Job;
use crate::write::resend_timer::{ResendTimer, TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use crate::write::route::Submission;
use crate::write::session::{GroupBounds, take_group};

/// Ready `ms` milliseconds later by the tests' own clock, which is paused and jumps.
async fn later(ms: u64) {
    let never = std::future::pending::<()>();
    let ran_out = timeout(Duration::from_millis(ms), never).await;
    assert!(ran_out.is_err(), "nothing else makes it ready");
}

/// What one member does with a group.
#[derive(Clone, Copy)]
enum Acts {
    /// Answers after so many milliseconds as it should.
    After(u64),
    /// Never answers.
    Silent,
    /// Refuses with a status.
    Refuses(u16, Option<u64>),
    /// Says that too few members hold an erasable value.
    LacksValue,
    /// Rejects the client's token.
    Denies,
    /// Cannot be reached.
    Gone,
    /// Gives a certificate that nobody signed.
    Forges,
    /// Says something else than what is so.
    Lies(fn(&mut Answers)),
    /// Gives no path, as through a custom transport.
    GivesNoPath,
    /// Answers nothing, not even how it is.
    Hangs,
}

/// Four founders, and what each does.
struct World {
    genesis: Genesis,
    identities: Vec<SecretKey>,
    /// How the present view came about, and its keys.
    views: Builder,
    /// Nobody shows how.
    hides: bool,
    /// Whom every overlay takes for gone.
    suspects: Mutex<Vec<usize>>,
    /// Members that can be asked.
    listed: usize,
    /// The height that each member reports, and its delay in milliseconds.
    heights: [(u64, u64); 4],
    /// The position of the only block in its view.
    block: u64,
    /// What another group had executed before.
    earlier: Option<SignedGroup>,
    /// What each transaction gives, and what of it is shown.
    result: (&'static [u8], usize),
    acts: Mutex<Vec<Acts>>,
    /// Who was sent what, when.
    sent: Mutex<Vec<(usize, Bytes, Instant)>>,
}

impl World {
    fn new(acts: [Acts; 4]) -> Arc<Self> {
        let key = |kind: u8, number: u8| SecretKey::from_seed([kind * 16 + number; 32]);
        let identities: Vec<_> = (0..4).map(|n| key(1, n)).collect();
        let seats = (0..4).map(|n| key(2, n));
        let founders = identities.iter().zip(seats).enumerate();
        let founders = founders.map(|(number, (identity, seat))| Founder {
            name: format!("member-{number}"),
            identity: identity.public(),
            consensus: Some(KeyProof::make(
                &Digest::ZERO,
                ViewId(0),
                &Digest::ZERO,
                identity,
                &seat,
            )),
            address: String::new(),
        });
        let genesis = Genesis {
            version: consortium_blocks::FORMAT_VERSION,
            name: "test".into(),
            founded_us: 1,
            parameters: Parameters::default(),
            founders: founders.collect(),
            successor_of: None,
        };
        genesis.check().expect("four founders make a document");
        Arc::new(Self {
            views: Builder::new(&genesis),
            hides: false,
            suspects: Mutex::default(),
            listed: 4,
            heights: [(7, 0), (7, 0), (7, 0), (1 << 40, 0)],
            block: 8,
            earlier: None,
            result: (b"", usize::MAX),
            genesis,
            identities,
            acts: Mutex::new(acts.to_vec()),
            sent: Mutex::default(),
        })
    }

    /// A ledger whose view changed so many times.
    fn rotated(acts: [Acts; 4], views: u64, change: impl FnOnce(&mut Self)) -> Arc<Self> {
        let mut world = Self::new(acts);
        let alone = Arc::get_mut(&mut world).expect("nobody else has it yet");
        alone.views = Builder::rotated(&alone.genesis, views);
        change(alone);
        world
    }

    fn client(self: &Arc<Self>, options: Options) -> Client {
        let rules = TrustRoot::of(&self.genesis).expect("the document makes a view");
        Client::new(
            self.clone(),
            rules,
            &self.genesis.parameters,
            secret(),
            options,
        )
    }

    fn client_with_limit(self: &Arc<Self>, limit_ms: u64) -> Client {
        self.client(Options {
            limit: Duration::from_millis(limit_ms),
            ..Options::default()
        })
    }

    /// Submits the operation with a new client.
    async fn write(self: &Arc<Self>, wait: Wait) -> Result<Submitted, ClientError> {
        let client = self.client(Options::default());
        client.submit(OPERATION, wait).await
    }

    fn sent(&self) -> Vec<(usize, Bytes, Instant)> {
        lock(&self.sent).clone()
    }

    /// How many transactions each group held that was sent, repeats aside.
    fn group_sizes(&self) -> Vec<usize> {
        let mut seen: Vec<Bytes> = Vec::new();
        for (_, bytes, _) in self.sent() {
            if !seen.contains(&bytes) {
                seen.push(bytes);
            }
        }
        seen.iter()
            .map(|bytes| self.transactions(bytes).len())
            .collect()
    }

    fn transactions(&self, bytes: &Bytes) -> Vec<Transaction> {
        let group = self.group(bytes);
        let bounds = self.genesis.parameters.bounds();
        group
            .transactions(&bounds)
            .expect("the client keeps the bounds")
    }

    fn group(&self, bytes: &Bytes) -> SignedGroup {
        codec::decode(bytes, 4 << 20).expect("the client sends an encoded group")
    }

    fn certificate(&self, height: Height) -> Certificate {
        self.certify(height, Digest::of(Domain::Header, &height.0.to_le_bytes()))
    }

    fn certify(&self, height: Height, digest: Digest) -> Certificate {
        let ballot = Ballot {
            kind: Kind::Persist,
            view: self.views.view.id(),
            regency: Regency(0),
            height,
            digest,
        };
        let statement = ballot.sign_bytes(&self.genesis.chain());
        let seats = self.genesis.founders.len();
        let keys = self.views.keys.iter().take(seats);
        let signatures = keys.take(3).map(|key| key.sign(&statement));
        Certificate {
            ballot,
            signers: (0..3).take(seats).map(Seat).collect(),
            signatures: signatures.collect(),
        }
    }

    fn outcome(&self) -> consortium_blocks::Outcome {
        consortium_blocks::Outcome {
            code: 0,
            bytes: Bytes::from_static(self.result.0),
        }
    }

    /// The receipts of the only block, which holds `group` alone.
    fn receipts(&self, group: &SignedGroup) -> Vec<Receipt> {
        let bounds = self.genesis.parameters.bounds();
        let transactions = group.transactions(&bounds).expect("in bounds");
        let digest = group.digest();
        let receipt = |(at, transaction): (u32, &Transaction)| Receipt {
            sequence: OTHERS + u64::from(at),
            height: self.height().0,
            client: group.client,
            client_sequence: transaction.sequence,
            group: digest,
            index: at,
            outcome: self.outcome().digest(),
        };
        (0..).zip(&transactions).map(receipt).collect()
    }

    fn height(&self) -> Height {
        self.views.view.opening().height.plus(self.block)
    }

    /// The log behind the block that has `receipts`, and the headers that lead there.
    fn log(&self, receipts: &[Receipt]) -> (ReceiptTree<MemoryNodes>, Vec<Header>) {
        let mut tree = ReceiptTree::default();
        for other in 0..OTHERS {
            tree.append(leaf_hash(&other.to_le_bytes()));
        }
        let mut before = self.genesis.header();
        let root = |tree: &ReceiptTree<MemoryNodes>| ReceiptRoot {
            size: tree.frontier().size(),
            root: tree.frontier().root(),
        };
        (before.height, before.receipts) = (self.height().minus(1), root(&tree));
        for receipt in receipts {
            tree.append(receipt.leaf());
        }
        let block = Header {
            height: self.height(),
            previous: before.digest(),
            receipts: root(&tree),
            ..before.clone()
        };
        (tree, vec![before, block])
    }

    fn answers(&self, member: usize, bytes: &Bytes, wait: Wait) -> Answers {
        let receipts = self.receipts(&self.group(bytes));
        let (tree, headers) = self.log(&receipts);
        let block = headers[1].digest();
        let places: Vec<u64> = receipts.iter().map(|receipt| receipt.sequence).collect();
        let is_bound = wait == Wait::Durable && self.earlier.is_none();
        let path = tree.inclusion_of(&places, tree.frontier().size());
        let settled = receipts.iter().map(|receipt| {
            let submitted = self.submitted(member, receipt, block, wait);
            Settled::Done(Box::new(submitted))
        });
        Answers {
            certificate: (wait == Wait::Durable).then(|| self.certify(self.height(), block)),
            transactions: settled.collect(),
            proof: is_bound.then(|| GroupProof {
                headers,
                others: Vec::new(),
                path: path.expect("in the log"),
            }),
        }
    }

    fn submitted(&self, member: usize, receipt: &Receipt, block: Digest, wait: Wait) -> Submitted {
        let named = (&receipt.client, receipt.client_sequence);
        let place = (self.height(), receipt.index);
        let statement = reply_statement(&self.genesis.chain(), named, place, &receipt.outcome);
        let shown = &self.result.0[..self.result.0.len().min(self.result.1)];
        Submitted {
            client: receipt.client,
            sequence: receipt.client_sequence,
            height: place.0,
            index: Some(place.1),
            block: Some(block),
            result: Some(Outcome::new(0, shown)),
            persistence: wait,
            certificate: None,
            reply: Some(Reply {
                member: MemberId::of(&self.identities[member].public()),
                outcome: receipt.outcome,
                signature: self.identities[member].sign(&statement),
            }),
        }
    }

    /// What an honest member tells of the transaction called `sequence`, with its proof.
    fn transaction_of(
        &self,
        member: usize,
        sequence: u64,
    ) -> Option<(Submitted, TransactionProof)> {
        let (group, at) = self.executed(sequence)?;
        let receipts = self.receipts(&group);
        let (tree, headers) = self.log(&receipts);
        let (receipt, block) = (&receipts[at], headers[1].digest());
        let path = tree.inclusion_proof(receipt.sequence, tree.frontier().size());
        let proof = TransactionProof {
            certificate: self.certify(self.height(), block),
            header: headers[1].clone(),
            views: Vec::new(),
            receipt: Bytes::copy_from_slice(&receipt.to_bytes()),
            path: path.expect("in the log"),
            group,
            outcome: self.outcome(),
        };
        Some((self.submitted(member, receipt, block, Wait::Durable), proof))
    }

    /// The group that had the transaction called `sequence`, and its place there.
    fn executed(&self, sequence: u64) -> Option<(SignedGroup, usize)> {
        let sent = self
            .sent()
            .into_iter()
            .map(|(_, bytes, _)| self.group(&bytes));
        let mut groups = self.earlier.clone().into_iter().chain(sent);
        let bounds = self.genesis.parameters.bounds();
        groups.find_map(|group| {
            let transactions = group.transactions(&bounds).expect("in bounds");
            let at = transactions.iter().position(|one| one.sequence == sequence);
            at.map(|at| (group, at))
        })
    }
}

/// Transactions in the log before the only block.
const OTHERS: u64 = 5;

impl Transport for World {
    fn members_count(&self) -> usize {
        self.listed
    }

    fn submit(&self, member: usize, group: Bytes, wait: Wait, _: Duration) -> Asked<'_, Answers> {
        let acts = lock(&self.acts)[member];
        lock(&self.sent).push((member, group.clone(), Instant::now()));
        Box::pin(async move {
            if self.transactions(&group)[0].expiry == Height(0) {
                return refusal(410, ProblemCode::Expired, "expired");
            }

            let mut answers = self.answers(member, &group, wait);
            match acts {
                Acts::After(ms) => later(ms).await,
                Acts::Forges => {
                    if let Some(certificate) = &mut answers.certificate {
                        certificate.signatures[0].0[0] ^= 1;
                    }
                }
                Acts::Lies(lie) => lie(&mut answers),
                Acts::GivesNoPath => {
                    answers.proof = None;
                    for settled in &mut answers.transactions {
                        if let Settled::Done(submitted) = settled {
                            submitted.reply = submitted.reply.filter(|_| wait != Wait::Durable);
                        }
                    }
                }
                Acts::Silent | Acts::Hangs => std::future::pending().await,
                Acts::Gone => return Err(AskError::Broken("connection refused".into())),
                Acts::Denies => return refusal(401, ProblemCode::Unauthenticated, "expired"),
                Acts::LacksValue => return refusal(422, ProblemCode::ValueMissing, "missing"),
                Acts::Refuses(status, retry_after_ms) => {
                    return Err(AskError::Problem(Problem {
                        retry_after_ms,
                        ..Problem::new(status, ProblemCode::Failed, "refused", "help")
                    }));
                }
            }
            Ok(answers)
        })
    }

    fn transaction(
        &self,
        member: usize,
        name: (PublicKey, u64),
        _: Duration,
    ) -> Asked<'_, consortium_api::Transaction> {
        let (_, sequence) = name;
        let acts = lock(&self.acts)[member];
        let found = match acts {
            Acts::After(_) | Acts::GivesNoPath => self.transaction_of(member, sequence),
            Acts::Hangs => return Box::pin(std::future::pending()),
            Acts::Denies | Acts::LacksValue => None,
            Acts::Silent | Acts::Refuses(..) | Acts::Gone | Acts::Forges | Acts::Lies(_) => None,
        };
        let Some((mut submitted, proof)) = found else {
            return Box::pin(async { refusal(404, ProblemCode::NotFound, "unknown") });
        };
        submitted.certificate = Some(proof.certificate.clone());
        let proof = Some(Proof::Transaction(proof));
        Box::pin(async { Ok(consortium_api::Transaction { submitted, proof }) })
    }

    fn suspects(&self, _: usize) -> Asked<'_, Vec<MemberId>> {
        let suspects = lock(&self.suspects);
        let id = |member: &usize| MemberId::of(&self.identities[*member].public());
        Box::pin(std::future::ready(Ok(suspects.iter().map(id).collect())))
    }

    fn status(&self, member: usize) -> Asked<'_, Status> {
        let acts = lock(&self.acts)[member];
        if matches!(acts, Acts::Hangs) {
            return Box::pin(std::future::pending());
        }
        let (height, delay_ms) = self.heights[member];
        let status = Status {
            member: MemberName {
                id: MemberId::of(&self.identities[member].public()),
                name: format!("member-{member}"),
                chain: self.genesis.chain(),
            },
            tip: Tip {
                height: Height(height),
                group_height: Height(7),
                digest: Digest::ZERO,
                state_digest: Digest::ZERO,
                sequence: 0,
            },
            order: Order {
                role: Role::Follower,
                state: String::new(),
                view: self.views.view.id(),
                regency: Regency(0),
                leader: None,
                quorum: 3,
                faults_tolerated: 1,
            },
            views: consortium_api::ViewStatus::default(),
            last_checkpoint: Height(0),
            retained: consortium_api::Retained::default(),
            faults_seen: 0,
            note: None,
            version: String::new(),
        };
        Box::pin(async move {
            if delay_ms > 0 {
                later(delay_ms).await;
            }
            Ok(status)
        })
    }

    fn views(&self, _: usize, from: ViewId) -> Asked<'_, Views> {
        let from = usize::try_from(from.0 - 1).expect("small");
        let entry = |step: &Step| ViewEntry {
            view: step.body.next,
            height: step.header.height,
            digest: step.header.digest(),
            committee: Vec::new(),
            step: step.clone(),
        };
        // Two on a page.
        let shown = self.views.steps.iter().skip(from).take(2).map(entry);
        let page = Views {
            newest: self.views.view.id(),
            views: shown.filter(|_| !self.hides).collect(),
        };
        Box::pin(std::future::ready(Ok(page)))
    }
}

const OPERATION: Bytes = Bytes::from_static(b"operation");

fn job(wait: Wait, bytes: usize) -> Job {
    Job {
        operation: Bytes::from(vec![1; bytes]),
        check: None,
        wait,
        keeps_order: false,
        id: None,
        reply: oneshot::channel().0,
    }
}

#[test]
fn a_group_keeps_count_bytes_and_wait_level() {
    let bounds = GroupBounds {
        transactions_max: 4,
        bytes_max: 300,
    };
    let (durable, ordered) = (Wait::Durable, Wait::Ordered);
    let cases: [(&[(Wait, usize)], usize); 6] = [
        (&[], 0),
        (&[(durable, 10)], 1),
        (&[(durable, 10); 9], 4),
        (&[(durable, 10), (durable, 10), (ordered, 10)], 2),
        (&[(durable, 100), (durable, 100), (durable, 100)], 2),
        (&[(durable, 1_000), (durable, 1)], 1),
    ];
    for (waiting, want) in cases {
        let mut jobs: VecDeque<Job> = waiting.iter().map(|(w, b)| job(*w, *b)).collect();
        assert_eq!(take_group(&mut jobs, bounds).len(), want, "{waiting:?}");
        assert_eq!(jobs.len(), waiting.len() - want, "{waiting:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_submission_goes_at_once_and_what_waits_goes_together() {
    let world = World::new([Acts::After(20); 4]);
    let client = world.client(Options::grouping());
    let first = tokio::spawn({
        let client = client.clone();
        async move { client.submit(OPERATION, Wait::Durable).await }
    });
    tokio::task::yield_now().await;
    later(5).await;
    let rest = (0..300).map(|_| client.submit(OPERATION, Wait::Durable));
    let rest = futures_util::future::join_all(rest).await;
    assert!(rest.iter().all(Result::is_ok));
    assert!(first.await.expect("no panic").is_ok());
    assert_eq!(world.group_sizes(), [1, 256, 44]);
}

#[tokio::test(start_paused = true)]
async fn silence_makes_another_member_get_the_same_bytes() {
    let world = first_differs(Acts::Silent, Acts::After(10));
    let client = world.client(Options::default());
    let result = client.submit(OPERATION, Wait::Durable).await;
    assert_eq!(result.expect("another answers").persistence, Wait::Durable);
    let sent = world.sent();
    assert_eq!(sent.len(), 2);
    assert_eq!(sent[0].1, sent[1].1, "the same signed bytes");
    assert_ne!(sent[0].0, sent[1].0);
    // The silent one is no longer preferred.
    client
        .submit(OPERATION, Wait::Durable)
        .await
        .expect("answered");
    assert_eq!(world.sent().len(), 3);
}

/// Returns the client's key.
fn secret() -> SecretKey {
    SecretKey::from_seed([9; 32])
}

fn first_asked() -> usize {
    usize::from(secret().public().as_bytes()[0]) % 4
}

/// Returns a ledger in which the member that is asked first differs from the `others`.
fn first_differs(first: Acts, others: Acts) -> Arc<World> {
    let mut acts = [others; 4];
    acts[first_asked()] = first;
    World::new(acts)
}

/// Returns an empty keystore, which lasts as long as its directory.
fn new_keystore() -> (tempfile::TempDir, Keystore) {
    let folder = tempfile::tempdir().expect("a directory");
    let keystore = Keystore::at(folder.path().join("home"));
    (folder, keystore)
}

fn refusal<T>(status: u16, code: ProblemCode, message: &str) -> Result<T, AskError> {
    Err(AskError::Problem(Problem::new(
        status, code, message, "help",
    )))
}

#[tokio::test(start_paused = true)]
async fn at_most_one_more_than_the_faulty_are_asked_at_once() {
    let world = World::new([Acts::Silent; 4]);
    let client = world.client_with_limit(3_000);
    let result = client.submit(OPERATION, Wait::Durable).await;
    assert!(
        matches!(
            result,
            Err(ClientError::TimedOut {
                after_ms: 3_000,
                ..
            })
        ),
        "{result:?}"
    );
    assert_eq!(world.sent().len(), 2, "f + 1 of four are two");
}

#[tokio::test(start_paused = true)]
async fn two_refused_connections_do_not_say_that_nobody_answers_while_others_are_asked() {
    let mut acts = [Acts::Silent; 4];
    let first = first_asked();
    (acts[first], acts[(first + 1) % 4]) = (Acts::Gone, Acts::Gone);
    let client = World::new(acts).client_with_limit(2_000);
    let result = client.submit(OPERATION, Wait::Durable).await;
    assert!(
        matches!(result, Err(ClientError::TimedOut { .. })),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_busy_member_is_left_alone_for_as_long_as_it_said() {
    let world = first_differs(Acts::Refuses(429, Some(1_500)), Acts::Gone);
    let client = world.client_with_limit(2_000);
    let start = Instant::now();
    let result = client.submit(OPERATION, Wait::Durable).await;
    assert!(result.is_err());
    let at: Vec<u128> = world
        .sent()
        .iter()
        .filter(|(member, ..)| *member == first_asked())
        .map(|(.., at)| at.duration_since(start).as_millis())
        .collect();
    assert_eq!(at.len(), 2, "{at:?}");
    assert!(at[1] >= 1_500, "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn one_refusal_alone_decides_nothing() {
    for (acts, is_done) in [
        (
            [
                Acts::Refuses(409, None),
                Acts::After(5),
                Acts::After(5),
                Acts::After(5),
            ],
            true,
        ),
        ([Acts::Refuses(409, None); 4], false),
    ] {
        let world = World::new(acts);
        let result = world.write(Wait::Durable).await;
        match result {
            Ok(_) => assert!(is_done),
            Err(error) => {
                assert_eq!(error, ClientError::Conflict);
                assert!(!is_done);
                assert_eq!(world.sent().len(), 2, "f + 1 refusals are enough");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_is_missing_only_if_no_member_admits_its_transaction() {
    let submit = async |acts| World::new(acts).write(Wait::Durable).await;

    for holder in 0..4 {
        let mut acts = [Acts::LacksValue; 4];
        acts[holder] = Acts::After(5);
        assert!(submit(acts).await.is_ok(), "member {holder} has the value");
    }
    let refused = submit([Acts::LacksValue; 4]).await;
    assert!(refused.is_err_and(|error| error.has_code(ProblemCode::ValueMissing)));
}

#[tokio::test(start_paused = true)]
async fn a_forged_certificate_is_not_believed() {
    let world = first_differs(Acts::Forges, Acts::After(5));
    let result = world.write(Wait::Durable).await;
    assert!(result.is_ok(), "an honest member answers: {result:?}");
    assert_eq!(world.sent().len(), 2);

    let client = World::new([Acts::Forges; 4]).client_with_limit(1_000);
    let result = client.submit(OPERATION, Wait::Durable).await;
    assert!(
        matches!(result, Err(ClientError::Unproved { .. })),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn executed_takes_the_word_of_more_than_the_faulty() {
    let world = World::new([Acts::After(5); 4]);
    let result = world.write(Wait::Executed).await;
    assert_eq!(result.expect("two agree").persistence, Wait::Executed);
    let asked: Vec<usize> = world.sent().iter().map(|(member, ..)| *member).collect();
    assert_eq!(asked.len(), 2);
    assert_ne!(asked[0], asked[1]);
}

#[tokio::test(start_paused = true)]
async fn expiry_follows_what_a_correct_member_says_and_the_bound() {
    for (asked, want) in [(5_000, 5_007), (1_000_000, 90_007)] {
        let world = World::new([Acts::After(1); 4]);
        let options = Options {
            expiry_blocks: asked,
            ..Options::default()
        };
        let client = world.client(options);
        client
            .submit(OPERATION, Wait::Durable)
            .await
            .expect("answered");
        let (_, bytes, _) = world.sent().remove(0);
        assert_eq!(world.transactions(&bytes)[0].expiry, Height(want));
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_sends_the_same_bytes_from_any_process_of_the_home() {
    let (_folder, keystore) = new_keystore();
    let world = World::new([Acts::After(1); 4]);
    for _ in 0..2 {
        let client = world.client(Options::default());
        let result = client
            .submit_named(&keystore, "order-17", OPERATION, Wait::Durable)
            .await;
        let result = result.expect("answered");
        assert_eq!(result.sequence, sequence_of(&client.public(), "order-17"));
    }
    let sent = world.sent();
    assert_eq!(sent[0].1, sent[1].1);
    let other = Bytes::from_static(b"another");
    let client = world.client(Options::default());
    let result = client
        .submit_named(&keystore, "order-17", other, Wait::Durable)
        .await;
    assert_eq!(result, Err(ClientError::Conflict));
    let long = "x".repeat(ID_BYTES_MAX + 1);
    let result = client
        .submit_named(&keystore, &long, OPERATION, Wait::Durable)
        .await;
    assert!(matches!(result, Err(ClientError::TooLong { .. })));
}

#[test]
fn the_first_process_to_keep_an_id_decides_its_bytes() {
    let (_folder, keystore) = new_keystore();
    let (chain, secret) = (Digest::ZERO, SecretKey::from_seed([3; 32]));
    let client = secret.public();
    let kept = |expiry| {
        let transaction = Transaction {
            sequence: 1,
            expiry: Height(expiry),
            operation: OPERATION,
        };
        let group = SignedGroup::sign(&chain, &secret, std::slice::from_ref(&transaction));
        Kept::new("id", &transaction, group)
    };
    let first = keystore
        .keep(&chain, &client, kept(5), Height(0))
        .expect("kept");
    let second = keystore
        .keep(&chain, &client, kept(6), Height(0))
        .expect("kept");
    assert_eq!((first.expiry, second.expiry), (Height(5), Height(5)));
    assert_eq!(
        keystore.kept(&chain, &client, "id").expect("read"),
        Some(first)
    );
    assert_eq!(keystore.kept(&chain, &client, "other").expect("read"), None);
}

#[test]
fn a_key_is_made_once_and_is_for_its_owner_alone() {
    use std::os::unix::fs::PermissionsExt;
    let (_folder, keystore) = new_keystore();
    let path = keystore.folder();
    let made = keystore.key("default").expect("made").public();
    assert_eq!(keystore.key("default").expect("read").public(), made);
    assert_ne!(keystore.key("other").expect("made").public(), made);
    let mode = |path: &std::path::Path| {
        let found = std::fs::metadata(path).expect("is there");
        found.permissions().mode() & 0o777
    };
    let file = path.join("default.key");
    assert_eq!((mode(path), mode(&file)), (0o700, 0o600));
    for name in ["", "../x", ".hidden", "a/b"] {
        assert!(keystore.key(name).is_err(), "{name}");
    }
    let wide = std::fs::Permissions::from_mode(0o644);
    std::fs::set_permissions(&file, wide).expect("ours");
    let refused = keystore.key("default").expect_err("too wide").to_string();
    assert!(refused.contains("chmod 600"), "{refused}");
}

#[test]
fn the_timeout_follows_what_was_measured_and_doubles_in_silence() {
    let mut resend_timer = ResendTimer::default();
    assert_eq!(resend_timer.timeout(), Duration::from_secs(1));
    for _ in 0..50 {
        resend_timer.answered(Duration::from_millis(10));
    }
    assert_eq!(
        resend_timer.timeout(),
        Duration::from_millis(TIMEOUT_MS_MIN)
    );
    // Groups that waited side by side were silent once.
    (0..9).for_each(|_| resend_timer.on_timeout(Duration::from_millis(TIMEOUT_MS_MIN)));
    assert_eq!(
        resend_timer.timeout(),
        Duration::from_millis(2 * TIMEOUT_MS_MIN)
    );
    (0..40).for_each(|_| resend_timer.on_timeout(resend_timer.timeout()));
    assert_eq!(
        resend_timer.timeout(),
        Duration::from_millis(TIMEOUT_MS_MAX)
    );
    resend_timer.answered(Duration::from_millis(10));
    assert_eq!(
        resend_timer.timeout(),
        Duration::from_millis(TIMEOUT_MS_MIN)
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_walks_to_the_view_that_members_are_in_and_believes_it_then() {
    let world = World::rotated([Acts::After(5); 4], 5, |_| {});
    let client = world.client(Options::default());
    for wait in [Wait::Durable, Wait::Executed] {
        let result = client
            .submit(OPERATION, wait)
            .await
            .expect("it is believed");
        assert_eq!(result.height, Height(58));
    }
    assert!(!client.shared.rules.is_behind(ViewId(5)));
    assert!(client.shared.rules.is_behind(ViewId(6)));
}

#[tokio::test(start_paused = true)]
async fn a_view_that_nobody_shows_to_follow_is_not_believed() {
    type Change = fn(&mut World);
    let cases: [(&str, Change, &str); 3] = [
        (
            "hidden",
            |world| world.hides = true,
            "provides no proof of view 1",
        ),
        (
            "forged",
            |world| world.views.steps[1].certificate.signatures.swap(0, 1),
            "view 2: its certificate: a signature is invalid",
        ),
        (
            "of another chain",
            |world| world.views.steps[2].header.chain = Digest::ZERO,
            "view 3: its block belongs to another chain",
        ),
    ];
    for (name, change, want) in cases {
        for wait in [Wait::Durable, Wait::Executed] {
            let world = World::rotated([Acts::After(5); 4], 3, change);
            let result = world.client_with_limit(3_000).submit(OPERATION, wait).await;
            match (wait, result) {
                // Members' signed words hold: all of them sat in the view that is proved.
                (Wait::Executed, Ok(_)) => {}
                (_, Err(ClientError::Unproved { reason })) => {
                    assert!(reason.contains(want), "{name}: {reason}");
                }
                (_, result) => panic!("{name}: {result:?}"),
            }
        }
    }
}

#[test]
fn a_certificate_counts_between_the_first_and_the_last_block_of_its_view() {
    let world = World::rotated([Acts::Gone; 4], 2, |_| {});
    let rules = TrustRoot::of(&world.genesis).expect("a view");
    let mut chain = ViewChain::of(&world.genesis).expect("a view");
    let verifier = consortium_crypto::Verifier::ed25519();
    chain.walk(&world.views.steps, &verifier).expect("it holds");
    rules.learn(chain);
    let founders = World::new([Acts::Gone; 4]);
    for (certificate, holds) in [
        (founders.certificate(Height(10)), true),
        (founders.certificate(Height(11)), false),
        (world.certificate(Height(20)), false),
        (world.certificate(Height(21)), true),
    ] {
        let height = certificate.ballot.height;
        let result = rules.certifies(&certificate, Height(1));
        assert_eq!(result.is_ok(), holds, "height {height}: {result:?}");
    }
}

#[test]
fn a_group_of_which_nothing_executes_is_refusals() {
    let secret = SecretKey::from_seed([1; 32]);
    let refused = Refused {
        client: secret.public(),
        sequence: 4,
        error: Problem::new(409, ProblemCode::Conflict, "x", "y"),
    };
    let rules = TrustRoot::unchecked(Digest::ZERO, 1);
    let submission = Submission {
        groups: vec![SignedGroup::sign(&Digest::ZERO, &secret, &[])],
        bytes: Bytes::new(),
        bounds: Parameters::default().bounds(),
        wait: Wait::Durable,
        limit: Duration::from_secs(1),
        id_expiry: None,
    };
    let mut result_quorum =
        crate::write::result_quorum::ResultQuorum::new(&rules, &submission, std::iter::once(4), 1);
    let answers = Answers {
        certificate: None,
        transactions: vec![Settled::Refused(refused)],
        proof: None,
    };
    let evidence = crate::write::missing_proofs::AnswersWithProofs {
        answers,
        singles: Default::default(),
    };
    result_quorum.on_response(0, evidence);
    assert!(result_quorum.is_settled());
    assert_eq!(
        result_quorum.into_results(&ClientError::Closed),
        [Err(ClientError::Conflict)]
    );
}

#[test]
fn messages_of_a_stream_are_events_comments_or_the_end() {
    use crate::connect::event_stream::read_message;
    assert_eq!(read_message(b":\n\n"), Ok(None));
    assert_eq!(read_message(b"retry: 1000\n\n"), Ok(None));
    let client = "0".repeat(64);
    let event = format!(
        "id: 3\ndata: {{\"sequence\":3,\"height\":1,\"index\":0,\"client\":\"{client}\",\
         \"client_sequence\":5,\"operation\":{{\"get\":{{\"key\":\"k\"}}}},\
         \"result\":{{\"code\":0,\"value\":\"\",\"encoding\":\"utf8\"}}}}\n\n"
    );
    let read = read_message(event.as_bytes())
        .expect("an event")
        .expect("not a comment");
    let consortium_api::Chosen::Event(read) = read else {
        panic!("{read:?}");
    };
    assert_eq!((read.sequence, read.client_sequence), (3, 5));
    assert_eq!((read.time, read.signer), (None, None));
    let end = b"event: error\ndata: {\"status\":503,\"code\":\"closing\",\"message\":\"m\",\
        \"help\":\"h\"}\n\n";
    assert!(matches!(read_message(end), Err(AskError::Problem(problem)) if problem.status == 503));
    assert!(matches!(
        read_message(b"data: {\n\n"),
        Err(AskError::Malformed(_))
    ));
}

#[test]
fn clients_that_were_refused_together_come_back_apart_and_none_too_early() {
    use crate::write::member_order::MemberOrder;
    let now = tokio::time::Instant::now();
    let rests = (0..100).map(|seed| {
        let mut member_order = MemberOrder::new(1, seed);
        member_order.failed(0, now, Some(1_000));
        member_order.next_retry_at(&[]).expect("it rests") - now
    });
    let rests: std::collections::BTreeSet<Duration> = rests.collect();
    let bounds = Duration::from_millis(1_000)..Duration::from_millis(1_500);
    assert!(rests.iter().all(|rest| bounds.contains(rest)));
    assert!(rests.len() > 50, "{} of 100 differ", rests.len());
}
