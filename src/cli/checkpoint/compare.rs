//! `checkpoint verify` for running members, which compares their snapshots segment by segment.
//!
//! The command does not trust a member's summary of a snapshot. It recomputes the snapshot's
//! manifest from the segments that the member lists. A member whose snapshot differs from the
//! agreed one (see `judge`) causes exit code 4. The command succeeds only if every member was
//! compared with another at some height, and exits with 1 otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde::Serialize;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::next_step::{NextStep, next, on_ledger};
use super::super::output::{Meter, Output, say, short, table};
use super::super::target::{QUICK, Targets};
use super::super::terminal;
use super::judge::{Difference, Dispute, Equal, Held, Judged, judge, voices};
use super::{ask, name_of};
use crate::api::{CheckpointEntry, SectionName, Standing};
use crate::checkpoint::{Leaf, MANIFEST_LEAVES_MAX, Manifest, Section};
use crate::client::{Api, AskError};
use crate::committee::{Height, MemberId};

/// The output of the comparison.
#[derive(Default, Serialize)]
struct Compared {
    ok: bool,
    /// The snapshots that at least two members have.
    checkpoints: Vec<Equal>,
    /// The members that responded.
    members: Vec<String>,
    faults: Vec<Difference>,
    /// The heights at which members differ and too few agree to tell which one is wrong.
    disputed: Vec<Dispute>,
    uncompared: Vec<Uncompared>,
}

/// A member, or one of its snapshots, that could not be compared.
#[derive(Serialize)]
struct Uncompared {
    member: String,
    /// The height of the snapshot, or `None` if the member could not be compared at all.
    height: Option<Height>,
    why: String,
    #[serde(skip)]
    remedy: Remedy,
}

/// The response of one member.
struct Voice {
    id: MemberId,
    name: String,
    api: Api,
    holds: Vec<CheckpointEntry>,
    /// The number of faulty members that the ledger tolerates, according to this member.
    liars_max: u64,
    /// Whether the member's status has a note that explains why it is not participating.
    has_note: bool,
}

/// What the user can do about a member whose snapshots could not be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    AskAgain,
    ReadNote,
    Wait,
}

impl From<Remedy> for NextStep {
    fn from(remedy: Remedy) -> Self {
        let status = on_ledger("status");
        match remedy {
            Remedy::AskAgain => "run this command again when that member responds".into(),
            Remedy::ReadNote => next!["follow the note about that member in ", status],
            Remedy::Wait => next![
                "check whether that member lags with ",
                status,
                ", and run this command again when it has caught up",
            ],
        }
    }
}

pub(super) async fn run(common: &Common) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    let mut compared = Compared::default();
    let heard = hear(&targets, &mut compared).await?;
    let liars_max = liars_max(&heard);
    let shared = shared(&heard);
    let entries = shared.values().flatten();
    let total = entries.map(|(_, entry)| u64::from(entry.segments)).sum();
    let mut meter = Meter::new(common, "segments", total);
    let (mut done, mut met) = (0, BTreeSet::new());
    for holders in shared.values() {
        let mut copies = Vec::new();
        for (voice, entry) in holders {
            let mut tell = |count: usize| {
                done += count as u64;
                meter.set(done);
            };
            let leaves = leaves(&voice.api, entry, targets.limit, &mut tell).await;
            copies.extend(compared.take(voice, entry, leaves));
        }
        if voices(&copies) > 1 {
            met.extend(copies.iter().map(|copy| copy.id));
        }
        match judge(&copies, liars_max) {
            Some(Judged::Settled(equal, faults)) => {
                compared.checkpoints.push(equal);
                compared.faults.extend(faults);
            }
            Some(Judged::Open(dispute)) => compared.disputed.push(dispute),
            None => {}
        }
    }
    meter.finish();
    compared.miss(&heard, &met);
    let ids: BTreeSet<MemberId> = heard.iter().map(|voice| voice.id).collect();
    let is_alone = ids.len() < 2;
    let Compared {
        faults,
        disputed,
        uncompared,
        ..
    } = &compared;
    compared.ok = faults.is_empty() && disputed.is_empty() && uncompared.is_empty() && !is_alone;
    Output::new(common).document(&compared, Compared::table)?;
    compared.verdict(is_alone)
}

