//! Lets simulated members take, certify, delete and serve snapshots, as `host::snapshots` decides.

use consortium_blocks::Body;
use consortium_bootstrap::{self as bootstrap, Answer, Ask, snapshot_source};
use consortium_committee::{Height, MemberId};
use consortium_host::snapshots::{self, Retained, Server};
use consortium_machine::{Time, To};
use consortium_replica::ledger::Base;
use consortium_replica::{Applied, Command, Message, Standing, Wanted, serve};

use super::member::{Leaving, Member};
use crate::disks::log::Disk;
use crate::world::World;

/// The typical time until a snapshot is durable.
const TAKE_US: u64 = 200_000;
/// What each whole MiB of a snapshot adds to that, so that a large one outlasts a period or a view.
const TAKE_MIB_US: u64 = 5_000_000;

impl World {
    /// Takes the snapshot that a member's replica has requested, and schedules the moment when it
    /// becomes durable.
    pub(crate) fn take_snapshot(&mut self, index: usize, base: Base) {
        let member = &mut self.members[index];
        let Some(running) = &member.running else {
            return;
        };
        let ledger = running.replica.ledger();
        if ledger.height() != base.parts.tip.height {
            // The member has already moved past the requested snapshot height, because it applied
            // more blocks while the request waited for a log sync.
            return;
        }

        let store = &mut member.disk.snapshot_store;
        let taken = store.take(base, ledger, &*running.app);
        if store.catalog().has_too_many_uncertified() {
            let retained = member.retained(Time(self.now));
            member.disk.snapshot_store.retain(&retained.snapshots);
        }

        let after = self.rng.delay(TAKE_US + (taken.bytes >> 20) * TAKE_MIB_US);
        self.command_later(after, index, Command::Taken(taken));
    }

    /// Counts the cases in which the schedule treats a large state differently from a small one.
    pub(crate) fn count_large_snapshots(&mut self, applied: &Applied) {
        let schedule = applied.snapshots;
        let header = &applied.block.header;
        let period = u64::from(self.ground.options.checkpoint_blocks);
        if period > 0 && header.height == schedule.last.plus(period) {
            self.count(match schedule.open {
                Some(_) => "snapshots that waited for the previous one",
                None => "snapshots that waited for more log",
            });
        }

        if let Body::Checkpoint(body) = &applied.block.body
            && body.height < header.reconfiguration.height
        {
            self.count("snapshots certified in a later view");
        }
    }

    /// Stores new proofs and prunes, if a certificate has made that due. As in a real member,
    /// nothing is deleted before that certificate is durable.
    pub(crate) fn settle_checkpoints(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(running) = &mut member.running else {
            return;
        };
        let disk = &mut member.disk;
        if running
            .settles_at
            .take_if(|due| *due <= disk.certified())
            .is_none()
        {
            return;
        }
        let Some(certified) = disk.certified_header() else {
            return;
        };

        for unproved in snapshots::unproved(disk, disk.snapshot_store.catalog(), &certified) {
            if let Ok(Some(proof)) = snapshots::proof_of(disk, unproved.block) {
                disk.snapshot_store.certify(&proof);
            }
        }

        let retained = member.retained(Time(self.now));
        let downloadable = self.downloadable(index);
        self.members[index].disk.prune(&retained);
        self.judge_pruning(index, downloadable);

        if let Some(height) = retained.offered {
            self.count_checkpoint(height);
            self.call_newcomers();
        }
    }

    /// Records a newly usable checkpoint, and counts the members that are still downloading an
    /// older one.
    fn count_checkpoint(&mut self, height: Height) {
        if height <= self.counts.checkpoint {
            return;
        }
        self.counts.checkpoint = height;

        let downloads = self.members.iter().filter_map(Member::download_height);
        let overtaken = downloads.filter(|download| *download < height).count();
        for _ in 0..overtaken {
            self.count("checkpoints under way overtaken");
        }
    }

    /// Responds to a bootstrapping member's request, using the disk of member `index`.
    pub(crate) fn answer_newcomer(&mut self, index: usize, who: MemberId, ask: &Ask) {
        let member = &mut self.members[index];
        // A member that is itself bootstrapping grants no leases and serves no blocks.
        if let Some(running) = &mut member.running {
            if let Some(taken) = snapshots::leased_by(ask, member.disk.snapshot_store.catalog()) {
                running
                    .leases
                    .hold(Time(self.now), who, (taken.height, taken.bytes));
            }
            if let Some(wanted) = serve::above(ask) {
                return self.answer_above(index, who, &wanted);
            }
        }

        let answers = snapshot_source::answer(&self.server(index), ask);
        self.answer(index, who, answers);
    }

    /// Sends a bootstrapping member this member's signed statement of its latest certified block,
    /// together with that block's header.
    pub(crate) fn answer_anchor(&mut self, index: usize, who: MemberId, standing: Standing) {
        let Standing { vote, certificate } = standing;
        let answer = snapshot_source::anchor(&self.server(index), vote, certificate);
        self.answer(index, who, answer.into_iter().collect());
    }

    fn server(&self, index: usize) -> Server<'_, Disk> {
        let member = &self.members[index];
        let bootstrap = member.bootstrap.as_ref();
        Server {
            stock: &member.disk,
            catalog: member.disk.snapshot_store.catalog(),
            download: bootstrap.and_then(|sync| sync.host.machine().gathering()),
            genesis: &self.ground.genesis,
        }
    }

    fn answer(&mut self, index: usize, who: MemberId, answers: Vec<bootstrap::Message>) {
        if self.oracle.is_faulty(index) {
            let leaving = self.lie(index, who, answers);
            return self.leave(index, leaving);
        }

        let segments = answers.iter().filter_map(|answer| match answer {
            bootstrap::Message::Answer(Answer::Segment(_, _, bytes)) => Some(bytes.len() as u64),
            bootstrap::Message::Answer(_) | bootstrap::Message::Ask(_) => None,
        });
        self.members[index].served += segments.sum::<u64>();

        let messages = answers.into_iter();
        let leaving = messages
            .map(|message| Leaving::Send(To::One(who), Message::Bootstrap(Box::new(message))));
        self.leave(index, leaving.collect());
    }

    /// Responds to a bootstrapping member's request for blocks. A Byzantine member sends altered
    /// blocks to half of the bootstrapping members.
    fn answer_above(&mut self, index: usize, who: MemberId, wanted: &Wanted) {
        let mut answers: Vec<Message> = self.serve(index, who, wanted).collect();

        let is_liar = self.oracle.is_faulty(index) && usize::from(who.0.0[0]) % 2 == index % 2;
        if is_liar {
            for answer in &mut answers {
                let Message::Extent(extent) = answer else {
                    continue;
                };
                if let Some(block) = extent.blocks.last_mut() {
                    block.header.timestamp_us ^= 1;
                }
                self.count("lies: invented blocks");
            }
        }

        let answers = answers.into_iter();
        let leaving = answers.map(|answer| Leaving::Send(To::One(who), answer));
        self.leave(index, leaving.collect());
    }
}

impl Member {
    fn retained(&self, now: Time) -> Retained {
        let leased = self
            .running
            .as_ref()
            .and_then(|running| running.leases.floor(now));
        let catalog = self.disk.snapshot_store.catalog();
        let certified = self.disk.certified_header();
        self.disk
            .retention()
            .apply(catalog, certified.as_ref(), leased)
    }
}
