//! Adds an archive's time stamps to the report of `verify`.
//!
//! Without `--timestamp-ca`, no stamp proves a time, and only damage is a fault. With it, the user
//! asks for evidence of time, so a block that was not stamped in time fails the verification.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use consortium_blocks::{BlockRef, Genesis};
use consortium_committee::Height;
use consortium_offline::stamps::{Coverage, Covering, Policy, audit_stamps, covering_stamp};
use consortium_storage::{Access, Objects, without_secrets};
use serde::Serialize;

use crate::shared::time_stamps::{now_seconds, read_roots, write_time};
use crate::shared::verification::proof::ProofReport;
use crate::shared::verification::{Found, Report};
use crate::shell::failure::Failure;
use crate::shell::output::say;

/// The default of `--timestamp-within`. It allows for an outage that lasts over a holiday, and is
/// well below the usual lifetime of a committee's keys.
const DELAY_MAX: Duration = Duration::from_hours(7 * 24);

const UNCHECKED: &str = "name the authority that you trust with --timestamp-ca FILE";
const DISTRUST: &str = "a forgery with old keys would look like this, so try another member's \
    archive, and check --timestamp-ca. If you know that stamping began later or was interrupted, \
    allow for that with --timestamp-within";
const EARLIER_TIMES: &str = "note: the stamp dates this block, and does not confirm the earlier \
    times that the proof shows. For those, run the command without --proof";
const REPAIR: &str = "restore the stamp or the blocks from a copy of the archive. If blocks are \
    missing, a member that has them can archive them again";

#[derive(Debug, Args)]
pub(crate) struct StampOptions {
    /// Require time stamps from an authority under one of the root certificates in this file.
    #[arg(long, value_name = "FILE", requires = "archive")]
    #[arg(conflicts_with_all = ["evidence", "views"], env = "CONSORTIUM_VERIFY_TIMESTAMP_CA")]
    timestamp_ca: Option<PathBuf>,
    /// How long after a block its first time stamp may have been made [default: 7days].
    #[arg(long, value_name = "DURATION", requires = "timestamp_ca")]
    #[arg(value_parser = humantime::parse_duration, env = "CONSORTIUM_VERIFY_TIMESTAMP_WITHIN")]
    timestamp_within: Option<Duration>,
}

/// The result of checking the time stamp of a proof's block.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ProofStamp {
    status: &'static str,
    existed_by: Option<String>,
    authority: Option<String>,
    /// The statement in the archive, for `openssl ts`.
    object: Option<String>,
    pub(crate) summary: String,
}

/// The time stamps of a whole archive.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ArchiveStamps {
    count: u64,
    trusted: u64,
    /// The newest block that a trusted stamp covers.
    height: Option<Height>,
    /// The time of the newest trusted stamp.
    newest: Option<String>,
    warnings: Vec<String>,
    #[serde(skip)]
    pub(crate) summary: String,
}

impl StampOptions {
    fn policy(&self) -> Result<Option<Policy>, Failure> {
        let Some(path) = &self.timestamp_ca else {
            return Ok(None);
        };
        Ok(Some(Policy {
            roots: read_roots(path)?,
            delay_max: self.delay_max(),
            now_seconds: now_seconds(),
        }))
    }

    fn delay_max(&self) -> Duration {
        self.timestamp_within.unwrap_or(DELAY_MAX)
    }

    /// Checks the stamp of the proof in `report`, or all stamps if it is about the archive itself.
    /// Nothing is checked after a fault, because stamps say nothing about invalid blocks.
    pub(crate) fn check(
        &self,
        url: &str,
        genesis: &Genesis,
        report: &mut Report,
    ) -> Result<(), Failure> {
        if !report.ok {
            return Ok(());
        }

        let objects = Objects::open(url, Access::Read)?;
        let policy = self.policy()?;
        let faults = if report.proof.is_some() {
            let coverage = covering_stamp(
                &objects,
                genesis,
                report.height,
                report.digest,
                policy.as_ref(),
            )?;
            self.check_proof(coverage, url, report)
        } else {
            self.check_archive(&objects, url, genesis, policy.as_ref(), report)?
        };

        report.ok = faults.is_empty();
        report.faults.extend(faults);
        Ok(())
    }

    fn check_proof(&self, coverage: Coverage, url: &str, report: &mut Report) -> Vec<Found> {
        let height = report.height;
        let stamp = self.describe(&coverage, height);

        let mut faults = Vec::new();
        match coverage {
            Coverage::Late(_) | Coverage::Missing { .. } => {
                faults.push(untimely(url, height, stamp.summary.clone()));
            }
            Coverage::Lapsed(_) | Coverage::Pending { .. } => {
                say(format!("warning: {}", stamp.summary));
            }
            Coverage::Stamped(_) | Coverage::Unchecked { .. } => {}
        }

        // A block's signers can also give false times to the older versions in its state.
        let is_transaction = matches!(report.proof, Some(ProofReport::Transaction { .. }));
        if stamp.existed_by.is_some() && !is_transaction {
            say(EARLIER_TIMES);
        }

        report.time_stamp = Some(stamp);
        faults
    }

