//! Checks all time stamps in an archive, against each other and against the blocks.
//!
//! Damage can be found without trusting anyone. With a [`Policy`], the audit also demands that
//! every block was stamped in time, which an archive that was forged and stamped afresh fails.

use std::collections::BTreeMap;

use consortium_blocks::{BlockRef, Genesis, time};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::{Objects, ObjectsError, in_parallel};

use super::blocks::{Blocks, Summary};
use super::statement::{Range, Renewal, Span, StampId};
use super::stored::{Stamp, Stamps};
use super::timely::{Timely, Walk};
use super::{Policy, renewal};
use crate::{FAULTS_MAX, Fault};

/// The number of stamps that are in memory at once.
const SLICE_STAMPS: usize = 256;
/// The most warnings that are reported.
const WARNINGS_MAX: usize = 64;

/// The result of checking an archive's time stamps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// The number of stamps.
    pub stamps: u64,
    /// The number of those whose authority is trusted.
    pub trusted: u64,
    /// The height of the newest block that a trusted stamp covers.
    pub height: Option<Height>,
    /// The time of the newest trusted stamp, in seconds since the Unix epoch.
    pub newest_seconds: Option<u64>,
    /// The stamps that are damaged or missing, or that contradict the blocks.
    pub faults: Vec<Fault>,
    /// The first height of each run of blocks that was not stamped in time.
    pub late: Vec<Height>,
    /// The first stamped block that is not on one chain with the others and the verified block.
    pub foreign: Option<Height>,
    /// What weakens the evidence, but is not a fault of the archive.
    pub warnings: Vec<String>,
}

/// A range of blocks in one of the statements.
struct Claim {
    range: Range,
    id: StampId,
    /// The time by which the blocks existed, if the stamp is trusted.
    trusted_seconds: Option<u64>,
}

struct Auditor<'a> {
    stamps: &'a Stamps<'a>,
    policy: Option<&'a Policy>,
    audit: Audit,
    claims: Vec<Claim>,
    /// The digest of each valid token.
    tokens: BTreeMap<StampId, Digest>,
    /// For each writer, the newest of its stamps that another writer has renewed.
    witnessed: BTreeMap<String, StampId>,
    /// For each writer and time of expiry, the last trusted stamp. It renews those before it.
    last_of_certificate: BTreeMap<(String, u64), StampId>,
    /// Why the first untrusted stamp of each writer is untrusted.
    untrusted: BTreeMap<String, String>,
    /// The times of the trusted stamps.
    times_seconds: Vec<u64>,
}

/// Checks every time stamp in the archive, whose blocks the caller has verified up to `verified`.
/// This reads all stamped blocks.
///
/// # Errors
///
/// Fails if the archive cannot be read. Invalid data is reported in the [`Audit`].
pub fn audit_stamps(
    objects: &Objects,
    genesis: &Genesis,
    verified: BlockRef,
    policy: Option<&Policy>,
) -> Result<Audit, ObjectsError> {
    // Blocks are archived before their stamps, so they are listed after them.
    let stamps = Stamps::list(objects, genesis.chain())?;
    if stamps.ids.is_empty() && policy.is_none() {
        return Ok(Audit::default());
    }
    let mut blocks = Blocks::open(objects, genesis)?;

    let mut auditor = Auditor {
        stamps: &stamps,
        policy,
        audit: Audit::default(),
        claims: Vec::new(),
        tokens: BTreeMap::new(),
        witnessed: BTreeMap::new(),
        last_of_certificate: BTreeMap::new(),
        untrusted: BTreeMap::new(),
        times_seconds: Vec::new(),
    };
    for ids in stamps.ids.chunks(SLICE_STAMPS) {
        for (id, read) in ids.iter().zip(in_parallel(ids, |id| stamps.read(id))?) {
            match read {
                Ok(stamp) => auditor.take(&stamp),
                Err(what) => auditor.fault(id, what),
            }
        }
    }

    auditor.check_writers()?;
    let timely = auditor.check_blocks(&mut blocks)?;
    if let Some(policy) = policy {
        let walk = Walk::run(&mut blocks, timely, genesis, verified, policy)?;
        auditor.audit.late = walk.late;
        auditor.audit.foreign = walk.foreign;
        auditor.check_pauses(genesis, policy);
    }

    auditor.audit.stamps = stamps.ids.len() as u64;
    Ok(auditor.audit)
}

