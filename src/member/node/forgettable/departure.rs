//! Hands over and deletes the erasable values of a member that has left the ledger.
//!
//! A former member no longer learns of erasures, so it would keep values that the others erase. It
//! may also have the only copy of a value, for example one that was uploaded just before it left.
//! It therefore offers each value to the remaining members, sends it to those that lack it, and
//! deletes it once f + 1 of them have confirmed that they hold it or no longer want it. It fetches
//! the values again if it is admitted again.
//!
//! Invariants:
//! - A value is deleted only after f + 1 remaining members have confirmed it, because f of them may
//!   lie. Tested by `a_value_is_deleted_only_after_enough_members_have_confirmed_it`.
//! - A value is sent only to a remaining member that says it lacks it, and at most once for each
//!   offer. Enforced by `on_lack`.
//! - A member that hands over its own values confirms none, so two members that leave together do
//!   not rely on each other. Enforced by `on_frame` in `worker`.
//! - No floor is written, because that would make an archive erase its copies. Tested by
//!   `a_member_that_has_left_hands_over_its_values_and_deletes_them`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{Files, Name, Place, Salted};
use consortium_net::PeerId;

use super::frame::{Frame, Offer};
use super::holdings::Holdings;
use super::strays;
use crate::status::SharedStatus;
use crate::threads::messages::FORGETTABLE_FRAMES_OF_ONE_MAX;

/// How many values are on offer at once. Each can take two places in the queue of a peer.
const OFFERS_MAX: usize = FORGETTABLE_FRAMES_OF_ONE_MAX / 2;
/// How long an offer waits for confirmations. The value is then left for the next pass, so that a
/// lost frame or a value that nobody can store does not hold up the others.
const PATIENCE: Duration = Duration::from_secs(2);

/// The end of this member's own membership.
#[derive(Debug)]
pub(super) struct Departure {
    /// A member whose state is older than this may not know all our values.
    height: Height,
    remaining: BTreeSet<PeerId>,
}

impl Departure {
    /// Returns `None` unless the member `me` has been removed, and the others know that.
    pub(super) fn of(me: MemberId, status: &SharedStatus) -> Option<Self> {
        let removal = status.removal()?;
        if removal.is_new_identity() {
            return None;
        }

        // A member that lacks the block of its removal has the notices of f + 1 others instead.
        let height = status.tip().header.height;
        if height >= removal.height && status.overview().0.certified < removal.height {
            return None;
        }

        let (_, register) = status.register();
        let members = register.members();
        let remaining = members.filter(|(id, member)| **id != me && member.status.is_ready());
        Some(Self {
            height: height.max(removal.height),
            remaining: remaining.map(|(id, _)| id.0).collect(),
        })
    }

    /// Returns f + 1 for the remaining members.
    fn confirmations_needed(&self) -> usize {
        self.remaining.len().saturating_sub(1) / 3 + 1
    }

    fn offer(&self, salted: &Salted) -> Frame {
        Frame::Offer(Offer {
            height: self.height,
            digest: salted.digest(),
            key: salted.key.clone(),
        })
    }
}

/// The file of a value.
#[derive(Debug)]
struct Stored {
    files: Files,
    place: Place,
    number: u64,
    digest: Digest,
}

/// A value that waits for confirmations.
#[derive(Debug)]
struct Offered {
    stored: Stored,
    salted: Salted,
    since: Instant,
    sent_to: BTreeSet<PeerId>,
    confirmed_by: BTreeSet<PeerId>,
}

/// Goes through all values again and again, until none is left.
#[derive(Debug)]
pub(super) struct Handover {
    departure: Departure,
    directories: Vec<Files>,
    /// What this pass has yet to list, from whole shards down to single files.
    shards: Vec<(Files, u8)>,
    places: Vec<(Files, Place)>,
    values: Vec<Stored>,
    offered: BTreeMap<Digest, Offered>,
    /// Whether this pass has found a value, in which case another pass follows.
    has_found_value: bool,
    is_complete: bool,
}

impl Handover {
    pub(super) fn new(departure: Departure, directories: Vec<Files>) -> Self {
        Self {
            departure,
            directories,
            shards: Vec::new(),
            places: Vec::new(),
            values: Vec::new(),
            offered: BTreeMap::new(),
            has_found_value: true,
            is_complete: false,
        }
    }

