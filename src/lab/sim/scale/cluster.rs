//! The event loop of a scale experiment.
//!
//! All links have the same delay, lose nothing and preserve order, and nothing is random.

use consortium_machine::simulation::Queue;
use consortium_replica::Command;

use super::costs::{Costs, Counts, nanoseconds};
use super::load::{Clients, Request};
use super::server::{Server, Task};
use super::{Experiment, Stalled};
use crate::Options;
use crate::faults::Faults;
use crate::setting::Setting;
use crate::world::Ground;

/// The time at which clients start, which lets the members connect first.
const START_NS: u64 = 1_000_000_000;
/// The number of simulated seconds after which a round counts as stalled.
pub(super) const ROUND_SECONDS_MAX: u64 = 30;

/// The members and clients of one experiment.
pub(super) struct Cluster {
    pub(super) now_ns: u64,
    pub(super) shared: Shared,
    servers: Vec<Server>,
    clients: Clients,
    groups: usize,
}

impl Cluster {
    /// Starts all members, and schedules the clients' first requests.
    pub(super) fn new(experiment: &Experiment) -> Self {
        let options = Options {
            members: experiment.members,
            faults: Faults::none(),
            membership: Some(0),
            format: Some(1),
            ..Options::default()
        };
        let setting = Setting::standard(&options, experiment.pace, experiment.resend);
        let (ground, members) = Ground::found(&options, setting);

        let boot = |(index, member)| Server::new(index, member, &ground);
        let mut cluster = Self {
            now_ns: START_NS,
            servers: members.into_iter().enumerate().map(boot).collect(),
            clients: Clients::new(experiment.load, &ground),
            groups: experiment.load.groups(),
            shared: Shared {
                ground,
                costs: experiment.costs,
                queue: Queue::default(),
                tally: Tally::new(experiment.members),
                regency: 0,
            },
        };

        cluster.start_members();
        for signer in 0..cluster.groups {
            cluster.submit(signer);
        }
        cluster
    }

    /// Runs the simulation for one round. With N clients, a round ends when N transactions have
    /// been answered.
    ///
    /// # Errors
    ///
    /// Returns [`Stalled`] if the round takes too long.
    pub(super) fn round(&mut self) -> Result<(), Stalled> {
        let goal = self.shared.tally.latencies_ns.len() + self.groups;
        let deadline_ns = self.now_ns + ROUND_SECONDS_MAX * 1_000_000_000;

        while self.shared.tally.latencies_ns.len() < goal {
            let next = self.shared.queue.pop_until(deadline_ns);
            let leader_changes = self.shared.regency;
            let (at, happening) = next.ok_or(Stalled { leader_changes })?;
            self.now_ns = at;
            match happening {
                Happening::Task(to, task) => self.servers[to].enqueue(at, task, &mut self.shared),
                Happening::Turn(member) => self.servers[member].turn(&mut self.shared),
                Happening::Answer(request) => {
                    self.shared.tally.latencies_ns.push(at - request.sent_ns);
                    self.submit(request.signer);
                }
            }
        }
        Ok(())
    }

    /// Returns the counts so far, and resets them.
    pub(super) fn take_tally(&mut self) -> Tally {
        std::mem::replace(&mut self.shared.tally, Tally::new(self.servers.len()))
    }

    fn start_members(&mut self) {
        let Shared { ground, queue, .. } = &mut self.shared;
        for (me, index) in &ground.by_id {
            let others = ground.by_id.keys().filter(|other| *other != me);
            let links = others.copied().map(Command::Connected);
            for command in std::iter::once(Command::Start).chain(links) {
                queue.push(0, Happening::Task(*index, Task::Command(Box::new(command))));
            }
        }
    }

    fn submit(&mut self, signer: usize) {
        let ground = &self.shared.ground;
        let request = Box::new(self.clients.request(signer, self.now_ns, ground));
        let happening = Happening::Task(request.member, Task::Request(request));
        self.shared.transmit(self.now_ns, happening);
    }
}

/// The state that all members share.
pub(super) struct Shared {
    pub(super) ground: Ground,
    pub(super) costs: Costs,
    /// Future events, by nanoseconds since the members started.
    pub(super) queue: Queue<Happening>,
    pub(super) tally: Tally,
    /// The highest leader term that any member has installed.
    pub(super) regency: u64,
}

impl Shared {
    /// Schedules the arrival of something that is sent at `sent_ns`.
    pub(super) fn transmit(&mut self, sent_ns: u64, what: Happening) {
        let at = sent_ns + nanoseconds(self.costs.link_us);
        self.queue.push(at, what);
    }
}

/// An event of an experiment.
pub(super) enum Happening {
    /// A task arrives at a member.
    Task(usize, Task),
    /// A member's processor becomes free to run its waiting tasks.
    Turn(usize),
    /// The response to one signed group of transactions reaches the clients, and tells them that
    /// the transactions are durable.
    Answer(Box<Request>),
}

/// The measurements of one period.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) counts: Counts,
    /// The processor time of each member.
    pub(super) busy_ns: Vec<u64>,
    /// The latency of each signed group of transactions that was answered.
    pub(super) latencies_ns: Vec<u64>,
    /// The number of applied blocks, summed over all members.
    pub(super) applied: u64,
    pub(super) refusals: u64,
}

impl Tally {
    fn new(members: usize) -> Self {
        Self {
            busy_ns: vec![0; members],
            ..Self::default()
        }
    }
}