/// Fetches each member's snapshots and status, and records the members that do not respond.
async fn hear(targets: &Targets, compared: &mut Compared) -> Result<Vec<Voice>, Failure> {
    let limit = targets.limit.min(QUICK);
    let members = targets.members.iter();
    let standings = join_all(members.map(|member| targets.standing(member, limit)));
    let (answers, standings) = join(ask(targets), standings).await;
    let (mut heard, mut silent) = (Vec::new(), AskError::Silent);
    for (target, answer) in targets
        .members
        .iter()
        .zip(answers.into_iter().zip(standings))
    {
        let name = name_of(target);
        let error = match answer {
            (Ok(held), Ok(Standing::Serving(status))) => {
                compared.members.push(name.clone());
                heard.push(Voice {
                    id: status.member.id,
                    name,
                    api: target.api.clone(),
                    holds: held.checkpoints,
                    liars_max: status.order.faults_tolerated,
                    has_note: status.note.is_some(),
                });
                continue;
            }
            (Err(error), _) | (_, Err(error)) => error,
            (Ok(_), Ok(Standing::Starting(_))) => AskError::Broken("it is still starting".into()),
        };
        compared.uncompared.push(Uncompared {
            member: name,
            height: None,
            why: error.to_string(),
            remedy: Remedy::AskAgain,
        });
        silent = error;
    }
    if heard.is_empty() {
        Err(targets.in_vain(&silent))
    } else {
        Ok(heard)
    }
}

/// Returns the fault threshold f. Each member reports a value, and this takes the median, so a
/// lying minority cannot shift it. Of two middle values it takes the higher.
fn liars_max(heard: &[Voice]) -> usize {
    let mut said: Vec<u64> = heard.iter().map(|voice| voice.liars_max).collect();
    said.sort_unstable();
    let middle = said.get(said.len() / 2).copied().unwrap_or_default();
    usize::try_from(middle).unwrap_or(usize::MAX)
}

/// Groups the members' snapshots by height. Heights at which only one member has a snapshot are
/// left out.
fn shared(heard: &[Voice]) -> BTreeMap<Height, Vec<(&Voice, &CheckpointEntry)>> {
    let mut by_height: BTreeMap<Height, Vec<(&Voice, &CheckpointEntry)>> = BTreeMap::new();
    for voice in heard {
        for entry in &voice.holds {
            by_height
                .entry(entry.height)
                .or_default()
                .push((voice, entry));
        }
    }
    by_height.retain(|_, holders| {
        let ids: BTreeSet<MemberId> = holders.iter().map(|(voice, _)| voice.id).collect();
        ids.len() > 1
    });
    by_height
}

/// The segment list that a member returned for a snapshot. The value is `Err` if the list does not
/// match the snapshot's reported size and digest.
type Shown = Result<Vec<Leaf>, String>;

/// Fetches all pages of a snapshot's segment list and checks them against its manifest.
async fn leaves(
    api: &Api,
    entry: &CheckpointEntry,
    limit: Duration,
    tell: &mut dyn FnMut(usize),
) -> Result<Shown, AskError> {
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
        tell(found.page.len());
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
    let is_it = manifest.root() == entry.manifest && manifest.bytes() == entry.bytes;
    Ok(if is_it {
        Ok(manifest.leaves().to_vec())
    } else {
        Err("the member's snapshot segments do not match the manifest that it reports".into())
    })
}

