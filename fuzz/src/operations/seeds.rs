//! Builds the initial inputs of the `operations` target. Every operation in them succeeds, and
//! together they cover most kinds of operation.

use consortium::application::records::{
    Agreement, Condition, Declarations, FieldSet, Keep, Mode, NewSpace, OpenRulebook, Operation,
    Proposal, Query, RULEBOOK_PROPOSALS, Records, RulebookAnswer, RulebookProposal, Rules,
    SpaceChange, SpaceTerms, Transaction, Update, Who, check_answer, stand_in, with_size_class,
};
use consortium::application::{Application, kv};
use consortium::blocks::ViewRules;
use consortium::blocks::codec;
use consortium::blocks::evidence::Evidence;
use consortium::committee::{Height, Regency, Voter};
use consortium::crypto::{Digest, Domain};
use consortium::membership::register::{self, Act, Motion, NameRequest, Request};
use consortium_rules::RuleSet;
use serde_json::{Value, json};

use super::{ENDS_BLOCK, IS_REPEATED, Member, SIGNER, USES_FORMAT_1, USES_KV, WAITS, genesis};
use crate::fixture::{CLIENT, KEYS, NEWCOMER, put};
use crate::{input, proofs};

pub(super) fn all() -> Vec<Vec<u8>> {
    let mut seeds = vec![large_reads(), spaces(), forgetting(), tables(), clients()];
    seeds.extend([agreements(), readers(false), readers(true), closing()]);
    seeds.extend([closing_request(), updates(), rulebook()]);
    seeds.extend([0, USES_KV].map(values));
    for flags in [0, USES_KV | USES_FORMAT_1] {
        seeds.extend([joining(flags), conviction(flags)]);
    }
    seeds.extend(motions());
    seeds
}

/// Builds one initial input for the fuzzer. By default, each operation gets its own block.
struct Seed(Vec<u8>);

impl Seed {
    fn new(flags: u8) -> Self {
        Self(vec![flags])
    }

    fn item(mut self, tag: u8, payload: &[u8]) -> Self {
        input::push(&mut self.0, tag, payload);
        self
    }

    fn by(self, signer: usize, operation: &[u8]) -> Self {
        self.item(signer as u8 | ENDS_BLOCK, operation)
    }

    fn records(self, signer: usize, operation: Operation) -> Self {
        self.by(signer, &operation.to_bytes().expect("a valid operation"))
    }

    fn ledger(self, signer: usize, operation: register::Operation) -> Self {
        self.by(signer, &operation.to_bytes())
    }

    /// Adds approvals by members 1 and 2, which are enough to pass a change that member 0 proposed.
    fn approve(self, ballot: Digest) -> Self {
        self.ledger(1, register::Operation::Approve(ballot))
            .ledger(2, register::Operation::Approve(ballot))
    }

    fn pass(self, motion: Motion) -> Self {
        let ballot = motion.ballot();
        self.ledger(0, register::Operation::Move(motion))
            .approve(ballot)
    }

    fn queries(self, key: &'static [u8]) -> Self {
        proofs::queries(key).iter().fold(self, |seed, query| {
            seed.item(SIGNER, &query.to_bytes().expect("a valid query"))
        })
    }
}

fn values(flags: u8) -> Vec<u8> {
    let encode = |operation: kv::Operation<'_>| operation.to_bytes().expect("a valid operation");
    let (key, old, new) = (&b"k"[..], Some(&b"v"[..]), &[b'w'; 300][..]);
    Seed::new(flags)
        .item(IS_REPEATED | WAITS | ENDS_BLOCK, &put(key, b"v"))
        .by(
            CLIENT,
            &encode(kv::Operation::CompareAndSet { key, old, new }),
        )
        .item(IS_REPEATED, &encode(kv::Operation::Get { key }))
        .item(SIGNER, &encode(kv::Operation::Get { key }))
        .by(1, &encode(kv::Operation::Delete { key }))
        .queries(b"k")
        .0
}

/// Returns an input that reads one large value many times. It exceeds the memory budget if the
/// ledger keeps a separate copy of the value for each result.
fn large_reads() -> Vec<u8> {
    let get = kv::Operation::Get { key: b"k" }.to_bytes();
    let get = get.expect("a valid operation");
    let seed = Seed::new(0).by(0, &put(b"k", &[b'v'; 16 << 10]));
    (0..7).fold(seed, |seed, _| seed.item(IS_REPEATED, &get)).0
}

