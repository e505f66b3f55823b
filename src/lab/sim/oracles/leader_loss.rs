//! Checks that commits resume quickly after a leader crashes.
//!
//! Faults make the adaptive timeouts grow, and a bug could prevent them from shrinking again. To
//! detect such a bug, this check waits until the faults have ended and a leader has ordered a few
//! blocks. It then crashes that leader, and requires the next commit within [`World::healing_us`].

use consortium_machine::Input;
use consortium_replica::Command;

use super::ledger::faulty_max;
use crate::actors::member::{Fate, Member};
use crate::rng::Rng;
use crate::world::World;

/// The number of leaders that are crashed, one after another.
const DEATHS: usize = 2;
/// The number of blocks that a leader orders before the simulator crashes it.
const BLOCKS: usize = 4;
/// How long the ledger is idle before the simulator crashes the leader.
const REST_US: u64 = 10_000_000;
/// An upper bound on the number of message delays between a crash and the next commit.
const DELAYS: u64 = 30;
/// An upper bound on the syncs and executions between a crash and the next commit.
const WRITES: u64 = 15;
/// An upper bound on how often a lost message is sent again.
const RESENDS: u64 = 4;
/// How long to wait for a commit before giving up.
const GIVEN_UP_US: u64 = 120_000_000;

impl World {
    /// Crashes successive leaders of an idle ledger, and checks the time to the next commit.
    pub(crate) fn judge_healing(&mut self) {
        let mut rng = Rng::new(self.ground.options.seed, 21);
        for _ in 0..DEATHS {
            if !self.bears_a_death() {
                return;
            }

            let seats = self.ground.options.members;
            let blocks = (0..BLOCKS).map(|turn| self.commit_at(turn % seats));
            let slowest = blocks.max().unwrap_or_default();
            let rested = self.now + REST_US;
            self.run_until(rested, |_| false);
            if !self.is_sound() {
                return;
            }
            let Some(leader) = self.leader() else {
                return;
            };

            self.lose_power(leader, &mut rng);
            self.net.longest_delay_us = 0;
            let took = self.commit_at((leader + 1 + rng.index(seats - 1)) % seats);

            // One frame can take a hundred times the usual delay and hold up its whole link, which
            // a bare quorum cannot do without.
            let most = self.healing_us(slowest) + self.net.longest_delay_us;
            if took > most && self.is_sound() {
                let what =
                    format!("no commit for {took} us (limit {most}) after leader {leader} crashed");
                self.breaks("healing", what);
            }

            self.count("leader crashes while no other fault was active");
            self.start(leader);
            self.settle();
        }
    }

    /// Returns whether the committee is fixed, fully healthy and large enough to tolerate a crash.
    fn bears_a_death(&self) -> bool {
        let seats = self.ground.options.members;
        let is_healthy = |member: &Member| member.fate == Fate::Healthy && member.running.is_some();
        !self.has_membership_plan
            && !self.ground.options.sample
            && faulty_max(seats) > 0
            && self.members.iter().take(seats).all(is_healthy)
    }

    /// Returns the longest acceptable time from a leader's crash to the next commit, given the
    /// duration of the slowest recent block.
    ///
    /// The bound allows two timeouts plus the time for messages, syncs and execution. It is doubled
    /// because the new leader may first have to fetch the data that it proposes. The bound also
    /// allows for some retransmissions, because some messages may have reached only the crashed
    /// leader, for example during a view change.
    fn healing_us(&self, slowest: u64) -> u64 {
        let setting = &self.ground.setting;
        let usual =
            setting.weather.delay_us * DELAYS + (setting.sync_us + setting.execute_us) * WRITES;
        2 * (setting.pace().least.0.max(slowest * 3) * 2 + usual) + setting.resend_us * RESENDS
    }

    /// Submits new transactions to `member`, and returns how long they took to commit.
    fn commit_at(&mut self, member: usize) -> u64 {
        let probe = self.clients.probe(self.oracle.height());
        let names = probe.1.transactions.iter();
        let names: Vec<_> = names
            .map(|transaction| (probe.1.client, transaction.sequence))
            .collect();

        let start = self.now;
        self.input(member, Input::Command(Command::Submit(probe)));
        self.run_until(start + GIVEN_UP_US, |world| {
            names.iter().all(|name| world.oracle.is_answered(name))
        });
        self.now - start
    }
}

#[cfg(test)]
mod tests {
    use consortium_machine::mutants::{self, Mutant};

    use super::*;

    /// How long each of eight leaders was missed that died one after the other on a quiet ledger,
    /// and the longest that is allowed.
    fn eight_deaths(seed: u64) -> (Vec<u64>, u64) {
        let mut world = crate::tests::warmed(seed);
        world.calm();
        world.settle();
        let mut rng = Rng::new(seed, 0);
        let mut missed = Vec::new();
        for _ in 0..8 {
            let leader = world.leader().expect("somebody leads");
            world.lose_power(leader, &mut rng);
            missed.push(world.commit_at((leader + 1) % 4));
            world.start(leader);
            world.commit_at((leader + 2) % 4);
            world.settle();
            world.run_for(3_000_000);
        }
        (missed, world.healing_us(0))
    }

    #[test]
    fn the_eighth_leader_that_dies_on_a_quiet_ledger_is_missed_no_longer_than_the_first() {
        for seed in 100..consortium_testing::tiered(101, 104) {
            let (missed, most) = eight_deaths(seed);
            assert!(
                missed.iter().all(|us| *us <= most),
                "{seed}: {missed:?} us, {most}"
            );
        }
    }

    #[test]
    fn a_timeout_that_never_falls_is_found() {
        mutants::plant(Some(Mutant::TrustLost));
        let (missed, most) = eight_deaths(100);
        mutants::plant(None);
        assert!(missed.iter().any(|us| *us > most), "{missed:?} us, {most}");
    }
}