impl Compared {
    /// Returns a snapshot that can be compared, or records why it cannot.
    fn take(
        &mut self,
        voice: &Voice,
        entry: &CheckpointEntry,
        leaves: Result<Shown, AskError>,
    ) -> Option<Held> {
        let (member, height) = (voice.name.clone(), entry.height);
        match leaves {
            Ok(Ok(leaves)) => {
                return Some(Held {
                    id: voice.id,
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
            // The member deleted the snapshot after listing it.
            Err(AskError::Problem(problem)) if problem.status == 404 => {
                say(format!("note: {member} no longer has snapshot {height}"));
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

    /// Records the members that responded but were never compared with another member. `met`
    /// contains those that were compared.
    fn miss(&mut self, heard: &[Voice], met: &BTreeSet<MemberId>) {
        if heard.iter().all(|voice| voice.holds.is_empty()) {
            return; // The ledger has no snapshot yet.
        }
        for voice in heard.iter().filter(|voice| !met.contains(&voice.id)) {
            let is_named = self.faults.iter().any(|fault| fault.member == voice.name)
                || self.uncompared.iter().any(|one| one.member == voice.name);
            if is_named {
                continue;
            }
            let heights = voice.holds.iter().map(|entry| entry.height.to_string());
            let heights: Vec<String> = heights.collect();
            self.uncompared.push(Uncompared {
                member: voice.name.clone(),
                height: None,
                why: if heights.is_empty() {
                    "it has no snapshot, but other members do".into()
                } else {
                    format!("no other member has snapshot {}", heights.join(" or "))
                },
                remedy: if voice.has_note {
                    Remedy::ReadNote
                } else {
                    Remedy::Wait
                },
            });
        }
    }

    /// Returns the exit code, or the most serious finding as an error.
    fn verdict(&self, is_alone: bool) -> Result<ExitCode, Failure> {
        if let Some(first) = self.faults.first() {
            let next = "stop that member and download its data again with `consortium rejoin --dir \
                        MEMBER_DIR --api URL --replace-data --start`";
            return Err(Failure::violation(first.worded(), next));
        }
        if let Some(first) = self.disputed.first() {
            return Err(Failure::refused(
                format!(
                    "too few members agree to tell which snapshot is wrong: {}",
                    first.worded()
                ),
                "list all members with --api. Do not replace any member's data until at least f + \
                 1 members agree",
            ));
        }
        if is_alone {
            return Err(Failure::refused(
                "only one member responded, so there is nothing to compare",
                "list more members with --api URL,URL",
            ));
        }
        let Some(first) = self.uncompared.first() else {
            return Ok(ExitCode::SUCCESS);
        };
        let all: Vec<String> = self.uncompared.iter().map(Uncompared::worded).collect();
        let what = format!("some members were not compared: {}", all.join("; "));
        Err(Failure::refused(what, first.remedy))
    }

    fn table(&self) -> String {
        let rows: Vec<Vec<String>> = { self.checkpoints.iter() }
            .map(|one| {
                vec![
                    one.height.to_string(),
                    short(one.digest),
                    short(one.manifest),
                    one.segments.to_string(),
                    one.members.join(" "),
                ]
            })
            .collect();
        let heads = ["height", "digest", "manifest", "segments", "equal at"];
        let mut text = table(&heads, &rows);
        if self.ok && rows.is_empty() {
            text += "\nno member has a snapshot yet, so there is nothing to compare";
        }
        for fault in &self.faults {
            text += &format!("\nfault  {}", fault.worded());
        }
        for dispute in &self.disputed {
            text += &format!("\ndisputed  {}", terminal::line(&dispute.worded()));
        }
        for one in &self.uncompared {
            text += &format!("\nnot compared  {}", terminal::line(&one.worded()));
        }
        text
    }
}

impl Uncompared {
    fn worded(&self) -> String {
        let height = self.height.map(|height| format!(", snapshot {height}"));
        format!(
            "{}{}: {}",
            self.member,
            height.unwrap_or_default(),
            self.why
        )
    }
}

#[cfg(test)]
mod tests;