fn rules() -> Rules {
    Rules {
        writers: [Who::Member("a".into()), Who::Member("b".into())].into(),
        keep: Keep {
            versions: 3,
            seconds: 60,
        },
        ..Rules::default()
    }
}

fn spaces() -> Vec<u8> {
    let transaction = Transaction::default()
        .only_if("s/1", Condition::Value("v".into()))
        .only_if("s/1", Condition::Version(1))
        .only_if("s/2", Condition::Absent)
        .put("s/2", "w")
        .delete("s/1");
    let change = SpaceChange {
        remove_writers: [Who::Member("b".into())].into(),
        mode: Some(Mode::Grow),
        keep_versions: Some(4),
        ..SpaceChange::default()
    };
    let removal = Operation::RemoveSpace("s/".into()).to_bytes();
    let removal = Act::MoveApplication(removal.expect("a valid operation").into());
    Seed::new(0)
        .records(0, Operation::CreateSpace("s/".into(), rules()))
        .by(1, &put(b"s/1", b"v"))
        .records(0, Operation::Transact(transaction))
        .records(0, Operation::ChangeSpace("s/".into(), change))
        .item(WAITS | ENDS_BLOCK, &put(b"s/2", b"ww"))
        .queries(b"s/2")
        .by(0, &removal.to_bytes())
        .approve(removal.ballot().expect("a motion has a ballot"))
        .0
}

