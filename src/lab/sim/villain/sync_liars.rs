//! Makes Byzantine members lie to members that are bootstrapping from a checkpoint.
//!
//! A Byzantine member chooses one kind of lie for each bootstrapping member, and keeps telling that
//! lie until the victim restarts. Each lie is counted in the report under its name. The oracles are
//! in `actors::bootstrap`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::Step;
use consortium_bootstrap::{Anchor, Answer, Message as SyncMessage};
use consortium_checkpoint::Holding;
use consortium_committee::{Height, MemberId, ViewId, Voter};
use consortium_crypto::{Digest, SecretKey};
use consortium_host::snapshots::StoredSnapshot;
use consortium_machine::{Span, To};
use consortium_replica::Message;
use consortium_replica::serve::Archive;

use super::forged_views::{Pads, certify, usurpers};
use crate::actors::member::{Leaving, Member};
use crate::disks::snapshot_store::SnapshotStore;
use crate::rng::Rng;
use crate::world::World;

/// The range of delays of a slow response, in microseconds.
const DRIP_US: (u64, u64) = (500_000, 20_000_000);

/// The kind of lie that a Byzantine member tells one bootstrapping member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Habit {
    Answer(Manner),
    Segment(Piece),
    Page(Leaves),
    Holding(Claim),
    Checkpoint(Block),
    Anchor(Stand),
    Steps(Chain),
}

/// Lies in the timing or number of responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    Silent,
    Thrice,
    Drip,
}

/// Lies about a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Piece {
    Wrong,
    Truncated,
    Oversized,
    Swapped,
    Misnumbered,
    Mixed,
}

/// Lies about a page of the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaves {
    Wrong,
    Mixed,
}

/// Lies about which segments the Byzantine member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Everything,
    Bitmap,
}

/// Lies about the checkpoint block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Block {
    Old,
    Wrong,
}

/// Lies about the Byzantine member's latest certified block (its anchor).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stand {
    OtherHeader,
    OtherNonce,
    Bare,
    Stale,
    Low,
}

/// Lies about the chain of reconfiguration blocks that leads from genesis to the current view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Chain {
    Forged,
    Reversed,
}

/// Every kind of lie, with its counter in the report.
const HABITS: &[(Habit, &str)] = &[
    (Habit::Answer(Manner::Silent), "lies: no answer"),
    (Habit::Answer(Manner::Thrice), "lies: answers thrice"),
    (Habit::Answer(Manner::Drip), "lies: slow drip"),
    (Habit::Segment(Piece::Wrong), "lies: wrong segments"),
    (Habit::Segment(Piece::Truncated), "lies: truncated segments"),
    (Habit::Segment(Piece::Oversized), "lies: oversized segments"),
    (Habit::Segment(Piece::Swapped), "lies: swapped segments"),
    (
        Habit::Segment(Piece::Misnumbered),
        "lies: misnumbered segments",
    ),
    (
        Habit::Segment(Piece::Mixed),
        "lies: segments of another checkpoint",
    ),
    (Habit::Page(Leaves::Wrong), "lies: wrong pages"),
    (
        Habit::Page(Leaves::Mixed),
        "lies: pages of another checkpoint",
    ),
    (
        Habit::Holding(Claim::Everything),
        "lies: offers of snapshot data that the member does not have",
    ),
    (Habit::Holding(Claim::Bitmap), "lies: wrong bitmaps"),
    (Habit::Checkpoint(Block::Old), "lies: old checkpoints"),
    (Habit::Checkpoint(Block::Wrong), "lies: wrong checkpoints"),
    (
        Habit::Anchor(Stand::OtherHeader),
        "lies: recent-block responses with the wrong header",
    ),
    (
        Habit::Anchor(Stand::OtherNonce),
        "lies: recent-block responses with the wrong nonce",
    ),
    (
        Habit::Anchor(Stand::Bare),
        "lies: recent-block responses without a certificate",
    ),
    (
        Habit::Anchor(Stand::Stale),
        "lies: stale recent-block responses",
    ),
    (
        Habit::Anchor(Stand::Low),
        "lies: recent-block responses with a low height",
    ),
    (
        Habit::Steps(Chain::Forged),
        "lies: view changes forged with old consensus keys",
    ),
    (
        Habit::Steps(Chain::Reversed),
        "lies: view changes in reverse order",
    ),
];

/// The Byzantine members' state for lying to bootstrapping members.
pub(crate) struct Liars {
    rng: Rng,
    /// The lie that each Byzantine member tells each bootstrapping member. The value contains the
    /// victim's start count and an index into [`HABITS`].
    habits: BTreeMap<(usize, MemberId), (u64, usize)>,
    /// For each Byzantine member, the first signed statement that it gave of its latest certified
    /// block. The member replays that statement later, when it is outdated.
    anchors: BTreeMap<usize, Anchor>,
}

