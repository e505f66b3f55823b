//! The `verify` command, which checks a proof, a member's directory or an archive.
//!
//! The genesis file is the only thing that is trusted. The command writes nothing but the evidence
//! of a fork, contacts no member except for `--views`, and exits with 4 if a check fails. The
//! checks themselves are in `blocks::proof`, `offline::verify` and `offline::forks`. See
//! `docs/use/proofs.md`.
//!
//! Invariants:
//! - The advice for a fault comes from the check that found it, and never from the options, which
//!   may name a healthy directory or archive as well. Enforced by `Found`.

mod compare;
pub(crate) mod evidence;
pub(crate) mod views;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use consortium_blocks::{Genesis, Predecessor, time};
use consortium_datadir::member_dir::read_genesis;

use crate::shared::reads::partial::Partial;
use crate::shared::verification::proof::Proofs;
use crate::shared::verification::stamps::StampOptions;
use crate::shared::verification::stored::StoredLedger;
use crate::shared::verification::{Found, OriginReport, Report, trusted_genesis};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::runtime::on_runtime;

/// Advice for an earlier ledger that is not the one that the successor names. Its data may be all
/// that is left of that ledger, so the advice never discards any.
const OTHER_PREDECESSOR: &str = "check the --predecessor options, or try another copy of the \
    earlier ledger. Until one matches, do not rely on what this ledger has inherited";

/// Advice for a successor that was restored on a machine with a slow clock.
const DATED_EARLY: &str = "run `consortium block 1`. If that block is not later than the earlier \
    ledger either, reads at a height can miss inherited records. In that case correct the clocks, \
    write a block, and restore this ledger again";

/// Options of `verify`, with the checks that an application adds. `()` has none.
pub trait Checks: Args {
    /// The forms of proof that are known.
    type Proofs: Proofs;

    /// Returns whether the options are about one proof, so that several would be ambiguous.
    fn needs_one_proof(&self) -> bool {
        false
    }

    /// Checks the options against the `report` of something that has passed its checks.
    fn check(&self, _report: &mut Report) -> Result<(), Failure> {
        Ok(())
    }

    /// Verifies the archive at `url` against `genesis`, which was read from `genesis_file`.
    fn of_archive(
        common: &Common,
        url: &str,
        genesis: &Genesis,
        genesis_file: &Path,
    ) -> Result<Report, Failure> {
        StoredLedger::Archive { url, genesis_file }.verify(common, genesis)
    }
}

impl Checks for () {
    type Proofs = ();
}

pub(crate) fn run<X: Checks>(common: &Common, args: &VerifyArgs<X>) -> Result<(), Failure> {
    let genesis_file = trusted_genesis(common)?;
    let genesis = read_genesis(genesis_file)?;
    if let Some(evidence) = &args.evidence {
        return evidence::verify(common, evidence, &genesis);
    }
    if args.views {
        return on_runtime(views::verify(common, args, &genesis));
    }

    let start = Instant::now();
    let mut report = match (&args.proof[..], &common.dir, &args.archive) {
        // The directory may come from the environment, so it yields to the other options.
        ([proof], _, None) => {
            let file = File::open(proof).map_err(|error| Failure::file(proof, &error))?;
            X::Proofs::read(proof, file, &genesis)?
        }
        ([proof], _, Some(url)) => compare::with_archive::<X::Proofs>(proof, url, &genesis)?,
        ([_, _, ..], _, None) if !args.more.needs_one_proof() => {
            compare::with_proofs::<X::Proofs>(&args.proof, &genesis)?
        }
        ([_, _, ..], ..) => {
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                "--archive and --file need exactly one proof",
                "leave them out, or give --proof once",
            ));
        }
        ([], Some(dir), None) => StoredLedger::Member(dir).verify(common, &genesis)?,
        ([], _, Some(url)) => X::of_archive(common, url, &genesis, genesis_file)?,
        ([], None, None) if args.predecessor.is_some() => of_genesis(&genesis),
        _ => {
            return Err(Failure::usage(
                ErrorName::MissingArgument,
                "'verify' needs exactly one thing to verify",
                "give one of --proof FILE, --evidence FILE, --dir MEMBER_DIR, --archive URL or \
                 --views",
            ));
        }
    };

    if let Some(url) = &args.archive {
        args.stamps.check(url, &genesis, &mut report)?;
    }
    if report.ok {
        args.more.check(&mut report)?;
    }
    check_predecessor(common, args, &genesis, &mut report)?;

    report.add_error_probability(&genesis);
    report.seconds = start.elapsed().as_secs_f64();
    let verdict = report
        .verdict()
        .and_then(|()| report.require_success())
        .and_then(|()| require_values(&report, args.partial));
    report.ok = verdict.is_ok();
    Output::new(common).document(&report, Report::table)?;
    verdict
}

/// Fails if an archive lacks forgettable values, because it then cannot replace another copy.
fn require_values(report: &Report, partial: Partial) -> Result<(), Failure> {
    let Some(count) = report.missing_values else {
        return Ok(());
    };
    partial.require(
        format!("the archive lacks {count} of the forgettable values that have not been erased"),
        "If a member has them, run `consortium archive` there to add them. ",
    )
}

