//! Decides which members are wrong if their snapshots of one height differ.
//!
//! A snapshot counts as correct only if more than f members have it, because at least one of them
//! is then honest. One member alone never outweighs another. If no snapshot has enough support, the
//! height is reported as disputed and no member is blamed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use consortium_api::CheckpointEntry;
use consortium_checkpoint::Leaf;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use serde::Serialize;

/// One member's snapshot at one height.
#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) id: MemberId,
    /// The member's name for display.
    pub(super) member: String,
    pub(super) entry: CheckpointEntry,
    pub(super) leaves: Vec<Leaf>,
}

/// The agreed snapshot at one height, and the members that have it.
#[derive(Debug, Serialize)]
pub struct Agreed {
    pub height: Height,
    pub digest: Digest,
    pub manifest: Digest,
    pub segments: u32,
    pub members: Vec<String>,
}

/// A member whose snapshot differs from the agreed one.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub member: String,
    pub height: Height,
    /// The first segment that differs, or `None` if only the state digest or the header differs.
    pub segment: Option<u32>,
    pub what: String,
}

/// A height at which members differ and too few agree to tell which one is wrong.
#[derive(Debug, Serialize)]
pub struct Dispute {
    pub height: Height,
    copies: Vec<Claim>,
}

/// One version of a disputed snapshot, and the members that have it.
#[derive(Debug, Serialize)]
struct Claim {
    digest: Digest,
    manifest: Digest,
    state_digest: Digest,
    /// Whether any of these members reports it as certified.
    certified: bool,
    members: Vec<String>,
}

/// The result of comparing one height.
#[derive(Debug)]
pub(super) enum Judged {
    /// There is an agreed snapshot, and these members differ from it.
    Agreed(Agreed, Vec<Difference>),
    /// No snapshot has enough support.
    Disputed(Dispute),
}

/// Snapshots with identical digests.
type Alike<'a> = Vec<&'a Snapshot>;

/// Compares the snapshots of one height, assuming that up to `faulty_max` members are faulty.
///
/// Returns `None` if fewer than two members have a snapshot at that height.
pub(super) fn judge(copies: &[Snapshot], faulty_max: usize) -> Option<Judged> {
    if count_members(copies) < 2 {
        return None;
    }

    let mut groups: BTreeMap<_, Alike<'_>> = BTreeMap::new();
    for copy in copies {
        let entry = &copy.entry;
        let digests = (entry.digest, entry.manifest, entry.state_digest);
        groups.entry(digests).or_default().push(copy);
    }
    let groups: Vec<Alike<'_>> = groups.into_values().collect();

    let Some(common) = common(&groups, faulty_max) else {
        let height = copies.first()?.entry.height;
        return Some(Judged::Disputed(Dispute::of(height, &groups)));
    };

    let first = *common.first()?;
    let others = groups.iter().flatten();
    let others = others.filter(|copy| !common.iter().any(|same| std::ptr::eq(*same, **copy)));

    let entry = &first.entry;
    let agreed = Agreed {
        height: entry.height,
        digest: entry.digest,
        manifest: entry.manifest,
        segments: entry.segments,
        members: names(common),
    };
    let differences = others.map(|other| differs(other, first)).collect();
    Some(Judged::Agreed(agreed, differences))
}

/// Picks the correct snapshot. Each element of `groups` is a set of members with identical
/// snapshots.
///
/// If there is only one set, it wins. Otherwise the set with more than f members wins. Two sets can
/// both be that large if members run different program versions. In that case, the set whose
/// snapshot is certified wins.
fn common<'a, 'b>(groups: &'a [Alike<'b>], faulty_max: usize) -> Option<&'a Alike<'b>> {
    if let [all] = groups {
        return Some(all);
    }

    // Require at least two matching members, even if f = 0.
    let outweighs = |count: usize| count > faulty_max.max(1);
    let is_backed = |group: &&Alike<'_>| outweighs(count_members(group.iter().copied()));
    let is_certified = |group: &&Alike<'_>| {
        let certified = group.iter().copied().filter(|copy| copy.entry.certified);
        outweighs(count_members(certified))
    };

    let backed = groups.iter().filter(is_backed);
    only(backed.clone()).or_else(|| only(backed.filter(is_certified)))
}

/// Returns the item if there is exactly one.
fn only<T>(mut things: impl Iterator<Item = T>) -> Option<T> {
    let first = things.next()?;
    things.next().is_none().then_some(first)
}

/// Counts distinct members. A member that the user gave under two addresses counts once.
pub(super) fn count_members<'a>(copies: impl IntoIterator<Item = &'a Snapshot>) -> usize {
    let ids: BTreeSet<&MemberId> = copies.into_iter().map(|copy| &copy.id).collect();
    ids.len()
}

fn names(copies: &[&Snapshot]) -> Vec<String> {
    copies.iter().map(|copy| copy.member.clone()).collect()
}

/// Describes the first difference between `copy` and the agreed snapshot.
fn differs(copy: &Snapshot, common: &Snapshot) -> Difference {
    let most = copy.leaves.len().max(common.leaves.len());
    let mut places = 0..most;
    let place = places.find(|at| copy.leaves.get(*at) != common.leaves.get(*at));

    let what = match place.map(|at| (copy.leaves.get(at), common.leaves.get(at))) {
        Some((Some(got), Some(want))) => format!(
            "its digest is {} ({} bytes), but the other members have {} ({} bytes)",
            got.digest, got.bytes, want.digest, want.bytes
        ),
        Some((None, _)) => "it is missing".into(),
        Some((_, None)) => "the other members do not have this segment".into(),
        None if copy.entry.digest != common.entry.digest => {
            let got = copy.entry.digest;
            let want = common.entry.digest;
            format!("the header digest is {got}, but the other members have {want}")
        }
        None => {
            let got = copy.entry.state_digest;
            let want = common.entry.state_digest;
            format!("the state digest is {got}, but the other members have {want}")
        }
    };

    Difference {
        member: copy.member.clone(),
        height: copy.entry.height,
        segment: place.and_then(|at| u32::try_from(at).ok()),
        what,
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, snapshot {}", self.member, self.height)?;
        if let Some(segment) = self.segment {
            write!(f, ", segment {segment}")?;
        }
        write!(f, ": {}", self.what)
    }
}

impl Dispute {
    fn of(height: Height, groups: &[Alike<'_>]) -> Self {
        let firsts = groups
            .iter()
            .filter_map(|group| Some((group, group.first()?)));
        let copies = firsts.map(|(group, first)| Claim {
            digest: first.entry.digest,
            manifest: first.entry.manifest,
            state_digest: first.entry.state_digest,
            certified: group.iter().any(|copy| copy.entry.certified),
            members: names(group),
        });

        Self {
            height,
            copies: copies.collect(),
        }
    }
}

/// Lists each version of the snapshot, with the members that have it and its shortened digests.
impl fmt::Display for Dispute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims = self.copies.iter().map(|claim| {
            let certified = if claim.certified { ", certified" } else { "" };
            format!(
                "{}: header {:.12}, manifest {:.12}, state {:.12}{certified}",
                claim.members.join(" "),
                claim.digest.to_string(),
                claim.manifest.to_string(),
                claim.state_digest.to_string()
            )
        });

        let claims: Vec<String> = claims.collect();
        write!(f, "snapshot {}: {}", self.height, claims.join("; "))
    }
}

#[cfg(test)]
mod tests;