impl Liars {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            habits: BTreeMap::new(),
            anchors: BTreeMap::new(),
        }
    }

    /// Returns how the member `liar` lies to the bootstrapping member `who`. The lie stays the same
    /// until the bootstrapping member restarts, which changes its start count (`life`).
    fn habit(&mut self, liar: usize, who: MemberId, life: u64) -> (Habit, &'static str) {
        let drawn = self.rng.index(HABITS.len());
        let held = self.habits.entry((liar, who)).or_insert((life, drawn));
        if held.0 != life {
            *held = (life, drawn);
        }
        HABITS[held.1]
    }
}

impl World {
    /// Replaces a Byzantine member's correct responses to a bootstrapping member with lies.
    pub(crate) fn lie(
        &mut self,
        index: usize,
        who: MemberId,
        answers: Vec<SyncMessage>,
    ) -> Vec<Leaving> {
        let newcomer = self.ground.by_id.get(&who).copied();
        let life = newcomer.map_or(0, |newcomer| self.members[newcomer].life);
        let (habit, name) = self.liars.habit(index, who, life);

        let mut leaving = Vec::new();
        for message in answers {
            let SyncMessage::Answer(answer) = message else {
                continue;
            };
            if let Answer::Anchor(anchor) = &answer {
                let first = self.liars.anchors.entry(index);
                first.or_insert_with(|| (**anchor).clone());
            }

            let lie = self.twist(index, habit, &answer);
            if lie.is_some() {
                self.count(name);
            }

            let message = SyncMessage::Answer(lie.unwrap_or(answer));
            let said = || {
                let message = Message::Bootstrap(Box::new(message.clone()));
                Leaving::Send(To::One(who), message)
            };
            match habit {
                Habit::Answer(Manner::Silent) => {}
                Habit::Answer(Manner::Thrice) => leaving.extend([said(), said(), said()]),
                Habit::Answer(Manner::Drip) => {
                    let after = Span(self.liars.rng.within(DRIP_US.0, DRIP_US.1));
                    leaving.push(Leaving::Later(after, Box::new(said())));
                }
                _ => leaving.push(said()),
            }
        }
        leaving
    }

    /// Returns a falsified response, or `None` if this kind of lie does not apply to the response.
    fn twist(&self, index: usize, habit: Habit, answer: &Answer) -> Option<Answer> {
        let snapshot_store = &self.members[index].disk.snapshot_store;
        match (habit, answer) {
            (Habit::Segment(how), Answer::Segment(manifest, number, bytes)) => {
                let (number, bytes) = twist_segment(snapshot_store, how, manifest, *number, bytes)?;
                Some(Answer::Segment(*manifest, number, bytes))
            }
            (Habit::Page(how), Answer::Page(manifest, page)) => {
                let mut page = (**page).clone();
                match how {
                    Leaves::Wrong => page.leaves.first_mut()?.bytes ^= 1,
                    Leaves::Mixed => {
                        let other = other_snapshot(snapshot_store, manifest)?;
                        page = other.manifest.page(page.page)?;
                    }
                }
                Some(Answer::Page(*manifest, Box::new(page)))
            }
            (Habit::Holding(how), Answer::Holding(manifest, holding)) => {
                let bits = Bytes::from_static(&[0xff; 1_000]);
                let claim = match how {
                    Claim::Everything if *holding == Holding::All => return None,
                    Claim::Everything => Holding::All,
                    Claim::Bitmap => Holding::Some(bits),
                };
                Some(Answer::Holding(*manifest, claim))
            }
            (Habit::Checkpoint(how), Answer::Checkpoint(block)) => {
                let mut block = block.clone();
                match how {
                    Block::Old => {
                        let other = other_snapshot(snapshot_store, &block.1.manifest)?;
                        let proof = other.proof.clone()?;
                        *block = (proof.headers.first()?.clone(), proof.body);
                    }
                    Block::Wrong => block.1.manifest.0[0] ^= 1,
                }
                Some(Answer::Checkpoint(block))
            }
            (Habit::Anchor(how), Answer::Anchor(anchor)) => {
                let anchor = self.twist_anchor(index, how, anchor)?;
                Some(Answer::Anchor(Box::new(anchor)))
            }
            (Habit::Steps(Chain::Forged), Answer::Steps(steps)) => {
                let forged = self.forge(index, steps)?;
                Some(Answer::Steps(vec![forged.to_bytes().into()]))
            }
            (Habit::Steps(Chain::Reversed), Answer::Steps(steps)) => {
                let reversed = steps.iter().rev().cloned().collect();
                (steps.len() > 1).then_some(Answer::Steps(reversed))
            }
            // These lies are in the timing or number of responses, so the contents stay the same.
            (Habit::Answer(_), _) => Some(answer.clone()),
            _ => None,
        }
    }

