//! One member tries to use up every shared resource. The others still write, vote it out, and
//! remove what it left behind.

use consortium_application::kv;
use consortium_blocks::Transaction;
use consortium_blocks::quota::UNNAMED;
use consortium_committee::MemberId;
use consortium_crypto::SecretKey;
use consortium_membership::register::{Act, Motion, Operation};
use consortium_records::{self as records, Condition, Rules, Who};
use consortium_replica::Ledger;

use super::*;

/// How long a step may take in virtual time.
const PATIENCE_US: u64 = 60_000_000;

struct Siege {
    world: Simulation,
    /// The hostile member, and the three others.
    hostile: usize,
    honest: Vec<usize>,
    sequence: u64,
}

impl Siege {
    /// Returns a running ledger with small limits, or `None` if `seed` draws large ones.
    fn new(seed: u64) -> Option<Self> {
        let mut world = Simulation::new(&Options {
            application: Some(limited(15_000, 400_000, 68)),
            observers: Some(0),
            villain: Some(VillainKind::ABUSER),
            ..world(seed, "none")
        });
        let parameters = &world.genesis().parameters;
        let is_small = parameters.remembered_max == 1_024 && parameters.expiry_blocks_max >= 1_000;
        let hostile = world.member_with(VillainKind::ABUSER)?;
        let has_real_signatures = seed % 10 == 9;
        if !is_small || has_real_signatures {
            return None;
        }
        println!("seed {seed}");
        // Start only the members, because the random clients would use up their shares.
        (0..4).for_each(|member| world.start(member));
        world.run_until(3_000_000, |_| false);
        Some(Self {
            world,
            hostile,
            honest: (0..4).filter(|it| *it != hostile).collect(),
            sequence: 0,
        })
    }

    fn ledger(&self) -> &Ledger {
        self.world
            .replica(self.honest[0])
            .expect("it runs")
            .ledger()
    }

    fn transactions(&mut self, operations: Vec<Vec<u8>>) -> Vec<Transaction> {
        let expiry = self.ledger().height().plus(900);
        let transactions = operations.into_iter().map(|operation| {
            self.sequence += 1;
            Transaction {
                sequence: self.sequence,
                expiry,
                operation: operation.into(),
            }
        });
        transactions.collect()
    }

    /// Lets the hostile member send a batch that its own pool has not checked.
    fn flood(&mut self, key: &SecretKey, count: usize, make: impl Fn(usize) -> Vec<u8>) {
        let transactions = self.transactions((0..count).map(make).collect());
        self.world.send_unchecked(self.hostile, key, transactions);
    }

    /// Waits for the last transaction of `key`, and returns its code, or `None` if it was busy.
    fn result(&mut self, key: &SecretKey) -> Option<u16> {
        let (client, sequence) = (key.public(), self.sequence);
        let is_answered = |world: &Simulation| world.is_answered(client, sequence);
        self.world.run_until(PATIENCE_US, is_answered);
        assert!(is_answered(&self.world), "it is ordered");
        let (observer, height) = (self.honest[0], self.world.height());
        self.world.run_until(PATIENCE_US, |world| {
            let replica = world.replica(observer);
            replica.is_some_and(|it| it.ledger().height() >= height)
        });
        let executed = self.ledger().executed(&client, sequence);
        executed.map(|it| it.outcome.code)
    }

    /// Submits an operation of an honest member beside a new flood, and returns its code.
    fn submit(&mut self, member: usize, operation: Vec<u8>) -> Option<u16> {
        let key = self.world.identity(member);
        let hostile = self.world.identity(self.hostile);
        self.flood(&hostile, 64, |_| put("x0/more", 0));
        let transactions = self.transactions(vec![operation]);
        self.world.submit(member, &key, transactions);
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

fn space(prefix: String, writer: Who) -> Vec<u8> {
    let rules = Rules {
        writers: [writer].into(),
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
    let hostile = siege.world.identity(siege.hostile);
    let invited = Vec::from_iter((0..100).map(|it| siege.world.client_secret(it).public()));
    let stranger = siege.world.client_secret(invited.len());

    // It takes all the work of a block, and then the spaces, the keys and the stored bytes.
    let many_keys = encoded(&records::Operation::Transact(records::Transaction {
        conditions: vec![("k".into(), Condition::Absent); records::KEYS_MAX],
        changes: Vec::new(),
    }));
    siege.flood(&hostile, 14, |_| many_keys.clone());
    assert_eq!(siege.result(&hostile), None);
    let own = Who::Member(format!("member-{}", siege.hostile));
    siege.flood(&hostile, 70, |it| space(format!("x{it}/"), own.clone()));
    assert_eq!(siege.result(&hostile), FULL);
    siege.flood(&hostile, 100, |it| put(&format!("x0/{it}"), 0));
    assert_eq!(siege.result(&hostile), FULL);
    siege.flood(&hostile, 40, |_| put("x0/0", 10_000));
    assert_eq!(siege.result(&hostile), FULL);

    // It opens as many ballots as it can, and fills the table of remembered transactions, its
    // reserve for governance, and the share of the keys without a name.
    let invitation = |it: usize| Operation::Move(Motion::Invite(invited[it]));
    siege.flood(&hostile, 100, |it| invitation(it).to_bytes());
    assert!(siege.result(&hostile).is_some_and(|code| code != 0));
    let [.., is_executed] = [(); 4].map(|()| {
        siege.flood(&hostile, 256, |_| vec![0, 99]);
        siege.result(&hostile).is_some()
    });
    assert!(!is_executed);
    siege.flood(&stranger, 100, |it| put(&format!("junk/{it}"), 0));
    assert_eq!(siege.result(&stranger), None);

    let id = MemberId::of(&hostile.public());
    for member in siege.honest.clone() {
        let write = put(&format!("of-{member}/a"), 10_000);
        for operation in [space(format!("of-{member}/"), Who::Everybody), write] {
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
    assert_clean(&siege.world.settle());
    let observer = siege.honest[0];
    let view = |world: &Simulation| world.replica(observer).map(|it| it.view().id().0);
    (siege.world).run_until(PATIENCE_US, |world| view(world) > Some(0));
    assert_clean(&siege.world.settle());
    assert_eq!(view(&siege.world), Some(1));
    assert_eq!(siege.ledger().register().voters_names().len(), 3);
    let application = siege.world.application(observer).expect("it runs");
    let usage = application.reader().usage();
    let honest: Vec<String> = siege
        .honest
        .iter()
        .map(|it| format!("member-{it}"))
        .collect();
    for resource in &usage.resources {
        assert!(resource.accounts.keys().eq(&honest), "{usage:?}");
    }
}
