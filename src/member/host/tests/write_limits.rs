//! The ledger keeps a limited client's operations from the application.

use consortium_application::{Application, Reach, kv};
use consortium_blocks::WriteLimit;
use consortium_membership::register::{Act, LimitRefusal, NameRequest, PartnerAct, Refusal};
use consortium_replica::Ledger;

use super::{execute_all, found, secret};

const ALICE: u8 = 0;
const CLIENT: u8 = 1;
const LIMITED: u16 = LimitRefusal::Limited.code();

/// An open ledger whose only member is Alice.
struct Member {
    ledger: Ledger,
    application: Box<dyn Application>,
}

impl Member {
    fn of(format: u8) -> Self {
        Self {
            ledger: found(format, &["alice"]),
            application: Box::new(kv::Kv::new()),
        }
    }

    /// Executes one block, and returns the code of each operation.
    fn block(&mut self, signed: &[(u8, Vec<u8>)]) -> Vec<u16> {
        let signed = signed
            .iter()
            .map(|(who, operation)| (*who, operation.clone().into()));
        let outcomes = execute_all(&mut self.ledger, &mut *self.application, signed.collect());
        outcomes.iter().map(|outcome| outcome.code).collect()
    }

    fn naming(&self) -> (u8, Vec<u8>) {
        let name_request =
            NameRequest::make(&self.ledger.tip().chain, "alice", "c", &secret(CLIENT));
        (ALICE, Act::ListClient("c".into(), name_request).to_bytes())
    }
}

fn limit(limit: Option<WriteLimit>) -> (u8, Vec<u8>) {
    (ALICE, Act::LimitClient("c".into(), limit).to_bytes())
}

fn put(who: u8, key: &str) -> (u8, Vec<u8>) {
    let (key, value) = (key.as_bytes(), &b"1"[..]);
    (
        who,
        kv::Operation::Put { key, value }.to_bytes().expect("short"),
    )
}

#[test]
fn a_limited_client_writes_only_under_its_prefixes_from_its_first_transaction() {
    let mut member = Member::of(4);
    let read_only = limit(Some(WriteLimit::READ_ONLY));
    let first = [read_only, member.naming(), put(CLIENT, "a/1")];
    assert_eq!(member.block(&first), [0, 0, LIMITED]);

    let get = kv::Operation::Get { key: b"b" }.to_bytes().expect("short");
    let puts = [
        put(CLIENT, "a/1"),
        put(ALICE, "b"),
        put(CLIENT, "b"),
        (CLIENT, get),
    ];
    assert_eq!(member.block(&puts), [LIMITED, 0, LIMITED, 0]);
    member.block(&[limit(vec!["a/".to_owned()].try_into().ok())]);
    assert_eq!(member.block(&puts), [0, 0, LIMITED, 0]);
    member.block(&[limit(None)]);
    assert_eq!(member.block(&puts), [0, 0, 0, 0]);
}

#[test]
fn a_partner_writes_from_the_block_after_it_joins_and_only_reads_while_it_is_suspended() {
    let mut member = Member::of(7);
    let act = |who: u8, act: PartnerAct| (who, Act::Partner(act).to_bytes());
    let name = || "h".to_owned();
    let unsponsored = Refusal::NoSponsor.code();

    let invitation = PartnerAct::Invite {
        name: name(),
        key: secret(CLIENT).public(),
        sponsor: "alice".into(),
    };
    let join = PartnerAct::Join { name: name() };
    let first = [act(ALICE, invitation), act(CLIENT, join), put(CLIENT, "a")];
    assert_eq!(member.block(&first), [0, 0, unsponsored]);

    let get = kv::Operation::Get { key: b"a" }.to_bytes().expect("short");
    let both = [put(CLIENT, "a"), (CLIENT, get)];
    assert_eq!(member.block(&both), [0, 0]);
    member.block(&[act(ALICE, PartnerAct::Suspend { name: name() })]);
    assert_eq!(member.block(&both), [unsponsored, 0]);
    member.block(&[act(ALICE, PartnerAct::Sponsor { name: name() })]);
    assert_eq!(member.block(&both), [0, 0]);
}

#[test]
fn no_limit_permits_an_operation_of_unknown_reach() {
    let under = WriteLimit::try_from(vec!["a".to_owned()]).expect("valid");
    assert!(!Reach::Unknown.is_within(&under));
    assert!(Reach::Keys(Vec::new()).is_within(&under));
    assert!(!Reach::Keys(Vec::new()).is_within(&WriteLimit::READ_ONLY));
}