    fn twist_anchor(&self, index: usize, how: Stand, anchor: &Anchor) -> Option<Anchor> {
        let mut twisted = anchor.clone();
        match how {
            Stand::OtherHeader => twisted.header.timestamp_us ^= 1,
            Stand::OtherNonce => twisted.vote.nonce.0[0] ^= 1,
            Stand::Bare => drop(twisted.certificate.take()?),
            Stand::Stale => {
                let first = self.liars.anchors.get(&index);
                let is_old = |first: &&Anchor| first.vote.nonce != anchor.vote.nonce;
                return first.filter(is_old).cloned();
            }
            // Sign a valid response to this request, but name a block far below the Byzantine
            // member's real height.
            Stand::Low => {
                let Member { id, disk, keys, .. } = &self.members[index];
                let view = self.oracle.view_of(anchor.vote.view)?;
                let voter = Voter::new(view, keys.secret(view, id)?.clone())?;

                let least = view.opening().height.next();
                let certificate = disk.certificate_at_or_after(least)?;
                let height = certificate.ballot.height;
                let digest = certificate.ballot.digest;
                let is_low = height < anchor.vote.height && certificate.ballot.view == view.id();
                if !is_low {
                    return None;
                }

                twisted.header = disk.block(height)?.header;
                twisted.vote = voter.vouch_anchor(anchor.vote.nonce, (height, digest));
                twisted.certificate = Some(certificate);
            }
        }
        Some(twisted)
    }

    /// Forges a reconfiguration block that installs the Byzantine members' own committee. The block
    /// replaces the first of `steps`, or follows the newest view if `steps` is empty. It is signed
    /// with all keys of the Byzantine members, including those that they should have erased.
    fn forge(&self, index: usize, steps: &[Bytes]) -> Option<Step> {
        let member = &self.members[index];
        let step = steps.first().and_then(|step| Step::from_bytes(step).ok());
        let (mut header, stored) = match step {
            Some(step) => (step.header, Some(step.certificate)),
            None => {
                let certificate = member.disk.certificate_at_or_after(Height(1))?;
                let newest = member.running.as_ref()?.replica.ledger().height();
                (member.disk.block(newest)?.header, Some(certificate))
            }
        };

        let ends: ViewId = header.view;
        let view = self.oracle.view_of(ends)?;
        let body = usurpers(&self.ground.setting, view);
        header.body = body.root();

        let villains = self
            .members
            .iter()
            .filter(|member| member.villain.is_some());
        let loot = villains.flat_map(|villain| villain.keys.held().chain(villain.keys.erased()));
        let secrets: Vec<SecretKey> = loot.cloned().collect();
        let pads = match (&stored, header.height.0 % 3) {
            (Some(stored), 0) => Pads::Stored(stored),
            (_, 1) => Pads::Repeated,
            _ => Pads::Nothing,
        };

        Some(Step {
            certificate: certify(view, &header, &secrets, &pads),
            header,
            body,
        })
    }
}

/// Returns the oldest certified snapshot other than the one with this manifest.
fn other_snapshot<'a>(store: &'a SnapshotStore, manifest: &Digest) -> Option<&'a StoredSnapshot> {
    let certified = store.catalog().certified();
    let others = certified.filter(|snapshot| snapshot.taken.manifest != *manifest);
    Some(others.last()?.as_ref())
}

/// Returns a segment with a wrong number or wrong contents.
fn twist_segment(
    snapshot_store: &SnapshotStore,
    how: Piece,
    manifest: &Digest,
    number: u32,
    bytes: &Bytes,
) -> Option<(u32, Bytes)> {
    let is_other = |other: &Bytes| other != bytes;
    let segment = |snapshot: &StoredSnapshot, number: u32| {
        snapshot_store.segment(snapshot.manifest.leaves().get(number as usize)?)
    };

    let mut wrong = bytes.to_vec();
    match how {
        Piece::Wrong => wrong[0] ^= 1,
        Piece::Truncated => drop(wrong.pop()),
        Piece::Oversized => wrong.push(0),
        Piece::Misnumbered => return Some((number ^ 1, bytes.clone())),
        Piece::Swapped => {
            let other = segment(
                snapshot_store.catalog().with_manifest(manifest)?,
                number ^ 1,
            );
            return Some((number, other.filter(is_other)?));
        }
        Piece::Mixed => {
            let other = segment(other_snapshot(snapshot_store, manifest)?, number);
            return Some((number, other.filter(is_other)?));
        }
    }
    Some((number, wrong.into()))
}
