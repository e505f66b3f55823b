//! Detects that this member itself was removed.
//!
//! Usually the member applies the block that removes it, and reads the cause from its own
//! membership list. After a long time offline, however, the others may have pruned that block. The
//! member then relies on removal notices from f + 1 committee members, of which at least one is
//! correct. It saves the notice in a file for later starts, because the others close their
//! connections soon afterwards.
//!
//! A member that is still catching up knows only an old committee, whose members may since have
//! turned hostile and could send false notices. It therefore discards all notices whenever it
//! applies another block. Correct members repeat their notices, so a member that really was removed
//! receives them again once it can get no more blocks.
//!
//! A removed member keeps running and keeps dialing the others, because they may admit it again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_committee::{Height, MemberId, View};
use consortium_membership::register::Register;
use consortium_storage::{read_sealed, write_sealed};
use serde::{Deserialize, Serialize};

use super::{Cause, Removal};

/// The file in the member's directory that records our own removal if we learned of it only from
/// other members' messages.
const FILE: &str = "removed";

/// Our own removal as reported by other members. We rely on their reports because we do not have
/// the block that removed us.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Report {
    removal: Removal,
    /// This member's height when the notices arrived.
    received_at: Height,
}

/// Returns whether the member in `dir` knows of its removal from other members' notices.
pub(crate) fn is_reported(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

fn delete_report(dir: &Path) {
    if let Err(error) = std::fs::remove_file(dir.join(FILE)) {
        tracing::warn!(%error, "cannot delete the outdated record of this member's removal");
    }
}

/// This member's knowledge of its own removal.
pub(crate) struct OwnRemoval {
    me: MemberId,
    dir: PathBuf,
    seal_every: u32,
    /// The height of the last block that this member has applied.
    height: Height,
    /// Our own removal according to the blocks that we have applied.
    applied: Option<Removal>,
    /// The removal according to f + 1 committee members.
    reported: Option<Report>,
    /// The latest removal notice from each committee member since we last applied a block.
    notices: BTreeMap<MemberId, Removal>,
    /// Peers whose notices have not been acknowledged.
    unacknowledged: BTreeSet<MemberId>,
}

impl OwnRemoval {
    /// Looks up whether this member (`me`) has been removed, in the membership state `register` and
    /// in the directory `dir`. Call [`OwnRemoval::on_height`] next.
    pub(crate) fn load(dir: &Path, me: MemberId, register: &Register, seal_every: u32) -> Self {
        let stored = read_sealed(dir, FILE).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the record of this member's removal");
            None
        });
        let mut reported = stored.and_then(|bytes| codec::decode(&bytes, ENCODED_BYTES_MAX).ok());

        let is_of_previous_identity =
            |report: &mut Report| report.removal.cause == Cause::NewIdentity(me);
        if reported.take_if(is_of_previous_identity).is_some() {
            delete_report(dir);
        }

        Self {
            me,
            dir: dir.into(),
            seal_every,
            height: Height(0),
            applied: Removal::find(register, &me),
            reported,
            notices: BTreeMap::new(),
            unacknowledged: BTreeSet::new(),
        }
    }

    /// Checks whether the updated membership state shows that this member was removed.
    pub(crate) fn on_register(&mut self, register: &Register) {
        self.applied = Removal::find(register, &self.me);
    }

    /// Records that the blocks up to `height` are applied, and discards earlier notices.
    pub(crate) fn on_height(&mut self, height: Height) {
        if std::mem::replace(&mut self.height, height) == height {
            return;
        }

        self.notices.clear();
        let outdated = self.reported.take_if(|report| report.received_at < height);
        if outdated.is_some() {
            delete_report(&self.dir);
        }
    }

    /// Counts a peer's notice. `view` is this member's current view.
    pub(crate) fn on_notice(&mut self, from: MemberId, removal: Removal, view: &View) {
        self.unacknowledged.insert(from);

        // If we have applied the block that the notice refers to, trust our own membership state
        // instead, because we may have been admitted again since.
        if self.applied.is_some() || removal.height <= self.height {
            return;
        }

        self.notices.insert(from, removal);
        self.notices.retain(|peer, _| view.seat_of(peer).is_some());
        let agreeing = self.notices.values().filter(|other| **other == removal);

        // Even if f is 0, require two notices, unless the committee has only one other member.
        let others = view.seats().iter().filter(|seat| seat.member != self.me);
        let needed = others.count().clamp(1, view.sizes().f.max(1) + 1);
        let report = Report {
            removal,
            received_at: self.height,
        };

        if agreeing.count() >= needed && self.reported != Some(report) {
            self.reported = Some(report);
            if let Err(error) = write_sealed(&self.dir, FILE, &codec::encode(&report)) {
                tracing::warn!(%error, "cannot record this member's removal");
            }
        }
    }

    /// Returns the details of this member's removal. Returns `None` if it was not removed, or if
    /// the other members still serve it as an observer.
    pub(crate) fn current(&self) -> Option<Removal> {
        // Peers send a removed member fewer than `seal_every` blocks beyond the block that removed
        // it. If we have received more blocks than that, the peers must be serving us as an
        // observer.
        let is_cut_off =
            |removal: &Removal| self.height < removal.height.plus(self.seal_every.into());
        let reported = self.reported.map(|report| report.removal);
        self.applied.or(reported).filter(is_cut_off)
    }

    /// Returns the peers whose removal notices we should acknowledge now. `certified` is the height
    /// of the newest certified block.
    pub(crate) fn take_acknowledgements(&mut self, certified: Height) -> BTreeSet<MemberId> {
        if self
            .applied
            .is_some_and(|removal| removal.height <= certified)
        {
            std::mem::take(&mut self.unacknowledged)
        } else {
            BTreeSet::new()
        }
    }
}
