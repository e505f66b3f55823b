//! Compares the snapshots of running members segment by segment.
//!
//! A member's summary of a snapshot is not trusted. The snapshot's manifest is recomputed from the
//! segments that the member lists, and `judge` then decides which members are wrong. The comparison
//! succeeds only if every member was compared with another at some height.

mod judge;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use consortium_api::{CheckpointEntry, SectionName};
use consortium_checkpoint::{Leaf, MANIFEST_LEAVES_MAX, Manifest, Section};
use consortium_committee::{Height, MemberId};
use consortium_engine_client::{Api, AskError};
use serde::Serialize;

pub use self::judge::{Agreed, Difference, Dispute};
use self::judge::{Judged, Snapshot, count_members, judge};

/// The output of the comparison.
#[derive(Default, Serialize)]
pub struct Comparison {
    pub ok: bool,
    /// The snapshots that at least two members have.
    pub checkpoints: Vec<Agreed>,
    /// The members that responded.
    pub members: Vec<String>,
    pub faults: Vec<Difference>,
    /// The heights at which snapshots differ and too few members agree to tell which is wrong.
    pub disputed: Vec<Dispute>,
    pub uncompared: Vec<Uncompared>,
    /// The member's name and the height of each snapshot that was deleted during the comparison.
    #[serde(skip)]
    pub deleted: Vec<(String, Height)>,
    /// Whether fewer than two different members responded.
    #[serde(skip)]
    is_alone: bool,
}

/// A member, or one of its snapshots, that could not be compared.
#[derive(Debug, Serialize)]
pub struct Uncompared {
    pub member: String,
    /// The height of the snapshot, or `None` if the member could not be compared at all.
    pub height: Option<Height>,
    pub why: String,
    #[serde(skip)]
    pub remedy: Remedy,
}

/// One member's list of snapshots, together with some details from its status.
pub struct Listing {
    pub id: MemberId,
    pub name: String,
    pub api: Api,
    pub snapshots: Vec<CheckpointEntry>,
    /// The number of faulty members that the ledger tolerates, according to this member.
    pub faulty_max: u64,
    /// Whether the member's status has a note that explains why it is not participating.
    pub has_note: bool,
}

/// The advice for a member whose snapshots could not be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    AskAgain,
    ReadNote,
    Wait,
}