/// Returns an input that sets fields of two records, in an agreement and directly.
fn updates() -> Vec<u8> {
    let set = FieldSet::new(["p/1", "p/2"], r#"{"holder":"b","n":[1.50]}"#);
    let note = Transaction::default().put("note", "1");
    let update = Update::new(note, vec![set.clone().only_if(r#"{"holder":"a"}"#)]);

    let proposal = Proposal::of_update([Who::Member("b".into())].into(), 60, update);
    let proposal = proposal.with_title("title").expect("a valid title");
    let agreed = proposal.update.clone().expect("it has an update");
    let propose = Operation::Propose(proposal).to_bytes();
    let propose = propose.expect("a valid operation");
    let id = Agreement::id_of(&KEYS[0].identity.public(), 3, &propose);
    let query = Query::AgreementTerms(id).to_bytes().expect("a valid query");

    Seed::new(0)
        .by(
            0,
            &put(b"p/1", br#" {"holder": "\u0061", "x": {"y": []}} "#),
        )
        .by(0, &put(b"p/2", br#"{"holder":"a"}"#))
        .by(0, &propose)
        .records(1, Operation::AcceptUpdate(id, agreed))
        .item(SIGNER, &query)
        .records(1, Operation::Update(set.into()))
        .0
}

/// Returns an input in which one agreement satisfies a rule, one is rejected and one expires.
fn agreements() -> Vec<u8> {
    let mut rule_set = RuleSet::default();
    rule_set
        .add("b signs", r#"signed("b")"#)
        .expect("a valid rule");
    let mut space = NewSpace::new("o/", rules());
    space.rule_set = Some(rule_set.to_bytes().into());
    rule_set
        .add("orders stay", "new != null")
        .expect("a valid rule");
    let set_rules = Operation::SetRules {
        prefix: "o/".into(),
        replaces: 1,
        rule_set: rule_set.to_bytes().into(),
    };
    let order = Transaction::default().put("o/1", "{}");
    let proposal = Proposal::new([Who::Member("b".into())].into(), 60, order.clone());
    let propose = Operation::Propose(proposal).to_bytes();
    let propose = propose.expect("a valid operation");
    let id = |height| Agreement::id_of(&KEYS[0].identity.public(), height, &propose);
    let query = Query::Agreement(id(2)).to_bytes().expect("a valid query");
    Seed::new(0)
        .records(0, Operation::CreateSpaceWith(Box::new(space)))
        .by(0, &propose)
        .by(0, &propose)
        .records(0, set_rules)
        .records(1, Operation::Accept(id(2), order))
        .records(1, Operation::Reject(id(3)))
        .item(SIGNER, &query)
        .by(0, &propose)
        .queries(b"o/1")
        .item(WAITS | ENDS_BLOCK, &put(b"k", b"v"))
        .by(0, &put(b"k", b"w"))
        .0
}

/// Returns an input with a confidential space. Members check neither grants nor signatures, so any
/// bytes will do.
fn readers(is_signed: bool) -> Vec<u8> {
    let (prefix, key) = ("_private/a/", KEYS[0].identity.public());
    let grant = "07".repeat(112);
    let grants = |epoch| json!([{"reader": key, "generation": 0, "epoch": epoch, "grant": grant}]);
    let confidential = json!({
        "origin": genesis(0).chain(), "names": "visible", "id": Digest([1; 32]),
        "check": Digest([2; 32]), "readers": [{"name": "a", "key": key}], "grants": grants(1),
    });
    let reading_key = format!("010000000009{}", "00".repeat(31));
    let create = json!({"prefix": prefix, "writers": ["a"], "confidential": confidential});
    let change =
        json!({"prefix": prefix, "revision": 0, "check": Digest([3; 32]), "grants": grants(2)});
    let envelope = [&[1, 2, 0, 0, 0][..], &[9; 144]].concat();
    let operations = [
        (0x36, json!({"announce_reading_key": {"key": reading_key}})),
        (0x37, json!({ "create_space": create })),
        (0x38, json!({ "change_readers": change })),
    ];
    let add = |seed: Seed, (signed_tag, operation): (u8, Value)| {
        let bytes = Records::new().operation_from_json(&operation);
        let mut bytes = bytes.expect("a valid operation");
        if is_signed {
            bytes[0] = signed_tag;
            bytes.extend([5; 64]);
        }
        seed.by(0, &bytes)
    };
    operations
        .into_iter()
        .fold(Seed::new(0), add)
        .by(0, &put(b"_private/a/1", &envelope))
        .queries(b"_private/a/1")
        .0
}

fn forgetting() -> Vec<u8> {
    let rules = Rules {
        is_forgettable: true,
        ..rules()
    };
    let write = put(b"f/1", &stand_in(b"f/1", &[1; 32], b"v"));
    Seed::new(0)
        .records(0, Operation::CreateSpace("f/".into(), rules))
        .by(0, &with_size_class(&write, 1).expect("a class"))
        .by(0, &write)
        .records(0, Operation::Forget("f/1".into()))
        .queries(b"f/1")
        .0
}

/// Returns an input that closes and drops an empty prefix. Its only range consists of an inner page
/// above an empty leaf, so its content digest does not depend on the blocks' times.
fn closing() -> Vec<u8> {
    let hash = |parts: &[&[u8]]| Digest::of(Domain::Map, &parts.concat());
    let leaf = hash(&[&[0x10]]);
    let bounds = hash(&[&[0x15, 6, 0], b"ef/a/\0"]);
    let pin = hash(&[&[0x11], &bounds.0, &leaf.0]);
    let confirm = |member: usize| Operation::ConfirmClosing {
        prefix: "f/a/".into(),
        content: hash(&[b"closing\0", &pin.0]),
        location: (member < 2).then(|| format!("bucket-{member}")),
    };
    let rules = Rules {
        is_forgettable: true,
        ..rules()
    };
    let seed = Seed::new(0)
        .records(0, Operation::CreateSpace("f/".into(), rules))
        .records(0, Operation::Close("f/a/".into()));
    (0..4)
        .fold(seed, |seed, member| seed.records(member, confirm(member)))
        .records(0, Operation::Forget("f/a/1".into()))
        .queries(b"f/a/1")
        .0
}

/// Returns an input in which a closing waits for another writer, is frozen, and is cancelled.
fn closing_request() -> Vec<u8> {
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..rules()
    };
    let record = [&b"\x05\0s/a/1"[..], &1_u64.to_le_bytes(), b"\x01v"].concat();
    let contents = [&b"closing request\0"[..], &[0; 32], &record].concat();
    let contents = Digest::of(Domain::Map, &contents);
    let advance = |consent| Operation::AdvanceClosing {
        prefix: "s/a/".into(),
        consent,
    };
    Seed::new(0)
        .records(0, Operation::CreateSpace("s/".into(), rules))
        .by(1, &put(b"s/a/1", b"v"))
        .records(0, Operation::Close("s/a/".into()))
        .records(2, advance(None))
        .queries(b"s/a/1")
        .records(0, advance(Some(contents)))
        .records(1, advance(Some(contents)))
        .records(0, Operation::CancelClosing("s/a/".into()))
        .by(1, &put(b"s/a/1", b"w"))
        .0
}

/// Returns an input in which a rulebook is proposed, is rejected by one member, and takes effect.
fn rulebook() -> Vec<u8> {
    let mut terms = SpaceTerms::new("s/".into(), Who::Member("a".into()), rules());
    let mut set = RuleSet::default();
    set.add("small", "new < 10").expect("a valid rule");
    terms.rule_set = set.to_bytes().into();

    let basis = RulebookProposal::basis_of(0, []);
    let mut proposal = RulebookProposal::new(basis, "text".into(), vec![terms]);
    proposal.declarations = Some(Declarations::new([("s/".into(), Vec::new())]));
    let propose = Operation::ProposeRulebook(Box::new(proposal));
    let open = stored_proposal(&propose);

    let answer = |answer| Operation::AnswerRulebook(Box::new(answer));
    Seed::new(0)
        .records(0, propose)
        .records(0, answer(RulebookAnswer::approval(&open)))
        .records(2, answer(RulebookAnswer::rejection(&open)))
        .records(1, answer(RulebookAnswer::approval(&open)))
        .by(1, &put(b"s/1", b"5"))
        .queries(b"s/1")
        .0
}

/// Executes `propose` in a ledger's first block, because the id depends on what the ledger stores.
fn stored_proposal(propose: &Operation) -> OpenRulebook {
    let mut member = Member::new(0);
    let operation = propose.to_bytes().expect("a valid operation");
    member.submit(KEYS[0].identity.public(), &operation, 1);
    member.end_block();

    let query = Query::Get(format!("{RULEBOOK_PROPOSALS}a").into(), None);
    let request = query.to_bytes().expect("a valid query");
    let proof = member.application.query(&request).expect("an answer");
    let root = member.ledger.tip().state.expect("a state root");
    let (_, mut answer) = check_answer(&root, &proof.into()).expect("a valid proof");

    let version = answer.entries.pop().and_then(|entry| entry.version);
    let open = OpenRulebook::from_version(&version.expect("the proposal is stored"));
    open.expect("it decodes").expect("it is open")
}

fn tables() -> Vec<u8> {
    let transaction = Transaction::default().put("_tables/a/position", "{}");
    Seed::new(0)
        .records(0, Operation::CreateSpace("_tables/a/".into(), rules()))
        .records(0, Operation::Transact(transaction))
        .0
}

fn clients() -> Vec<u8> {
    let name_request = NameRequest::make(&genesis(0).chain(), "a", "c", &KEYS[CLIENT].identity);
    let limit = vec!["a/".to_owned(), "b/".to_owned()].try_into().ok();
    Seed::new(0)
        .by(0, &Act::ListClient("c".into(), name_request).to_bytes())
        .records(CLIENT, Operation::CreateSpace("a/c/".into(), rules()))
        .by(0, &Act::LimitClient("c".into(), limit).to_bytes())
        .by(0, &Act::StrikeClient("c".into()).to_bytes())
        .0
}

fn joining(flags: u8) -> Vec<u8> {
    let newcomer = &KEYS[NEWCOMER];
    let request = Request {
        name: "e".into(),
        address: "e:1".into(),
        tags: vec!["t".into()],
        key: newcomer.proof(&genesis(flags).chain()),
    };
    Seed::new(flags)
        .pass(Motion::Invite(newcomer.identity.public()))
        .ledger(NEWCOMER, register::Operation::Join(request))
        .ledger(1, register::Operation::Address("b:2".into()))
        .ledger(1, register::Operation::Renew)
        .ledger(2, register::Operation::Snapshot)
        .ledger(3, register::Operation::Leave)
        .0
}

fn conviction(flags: u8) -> Vec<u8> {
    let view = genesis(flags).view().expect("a valid document");
    let vote = |digest| {
        let voter = Voter::new(&view, KEYS[3].consensus.clone());
        let signed = voter.expect("a seat").write(Regency(0), Height(1), digest);
        signed.expect("a first vote").1.into_inner()
    };
    let evidence = Evidence::Votes(vote(Digest([1; 32])), vote(Digest([2; 32])));
    let convict = register::Operation::Convict(codec::encode(&evidence));
    Seed::new(flags).ledger(0, convict).0
}

fn motions() -> [Vec<u8>; 4] {
    let rules = ViewRules {
        rotation_blocks: 8,
        ..ViewRules::default()
    };
    let motions = [
        Motion::Exclude(KEYS[3].id()),
        Motion::Replace(KEYS[3].id(), KEYS[NEWCOMER].identity.public()),
        Motion::Weight(KEYS[3].id(), 2),
        Motion::Rules(rules),
    ];
    motions.map(|motion| Seed::new(0).pass(motion).0)
}
