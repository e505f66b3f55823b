//! One member tries to use up every shared resource. The others still write, vote it out, and
//! remove what it left behind.

use consortium_application::kv;
use consortium_blocks::quota::UNNAMED;
use consortium_blocks::{Batch, Transaction, codec};
use consortium_crypto::SecretKey;
use consortium_machine::To;
use consortium_membership::register::{Act, Motion, Operation};
use consortium_records::{self as records, Condition, Rules, Who};
use consortium_replica::{Ledger, Message};

use super::*;
use crate::actors::clients::{Submission, signed};
use crate::actors::member::Running;

/// How long a step may take in virtual time.
const PATIENCE_US: u64 = 60_000_000;

struct Siege {
    world: World,
    /// The hostile member, and the three others.
    hostile: usize,
    honest: Vec<usize>,
    sequence: u64,
}

impl Siege {
    /// Returns a running ledger with small limits, or `None` if `seed` draws large ones.
    fn new(seed: u64) -> Option<Self> {
        let mut world = World::new(&Options {
            records: true,
            observers: Some(0),
            villain: Some(VillainKind::ABUSER),
            ..world(seed, "none")
        });
        let (setting, parameters) = (&world.ground.setting, &world.ground.genesis.parameters);
        let is_small = parameters.remembered_max == 1_024 && parameters.expiry_blocks_max >= 1_000;
        let hostile = setting.member_with(VillainKind::ABUSER)?;
        if !is_small || setting.is_complete {
            return None;
        }
        world.ground.records_limits = Some([15_000, 400_000, 68]);
        // Start only the members, because the random clients would use up their shares.
        (0..4).for_each(|member| world.start(member));
        world.run_for(3_000_000);
        Some(Self {
            world,
            hostile,
            honest: (0..4).filter(|it| *it != hostile).collect(),
            sequence: 0,
        })
    }

    fn observer(&self) -> &Running {
        let member = &self.world.members[self.honest[0]];
        member.running.as_ref().expect("it runs")
    }

    fn ledger(&self) -> &Ledger {
        self.observer().replica.ledger()
    }

    fn sign(&mut self, key: &SecretKey, operations: Vec<Vec<u8>>) -> Submission {
        let expiry = self.ledger().height().plus(900);
        let transactions = operations.into_iter().map(|operation| {
            self.sequence += 1;
            Transaction {
                sequence: self.sequence,
                expiry,
                operation: operation.into(),
            }
        });
        let transactions = transactions.collect();
        signed(self.world.ground.view.chain(), key, transactions)
    }

    /// Lets the hostile member send a batch that its own pool has not checked.
    fn flood(&mut self, key: &SecretKey, count: usize, make: impl Fn(usize) -> Vec<u8>) {
        let (signed, group) = self.sign(key, (0..count).map(make).collect()).into_inner();
        self.world.oracle.submitted(&group);
        let groups = vec![signed];
        let batch = Message::Batch(codec::encode(&Batch { groups }).into());
        self.world.send_plain(self.hostile, To::Members, batch);
    }

    /// Waits for the last transaction of `key`, and returns its code, or `None` if it was busy.
    fn result(&mut self, key: &SecretKey) -> Option<u16> {
        let name = (key.public(), self.sequence);
        let deadline = self.world.now + PATIENCE_US;
        (self.world).run_until(deadline, |world| world.oracle.is_answered(&name));
        assert!(self.world.oracle.is_answered(&name), "it is ordered");
        let (observer, height) = (self.honest[0], self.world.oracle.height());
        self.world.run_until(deadline, |world| {
            let running = world.members[observer].running.as_ref();
            running.is_some_and(|it| it.replica.ledger().height() >= height)
        });
        let executed = self.ledger().executed(&name.0, name.1);
        executed.map(|it| it.outcome.code)
    }

    /// Submits an operation of an honest member beside a new flood, and returns its code.
    fn submit(&mut self, member: usize, operation: Vec<u8>) -> Option<u16> {
        let setting = &self.world.ground.setting;
        let (key, hostile) = (setting.identity(member), setting.identity(self.hostile));
        self.flood(&hostile, 64, |_| put("x0/more", 0));
        let submission = self.sign(&key, vec![operation]);
        (self.world).input(member, Input::Command(Command::Submit(submission)));
        self.result(&key)
    }
}

