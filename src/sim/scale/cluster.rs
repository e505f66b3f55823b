//! Members and clients on links of one delay, under one queue of what happens next.
//!
//! In: an experiment. Out: latencies and counts, round by round.
//! Holds: nothing is lost, nothing is drawn, and links keep their order.
//! Elsewhere: what a member does (`server`), which rounds count (`scale`).

use super::costs::{Costs, Counts, nanoseconds};
use super::load::{Clients, Request};
use super::server::{Server, Task};
use super::{Experiment, Stalled};
use crate::consortium::Command;
use crate::sim::Options;
use crate::sim::event_queue::Queue;
use crate::sim::faults::Faults;
use crate::sim::setting::Setting;
use crate::sim::world::Ground;

/// Clients begin when members have had so long to find each other.
const START_NS: u64 = 1_000_000_000;
/// Simulated seconds that a round may take.
pub(super) const ROUND_SECONDS_MAX: u64 = 30;

/// A ledger under load.
pub(super) struct Cluster {
    pub(super) now_ns: u64,
    pub(super) around: Surroundings,
    servers: Vec<Server>,
    clients: Clients,
    groups: usize,
}

impl Cluster {
    /// Members that start at once, and clients that follow.
    pub(super) fn new(experiment: &Experiment) -> Self {
        let options = Options {
            members: experiment.members,
            faults: Faults::none(),
            membership: Some(0),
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
            around: Surroundings {
                ground,
                costs: experiment.costs,
                queue: Queue::default(),
                tally: Tally::new(experiment.members),
                regency: 0,
            },
        };
        cluster.start_members();
        (0..cluster.groups).for_each(|signer| cluster.submit(signer));
        cluster
    }

    /// Runs until as many transactions more are answered as there are clients.
    ///
    /// Errors: [`Stalled`].
    pub(super) fn round(&mut self) -> Result<(), Stalled> {
        let goal = self.around.tally.latencies_ns.len() + self.groups;
        let deadline_ns = self.now_ns + ROUND_SECONDS_MAX * 1_000_000_000;
        while self.around.tally.latencies_ns.len() < goal {
            let next = self.around.queue.pop().filter(|(at, _)| *at <= deadline_ns);
            let leader_changes = self.around.regency;
            let (at, happening) = next.ok_or(Stalled { leader_changes })?;
            self.now_ns = at;
            match happening {
                Happening::Task(to, task) => self.servers[to].enqueue(at, task, &mut self.around),
                Happening::Turn(member) => self.servers[member].turn(&mut self.around),
                Happening::Answer(request) => {
                    self.around.tally.latencies_ns.push(at - request.sent_ns);
                    self.submit(request.signer);
                }
            }
        }
        Ok(())
    }

    /// What was counted so far; counting begins anew.
    pub(super) fn take_tally(&mut self) -> Tally {
        std::mem::replace(&mut self.around.tally, Tally::new(self.servers.len()))
    }

    fn start_members(&mut self) {
        let Surroundings { ground, queue, .. } = &mut self.around;
        for (me, index) in &ground.by_id {
            let others = ground.by_id.keys().filter(|other| *other != me);
            let links = others.copied().map(Command::Connected);
            for command in std::iter::once(Command::Start).chain(links) {
                queue.push(0, Happening::Task(*index, Task::Command(Box::new(command))));
            }
        }
    }

    fn submit(&mut self, signer: usize) {
        let ground = &self.around.ground;
        let request = Box::new(self.clients.request(signer, self.now_ns, ground));
        let happening = Happening::Task(request.member, Task::Request(request));
        self.around.transmit(self.now_ns, happening);
    }
}

/// What all members share.
pub(super) struct Surroundings {
    pub(super) ground: Ground,
    pub(super) costs: Costs,
    /// By nanoseconds since members started.
    pub(super) queue: Queue<Happening>,
    pub(super) tally: Tally,
    /// The highest regency that a member installed.
    pub(super) regency: u64,
}

impl Surroundings {
    /// Something that is sent at `sent_ns` happens at the other end of a link.
    pub(super) fn transmit(&mut self, sent_ns: u64, what: Happening) {
        let at = sent_ns + nanoseconds(self.costs.link_us);
        self.queue.push(at, what);
    }
}

/// What happens.
pub(super) enum Happening {
    /// Something arrives at a member.
    Task(usize, Task),
    /// A member's processor is free for what waits.
    Turn(usize),
    /// Clients hear that their group is durable.
    Answer(Box<Request>),
}

/// What happened in a stretch of time.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) counts: Counts,
    /// Processor time by member.
    pub(super) busy_ns: Vec<u64>,
    /// One for each group that was answered.
    pub(super) latencies_ns: Vec<u64>,
    /// Blocks, each once for every member that applied it.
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