    fn describe(&self, coverage: &Coverage, height: Height) -> ProofStamp {
        let delay = humantime::format_duration(self.delay_max());
        let existed = |stamp: &Covering| {
            let time = write_time(stamp.existed_by_seconds);
            let authority = &stamp.authority;
            format!("block {height} existed by {time}, according to {authority:?}")
        };
        let reason = |rejected: &Option<String>| match rejected {
            Some(why) => format!(" ({why})"),
            None => String::new(),
        };

        let (status, stamp, summary) = match coverage {
            Coverage::Stamped(stamp) => ("stamped", Some(stamp), existed(stamp)),
            Coverage::Lapsed(stamp) => {
                let expiry = write_time(stamp.expiry_seconds);
                let summary = format!(
                    "{}, but only if that authority's keys have stayed secret. One of its \
                     certificates expired at {expiry}, and no trusted stamp renews this one until \
                     today",
                    existed(stamp)
                );
                ("lapsed", Some(stamp), summary)
            }
            Coverage::Late(stamp) => {
                let summary = format!(
                    "the first time stamp is more than {delay} later than the block. It shows only \
                     that {}",
                    existed(stamp)
                );
                ("late", Some(stamp), summary)
            }
            Coverage::Pending { rejected } => {
                let why = reason(rejected);
                let summary = format!("block {height} has no trusted time stamp yet{why}");
                ("pending", None, summary)
            }
            Coverage::Missing { rejected } => {
                let why = reason(rejected);
                let summary =
                    format!("block {height} has no trusted time stamp, and should have one{why}");
                ("missing", None, summary)
            }
            Coverage::Unchecked {
                claimed: Some(stamp),
            } => {
                let summary = format!(
                    "{}, but that is not proved until you {UNCHECKED}",
                    existed(stamp)
                );
                ("unchecked", None, summary)
            }
            Coverage::Unchecked { claimed: None } => {
                ("none", None, format!("block {height} has no time stamp"))
            }
        };

        ProofStamp {
            status,
            existed_by: stamp.map(|stamp| write_time(stamp.existed_by_seconds)),
            authority: stamp.map(|stamp| stamp.authority.clone()),
            object: stamp.map(|stamp| stamp.object.clone()),
            summary,
        }
    }

    fn check_archive(
        &self,
        objects: &Objects,
        url: &str,
        genesis: &Genesis,
        policy: Option<&Policy>,
        report: &mut Report,
    ) -> Result<Vec<Found>, Failure> {
        let verified = BlockRef {
            height: report.height,
            digest: report.digest,
        };
        let audit = audit_stamps(objects, genesis, verified, policy)?;
        if audit.stamps == 0 && policy.is_none() {
            return Ok(Vec::new());
        }

        let mut faults = Vec::from_iter(audit.faults.into_iter().map(|fault| Found {
            file: fault.file,
            height: Some(Height(fault.height)),
            what: fault.what,
            next: REPAIR.into(),
        }));
        let delay = humantime::format_duration(self.delay_max());
        for height in audit.late {
            let what = format!(
                "blocks from {height} on are missing, or got no trusted time stamp within {delay}"
            );
            faults.push(untimely(url, height, what));
        }
        if let Some(height) = audit.foreign {
            let what = "the stamped blocks are not on the chain that was verified";
            faults.push(untimely(url, height, what.into()));
        }
        if policy.is_some() && audit.trusted == 0 {
            say("warning: the archive has no trusted time stamp");
        }
        for warning in &audit.warnings {
            say(format!("warning: {warning}"));
        }

        let count = audit.stamps;
        let trusted = audit.trusted;
        let newest = audit.newest_seconds.map(write_time);
        let summary = match (audit.height, &newest) {
            (Some(height), Some(newest)) => {
                format!("{trusted} of {count} are trusted, up to block {height} and until {newest}")
            }
            _ if policy.is_some() => {
                format!("{trusted} of {count} are trusted, and cover no block")
            }
            _ => format!("{count}, which prove no time unless you {UNCHECKED}"),
        };

        report.time_stamps = Some(ArchiveStamps {
            count,
            trusted,
            height: audit.height,
            newest,
            warnings: audit.warnings,
            summary,
        });
        Ok(faults)
    }
}

fn untimely(url: &str, height: Height, what: String) -> Found {
    Found {
        file: without_secrets(url),
        height: Some(height),
        what,
        next: DISTRUST.into(),
    }
}