fn put(key: &str, bytes: usize) -> Vec<u8> {
    let (key, value) = (key.as_bytes(), &vec![7; bytes][..]);
    kv::Operation::Put { key, value }.to_bytes().expect("short")
}

fn encoded(operation: &records::Operation) -> Vec<u8> {
    operation.to_bytes().expect("short")
}

fn space(prefix: String) -> Vec<u8> {
    let rules = Rules {
        writers: [Who::Everybody].into(),
        ..Rules::default()
    };
    encoded(&records::Operation::CreateSpace(prefix.into(), rules))
}

#[test]
fn a_member_that_uses_up_everything_leaves_the_others_able_to_write_and_to_vote_it_out() {
    const FULL: Option<u16> = Some(kv::Code::Full as u16);
    let mut siege = (1..)
        .find_map(Siege::new)
        .expect("some seed has small limits");
    println!("seed {}", siege.world.ground.options.seed);
    let setting = siege.world.ground.setting.clone();
    let (hostile, stranger) = (setting.identity(siege.hostile), setting.abuser_secret());

    // It takes all the work of a block, and then the spaces, the keys and the stored bytes.
    let many_keys = encoded(&records::Operation::Transact(records::Transaction {
        conditions: vec![("k".into(), Condition::Absent); records::KEYS_MAX],
        changes: Vec::new(),
    }));
    siege.flood(&hostile, 14, |_| many_keys.clone());
    assert_eq!(siege.result(&hostile), None);
    siege.flood(&hostile, 70, |it| space(format!("x{it}/")));
    assert_eq!(siege.result(&hostile), FULL);
    siege.flood(&hostile, 100, |it| put(&format!("x0/{it}"), 0));
    assert_eq!(siege.result(&hostile), FULL);
    siege.flood(&hostile, 40, |_| put("x0/0", 10_000));
    assert_eq!(siege.result(&hostile), FULL);

    // It opens as many ballots as it can, and fills the table of remembered transactions, its
    // reserve for governance, and the share of the keys without a name.
    let invitation = |it| Operation::Move(Motion::Invite(setting.client_secret(it).public()));
    siege.flood(&hostile, 100, |it| invitation(it).to_bytes());
    assert!(siege.result(&hostile).is_some_and(|code| code != 0));
    let [.., is_executed] = [(); 4].map(|()| {
        siege.flood(&hostile, 256, |_| vec![0, 99]);
        siege.result(&hostile).is_some()
    });
    assert!(!is_executed);
    siege.flood(&stranger, 100, |it| put(&format!("junk/{it}"), 0));
    assert_eq!(siege.result(&stranger), None);

    let id = siege.world.members[siege.hostile].id;
    for member in siege.honest.clone() {
        let write = put(&format!("of-{member}/a"), 10_000);
        for operation in [space(format!("of-{member}/")), write] {
            assert_eq!(siege.submit(member, operation), Some(0));
        }
    }
    let removals = [&format!("member-{}", siege.hostile), UNNAMED].map(|account| {
        let removal = encoded(&records::Operation::RemoveAccount(account.into()));
        Act::MoveApplication(removal.into()).to_bytes()
    });
    let exclusion = Operation::Move(Motion::Exclude(id)).to_bytes();
    for vote in removals.into_iter().chain([exclusion]) {
        for member in siege.honest.clone() {
            assert_eq!(siege.submit(member, vote.clone()), Some(0));
        }
    }
    assert_settles(&mut siege.world);
    let deadline = siege.world.now + PATIENCE_US;
    let observer = siege.honest[0];
    (siege.world).run_until(deadline, |world| {
        let running = world.members[observer].running.as_ref();
        running.is_some_and(|it| it.replica.view().id().0 > 0)
    });
    assert_settles(&mut siege.world);
    assert_eq!(siege.observer().replica.view().id().0, 1);
    assert_eq!(siege.ledger().register().voters_names().len(), 3);
    let usage = siege.observer().app.reader().usage();
    let honest: Vec<String> = siege
        .honest
        .iter()
        .map(|it| format!("member-{it}"))
        .collect();
    for resource in &usage.resources {
        assert!(resource.accounts.keys().eq(&honest), "{usage:?}");
    }
}
