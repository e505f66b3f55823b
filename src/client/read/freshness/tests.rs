//! Reads from members that lag, lie or are slow, on a paused clock.

use std::future::pending;
use std::sync::Mutex;

use consortium_api::statements::{Attestation, Statement};
use consortium_api::{Problem, ProblemCode};
use consortium_blocks::testing::{Builder, fill, full_genesis, identity, state_proof};
use consortium_committee::ViewId;
use tokio::time::timeout;

use super::*;
use crate::connect::gather::Next;
use crate::error::malformed;
use crate::lock;
use crate::verify::known_views::Goal;

#[derive(Debug)]
struct Found {
    proof: Proof,
    is_about_past: bool,
}

impl Proved for Found {
    fn proof(&self) -> &Proof {
        &self.proof
    }

    fn is_about_past(&self) -> bool {
        self.is_about_past
    }
}

/// What is behind one address. It has the seat with the same number, in a committee of four.
#[derive(Clone, Copy, Debug)]
enum Member {
    /// Proves and attests this height, but reaches no other member.
    At(u64),
    /// Like `At`, after two seconds.
    Slow(u64),
    /// Like `At`, but is not ready until the read has only ten seconds left.
    Starting(u64),
    /// Like `At`, but can relay the attestations of all seats.
    Connected(u64),
    /// Like `Connected`, without a seat of its own.
    Observer(u64),
    /// Proves this height with a quorum's attestations of another read.
    Repeats(u64),
    /// Proves this height, and attests one that it will never reach.
    Boasts(u64),
    /// Proves this height, and attests it in the names of the other seats.
    Impersonates(u64),
    /// Another address of the first member.
    Twin(u64),
    /// Proves this height, but attests nothing.
    Mute(u64),
    NeverReady,
    Frozen,
    Down,
    Denies,
    Forges,
    Refuses,
    Withholds,
}
use Member::*;

fn attest(seat: u8, nonce: Digest, view: u64, height: u64) -> String {
    let claims = Attestation::new(nonce, ViewId(view), Height(height));
    claims.sign(&identity(seat), &full_genesis().chain())
}

fn proof_at(view: u64, height: u64) -> Proof {
    let mut proof = state_proof(&full_genesis());
    proof.header.view = ViewId(view);
    proof.header.height = Height(height);
    Proof::State(proof)
}

fn problem(status: u16, code: ProblemCode) -> AskError {
    AskError::Problem(Problem::new(status, code, "no", ""))
}

async fn respond(member: Member, request: Request) -> Result<Attested<Found>, AskError> {
    let height = match member {
        At(height) | Connected(height) | Observer(height) | Repeats(height) | Boasts(height)
        | Impersonates(height) | Twin(height) | Mute(height) => height,
        Slow(height) => {
            let late = timeout(Duration::from_secs(2), pending()).await;
            late.unwrap_or(height)
        }
        Starting(height) if request.limit <= Duration::from_secs(10) => height,
        Starting(_) | NeverReady => return Err(problem(503, ProblemCode::NotReady)),
        Frozen => pending().await,
        Down => return Err(AskError::Broken("down".into())),
        Denies => return Err(problem(401, ProblemCode::Unauthenticated)),
        Withholds => return Err(problem(403, ProblemCode::ProofWithheld)),
        Forges => return Err(malformed("forged")),
        Refuses => return Err(problem(422, ProblemCode::Invalid)),
    };

    let seat = u8::try_from(request.member).expect("a small list");
    let attestations = request.challenge.map(|Challenge { nonce, asks_relay }| {
        let by_all = |nonce| Vec::from_iter((0..4).map(|seat| attest(seat, nonce, 0, height)));
        let own = attest(seat, nonce, 0, height);
        match member {
            Connected(_) | Observer(_) if asks_relay => by_all(nonce),
            Observer(_) | Mute(_) => Vec::new(),
            Repeats(_) => by_all(fill(1)),
            Boasts(_) => vec![attest(seat, nonce, 0, u64::MAX)],
            Impersonates(_) => {
                let (_, signature) = own.rsplit_once('.').expect("a JWS");
                let forge = |text: &String| {
                    let (signed, _) = text.rsplit_once('.').expect("a JWS");
                    format!("{signed}.{signature}")
                };
                by_all(nonce).iter().map(forge).collect()
            }
            Twin(_) => vec![attest(0, nonce, 0, height)],
            At(_) | Slow(_) | Connected(_) | Frozen | Down | Denies | Forges | Refuses
            | Withholds | Starting(_) | NeverReady => vec![own],
        }
    });

    let answer = Found {
        proof: proof_at(0, height),
        is_about_past: false,
    };
    Ok(Attested {
        answer,
        attestations: attestations.unwrap_or_default(),
        record_map: None,
    })
}