/// The most serious finding of a comparison that did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch<'a> {
    #[error("{0}")]
    Differs(&'a Difference),
    #[error("too few members agree to tell which snapshot is wrong: {0}")]
    Disputed(&'a Dispute),
    #[error("only one member responded, so there is nothing to compare")]
    Alone,
    #[error("some members were not compared: {reasons}")]
    Incomplete { reasons: String, remedy: Remedy },
}

/// Compares the snapshots of the members in `listings`. The members in `silent` did not respond.
/// `progress` receives the number of segments that have been listed, and their total.
pub async fn compare(
    listings: &[Listing],
    silent: Vec<Uncompared>,
    limit: Duration,
    mut progress: impl FnMut(u64, u64),
) -> Comparison {
    let ids: BTreeSet<MemberId> = listings.iter().map(|listing| listing.id).collect();
    let mut compared = Comparison {
        members: listings
            .iter()
            .map(|listing| listing.name.clone())
            .collect(),
        uncompared: silent,
        is_alone: ids.len() < 2,
        ..Comparison::default()
    };

    let faulty_max = faulty_max(listings);
    let shared = shared(listings);

    let entries = shared.values().flatten();
    let total = entries.map(|(_, entry)| u64::from(entry.segments)).sum();
    let mut done = 0;
    progress(done, total);

    let mut paired = BTreeSet::new();
    for holders in shared.values() {
        let mut copies = Vec::new();
        for (listing, entry) in holders {
            let mut on_page = |count: usize| {
                done += count as u64;
                progress(done, total);
            };
            let leaves = leaves(&listing.api, entry, limit, &mut on_page).await;
            copies.extend(compared.admit(listing, entry, leaves));
        }

        if count_members(&copies) > 1 {
            paired.extend(copies.iter().map(|copy| copy.id));
        }
        match judge(&copies, faulty_max) {
            Some(Judged::Agreed(agreed, faults)) => {
                compared.checkpoints.push(agreed);
                compared.faults.extend(faults);
            }
            Some(Judged::Disputed(dispute)) => compared.disputed.push(dispute),
            None => {}
        }
    }

    compared.note_uncompared(listings, &paired);
    compared.ok = compared.verdict().is_ok();
    compared
}

/// Returns the fault threshold f. Each member reports a value, and this takes the median, so a
/// lying minority cannot shift it. Of two middle values it takes the higher.
fn faulty_max(listings: &[Listing]) -> usize {
    let mut reported: Vec<u64> = listings.iter().map(|listing| listing.faulty_max).collect();
    reported.sort_unstable();
    let middle = reported
        .get(reported.len() / 2)
        .copied()
        .unwrap_or_default();
    usize::try_from(middle).unwrap_or(usize::MAX)
}

/// Groups the members' snapshots by height. Heights at which only one member has a snapshot are
/// left out.
fn shared(listings: &[Listing]) -> BTreeMap<Height, Vec<(&Listing, &CheckpointEntry)>> {
    let mut by_height: BTreeMap<Height, Vec<(&Listing, &CheckpointEntry)>> = BTreeMap::new();
    for listing in listings {
        for entry in &listing.snapshots {
            by_height
                .entry(entry.height)
                .or_default()
                .push((listing, entry));
        }
    }

    by_height.retain(|_, holders| {
        let ids: BTreeSet<MemberId> = holders.iter().map(|(listing, _)| listing.id).collect();
        ids.len() > 1
    });
    by_height
}

/// The segment list that a member returned for a snapshot. The value is `Err` if the list does not
/// match the snapshot's reported size and digest.
type Segments = Result<Vec<Leaf>, String>;

/// Fetches all pages of a snapshot's segment list and checks them against its manifest.
async fn leaves(
    api: &Api,
    entry: &CheckpointEntry,
    limit: Duration,
    on_page: &mut dyn FnMut(usize),
) -> Result<Segments, AskError> {
    if entry.segments > MANIFEST_LEAVES_MAX {
        return Ok(Err(
            "the member reports more segments than a snapshot can have".into(),
        ));
    }

    let mut leaves: Vec<Leaf> = Vec::new();
    while leaves.len() < entry.segments as usize {
        let first = u32::try_from(leaves.len()).unwrap_or(u32::MAX);
        let found = api.checkpoint(entry.height, first, limit).await?;
        if found.page.is_empty() {
            return Ok(Err(
                "the member returned an empty page when asked to list the snapshot's segments"
                    .into(),
            ));
        }

        on_page(found.page.len());
        let page = found.page.into_iter();
        leaves.extend(page.map(|segment| Leaf {
            section: match segment.section {
                SectionName::Ledger => Section::Ledger,
                SectionName::Memory => Section::Memory,
                SectionName::Application => Section::Application,
            },
            bytes: segment.bytes,
            digest: segment.digest,
        }));
    }

    let manifest = match Manifest::new(leaves) {
        Ok(manifest) => manifest,
        Err(error) => return Ok(Err(error.to_string())),
    };
    if manifest.root() != entry.manifest || manifest.bytes() != entry.bytes {
        let what = "the member's snapshot segments do not match the manifest that it reports";
        return Ok(Err(what.into()));
    }

    Ok(Ok(manifest.leaves().to_vec()))
}

impl Comparison {
    /// Returns a snapshot that can be compared, or records why it cannot.
    fn admit(
        &mut self,
        listing: &Listing,
        entry: &CheckpointEntry,
        leaves: Result<Segments, AskError>,
    ) -> Option<Snapshot> {
        let member = listing.name.clone();
        let height = entry.height;

        match leaves {
            Ok(Ok(leaves)) => {
                return Some(Snapshot {
                    id: listing.id,
                    member,
                    entry: *entry,
                    leaves,
                });
            }
            Ok(Err(what)) => self.faults.push(Difference {
                member,
                height,
                segment: None,
                what,
            }),
            Err(AskError::Problem(problem)) if problem.status == 404 => {
                self.deleted.push((member, height));
            }
            // Do not report a failed request as a fault, because an operator might then wipe a
            // member whose data is intact.
            Err(error) => {
                self.uncompared.push(Uncompared {
                    member,
                    height: Some(height),
                    why: error.to_string(),
                    remedy: Remedy::AskAgain,
                });
            }
        }

        None
    }

    /// Records the members that responded but were never compared with another member. `paired`
    /// contains those that were compared.
    fn note_uncompared(&mut self, listings: &[Listing], paired: &BTreeSet<MemberId>) {
        if listings.iter().all(|listing| listing.snapshots.is_empty()) {
            return; // The ledger has no snapshot yet.
        }

        for listing in listings
            .iter()
            .filter(|listing| !paired.contains(&listing.id))
        {
            let is_named = self.faults.iter().any(|fault| fault.member == listing.name)
                || self
                    .uncompared
                    .iter()
                    .any(|entry| entry.member == listing.name);
            if is_named {
                continue;
            }

            let heights = listing
                .snapshots
                .iter()
                .map(|entry| entry.height.to_string());
            let heights: Vec<String> = heights.collect();

            self.uncompared.push(Uncompared {
                member: listing.name.clone(),
                height: None,
                why: if heights.is_empty() {
                    "it has no snapshot, but other members do".into()
                } else {
                    format!("no other member has snapshot {}", heights.join(" or "))
                },
                remedy: if listing.has_note {
                    Remedy::ReadNote
                } else {
                    Remedy::Wait
                },
            });
        }
    }

    /// Returns the most serious finding, if there is one, as an error.
    pub fn verdict(&self) -> Result<(), Mismatch<'_>> {
        if let Some(first) = self.faults.first() {
            return Err(Mismatch::Differs(first));
        }
        if let Some(first) = self.disputed.first() {
            return Err(Mismatch::Disputed(first));
        }
        if self.is_alone {
            return Err(Mismatch::Alone);
        }
        let Some(first) = self.uncompared.first() else {
            return Ok(());
        };

        let reasons: Vec<String> = self.uncompared.iter().map(ToString::to_string).collect();
        Err(Mismatch::Incomplete {
            reasons: reasons.join("; "),
            remedy: first.remedy,
        })
    }
}

impl fmt::Display for Uncompared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.height {
            Some(height) => write!(f, "{}, snapshot {height}: {}", self.member, self.why),
            None => write!(f, "{}: {}", self.member, self.why),
        }
    }
}

#[cfg(test)]
mod tests;
