//! Reads from scripted HTTP members whose ledger has seen many views.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use consortium_api::statements::{Attestation, Statement};
use consortium_api::{Encoding, Value};
use consortium_application::map::Map;
use consortium_blocks::proof::StateProof;
use consortium_blocks::testing::{certify_by, fill, full_genesis, identity};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::read::certified::ProofReader;
use crate::read::freshness::State;

const KEY: &[u8] = b"order";
/// No test waits for this limit.
const LIMIT: Duration = Duration::from_secs(1_200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Conduct {
    Correct,
    /// Proves the block that ended its last view, with the attestations of a quorum of the next.
    HasJustRotated,
    /// Ignores `views=false`.
    Verbose,
    /// Never responds to a request for steps.
    Stalls,
    /// Sends empty pages.
    Withholds,
    /// Responds with 404 to a request for steps.
    Refuses,
    /// Sends the first page, whichever page is requested.
    Repeats,
    /// Damages a signature in its last step.
    Forges,
}

struct Script {
    ledger: Builder,
    conduct: Conduct,
    /// The path of each request, and the size of its response.
    log: Vec<(String, usize)>,
}

impl Script {
    fn respond(&self, path: &str) -> Option<(u16, String)> {
        let problem = |status| {
            let problem = Problem::new(status, ProblemCode::Malformed, "no", "");
            Some((status, serde_json::json!(problem).to_string()))
        };
        let is_short = path.ends_with("&views=false");
        let body = match (path.strip_prefix("/v1/views?from="), self.conduct) {
            (Some(_), Conduct::Stalls) => return None,
            (Some(_), Conduct::Refuses) => return problem(404),
            (Some(_), Conduct::Withholds) => serde_json::json!(self.page(usize::MAX)),
            (Some(_), Conduct::Repeats) => serde_json::json!(self.page(1)),
            (Some(from), _) => serde_json::json!(self.page(from.parse().unwrap())),
            (None, Conduct::HasJustRotated) => self.attested_end_of_view(path),
            (None, conduct) => {
                serde_json::json!(self.value(!is_short || conduct == Conduct::Verbose))
            }
        };
        Some((200, body.to_string()))
    }

    fn attested_end_of_view(&self, path: &str) -> serde_json::Value {
        let step = self.ledger.steps.last().unwrap();
        let mut value = self.value(false);
        if let Some(Proof::State(proof)) = &mut value.proof {
            proof.header = step.header.clone();
            proof.certificate = step.certificate.clone();
        }

        let mut parameters = path.split('&');
        let nonce = parameters.find_map(|text| text.strip_prefix("nonce="));
        let nonce = nonce.unwrap().parse().unwrap();
        let claims = Attestation::new(nonce, step.body.next, step.header.height);
        let attest = |seat| claims.sign(&identity(seat), &step.header.chain);

        let mut response = serde_json::json!(value);
        response["attestations"] = (0..3).map(attest).collect();
        response
    }

    fn page(&self, from: usize) -> Views {
        let newest = self.ledger.view.id();
        let entry = |step: &Step| {
            let mut step = step.clone();
            if self.conduct == Conduct::Forges && step.body.next == newest {
                step.certificate.signatures[0].0[0] ^= 1;
            }
            ViewEntry {
                view: step.body.next,
                height: step.header.height,
                digest: step.header.digest(),
                committee: Vec::new(),
                step,
            }
        };
        let steps = self.ledger.steps.iter().skip(from - 1).take(100);
        let views = steps.map(entry).collect();
        Views { newest, views }
    }

    fn value(&self, with_views: bool) -> Value {
        let (ledger, mut map) = (&self.ledger, Map::new());
        map.insert(KEY.into(), "due".into());
        let header = Header {
            state: Some(map.root()),
            ..ledger.header(fill(0))
        };
        let steps = if with_views { &ledger.steps[..] } else { &[] };
        Value {
            key: "order".into(),
            value: Some("due".into()),
            encoding: Encoding::Utf8,
            height: header.height,
            state_root: header.state,
            certified: true,
            proof: Some(Proof::State(StateProof {
                certificate: certify_by(&ledger.view, &ledger.keys, &header),
                header,
                views: steps.to_vec(),
                key: KEY.into(),
                map: map.prove(KEY).to_bytes().unwrap().into(),
            })),
        }
    }
}

struct Member {
    api: Api,
    script: Arc<Mutex<Script>>,
}

impl Member {
    async fn start(views: u64, conduct: Conduct) -> Self {
        let script = Arc::new(Mutex::new(Script {
            ledger: Builder::rotated(&full_genesis(), views),
            conduct,
            log: Vec::new(),
        }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = Api::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let shared = Arc::clone(&script);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self { api, script }
    }

    fn advance(&self, views: u64) {
        (0..views).for_each(|_| lock(&self.script).ledger.step());
    }

    /// Fetches and verifies a proof, which need not be current.
    async fn read(&self, rules: &TrustRoot) -> Result<CertifiedValue, AskError> {
        let reader = ProofReader::new(&self.alone(), rules);
        let prove = |request| reader.prover.certified(request, KEY);
        reader.read(State::Pinned, prove).await
    }

    fn alone(&self) -> Members {
        Members::new([self.api.clone()], LIMIT)
    }

    /// Returns the number of bytes that a successful read downloads.
    async fn read_bytes(&self, rules: &TrustRoot) -> usize {
        lock(&self.script).log.clear();
        assert_eq!(self.read(rules).await.unwrap().value.unwrap(), "due");
        lock(&self.script).log.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns the requested paths that contain `part`.
    fn requests(&self, part: &str) -> Vec<String> {
        let paths = lock(&self.script).log.clone().into_iter();
        let paths = paths.map(|(path, _)| path);
        paths.filter(|path| path.contains(part)).collect()
    }
}

async fn serve(stream: TcpStream, script: Arc<Mutex<Script>>) -> Option<()> {
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader).lines();
    loop {
        let request = lines.next_line().await.ok()??;
        while !lines.next_line().await.ok()??.is_empty() {}
        let path = request.split(' ').nth(1)?;
        let response = lock(&script).respond(path);
        let bytes = response.as_ref().map_or(0, |(_, body)| body.len());
        lock(&script).log.push((path.into(), bytes));
        if let Some((status, body)) = response {
            let text = format!("HTTP/1.1 {status} -\r\ncontent-length: {bytes}\r\n\r\n{body}");
            writer.write_all(text.as_bytes()).await.ok()?;
        }
    }
}

fn trust() -> TrustRoot {
    TrustRoot::of(&full_genesis()).unwrap()
}

/// The directory in which a program remembers views between its runs.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns a directory that remembers `views`, and the correct member that has proved them.
    async fn after(views: u64) -> (Self, Member) {
        let home = Self::new();
        let member = Member::start(views, Conduct::Correct).await;
        member.read(&home.run()).await.unwrap();
        (home, member)
    }

    /// Returns the root of trust of a new run.
    fn run(&self) -> TrustRoot {
        let keystore = Keystore::at(self.0.path().join("keys"));
        trust().with_short_proofs().remembered_in(&keystore)
    }
}

fn newest(rules: &TrustRoot) -> u64 {
    rules.proved().unwrap().newest().view.id().0
}

async fn reads_stay_small_and_proofs_verify_offline(views: u64) {
    let (home, genesis) = (Home::new(), full_genesis());
    let (member, running) = (Member::start(0, Conduct::Correct).await, trust());
    let first_bytes = member.read_bytes(&running).await;
    member.advance(views);
    member.read(&running).await.unwrap();
    member.read(&home.run()).await.unwrap();
    for returning in [&running, &home.run()] {
        let bytes = member.read_bytes(returning).await;
        assert!(bytes <= 2 * first_bytes, "{bytes} after {first_bytes}");
    }

    let resumed = home.run();
    let mut proof = member.read(&resumed).await.unwrap().proof;
    assert!(check_proof(&proof, &genesis).is_err());
    member.alone().complete(&mut proof, &resumed).await.unwrap();
    assert!(proof == member.read(&running).await.unwrap().proof);
    let shown = check_proof(&proof, &genesis).unwrap();
    let file = ProofFile::read(proof.to_json().as_bytes(), &genesis).unwrap();
    assert_eq!(file.check().unwrap().1, shown);
    assert!(file.short_text().len() < 16 << 10);
    assert_eq!(file.signatures(), running.proved().unwrap().signatures());
}

#[tokio::test]
async fn reads_do_not_grow_with_300_views() {
    reads_stay_small_and_proofs_verify_offline(300).await;
}

#[tokio::test]
#[ignore = "long"]
async fn reads_do_not_grow_with_20_000_views() {
    reads_stay_small_and_proofs_verify_offline(20_000).await;
}

#[tokio::test]
async fn a_new_run_fetches_only_later_steps() {
    let (home, member) = Home::after(20).await;
    member.advance(2);
    member.read_bytes(&home.run()).await;
    assert_eq!(member.requests("/v1/views"), ["/v1/views?from=21"]);
}

#[tokio::test]
async fn a_read_of_the_block_that_ended_a_view_is_current() {
    let member = Member::start(2, Conduct::HasJustRotated).await;
    let Some(Proof::State(proof)) = lock(&member.script).value(false).proof else {
        panic!("the script proves a state");
    };
    let with_state = |header: &mut Header| header.state = proof.header.state;
    let rules = trust();
    let before = lock(&member.script).ledger.steps.clone();
    assert!(rules.resume(before));
    lock(&member.script).ledger.step_with(with_state);

    let rules = rules.with_short_proofs();
    member.alone().certified(KEY, &rules).await.unwrap();
    assert_eq!(member.requests("/v1/views"), ["/v1/views?from=3"]);
}

#[tokio::test]
async fn members_that_send_all_steps_still_serve_reads() {
    let member = Member::start(3, Conduct::Verbose).await;
    let rules = trust();
    for _ in 0..2 {
        let proof = member.read(&rules).await.unwrap().proof;
        check_proof(&proof, &full_genesis()).unwrap();
        member.advance(1);
    }
    assert_eq!(member.requests("/v1/views"), [""; 0]);
}

#[tokio::test]
async fn a_member_that_does_not_prove_its_view_changes_nothing_and_delays_nobody() {
    for (conduct, reason) in [
        (Conduct::Withholds, "provides no proof of view 3"),
        (Conduct::Refuses, "no"),
        (Conduct::Repeats, "view 3: the block that starts this view"),
        (Conduct::Forges, "view 4: its certificate"),
    ] {
        let home = Home::new();
        let (correct, rules) = (Member::start(2, Conduct::Correct).await, home.run());
        correct.read(&rules).await.unwrap();
        let error = Member::start(4, conduct).await.read(&rules).await;
        assert!(
            matches!(&error, Err(AskError::Malformed(it)) if it.contains(reason)),
            "{conduct:?}: {error:?}"
        );
        assert_eq!((newest(&rules), newest(&home.run())), (2, 2));
        correct.advance(2);
        correct.read(&rules).await.unwrap();
    }

    let (stalling, rules) = (Member::start(4, Conduct::Stalls).await, trust());
    let other_read = async {
        while stalling.requests("/v1/views").is_empty() {
            later(1).await;
        }
        Member::start(4, Conduct::Correct).await.read(&rules).await
    };
    tokio::select! {
        read = stalling.read(&rules) => panic!("{read:?}"),
        read = other_read => read.unwrap(),
    };
}

#[tokio::test]
async fn steps_before_an_invalid_page_are_kept() {
    let (home, member) = (Home::new(), Member::start(101, Conduct::Forges).await);
    let error = member.read(&home.run()).await.unwrap_err();
    assert!(error.to_string().contains("view 101"), "{error}");
    assert_eq!(newest(&home.run()), 100);
}

#[tokio::test]
async fn a_member_that_lags_is_verified_and_rolls_nothing_back() {
    let home = Home::new();
    let earlier_run = home.run();
    let current = Member::start(20, Conduct::Correct).await;
    current.read(&home.run()).await.unwrap();
    for (views, pages) in [(0, 0), (5, 1), (18, 0)] {
        let lagging = Member::start(views, Conduct::Correct).await;
        let rules = home.run();
        lagging.read(&rules).await.unwrap();
        assert_eq!(lagging.requests("/v1/views").len(), pages);
        lagging.read(&earlier_run).await.unwrap();
        assert_eq!((newest(&rules), newest(&home.run())), (20, 20));
    }
}

#[tokio::test]
async fn an_old_committee_cannot_certify_a_block_after_the_remembered_views() {
    let (home, _) = Home::after(20).await;
    for views in [0, 5, 18] {
        let former = Member::start(views, Conduct::Correct).await;
        lock(&former.script).ledger.opened.height = Height(1_000);
        let error = former.read(&home.run()).await.unwrap_err();
        assert!(error.to_string().contains("wrong committee"), "{error}");
    }
}

#[tokio::test]
async fn a_fork_of_the_remembered_views_is_rejected_and_their_file_is_named() {
    let (home, current) = Home::after(20).await;
    let mut short = current.read(&home.run()).await.unwrap().proof;
    let forked = Member::start(2, Conduct::Correct).await;
    let delay = |header: &mut Header| header.height = header.height.plus(1);
    lock(&forked.script).ledger.step_with(delay);
    forked.advance(22);
    let (rules, members) = (home.run(), forked.alone());
    let errors = [
        forked.read(&rules).await.unwrap_err(),
        members.complete(&mut short, &rules).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("keys/views/"), "{error}");
    }
    current.read(&rules).await.unwrap();
    current.alone().complete(&mut short, &rules).await.unwrap();
}

#[tokio::test]
async fn a_file_of_views_that_is_damaged_or_not_private_is_ignored() {
    let (home, member) = Home::after(1).await;
    let keys = home.0.path().join("keys");
    let path = keys.join(format!("views/{}", full_genesis().chain()));
    let mut altered = lock(&member.script).ledger.steps.clone();
    altered[0].body.seats.swap(0, 1);
    let foreign = Builder::rotated(&World::new([Acts::Gone; 4]).genesis, 1).steps;
    let [altered, foreign] = [altered, foreign].map(|it| serde_json::json!(it).to_string());
    for text in ["", "[]", &altered, &foreign] {
        fs::write(&path, text).unwrap();
        assert_eq!(newest(&home.run()), 0);
        member.read(&home.run()).await.unwrap();
        assert_eq!(newest(&home.run()), 1);
    }
    fs::set_permissions(&keys, Permissions::from_mode(0o777)).unwrap();
    assert_eq!(newest(&home.run()), 0);
    member.read(&home.run()).await.unwrap();
}

#[tokio::test]
async fn a_proof_file_is_rejected_unless_its_steps_are_complete_and_canonical() {
    let (member, genesis) = (Member::start(3, Conduct::Correct).await, full_genesis());
    let proof = member.read(&trust()).await.unwrap().proof;
    let changed = |change: fn(&mut Vec<Step>)| {
        let mut proof = proof.clone();
        change(proof.views_mut());
        proof.to_json()
    };
    let first = hex::encode(proof.views()[0].to_bytes());
    let replaced = |with: String| proof.to_json().replacen(&format!("\"{first}\""), &with, 1);
    for (text, reason) in [
        (changed(Vec::clear), "ends at view 0"),
        (changed(|it| it.truncate(2)), "ends at view 2"),
        (changed(|it| drop(it.drain(..2))), "view 1: the block"),
        (changed(|it| it.swap(0, 1)), "view 1: the block"),
        (
            changed(|it| it[1].certificate.signatures[0].0[0] ^= 1),
            "view 2: its certificate",
        ),
        (replaced(format!(" \"{first}\"")), "not in canonical form"),
        (
            replaced(format!("\"{}\"", first.to_uppercase())),
            "not in canonical form",
        ),
        (proof.to_json()[..4_000].into(), "EOF"),
    ] {
        let checked = ProofFile::read(text.as_bytes(), &genesis).and_then(|it| it.check());
        let error = checked.unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}
