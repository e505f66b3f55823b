//! A member that answers what the test wants, behind a real HTTP server on a free port.
//!
//! In: a script. Out: answers, and what was asked.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_application::{Application, Reader};
use consortium_blocks::body::Reconfiguration;
use consortium_blocks::evidence::FaultKind;
use consortium_blocks::proof::Proof;
use consortium_blocks::{
    BlockRef, Bounds, Chance, Genesis, Header, ReceiptRoot, SignedGroup, Step,
    Transaction as Signed,
};
use consortium_committee::{Ballot, Certificate, Height, Kind, MemberId, Regency, SeatSet, ViewId};
use consortium_crypto::{Digest, Domain, PublicKey, SecretKey, Signature};
use futures_util::{StreamExt, stream};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::startup::Waiting;
use super::{JSON, OCTETS, send};
use crate::access::Gate;
use crate::*;

pub(super) fn chain() -> Digest {
    Digest::of(Domain::Chain, b"a test")
}

pub(super) fn secret() -> SecretKey {
    SecretKey::from_seed([7; 32])
}

/// A group with one operation of `bytes` bytes per sequence.
pub(super) fn group(sequences: &[u64], bytes: usize) -> SignedGroup {
    let signed = |sequence: &u64| Signed {
        sequence: *sequence,
        expiry: Height(100),
        operation: vec![1; bytes].into(),
    };
    let transactions: Vec<_> = sequences.iter().map(signed).collect();
    SignedGroup::sign(&chain(), &secret(), &transactions)
}

/// A proof that another test freezes.
pub(super) fn golden(kind: &str) -> Proof {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden");
    let text = std::fs::read_to_string(format!("{folder}/{kind}.proof.json"));
    Proof::from_json(&text.expect("the file is there")).expect("it is a proof")
}

/// What the host was asked.
#[derive(Debug, Default)]
pub(super) struct Asked {
    pub(super) groups: Vec<(SignedGroup, Wait)>,
    pub(super) operations: Vec<(Operation, Wait)>,
    pub(super) pages: Vec<(Height, Page)>,
    pub(super) keys: Vec<(Bytes, bool)>,
    pub(super) current: Vec<CurrentRead>,
    pub(super) confirmations: usize,
    pub(super) events: Vec<u64>,
    pub(super) views: Vec<(ViewId, u32)>,
    pub(super) statuses: Vec<u16>,
}

/// What the host does.
#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) signs_operations: bool,
    /// Refuses everything.
    pub(super) refusal: Option<Refusal>,
    /// Never answers.
    pub(super) hangs: bool,
    /// Refuses these sequences of a group.
    pub(super) refused: Vec<(u64, Refusal)>,
    /// Events up to this sequence, then nothing until the end of the world.
    pub(super) events: u64,
    /// A sequence that the event stream leaves out.
    pub(super) gap: Option<u64>,
    /// How the event stream ends, if it ends.
    pub(super) events_end: Option<Refusal>,
    /// Bytes of each event's operation.
    pub(super) event_bytes: usize,
    pub(super) checks: Vec<ReadyCheck>,
    /// Whether a quorum confirms its state.
    pub(super) has_quorum: bool,
    /// The result code of every transaction that executes.
    pub(super) code: u16,
    /// Whether a current read that is allowed to wait never finishes.
    pub(super) lacks_certificate: bool,
}

impl Default for Script {
    fn default() -> Self {
        Self {
            signs_operations: true,
            refusal: None,
            hangs: false,
            refused: Vec::new(),
            events: 0,
            gap: None,
            events_end: None,
            event_bytes: 8,
            checks: vec![check("log", true), check("links", true)],
            has_quorum: true,
            code: 0,
            lacks_certificate: false,
        }
    }
}

pub(super) fn check(name: &str, ok: bool) -> ReadyCheck {
    ReadyCheck {
        name: name.into(),
        ok,
        detail: "as the test says".into(),
    }
}

pub(super) struct Fake {
    pub(super) script: Script,
    pub(super) asked: Mutex<Asked>,
}