/// Returns an initial report that covers only the genesis file. It is used when the command checks
/// nothing except which earlier ledger this one was restored from.
pub fn of_genesis(genesis: &Genesis) -> Report {
    let header = genesis.header();
    Report {
        ok: true,
        finality: "certificate".into(),
        digest: header.digest(),
        views: 1,
        ..Report::default()
    }
}

/// If this ledger was restored from an earlier one, checks that origin as far as the
/// `--predecessor` options allow. Any fault is added to `report`.
pub(crate) fn check_predecessor(
    common: &Common,
    args: &VerifyArgs<impl Args>,
    genesis: &Genesis,
    report: &mut Report,
) -> Result<(), Failure> {
    let Some(predecessor) = genesis.successor_of else {
        return match &args.predecessor {
            None => Ok(()),
            Some(_) => Err(Failure::usage(
                ErrorName::NoPredecessor,
                "this ledger has no predecessor, because it was not restored from another \
                 ledger",
                "omit --predecessor",
            )),
        };
    };

    let mut origin = OriginReport {
        predecessor,
        followed: "named",
    };
    if let Some(path) = &args.predecessor {
        let old = read_genesis(path)?;
        let mut wrong = |file: String, what: String| {
            report.ok = false;
            report.faults.push(Found {
                file,
                height: None,
                what,
                next: OTHER_PREDECESSOR.into(),
            });
        };

        // Without its blocks, we only know that the earlier ledger did not end before it began.
        let mut end_us = old.founded_us;
        let got = old.chain();
        let want = predecessor.chain;
        if got != want {
            wrong(
                path.display().to_string(),
                format!(
                    "it is the genesis file of chain {got}, but the successor names {want} as \
                     the chain that it was restored from"
                ),
            );
        } else if let Some(source) = predecessor_source(args, path) {
            let (checked, legacy) = source.final_state(common, &old)?;
            let found = checked.faults.into_iter().map(|found| found.what);
            let what = found
                .chain(differs(&legacy.predecessor, &predecessor))
                .next();
            match what {
                Some(what) => wrong(source.to_string(), what),
                None => origin.followed = "replayed",
            }
            end_us = legacy.carried.end_us().unwrap_or(end_us);
        } else {
            origin.followed = "document";
        }

        if origin.followed != "named" && genesis.founded_us < end_us {
            report.ok = false;
            report.faults.push(Found {
                file: path.display().to_string(),
                height: None,
                what: format!(
                    "this ledger had reached {}, but its successor is dated earlier, at {}",
                    time::write(end_us),
                    time::write(genesis.founded_us)
                ),
                next: DATED_EARLY.into(),
            });
        }
    }

    report.successor_of = Some(origin);
    Ok(())
}

/// Returns the directory or archive of the earlier ledger, if the user gave one.
fn predecessor_source<'a>(
    args: &'a VerifyArgs<impl Args>,
    genesis_file: &'a Path,
) -> Option<StoredLedger<'a>> {
    let archive = args.predecessor_archive.as_deref();
    let archive = archive.map(|url| StoredLedger::Archive { url, genesis_file });
    args.predecessor_dir
        .as_deref()
        .map(StoredLedger::Member)
        .or(archive)
}

/// Compares the last block of the earlier ledger (`got`) with the block that the restored ledger
/// claims to continue (`want`), and describes any difference.
fn differs(got: &Predecessor, want: &Predecessor) -> Option<String> {
    if got.height != want.height {
        let got = got.height;
        let want = want.height;
        return Some(format!(
            "it ends at height {got}, but the successor continues from {want}; use the directory \
             or archive that 'restore' read"
        ));
    }

    let parts = [
        ("header", got.digest, want.digest),
        ("state", got.state_digest, want.state_digest),
    ];
    let other = parts.into_iter().find(|(_, got, want)| got != want);
    other.map(|(what, got, want)| {
        format!("its {what} is {got}, but the successor names {want} in its genesis file")
    })
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs<X: Args> {
    /// Verify this proof file. Repeat it to add records that rules read, or to check for a fork.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Vec<PathBuf>,
    #[command(flatten)]
    more: X,
    /// Verify the evidence of a fork, or that from `faults -o json`, also as hexadecimal.
    #[arg(long, value_name = "FILE", conflicts_with = "proof")]
    pub(crate) evidence: Option<PathBuf>,
    /// Verify this archive. With --proof, only check that it has the proof's block.
    #[arg(long, value_name = "URL")]
    pub(crate) archive: Option<String>,
    /// Fetch the history of committees from the members and verify it.
    #[arg(long)]
    pub(crate) views: bool,
    /// Also check that this ledger was restored from the ledger with this genesis file.
    #[arg(long, value_name = "FILE")]
    pub(crate) predecessor: Option<PathBuf>,
    /// Replay the predecessor from this member directory, up to the block that was restored.
    #[arg(long, value_name = "DIR", requires = "predecessor")]
    pub(crate) predecessor_dir: Option<PathBuf>,
    /// Replay the predecessor from this archive, up to the block that was restored.
    #[arg(
        long,
        value_name = "URL",
        requires = "predecessor",
        conflicts_with = "predecessor_dir"
    )]
    pub(crate) predecessor_archive: Option<String>,
    #[command(flatten)]
    partial: Partial,
    #[command(flatten)]
    pub(crate) stamps: StampOptions,
}