    /// Returns whether a whole pass has found no value.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Offers further values, and returns the frames for the remaining members.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        holdings: &Holdings,
    ) -> io::Result<Vec<(PeerId, Frame)>> {
        self.offered
            .retain(|_, offered| now < offered.since + PATIENCE);

        let mut frames = Vec::new();
        while self.offered.len() < OFFERS_MAX
            && let Some(stored) = self.next_value(holdings)?
        {
            // The next pass finds a second copy of a value that is on offer.
            self.has_found_value = true;
            if self.offered.contains_key(&stored.digest) {
                continue;
            }
            let Some(salted) = stored.read(holdings)? else {
                continue;
            };

            let offer = self.departure.offer(&salted);
            let peers = self.departure.remaining.iter();
            frames.extend(peers.map(|peer| (*peer, offer.clone())));
            let offered = Offered {
                stored,
                salted,
                since: now,
                sent_to: BTreeSet::new(),
                confirmed_by: BTreeSet::new(),
            };
            self.offered.insert(offered.stored.digest, offered);
        }
        Ok(frames)
    }

    /// Returns the frames for a member that lacks the value with this digest.
    pub(super) fn on_lack(&mut self, from: PeerId, digest: &Digest) -> Vec<Frame> {
        let Some(offered) = self.offered.get_mut(digest) else {
            return Vec::new();
        };
        if !self.departure.remaining.contains(&from) || !offered.sent_to.insert(from) {
            return Vec::new();
        }

        let value = Frame::Give(offered.salted.clone());
        vec![value, self.departure.offer(&offered.salted)]
    }

    /// Counts a confirmation, and deletes the value if that was the last one needed.
    pub(super) fn on_confirmation(
        &mut self,
        from: PeerId,
        digest: &Digest,
        holdings: &Holdings,
    ) -> io::Result<()> {
        let Some(offered) = self.offered.get_mut(digest) else {
            return Ok(());
        };
        if self.departure.remaining.contains(&from) {
            offered.confirmed_by.insert(from);
        }

        if offered.confirmed_by.len() >= self.departure.confirmations_needed() {
            offered.stored.delete(holdings)?;
            self.offered.remove(digest);
        }
        Ok(())
    }

    /// Returns the next file of this pass. A new pass begins when all offers have ended.
    fn next_value(&mut self, holdings: &Holdings) -> io::Result<Option<Stored>> {
        loop {
            if let Some(stored) = self.values.pop() {
                return Ok(Some(stored));
            }

            if let Some((files, place)) = self.places.pop() {
                self.list_values(&files, place, holdings)?;
            } else if let Some((files, shard)) = self.shards.pop() {
                let places = files.places_in(shard)?.into_iter();
                self.places = places.map(|place| (files.clone(), place)).collect();
            } else if !self.offered.is_empty() {
                return Ok(None);
            } else if std::mem::take(&mut self.has_found_value) {
                for files in &self.directories {
                    let shards = (0..=u8::MAX).map(|shard| (files.clone(), shard));
                    self.shards.extend(shards);
                }
            } else {
                self.is_complete = true;
                return Ok(None);
            }
        }
    }

    fn list_values(&mut self, files: &Files, place: Place, holdings: &Holdings) -> io::Result<()> {
        for name in strays::plain_files(files, &place)? {
            match name {
                Name::Value(number, digest) => self.values.push(Stored {
                    files: files.clone(),
                    place,
                    number,
                    digest,
                }),
                Name::Work => holdings.delete_file(files, &place, name)?,
                Name::Floor(_) => {}
            }
        }
        Ok(())
    }
}

impl Stored {
    /// Reads the value. A damaged file is deleted, because it is of no use to anybody.
    fn read(&self, holdings: &Holdings) -> io::Result<Option<Salted>> {
        match self.files.read(&self.place, self.number, self.digest) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.delete(holdings).map(|()| None)
            }
            read => read,
        }
    }

    fn delete(&self, holdings: &Holdings) -> io::Result<()> {
        let name = Name::Value(self.number, self.digest);
        holdings.delete_file(&self.files, &self.place, name)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use consortium_application::kv;

    use super::*;
    use crate::forgettable::tests::NothingWanted;

    #[test]
    fn a_value_is_deleted_only_after_enough_members_have_confirmed_it() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let files = Files(folder.path().join("forgettable"));
        let state = (kv::PLUGIN.make)().reader();
        let state = Box::new(move || Arc::clone(&state));
        let holdings = Holdings::new(&NothingWanted, files.clone(), state);
        let salted = Salted {
            key: "p/a".into(),
            salt: [1; 32],
            value: "value".into(),
        };
        files.write(1, &salted).expect("a disk");
        let digest = salted.digest();
        let is_stored = || holdings.has(&salted.key, 1, digest);

        let peer = |number| Digest([number; 32]);
        let stranger = peer(9);
        let departure = Departure {
            height: Height(7),
            remaining: (1..=4).map(peer).collect(),
        };
        let offer = departure.offer(&salted);
        let offers: Vec<_> = (1..=4).map(|it| (peer(it), offer.clone())).collect();
        let mut handover = Handover::new(departure, vec![files]);
        let start = Instant::now();
        assert_eq!(handover.advance(start, &holdings).expect("a disk"), offers);

        let given = [Frame::Give(salted.clone()), offer];
        assert_eq!(handover.on_lack(peer(1), &digest), given);
        assert_eq!(handover.on_lack(peer(1), &digest), []);
        assert_eq!(handover.on_lack(stranger, &digest), []);

        for from in [peer(1), peer(1), stranger] {
            let counted = handover.on_confirmation(from, &digest, &holdings);
            counted.expect("a disk");
        }
        let later = start + PATIENCE;
        assert_eq!(handover.advance(later, &holdings).expect("a disk"), offers);
        assert!(is_stored() && !handover.is_complete());

        for from in [peer(1), peer(2)] {
            let counted = handover.on_confirmation(from, &digest, &holdings);
            counted.expect("a disk");
        }
        assert_eq!(handover.advance(later, &holdings).expect("a disk"), []);
        assert!(!is_stored() && handover.is_complete());
    }
}