impl Fake {
    pub(super) fn new(script: Script) -> Arc<Self> {
        Arc::new(Self {
            script,
            asked: Mutex::default(),
        })
    }

    pub(super) fn asked(&self) -> std::sync::MutexGuard<'_, Asked> {
        self.asked.lock().expect("no test panics while it holds it")
    }

    fn answer<T: Send + 'static>(&self, value: T) -> Answer<'_, T> {
        let (refusal, hangs) = (self.script.refusal.clone(), self.script.hangs);
        Box::pin(async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            match refusal {
                Some(refusal) => Err(refusal),
                None => Ok(value),
            }
        })
    }

    fn settle(&self, client: PublicKey, sequence: u64, wait: Wait) -> Settled {
        let refused = self.script.refused.iter().find(|(s, _)| *s == sequence);
        match refused {
            Some((_, refusal)) => Settled::Refused(Refused {
                client,
                sequence,
                error: refusal.clone().into(),
            }),
            None => Settled::Done(Box::new(self.execute(client, sequence, wait))),
        }
    }

    fn execute(&self, client: PublicKey, sequence: u64, wait: Wait) -> Submitted {
        let mut submitted = submitted(client, sequence, wait);
        if let Some(result) = &mut submitted.result {
            result.code = self.script.code;
        }
        submitted
    }
}

pub(super) fn submitted(client: PublicKey, sequence: u64, persistence: Wait) -> Submitted {
    let has_run = persistence >= Wait::Executed;
    Submitted {
        client,
        sequence,
        height: Height(9),
        index: has_run.then_some(2),
        block: has_run.then_some(Digest::ZERO),
        result: has_run.then(|| Outcome::new(0, b"ok")),
        persistence,
        certificate: None,
        reply: has_run.then_some(Reply {
            member: MemberId::default(),
            outcome: Digest::ZERO,
            signature: Signature([1; 64]),
        }),
    }
}

fn header(height: Height) -> Header {
    Header {
        version: 1,
        chain: chain(),
        height,
        view: ViewId(0),
        previous: Digest::ZERO,
        body: Digest::ZERO,
        receipts: ReceiptRoot {
            size: 0,
            root: Digest::ZERO,
        },
        state: None,
        timestamp_us: 1,
        checkpoint: BlockRef::default(),
        reconfiguration: BlockRef::default(),
    }
}

fn block(height: Height) -> Block {
    Block {
        header: header(height),
        time: "1970-01-01T00:00:00.000001Z".into(),
        kind: BlockKind::Transactions,
        digest: Digest::ZERO,
        signers: vec![MemberId::default()],
        transactions_count: 1,
        transactions: vec![BlockTransaction {
            client: secret().public(),
            sequence: 1,
            digest: Digest::ZERO,
            operation: json!({"put": {"key": "a", "value": "b"}}),
            result: Some(Outcome::new(0, &[0xff])),
            signer: None,
        }],
    }
}

fn status() -> Status {
    Status {
        member: MemberName {
            id: MemberId::default(),
            name: "member-0".into(),
            chain: chain(),
        },
        tip: Tip {
            height: Height(9),
            group_height: Height(9),
            digest: Digest::ZERO,
            state_digest: Digest::ZERO,
            sequence: 4,
        },
        order: Order {
            role: Role::Leader,
            state: "ordering".into(),
            view: ViewId(0),
            regency: Regency(1),
            leader: None,
            quorum: 3,
            faults_tolerated: 1,
        },
        views: ViewStatus {
            state: "serving".into(),
            committee: vec![SeatEntry {
                id: MemberId::default(),
                name: "member-0".into(),
                lost: false,
            }],
            ..ViewStatus::default()
        },
        last_checkpoint: Height(0),
        retained: Retained::default(),
        faults_seen: 0,
        note: None,
        version: "0.1.0".into(),
    }
}

fn event(sequence: u64, bytes: usize) -> Event {
    Event {
        sequence,
        height: Height(sequence / 2),
        index: 0,
        client: secret().public(),
        client_sequence: sequence + 1_000,
        operation: json!("x".repeat(bytes)),
        result: Outcome::new(0, b"line\nline"),
        time: None,
        signer: None,
        subject: None,
    }
}

