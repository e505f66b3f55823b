//! In-memory versions of the network, disks and clock that a shared list needs from its program.
//!
//! Outputs are performed in order, and each message takes one tick.

use std::collections::BTreeMap;

use consortium::committee::{Height, MemberId};
use consortium::consensus::JournalRecord;
use consortium::machine::{Span, Time};
use consortium::membership::{Edit, ListOutput, SharedList, SharedListSetup};

use crate::{Result, listed};

const TICK: Span = Span::from_ms(10);
const TICKS_MAX: usize = 6_000;

#[derive(Default)]
pub(crate) struct Network {
    running: BTreeMap<MemberId, SharedList>,
    disks: BTreeMap<MemberId, Vec<JournalRecord>>,
    /// The messages in flight, as sender, receiver and bytes.
    pub(crate) under_way: Vec<(MemberId, MemberId, Vec<u8>)>,
    now: Time,
}

impl Network {
    pub(crate) fn start(&mut self, name: &str, setup: SharedListSetup) -> Result<()> {
        let (id, mut out) = (listed(name).id, Vec::new());
        let saved = self.disks.entry(id).or_default();
        let list = SharedList::start(self.now, setup, saved, &mut out)?;
        self.running.insert(id, list);
        self.carry_out(id, out);
        Ok(())
    }

    pub(crate) fn crash(&mut self, name: &str) {
        self.running.remove(&listed(name).id);
    }

    pub(crate) fn list(&self, name: &str) -> &SharedList {
        &self.running[&listed(name).id]
    }

    pub(crate) fn propose(&mut self, name: &str, edits: &[Edit]) -> Result<()> {
        let (id, mut out) = (listed(name).id, Vec::new());
        let list = self.running.get_mut(&id).ok_or("worker is down")?;
        list.propose(self.now, edits, &mut out)?;
        self.carry_out(id, out);
        Ok(())
    }

    /// Runs until every running worker has the list at `height`.
    pub(crate) fn run_to(&mut self, height: Height) -> Result<()> {
        for _ in 0..TICKS_MAX {
            let mut lists = self.running.values();
            if lists.all(|one| one.roster().list().height() >= height) {
                return Ok(());
            }
            self.tick()?;
        }
        Err(format!("no list was agreed at height {height}").into())
    }

    pub(crate) fn tick(&mut self) -> Result<()> {
        self.now = self.now + TICK;
        let arrived = std::mem::take(&mut self.under_way);
        let mut outputs = Vec::new();
        for (id, list) in &mut self.running {
            let mut out = Vec::new();
            for (from, _, bytes) in arrived.iter().filter(|(_, to, _)| to == id) {
                list.receive(self.now, *from, bytes, &mut out)?;
            }
            list.tick(self.now, &mut out)?;
            outputs.push((*id, out));
        }
        for (id, out) in outputs {
            self.carry_out(id, out);
        }
        Ok(())
    }

    fn carry_out(&mut self, id: MemberId, out: Vec<ListOutput>) {
        for output in out {
            match output {
                ListOutput::Save(record) => self.disks.entry(id).or_default().push(record),
                ListOutput::Send { to, bytes } => self.under_way.push((id, to, bytes.into())),
                ListOutput::Fault(fault) => eprintln!("{:?} by {:?}", fault.what, fault.who),
            }
        }
    }
}
