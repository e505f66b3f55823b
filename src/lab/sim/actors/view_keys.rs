//! Generates and erases a simulated member's keys when the view changes.
//!
//! As with the key files of a real member, a key is durable before its public half is sent, and an
//! erased key does not come back after a restart.

use consortium_blocks::{Call, NextKey};
use consortium_committee::{KeyProof, View, ViewId};
use consortium_replica::{Command, FrameChecker};

use crate::world::World;

/// The typical time to write or erase a key file.
const KEYS_US: u64 = 2_000;

impl World {
    /// Returns a member's current view, or the first view while the member is down.
    pub(crate) fn view_at(&self, index: usize) -> &View {
        let running = self.members[index].running.as_ref();
        running.map_or(&self.ground.view, |running| running.replica.view())
    }

    /// Generates a member's consensus key for the next view, in response to the request `call`. A
    /// repeated request gets the same key. A new member responds only after the ledger has recorded
    /// the key from its request to join.
    pub(crate) fn make_key(&mut self, index: usize, call: Call) {
        let chain = self.ground.genesis.chain();
        let member = &mut self.members[index];
        let Some(running) = &member.running else {
            return;
        };
        let register = running.replica.ledger().register();
        if !member.keys.may_answer(register, &member.id) {
            return;
        }

        let setting = &self.ground.setting;
        let make = || setting.key_for(index, member.life, &call);
        let key = member.keys.answer(call, make);
        let proof = KeyProof::make(&chain, call.next, &call.assemble, &member.identity, &key);

        let identity = member.identity.public();
        let key = NextKey {
            call,
            identity,
            proof,
        };
        self.keys_done(index, Command::Key(Box::new(key)));
    }

    /// Moves a member into `view`, and erases the keys that it no longer needs.
    pub(crate) fn enter_view(&mut self, index: usize, view: &View) {
        self.known_view(index, view);
        let member = &mut self.members[index];
        let (secret, is_fresh) = member.keys.enter(view, &member.id);
        if member.is_wiped && secret.is_some() {
            member.is_wiped = false;
            self.oracle.forgive(index);
        }

        let secret = secret.map(Box::new);
        self.keys_done(index, Command::Enter(view.id(), secret, is_fresh));
    }

    fn keys_done(&mut self, index: usize, command: Command) {
        let after = self.rng.delay(KEYS_US);
        self.command_later(after, index, command);
    }

    /// Records that a member is in `view`, and checks that no other view has the same number.
    pub(crate) fn known_view(&mut self, index: usize, view: &View) {
        let checker = self.ground.frame_checkers.get(&view.id());
        match checker.map(|checker| &checker.view) {
            Some(known) if known == view => {}
            Some(_) => self.breaks("views", format!("two views have the number {}", view.id())),
            None => {
                let checker = FrameChecker {
                    view: view.clone(),
                    ..self.ground.frame_checkers[&ViewId(0)].clone()
                };
                self.ground.frame_checkers.insert(view.id(), checker);
                self.oracle.view(view.clone());
                self.judge_view(index, view);
            }
        }
    }
}
