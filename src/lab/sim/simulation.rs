//! One run that another crate can inspect afterwards, or drive by a script.

use std::panic::{AssertUnwindSafe, catch_unwind};

use consortium_application::Application;
use consortium_blocks::{Batch, Genesis, Transaction, codec};
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_machine::{Input, To};
use consortium_replica::{Command, Consortium, Message};

use crate::actors::clients::signed;
use crate::world::World;
use crate::{Options, Report, VillainKind, Workload};

/// A simulated ledger. Either [`run`](Self::run) it with random clients and faults, or
/// [`start`](Self::start) its members and submit transactions one by one.
pub struct Simulation(World);

impl Simulation {
    /// Creates the ledger, whose members have not started yet.
    pub fn new(options: &Options) -> Self {
        Self(World::new(options))
    }

    /// Runs all phases, and returns the report. A panic is reported as a violation.
    pub fn run(&mut self) -> Report {
        // After a panic, the simulation's state is only read to build the report.
        if let Err(text) = catch_panic(|| self.0.run()) {
            self.0.breaks("panic", text);
        }
        self.0.conclude();
        self.0.report()
    }

    /// Returns the genesis document.
    pub fn genesis(&self) -> &Genesis {
        &self.0.ground.genesis
    }

    /// Returns the workload, unless the application is `kv`.
    pub fn workload(&self) -> Option<&dyn Workload> {
        self.0.clients.workload.as_deref()
    }

    /// Returns the replica of `member`, if it is running.
    pub fn replica(&self, member: usize) -> Option<&Consortium> {
        Some(&self.0.members[member].running.as_ref()?.replica)
    }

    /// Returns the application of `member`, if it is running.
    pub fn application(&self, member: usize) -> Option<&dyn Application> {
        Some(&*self.0.members[member].running.as_ref()?.app)
    }

    /// Returns the first member that is Byzantine with the strategy `kind`.
    pub fn member_with(&self, kind: VillainKind) -> Option<usize> {
        self.0.ground.setting.member_with(kind)
    }

    /// Returns the identity key of `member`.
    pub fn identity(&self, member: usize) -> SecretKey {
        self.0.ground.setting.identity(member)
    }

    /// Returns the key of the client with any `number`.
    pub fn client_secret(&self, number: usize) -> SecretKey {
        self.0.ground.setting.client_secret(number)
    }

    /// Returns the greatest height that a correct member has applied.
    pub fn height(&self) -> Height {
        self.0.oracle.height()
    }

    /// Returns whether a block has executed or rejected this transaction.
    pub fn is_answered(&self, client: PublicKey, sequence: u64) -> bool {
        self.0.oracle.is_answered(&(client, sequence))
    }

    /// Starts `member` from its disk.
    pub fn start(&mut self, member: usize) {
        self.0.start(member);
    }

    /// Signs `transactions` with `key`, and submits them to `member` as a client would.
    pub fn submit(&mut self, member: usize, key: &SecretKey, transactions: Vec<Transaction>) {
        let submission = signed(self.0.ground.view.chain(), key, transactions);
        let input = Input::Command(Command::Submit(submission));
        self.0.input(member, input);
    }

    /// Signs `transactions` with `key`, and lets `member` send them in a batch that its own pool
    /// has not checked.
    pub fn send_unchecked(
        &mut self,
        member: usize,
        key: &SecretKey,
        transactions: Vec<Transaction>,
    ) {
        let (signed, group) = signed(self.0.ground.view.chain(), key, transactions).into_inner();
        self.0.oracle.submitted(&group);

        let groups = vec![signed];
        let batch = Message::Batch(codec::encode(&Batch { groups }).into());
        self.0.send_plain(member, To::Members, batch);
    }

    /// Runs until `is_done` returns `true`, an oracle fails, or `limit_us` of virtual time pass.
    pub fn run_until(&mut self, limit_us: u64, is_done: impl Fn(&Self) -> bool) {
        let deadline = self.0.now + limit_us;
        while self.0.now < deadline && !is_done(self) && self.0.is_sound() && self.0.step() {}
    }

    /// Ends the faults, runs until all pending work is committed, and returns the report so far.
    pub fn settle(&mut self) -> Report {
        self.0.calm();
        self.0.settle();
        self.0.report()
    }
}

/// Calls `act`, and returns the message of its panic as an error.
pub(crate) fn catch_panic<T>(act: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(act)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        text.unwrap_or_default()
    })
}
