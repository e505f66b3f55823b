//! Notices that this member itself was removed.
//!
//! Usually the member applies the block that drops it and reads the cause from its own register. If
//! it was offline for so long that the others have pruned that block, it believes the notices of
//! f + 1 seats instead, because at least one of them is correct. The others close their links soon
//! afterwards, so such a notice is kept in a file for later starts.
//!
//! A removed member keeps running and keeps dialing the others, because they may admit it again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::Removal;
use crate::blocks::codec::{self, ENCODED_BYTES_MAX};
use crate::committee::{Height, MemberId, View};
use crate::membership::register::Register;
use crate::storage::{read_sealed, write_sealed};

/// The file in the member's directory that contains a removal known only from notices.
const FILE: &str = "removed";

/// What this member knows about its own removal.
pub(crate) struct OwnRemoval {
    me: MemberId,
    dir: PathBuf,
    /// The removal according to our own register.
    applied: Option<Removal>,
    /// The removal according to f + 1 seats.
    reported: Option<Removal>,
    /// The latest notice of each seat.
    notices: BTreeMap<MemberId, Removal>,
    /// Peers whose notices have not been acknowledged.
    unacknowledged: BTreeSet<MemberId>,
}

impl OwnRemoval {
    /// Reads what `register` and the member's directory `dir` say about `me`.
    pub(crate) fn load(dir: &Path, me: MemberId, register: &Register) -> Self {
        let stored = read_sealed(dir, FILE).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the record of this member's removal");
            None
        });
        Self {
            me,
            dir: dir.into(),
            applied: Removal::find(register, &me),
            reported: stored.and_then(|bytes| codec::decode(&bytes, ENCODED_BYTES_MAX).ok()),
            notices: BTreeMap::new(),
            unacknowledged: BTreeSet::new(),
        }
    }

    /// Looks for a removal in the changed register.
    pub(crate) fn on_register(&mut self, register: &Register) {
        self.applied = Removal::find(register, &self.me);
    }

    /// Counts a peer's notice. `view` is this member's current view.
    pub(crate) fn on_notice(&mut self, from: MemberId, removal: Removal, view: &View) {
        self.unacknowledged.insert(from);
        self.notices.insert(from, removal);
        self.notices.retain(|peer, _| view.seat_of(peer).is_some());
        let agreeing = self.notices.values().filter(|other| **other == removal);
        let is_new = self.applied.is_none() && self.reported != Some(removal);
        if is_new && agreeing.count() > view.sizes().f {
            self.reported = Some(removal);
            if let Err(error) = write_sealed(&self.dir, FILE, &codec::encode(&removal)) {
                tracing::warn!(%error, "cannot record this member's removal");
            }
        }
    }

    /// Returns the removal, given that this member has applied the blocks up to `height`.
    pub(crate) fn current(&self, height: Height) -> Option<Removal> {
        // Once the block is here, the register knows better: we may have been admitted again.
        let reported = self.reported.filter(|removal| removal.height > height);
        self.applied.or(reported)
    }

    /// Returns the peers to acknowledge now, given that blocks are certified up to `certified`.
    pub(crate) fn take_acknowledgements(&mut self, certified: Height) -> BTreeSet<MemberId> {
        if self.applied.is_some_and(|it| it.height <= certified) {
            std::mem::take(&mut self.unacknowledged)
        } else {
            BTreeSet::new()
        }
    }
}
