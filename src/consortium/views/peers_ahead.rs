//! Tells a member that is catching up whether the view that it is replaying has already ended.
//!
//! Such a member cannot verify the certificates of later views, so it seems to be up to date each
//! time that it enters a view. Its peers' messages name their views, though. If more than f members
//! of its committee have named a later one, then at least one correct member has left this view.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{MemberId, View, ViewId};

/// The latest view that each peer has named, if it was later than ours. The map is bounded, because
/// it contains only peers that were allowed to connect during the current view.
#[derive(Debug, Default)]
pub(crate) struct PeersAhead {
    views: BTreeMap<MemberId, ViewId>,
}

impl PeersAhead {
    /// Records that `peer` has sent a message of a later view than ours.
    pub(crate) fn record(&mut self, peer: MemberId, view: ViewId) {
        let latest = self.views.entry(peer).or_insert(view);
        *latest = view.max(*latest);
    }

    /// Returns the latest view that `peer` has named, if that is later than `ours`.
    pub(crate) fn later(&self, peer: &MemberId, ours: ViewId) -> Option<ViewId> {
        self.views.get(peer).copied().filter(|named| *named > ours)
    }

    /// Forgets the peers that are not connected. Call this at the start of each view.
    pub(crate) fn retain(&mut self, connected: &BTreeSet<MemberId>) {
        self.views.retain(|peer, _| connected.contains(peer));
    }

    /// Returns whether more than f members of the committee of `view` are in a later view.
    pub(crate) fn have_left(&self, view: &View) -> bool {
        let seats = view.seats().iter();
        let named = seats.filter_map(|seat| self.views.get(&seat.member));
        named.filter(|named| **named > view.id()).count() > view.sizes().f
    }
}