impl Auditor<'_> {
    fn fault(&mut self, id: &StampId, what: String) {
        if self.audit.faults.len() < FAULTS_MAX {
            self.audit.faults.push(Fault {
                file: self.stamps.object(id),
                height: id.heights.first,
                what,
            });
        }
    }

    fn warn(&mut self, id: &StampId, what: &str) {
        if self.audit.warnings.len() < WARNINGS_MAX {
            let object = self.stamps.object(id);
            self.audit.warnings.push(format!("{object}: {what}"));
        }
    }

    /// Records the next valid stamp.
    fn take(&mut self, stamp: &Stamp) {
        let Stamp { id, token, .. } = stamp;
        self.check_renewals(stamp);
        self.tokens.insert(id.clone(), stamp.renewal().sha256);

        let mut trusted_seconds = None;
        match self.policy.map(|policy| policy.roots.verify(token)) {
            Some(Ok(trusted)) => {
                trusted_seconds = Some(token.latest_seconds());
                self.audit.trusted += 1;
                self.times_seconds.push(token.latest_seconds());
                self.audit.newest_seconds = self.audit.newest_seconds.max(trusted_seconds);
                let certificate = (id.writer.clone(), trusted.expiry_seconds);
                self.last_of_certificate.insert(certificate, id.clone());
            }
            Some(Err(error)) => {
                let first = self.untrusted.entry(id.writer.clone());
                first.or_insert_with(|| error.to_string());
            }
            None => {}
        }

        for range in &stamp.statement.blocks {
            self.claims.push(Claim {
                range: *range,
                id: id.clone(),
                trusted_seconds,
            });
        }
    }

    /// Compares the stamps that `stamp` renews with those in the archive.
    fn check_renewals(&mut self, stamp: &Stamp) {
        let renews = &stamp.statement.renews;
        let previous = self.tokens.keys().next_back();
        let previous = previous.filter(|id| id.writer == stamp.id.writer);
        if previous.is_some_and(|id| renews.iter().all(|renewal| renewal.id != *id)) {
            self.warn(&stamp.id, "it does not renew the stamp before it");
        }

        for Renewal { id, sha256 } in renews {
            // Another writer's stamp may have been removed because it was invalid, so its absence
            // must not make this one invalid for ever.
            if id.writer != stamp.id.writer {
                let newest = self.witnessed.entry(id.writer.clone());
                let newest = newest.or_insert_with(|| id.clone());
                if *newest < *id {
                    newest.clone_from(id);
                }
                continue;
            }

            let what = match self.tokens.insert(id.clone(), *sha256) {
                Some(known) if known != *sha256 => "its response has changed",
                None if self.stamps.ids.binary_search(id).is_err() => "it is missing",
                Some(_) | None => continue,
            };
            self.fault(id, format!("{what}, although {} renews it", stamp.id));
        }
    }

    /// Warns about each writer's stamps that are lost, untrusted or were not renewed.
    fn check_writers(&mut self) -> Result<(), ObjectsError> {
        for (writer, why) in std::mem::take(&mut self.untrusted) {
            if self.audit.warnings.len() < WARNINGS_MAX {
                let warning = format!("a time stamp of {writer} proves nothing, because {why}");
                self.audit.warnings.push(warning);
            }
        }

        for id in std::mem::take(&mut self.witnessed).values() {
            if self.stamps.ids.binary_search(id).is_err() {
                self.warn(id, "it is missing, although another member has renewed it");
            }
        }

        let Some(policy) = self.policy else {
            return Ok(());
        };
        for ((_, expiry_seconds), id) in std::mem::take(&mut self.last_of_certificate) {
            if let Ok(stamp) = self.stamps.read(&id)?
                && !renewal::is_in_force(self.stamps, &stamp, expiry_seconds, policy)?
            {
                let expiry = time::write(expiry_seconds.saturating_mul(1_000_000));
                let what = format!(
                    "one of its certificates expired at {expiry}, and it was not renewed in time \
                     by a stamp that is valid today"
                );
                self.warn(&id, &what);
            }
        }
        Ok(())
    }

    /// Warns about long periods without a stamp. Even an idle ledger is stamped every hour, so such
    /// a period is what remains if a forger removes blocks together with their stamps.
    fn check_pauses(&mut self, genesis: &Genesis, policy: &Policy) {
        let mut times_seconds = std::mem::take(&mut self.times_seconds);
        times_seconds.extend([genesis.founded_us / 1_000_000, policy.now_seconds]);
        times_seconds.sort_unstable();

        for pair in times_seconds.windows(2) {
            if policy.is_timely(pair[0], pair[1]) || self.audit.warnings.len() >= WARNINGS_MAX {
                continue;
            }
            let from = time::write(pair[0].saturating_mul(1_000_000));
            let until = time::write(pair[1].saturating_mul(1_000_000));
            self.audit.warnings.push(format!(
                "there is no trusted stamp between {from} and {until}, so blocks of that period \
                 could have been removed"
            ));
        }
    }

    /// Compares all statements with the blocks, and returns those that were stamped in time.
    fn check_blocks(&mut self, blocks: &mut Blocks<'_>) -> Result<Vec<Timely>, ObjectsError> {
        // In this order, each extent is read once, however many writers have stamped it.
        let mut claims = std::mem::take(&mut self.claims);
        claims.sort_by_key(|claim| claim.range);

        let mut timely = Vec::new();
        for claim in claims {
            let Span { first, last } = claim.range.heights;
            let Some(stamped) = blocks.stamped(&claim.range)? else {
                let is_gap = |height| blocks.listing.is_gap(Height(height), Height(height));
                let is_gap = (first..=last).any(is_gap);
                let what = format!("the archive lacks the blocks {first} to {last} that it covers");

                if blocks.all(claim.range.heights)?.is_some() {
                    let what = format!("it covers other blocks {first} to {last} than the archive");
                    self.fault(&claim.id, what);
                } else if is_gap {
                    self.warn(&claim.id, &what);
                } else {
                    self.fault(&claim.id, what);
                }
                continue;
            };

            let Some((policy, seconds)) = self.policy.zip(claim.trusted_seconds) else {
                continue;
            };
            self.audit.height = self.audit.height.max(Some(Height(last)));
            let is_timely = |block: &&Summary| policy.is_timely(block.time_seconds, seconds);
            if let (Some(first), Some(last)) = (stamped.iter().find(is_timely), stamped.last()) {
                timely.push(Timely {
                    range: claim.range,
                    first: *first,
                    last: *last,
                });
            }
        }
        Ok(timely)
    }
}
