//! Sets up a ledger with many members and a committee of four.
//!
//! Drawing a small committee from a hundred founders would need a threshold key for a hundred
//! seats. Instead, four founders admit the others, who never report that they have caught up. These
//! members are on the certified list, follow the chain and submit transactions, but get no seat.

use consortium_blocks::Transaction;
use consortium_committee::{KeyProof, Regency, ViewId};
use consortium_crypto::Digest;
use consortium_machine::{Input, Span};
use consortium_membership::register::{BALLOTS_PER_MEMBER_MAX, Motion, Operation, Request, Status};
use consortium_overlays::Notice;
use consortium_replica::{Command, Consortium};

use crate::Options;
use crate::actors::caught_up::Announcement;
use crate::actors::clients::signed;
use crate::links::Spread;
use crate::oracles::ledger::{Name, Oracle};
use crate::setting::Setting;
use crate::tests::world;
use crate::world::World;

pub(super) const FOUNDERS: usize = 4;
/// How long a step may take in virtual time.
pub(super) const PATIENCE_US: u64 = 60_000_000;

pub(super) fn replica(world: &World, index: usize) -> &Consortium {
    let running = world.members[index].running.as_ref();
    &running.expect("no member stops").replica
}

pub(super) fn is_current(world: &World, index: usize) -> bool {
    replica(world, index).ledger().height() >= world.oracle.height()
}

/// Returns a ledger of `members` that have all caught up and have links only to the founders. Also
/// returns `hostile` members that the oracles treat as faulty. One of them is on the committee.
pub(super) fn found(overlay: &str, members: usize, hostile: usize) -> (World, Vec<usize>) {
    let options = |seed| Options {
        overlays: vec![overlay.into()],
        observers: u32::try_from(members - FOUNDERS).ok(),
        ..world(seed, "none")
    };
    let options = (0..).map(options).find(is_steady);
    let options = options.expect("seeds do not end");
    println!("seed {}", options.seed);
    let mut world = World::new(&options);

    // A leader that withholds its broadcasts would leave the overlay nothing to deliver.
    let ground = &world.ground;
    let next_but_one = ground.view.member(ground.view.leader(Regency(2)));
    let seated = ground.by_id[&next_but_one.expect("it has a seat")];
    let hostile = Vec::from_iter([seated].into_iter().chain(FOUNDERS..).take(hostile));
    let faulty = Vec::from_iter((0..members).map(|index| hostile.contains(&index)));
    let parameters = ground.genesis.parameters.clone();
    world.oracle = Oracle::new(ground.view.clone(), ground.verifier, parameters, faulty);

    for founder in 0..FOUNDERS {
        start(&mut world, founder);
    }
    world.run_for(3_000_000);
    let newcomers = Vec::from_iter(FOUNDERS..members);
    for group in newcomers.chunks(BALLOTS_PER_MEMBER_MAX) {
        invite(&mut world, group);
    }
    // A member votes from the moment that it joins, so all invitations had to pass first.
    for group in newcomers.chunks(BALLOTS_PER_MEMBER_MAX) {
        join(&mut world, group);
    }

    for one in newcomers.iter().copied() {
        for other in newcomers.iter().copied() {
            world.net.cut(one, other, true);
        }
        start(&mut world, one);
    }
    wait(&mut world, "all catch up", |world| {
        (0..members).all(|index| is_current(world, index))
    });
    (world, hostile)
}

/// Returns whether the seed gives quick links, no needless leader changes and cheap signatures.
fn is_steady(options: &Options) -> bool {
    let setting = Setting::draw(options);
    let weather = setting.weather;
    let is_quick = weather.spread == Spread::Constant && weather.delay_us < 10_000;
    let parameters = setting.found(options).0.parameters;
    let is_roomy = parameters.expiry_blocks_max >= 1_000 && parameters.remembered_max > 1_024;
    is_quick && is_roomy && setting.pace().first >= Span::from_ms(200) && !setting.is_complete
}

/// Starts a member that has no observers in its settings, and that never asks for a seat.
fn start(world: &mut World, index: usize) {
    world.start(index);
    let member = &mut world.members[index];
    let now = member.clock.read(world.now);
    let running = member.running.as_mut().expect("it has started");

    // A member reports that it has caught up only if the ledger lists this as its consensus key.
    let unlisted_key = member.identity.public();
    running.announcement = Announcement::new(&world.ground, member.id, Some(unlisted_key));

    let mut leaving = Vec::new();
    running.call(&mut leaving, |replica, out| {
        replica.tell_overlay(now, Notice::Observers(Vec::new()), out);
    });
    world.leave(index, leaving);
}

fn have_status(world: &World, group: &[usize], status: Status) -> bool {
    let register = replica(world, 0).ledger().register();
    let mut entries = group.iter().map(|at| register.get(&world.members[*at].id));
    entries.all(|entry| entry.is_some_and(|entry| entry.status == status))
}

/// Lets three founders invite the machines in `group`.
fn invite(world: &mut World, group: &[usize]) {
    let keys = group.iter().map(|at| world.members[*at].identity.public());
    let votes = Vec::from_iter(keys.map(|key| Operation::Move(Motion::Invite(key)).to_bytes()));
    for founder in 0..FOUNDERS - 1 {
        submit(world, founder, founder, &votes);
    }
    wait(world, "the invitations pass", |world| {
        have_status(world, group, Status::Invited)
    });
}

/// Submits the requests to join of the machines in `group`, which have not started yet.
fn join(world: &mut World, group: &[usize]) {
    let chain = world.ground.genesis.chain();
    for index in group.iter().copied() {
        let identity = &world.members[index].identity;
        let secret = world.ground.setting.admission_key(index, 0);
        let request = Request {
            name: format!("machine-{index}"),
            address: format!("machine-{index}:9000"),
            tags: Vec::new(),
            key: KeyProof::make(&chain, ViewId(0), &Digest::ZERO, identity, &secret),
        };
        submit(world, index, 0, &[Operation::Join(request).to_bytes()]);
    }
    wait(world, "the invited machines join", |world| {
        have_status(world, group, Status::Joining)
    });
}

/// Submits operations that the member `signer` signs to the member `to`, and returns their names.
pub(super) fn submit(
    world: &mut World,
    signer: usize,
    to: usize,
    operations: &[Vec<u8>],
) -> Vec<Name> {
    let expiry = world.oracle.height().plus(500);
    let transaction = |operation: &Vec<u8>| Transaction {
        sequence: world.rng.next_u64(),
        expiry,
        operation: operation.clone().into(),
    };
    let transactions = Vec::from_iter(operations.iter().map(transaction));

    let identity = &world.members[signer].identity;
    let name = |transaction: &Transaction| (identity.public(), transaction.sequence);
    let names = transactions.iter().map(name).collect();
    let submission = signed(&world.ground.genesis.chain(), identity, transactions);
    world.input(to, Input::Command(Command::Submit(submission)));
    names
}

fn wait(world: &mut World, what: &str, is_done: impl Fn(&World) -> bool) {
    world.run_until(world.now + PATIENCE_US, &is_done);
    assert!(world.is_sound(), "{:#?}", world.oracle.broken);
    assert!(is_done(world), "timed out before {what}");
}