fn checkpoint(height: Height) -> CheckpointEntry {
    CheckpointEntry {
        height,
        digest: Digest::ZERO,
        manifest: Digest::ZERO,
        state_digest: Digest::ZERO,
        bytes: 4096,
        segments: 1,
        certified: true,
        block: Some(Height(9)),
    }
}

impl ForgettableHost for Fake {
    fn keep(
        &self,
        _: String,
        _: Option<PublicKey>,
        values: Vec<crate::Upload>,
    ) -> Answer<'_, Vec<Holding<Digest>>> {
        self.answer(vec![Holding::Held(Digest::ZERO); values.len()])
    }

    fn give(&self, _: Bytes, _: Digest) -> Answer<'_, Holding<ForgettableValue>> {
        self.answer(Holding::Held(ForgettableValue {
            salt: Digest::ZERO.to_string(),
            value: "hello".into(),
            encoding: Encoding::Utf8,
        }))
    }
}

impl Host for Fake {
    fn suggested_group_size(&self, bytes_each: usize) -> Option<usize> {
        (bytes_each > 200).then_some(32)
    }

    fn signers(&self, _: Option<Vec<String>>) -> Answer<'_, Signers> {
        let nobody = Signers {
            height: Height(9),
            signers: Vec::new(),
        };
        Box::pin(std::future::ready(Ok(nobody)))
    }

    fn views(&self, from: ViewId, limit: u32) -> Answer<'_, Views> {
        self.asked().views.push((from, limit));
        let header = header(Height(9));
        let ballot = Ballot {
            kind: Kind::Persist,
            view: ViewId(0),
            regency: Regency(0),
            height: Height(9),
            digest: header.digest(),
        };
        self.answer(Views {
            newest: ViewId(1),
            views: vec![ViewEntry {
                view: ViewId(1),
                height: Height(9),
                digest: header.digest(),
                committee: vec![MemberId::default()],
                step: Step {
                    header,
                    body: Reconfiguration {
                        next: ViewId(1),
                        assemble: (Height(8), Digest::ZERO),
                        members: Vec::new(),
                        seats: Vec::new(),
                        threshold: None,
                    },
                    certificate: Certificate {
                        ballot,
                        signers: SeatSet::default(),
                        signatures: Vec::new(),
                    },
                },
            }],
        })
    }

    fn faults(&self, _: Page) -> Answer<'_, Faults> {
        self.answer(Faults {
            faults_count: 1,
            seen: [(FaultKind::Equivocation, 1)].into(),
            faults: vec![FaultEntry {
                who: MemberId::default(),
                kind: FaultKind::Equivocation,
                height: Height(3),
                regency: Regency(0),
                evidence: "00".into(),
            }],
        })
    }

    fn checkpoints(&self) -> Answer<'_, Checkpoints> {
        self.answer(Checkpoints {
            checkpoints: vec![checkpoint(Height(7))],
            retained: Retained::default(),
            next: NextSnapshot::default(),
        })
    }

    fn checkpoint(&self, height: Height, page: Page) -> Answer<'_, Snapshot> {
        self.asked().pages.push((height, page));
        self.answer(Snapshot {
            entry: checkpoint(height),
            proof: Some(SnapshotProof {
                headers: vec!["00".into()],
                body: "00".into(),
                certificate: "00".into(),
            }),
            page: vec![SegmentEntry {
                index: 0,
                section: SectionName::Ledger,
                bytes: 4096,
                digest: Digest::ZERO,
            }],
        })
    }

    fn about(&self) -> About {
        About {
            chain: chain(),
            bounds: Bounds {
                transaction_bytes_max: 4 << 10,
                batch_bytes_max: 16 << 10,
            },
            signs_operations: self.script.signs_operations,
        }
    }

    fn submit(&self, group: SignedGroup, wait: Wait) -> Answer<'_, DeferredAnswers> {
        let bounds = self.about().bounds;
        let transactions = group.transactions(&bounds).unwrap_or_default();
        let settle = |t: &Signed| self.settle(group.client, t.sequence, wait);
        let transactions = transactions.iter().map(settle).collect();
        self.asked().groups.push((group, wait));
        self.answer(DeferredAnswers::from(Answers {
            certificate: None,
            transactions,
            proof: None,
        }))
    }

    fn submit_operation(&self, operation: Operation, wait: Wait) -> Answer<'_, Answers> {
        self.asked().operations.push((operation, wait));
        self.answer(Answers {
            proof: None,
            certificate: None,
            transactions: vec![self.settle(secret().public(), 1, wait)],
        })
    }

    fn status(&self) -> Answer<'_, Status> {
        self.answer(status())
    }

    fn clocks(&self) -> Option<Clocks> {
        Some(Clocks {
            ahead_ms: -61_000,
            apart_ms: 61_000,
            members: 3,
        })
    }

    fn warnings(&self) -> Vec<String> {
        vec!["the clock is behind".into()]
    }

    fn block(&self, height: Height, page: Page) -> Answer<'_, Block> {
        self.asked().pages.push((height, page));
        self.answer(block(height))
    }

    fn transaction(
        &self,
        client: PublicKey,
        seq: u64,
        proving: Proving,
    ) -> Answer<'_, Transaction> {
        self.answer(Transaction {
            submitted: self.execute(client, seq, Wait::Durable),
            proof: (proving != Proving::Nothing).then(|| golden("transaction")),
        })
    }

    fn value(&self, key: Bytes, proving: Proving) -> Answer<'_, Value> {
        let is_certified = proving != Proving::Nothing;
        let is_absent = key.starts_with(b"absent");
        let (text, encoding) = Encoding::write(&key);
        self.asked().keys.push((key, is_certified));
        self.answer(Value {
            key: text,
            value: (!is_absent).then(|| "hello".into()),
            encoding,
            height: Height(8),
            state_root: Some(Digest::ZERO),
            certified: is_certified,
            proof: is_certified.then(|| golden("state")),
        })
    }

    /// No operation here is about a key, and nobody has a name.
    fn events(&self, from: u64, filter: EventFilter) -> Answer<'_, Events> {
        self.asked().events.push(from);
        let script = self.script.clone();
        let choose = move |sequence| {
            let mut event = event(sequence, script.event_bytes);
            event.result.code = script.code;
            Ok(if filter.takes(&[], &event.client, None) {
                Chosen::Event(Box::new(event.described(0, &[])))
            } else {
                Chosen::Passed { last: sequence }
            })
        };
        let kept = (from..script.events).filter(move |s| Some(*s) != script.gap);
        let kept = stream::iter(kept).map(choose);
        let events: Events = match script.events_end {
            Some(refusal) => Box::pin(kept.chain(stream::iter([Err(refusal)]))),
            None => Box::pin(kept.chain(stream::pending())),
        };
        self.answer(events)
    }

    fn records(&self, _: RecordsQuery) -> Answer<'_, Records> {
        self.answer(Records {
            height: Height(8),
            time: consortium_blocks::time::write(0),
            sequence: 4,
            page: serde_json::Map::new(),
            proof: None,
        })
    }

    fn queries(&self, _: Vec<Bytes>, _: bool) -> Answer<'_, crate::StateProofs> {
        self.proofs(vec!["k".into()], true)
    }

    fn forgettable(&self) -> &dyn ForgettableHost {
        self
    }

    fn make_current(&self, read: CurrentRead) -> Answer<'_, Vec<String>> {
        self.asked().current.push(read);
        if !self.script.lacks_certificate {
            self.answer(vec!["an attestation".into()])
        } else if read.may_wait {
            Box::pin(std::future::pending())
        } else {
            self.answer(Vec::new())
        }
    }

    fn confirm(&self) -> Answer<'_, ()> {
        self.asked().confirmations += 1;
        let reason = "as the test says".into();
        let confirmed = self.script.has_quorum.then_some(());
        Box::pin(std::future::ready(
            confirmed.ok_or(Refusal::NotCurrent { reason }),
        ))
    }

    fn membership(&self, history: bool) -> Answer<'_, Membership> {
        self.answer(Membership {
            height: Height(9),
            view: 0,
            voters: 1,
            votes_needed: 1,
            changed: false,
            parameters: consortium_blocks::ViewRules::default(),
            clients_count: None,
            members: vec![MemberEntry {
                id: MemberId::default(),
                name: "member-0".into(),
                status: "seated".into(),
                weight: 1,
                tags: vec!["eu".into()],
                addresses: vec!["127.0.0.1:1".into()],
                seated: true,
                identity: secret().public(),
                consensus: None,
                admitted: Height(0),
                newcomer: false,
            }],
            invited_partners: Vec::new(),
            ballots: vec![BallotEntry {
                id: Digest::ZERO,
                kind: "invite".into(),
                what: "invite 00".into(),
                member: Some(MemberId::default()),
                name: None,
                opened: Height(8),
                approvals: vec![MemberId::default()],
                rejections: Vec::new(),
            }],
            history: history.then(entry).into_iter().collect(),
        })
    }

    fn answered(&self, status: u16) {
        self.asked().statuses.push(status);
    }

    fn metrics(&self) -> String {
        "# EOF\n".into()
    }

    fn ready(&self) -> Answer<'_, Vec<ReadyCheck>> {
        self.answer(self.script.checks.clone())
    }

    fn genesis(&self) -> Option<&Genesis> {
        None
    }

    fn submit_bundle(
        &self,
        _: Vec<(u64, SignedGroup)>,
        _: usize,
        _: Wait,
    ) -> Answer<'_, DeferredAnswers> {
        lacking()
    }

    fn sign_as(
        &self,
        _: &str,
        _: &SecretKey,
        _: &Operation,
    ) -> Result<Option<SignedGroup>, Refusal> {
        Ok(None)
    }

    fn submit_as<'a>(
        &'a self,
        _: &'a SecretKey,
        _: SignedGroup,
        _: Option<String>,
        _: Wait,
    ) -> Answer<'a, Answers> {
        lacking()
    }

    fn health(&self) -> Answer<'_, Health> {
        lacking()
    }

    fn first_block_time_us(&self) -> Option<u64> {
        None
    }

    fn chance(&self) -> Option<Chance> {
        None
    }

    fn not_listed(&self, _: &PublicKey) -> Problem {
        Refusal::NotListed.into()
    }

    fn proofs(&self, mut keys: Vec<Bytes>, _: bool) -> Answer<'_, StateProofs> {
        self.asked().keys.push((keys.swap_remove(0), true));
        let Proof::State(proof) = golden("state") else {
            panic!("it is a proof of the state")
        };
        self.answer(StateProofs::new(proof, []))
    }

    fn former_keys(&self, _: PublicKey) -> Answer<'_, FormerKeys> {
        self.answer(FormerKeys::default())
    }

    fn used_ids(&self, ids: Vec<crate::IdOfKey>) -> Answer<'_, Vec<bool>> {
        self.answer(vec![false; ids.len()])
    }

    fn directory(&self) -> Answer<'_, statements::Directory> {
        lacking()
    }

    fn add_grant(&self, _: String) -> Answer<'_, ()> {
        lacking()
    }

    fn upgrade(&self) -> Answer<'_, UpgradeStatus> {
        let rules = consortium_blocks::LedgerRules::default();
        self.answer(UpgradeStatus::new(MemberId::default(), rules, rules))
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }

    fn replication(&self) -> Answer<'_, Replication> {
        self.answer(Replication::default())
    }

    fn report_job(&self, _: SignedJobReport) -> Answer<'_, ()> {
        lacking()
    }

    fn overlay(&self) -> Answer<'_, OverlayStatus> {
        lacking()
    }

    fn user_events(&self, _: u64) -> UserEvents {
        UserEvents::default()
    }

    fn send_user_event(&self, _: &UserEventOrder) -> Result<(), Refusal> {
        Err(Refusal::BadSignature)
    }

    fn closed(&self, _: Bytes) -> Answer<'_, Option<Problem>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn dry_runs(&self, _: Vec<DryRunRequest>) -> Answer<'_, Vec<Result<DryRun, Refusal>>> {
        self.answer(Vec::new())
    }

    fn plain_text_problem(&self, _: &DryRunRequest) -> Option<Problem> {
        None
    }

    fn application_and_state(&self) -> Option<(&dyn Application, Arc<dyn Reader>)> {
        None
    }

    fn event_proof(&self, _: Vec<u64>) -> Answer<'_, EventProof> {
        let Proof::State(proof) = golden("state") else {
            panic!("it is a proof of the state")
        };
        let headers = vec![proof.header];
        self.answer(EventProof::new(headers, proof.certificate, [], vec![], []))
    }

    fn ballots(&self, history: bool) -> Answer<'_, Ballots> {
        Box::pin(async move { Ok(Ballots::of(&self.membership(history).await?)) })
    }
}