fn trust() -> TrustRoot {
    TrustRoot::of(&full_genesis()).expect("a valid genesis")
}

/// A member that was asked, and whether it was asked to relay.
type Turn = (usize, bool);

struct Reader {
    rules: TrustRoot,
    state: State,
    is_about_past: bool,
    asked: Mutex<Vec<Turn>>,
}

impl Reader {
    fn new() -> Self {
        Self {
            rules: trust(),
            state: State::Newest(Height(0)),
            is_about_past: false,
            asked: Mutex::default(),
        }
    }

    async fn try_read(&self, members: &[Member]) -> Result<Found, Vec<AskError>> {
        let options = Read {
            hedge: &Hedge::new(members.len()),
            limit: Duration::from_secs(30),
            rules: &self.rules,
            state: self.state,
        };
        let prove = |request: Request| {
            let asks_relay = request.challenge.is_some_and(|asked| asked.asks_relay);
            lock(&self.asked).push((request.member, asks_relay));
            respond(members[request.member], request).map_ok(|mut found| {
                found.answer.is_about_past = self.is_about_past;
                found
            })
        };
        read(options, prove).await
    }

    /// Returns the height that was read, or `None` if the read is not current.
    async fn read(&self, members: &[Member]) -> Option<u64> {
        match self.try_read(members).await {
            Ok(found) => Some(found.header().height.0),
            Err(errors) if errors[0].is_not_current() => None,
            Err(errors) => panic!("{members:?}: {errors:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_asks_no_more_members_than_it_needs() {
    let direct = [(0, false), (1, false), (2, false)];
    let cases: [(&[Member], &[Turn]); 6] = [
        (&[Connected(9); 4], &[]),
        (&[Down, At(9), At(9), At(9)], &[(3, false)]),
        (&[Mute(9), At(9), At(9), At(9)], &[(3, false)]),
        (&[Frozen, At(9), At(9), At(9)], &[(3, true)]),
        (&[Down, Connected(9), Down], &[(1, true)]),
        (&[Repeats(9), Connected(9), Down], &[(1, true)]),
    ];
    for (members, further) in cases {
        let reader = Reader::new();
        assert_eq!(reader.read(members).await, Some(9), "{members:?}");
        let expected = [&direct[..], further].concat();
        assert_eq!(*lock(&reader.asked), expected, "{members:?}");
    }

    let reader = Reader::new();
    assert_eq!(reader.read(&[Connected(9); 2]).await, Some(9));
    assert_eq!(*lock(&reader.asked), [(0, true)]);
}

#[tokio::test(start_paused = true)]
async fn one_faulty_member_cannot_make_a_read_stale() {
    let faults = [
        At(1),
        Repeats(1),
        Boasts(1),
        Impersonates(1),
        Mute(1),
        Frozen,
        Down,
        Denies,
        Forges,
        Refuses,
        Withholds,
    ];
    for faulty in faults {
        let cases: [&[Member]; 5] = [
            &[faulty, At(9), At(9), At(9)],
            &[At(9), At(9), faulty, At(9)],
            &[faulty, Slow(9), Slow(9), Slow(9)],
            &[faulty, Connected(9), Connected(9)],
            &[faulty, Connected(9)],
        ];
        for members in cases {
            assert_eq!(Reader::new().read(members).await, Some(9), "{members:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_lag_make_no_read_current() {
    let lagging = [At(1), At(1), Frozen, Frozen];
    assert_eq!(Reader::new().read(&lagging).await, None);
    let waiting = [At(1), At(1), Slow(9), Frozen];
    assert_eq!(Reader::new().read(&waiting).await, Some(9));
}

#[tokio::test(start_paused = true)]
async fn repeated_attestations_make_no_read_current() {
    for liar in [Repeats(1), Impersonates(1)] {
        let found = Reader::new().read(&[liar, At(1), Down, Down]).await;
        assert_eq!(found, None, "{liar:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_addresses_of_one_member_count_as_one_seat() {
    let found = Reader::new().read(&[At(1), Twin(1), At(1)]).await;
    assert_eq!(found, None);
}

#[tokio::test(start_paused = true)]
async fn a_member_outside_the_committee_can_relay() {
    let found = Reader::new().read(&[Observer(9), Down, Down]).await;
    assert_eq!(found, Some(9));
}

#[tokio::test(start_paused = true)]
async fn a_read_without_a_quorum_fails() {
    let cases: [&[Member]; 15] = [
        &[At(1), Down, Down, Down],
        &[At(1), At(1), Boasts(1), Down],
        &[Mute(1), At(1), Frozen, Frozen],
        &[Mute(1), Down, Down, Down],
        &[Mute(1), At(1), At(1), Frozen],
        &[Mute(1), Mute(1), Frozen, Frozen],
        &[Denies, Denies, Denies, At(1)],
        &[At(1)],
        &[At(1), At(1)],
        &[Mute(1), At(1), Boasts(1), Frozen],
        &[Mute(1), At(1), Down],
        &[At(1), At(1), Down],
        &[Repeats(1), Repeats(1), At(1)],
        &[At(1), Down],
        &[Mute(1), Down],
    ];
    for members in cases {
        let mut reader = Reader::new();
        assert_eq!(reader.read(members).await, None, "{members:?}");

        reader.is_about_past = true;
        assert_eq!(reader.read(members).await, Some(1), "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_until_its_limit_for_members_that_are_not_ready() {
    let reader = Reader::new();
    let members = [Starting(1), Starting(1), Down, Starting(1)];
    assert_eq!(reader.read(&members).await, Some(1));

    let found = reader.try_read(&[NeverReady, Down]).await;
    assert!(found.expect_err("nothing is proved")[0].has_code(ProblemCode::NotReady));
}

#[tokio::test(start_paused = true)]
async fn all_members_are_asked_for_a_height_that_the_client_has_seen() {
    let mut reader = Reader::new();
    reader.state = State::Newest(Height(9));
    reader.is_about_past = true;
    let silent = [Mute(8), Mute(8), Mute(8), Mute(9)];
    assert_eq!(reader.read(&silent).await, Some(9));

    // That height may not be durable yet, so a current answer outweighs it.
    assert_eq!(reader.read(&[At(8); 4]).await, Some(8));
}

#[tokio::test(start_paused = true)]
async fn a_read_from_a_sole_founder_asks_whether_the_committee_has_grown() {
    let mut genesis = full_genesis();
    genesis.founders.truncate(1);
    let rules = TrustRoot::of(&genesis).expect("a valid genesis");
    let claims = Attestation::new(fill(7), ViewId(0), Height(1));

    for listed in [1, 2, 4] {
        let answer = Found {
            proof: proof_at(0, 1),
            is_about_past: false,
        };
        let attested = Attested {
            answer,
            record_map: None,
            attestations: vec![claims.sign(&identity(0), &genesis.chain())],
        };

        let mut round = Round::new(&rules, fill(7), listed, Height(0));
        round.on_response(Ok(Reply {
            member: 0,
            has_relayed: false,
            attested,
        }));
        let waits_for_witness = !matches!(round.next(Duration::ZERO), Next::Done);
        assert_eq!(waits_for_witness, listed > 1);

        // The other addresses may be dead, which must not block a ledger of one member.
        assert!(matches!(round.finish(), Ok(Verdict::Current(_))));
    }
}

#[test]
fn attestations_count_in_the_view_that_follows_the_proof() {
    let steps = Builder::rotated(&full_genesis(), 1).steps;
    let end = steps[0].header.height.0;
    let by_quorum = |view, height| Vec::from_iter((0..3).map(|n| attest(n, fill(7), view, height)));

    let rules = trust();
    let mut attestations = Attestations::new(&rules, fill(7));
    attestations.add(&by_quorum(1, end));
    assert!(!attestations.is_current(proof_at(0, end).header()));

    let learned = rules.add_steps(Goal::NEWEST, ViewId(1), &steps);
    learned.expect("a valid step");
    assert!(attestations.is_current(proof_at(0, end).header()));
    assert!(attestations.is_current(proof_at(1, end + 1).header()));
    assert!(!attestations.is_current(proof_at(0, end - 1).header()));

    // A client that knows the next view no longer believes the former committee.
    let mut retired = Attestations::new(&rules, fill(7));
    retired.add(&by_quorum(0, end - 1));
    assert!(!retired.is_current(proof_at(0, end - 1).header()));
}

#[test]
fn only_seats_that_the_proof_covers_count() {
    let header = proof_at(0, 9).header().clone();
    let other_ledger = Attestation::new(fill(7), ViewId(0), Height(9)).sign(&identity(2), &fill(2));
    for (third, is_current) in [
        (attest(2, fill(7), 0, 9), true),
        (attest(2, fill(7), 0, 10), false),
        (attest(2, fill(7), 1, 9), false),
        (attest(9, fill(7), 0, 9), false),
        (other_ledger, false),
        ("not a statement".into(), false),
    ] {
        let mut attestations = Attestations::new(&trust(), fill(7));
        attestations.add(&[attest(0, fill(7), 0, 1), attest(1, fill(7), 0, 9)]);
        attestations.add(std::slice::from_ref(&third));
        assert_eq!(attestations.is_current(&header), is_current, "{third}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_genesis_file_a_correct_member_must_answer() {
    let cases: [(&[Member], Option<u64>); 5] = [
        (&[At(1)], Some(1)),
        (&[At(1), At(9)], Some(9)),
        (&[At(1), Frozen], Some(1)),
        (&[At(1), Down, Down, At(9)], Some(9)),
        (&[At(1), Down, Down, Down], None),
    ];
    for (members, height) in cases {
        let mut reader = Reader::new();
        reader.rules = TrustRoot::unchecked(fill(2), members.len());
        assert_eq!(reader.read(members).await, height, "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_proof_is_reported_before_other_errors() {
    let errors = Reader::new().try_read(&[Down, Refuses, Forges, Down]).await;
    let errors = errors.expect_err("nothing is proved");
    assert_eq!(errors[0], malformed("forged"));
}

#[tokio::test(start_paused = true)]
async fn withheld_proofs_outweigh_only_an_answer_that_is_not_current() {
    let reader = Reader::new();
    let found = reader.try_read(&[At(1), Withholds, Withholds, Down]).await;
    assert!(found.expect_err("it is withheld")[0].is_proof_withheld());

    let members = [Connected(9), Withholds, Withholds, Down];
    assert_eq!(reader.read(&members).await, Some(9));
}

#[tokio::test(start_paused = true)]
async fn one_member_cannot_decide_that_the_proof_of_a_pinned_state_is_withheld() {
    let cases: [(&[Member], bool); 3] = [
        (&[Withholds, Frozen, Frozen, Frozen], false),
        (&[Withholds, Withholds, Frozen, Frozen], true),
        (&[Withholds], true),
    ];
    for (members, is_withheld) in cases {
        let mut reader = Reader::new();
        reader.state = State::Pinned;
        let found = reader.try_read(members).await;
        let errors = found.expect_err("no member proves it");
        assert_eq!(errors[0].is_proof_withheld(), is_withheld, "{members:?}");
    }
}