/// Answers a request that only the tests with a real member make.
fn lacking<T: Send + 'static>() -> Answer<'static, T> {
    let what = "an answer of the fake".into();
    Box::pin(std::future::ready(Err(Refusal::NotFound { what })))
}

/// A server that is open.
pub(super) struct Running {
    pub(super) host: Arc<Fake>,
    pub(super) address: std::net::SocketAddr,
    pub(super) client: reqwest::Client,
    pub(super) stop: oneshot::Sender<()>,
    pub(super) task: JoinHandle<()>,
}

impl Running {
    pub(super) async fn plain() -> Self {
        Self::scripted(Script::default()).await
    }

    pub(super) async fn scripted(script: Script) -> Self {
        Self::start(script, Limits::default()).await
    }

    pub(super) async fn start(script: Script, limits: Limits) -> Self {
        let host = Fake::new(script);
        Self::serve(HostSwitch::running(host.clone()), host, limits).await
    }

    /// Starts the server of a member that is starting, until its switch is opened for the host.
    pub(super) async fn starting(hosts: AllowedHosts, gate: Arc<Gate>) -> (Self, Arc<HostSwitch>) {
        let switch = Arc::new(HostSwitch::new(Arc::new(Waiting), hosts, gate));
        let host = Fake::new(Script::default());
        let server = Self::serve(Arc::clone(&switch), host, Limits::default()).await;
        (server, switch)
    }

    async fn serve(switch: Arc<HostSwitch>, host: Arc<Fake>, limits: Limits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("loopback has a free port");
        let address = listener.local_addr().expect("a bound listener has it");
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async move {
            // Dropped without a word means the test is over, which is the same.
            let _ = stopped.await;
        };
        let task = tokio::spawn(serve_from_start(listener, switch, limits, shutdown));
        Self {
            host,
            address,
            client: consortium_testing::http(),
            stop,
            task,
        }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(super) async fn get(&self, path: &str) -> reqwest::Response {
        send(self.client.get(self.url(path))).await
    }

    pub(super) async fn json(&self, path: &str) -> (u16, serde_json::Value) {
        super::json(self.get(path).await).await
    }

    /// Posts signed transactions.
    pub(super) async fn submit(&self, body: impl Into<reqwest::Body>) -> reqwest::Response {
        self.post("/v1/transactions", OCTETS, body).await
    }

    /// Posts an operation for the member to sign.
    pub(super) async fn operate(&self, body: impl Into<reqwest::Body>) -> reqwest::Response {
        self.post("/v1/transactions", JSON, body).await
    }

    /// Posts `body` as `media`.
    pub(super) async fn post(
        &self,
        path: &str,
        media: &str,
        body: impl Into<reqwest::Body>,
    ) -> reqwest::Response {
        let request = self.client.post(self.url(path)).body(body);
        send(request.header("content-type", media)).await
    }
}

fn entry() -> HistoryEntry {
    HistoryEntry {
        place: 0,
        height: Height(8),
        by: Some(MemberId::default()),
        member: None,
        what: "opened".into(),
    }
}
