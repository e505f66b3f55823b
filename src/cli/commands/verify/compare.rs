//! `verify --proof` with further proofs or with an archive, which looks for a fork between them.
//! An application may also combine the proofs into evidence for the first one.
//!
//! Invariants:
//! - The report is `ok`, and says what a proof shows, only if both sides have the same history,
//!   or if they are combined as evidence and show no fork. Enforced by `with_proofs`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use consortium_blocks::Genesis;
use consortium_crypto::{Digest, Domain};
use consortium_offline::ReadArchiveError;
use consortium_offline::forks::{self, Comparison, Fork, ForkKind, History, Unknown};
use consortium_storage::{Access, Objects, without_secrets};
use consortium_util::fs::create_file;

use crate::shared::verification::comparison::{ComparisonReport, ForkReport, Outcome};
use crate::shared::verification::proof::{DISTRUST, Proofs};
use crate::shared::verification::stored::archive_failure;
use crate::shared::verification::{Found, Report};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::output::say;
use crate::shell::packaged;

const AFTER_FORK: &str = "signatures cannot show which side is the true one, and the keys may \
    have been stolen. Keep both sides, and send the evidence to the other organisations, which can \
    check it with `consortium verify --genesis FILE --evidence FILE`";
const CHECK_ARCHIVE: &str = "the proof is not confirmed. Check the archive with `consortium \
    verify --genesis FILE --archive URL`, or compare the proof with another archive";

/// A valid proof file.
struct Valid<'a> {
    path: &'a Path,
    bytes: Vec<u8>,
    history: History<'a>,
}

/// Verifies two or more proofs, and compares their histories. The report is about the first.
pub(super) fn with_proofs<P: Proofs>(
    paths: &[PathBuf],
    genesis: &Genesis,
) -> Result<Report, Failure> {
    let mut reports = Vec::new();
    let mut files = Vec::new();
    for path in paths {
        let (report, file) = verified::<P>(path, genesis)?;
        let Some(file) = file else {
            return Ok(report);
        };
        reports.push(report);
        files.push(file);
    }
    let mut report = reports.remove(0);

    // The worst result of any pair counts.
    let mut pair = (&files[0], &files[1]);
    let mut comparison = Comparison::SameHistory;
    for (index, one) in files.iter().enumerate() {
        for other in &files[index + 1..] {
            let found = forks::compare(&one.history, &other.history);
            if found != Comparison::SameHistory && !matches!(comparison, Comparison::Fork(_)) {
                pair = (one, other);
                comparison = found;
            }
        }
    }

    let others = Vec::from_iter(files[1..].iter().map(|file| &file.bytes[..]));
    let is_combined = P::combine(&mut report, &files[0].bytes, &others, genesis)?;

    // The states within one file are not linked either.
    if is_combined && matches!(comparison, Comparison::Unknown(_)) {
        return Ok(report);
    }

    let other = pair.1.path.display().to_string();
    let mut report = conclude(report, pair.0.path, other, comparison);
    if let Some(comparison) = &mut report.comparison
        && report.ok
    {
        comparison.statement = reports.remove(0).statement;
    }
    Ok(report)
}

/// Verifies a proof, and compares its header with the one in the archive at `url`.
pub(super) fn with_archive<P: Proofs>(
    path: &Path,
    url: &str,
    genesis: &Genesis,
) -> Result<Report, Failure> {
    let (report, file) = verified::<P>(path, genesis)?;
    let Some(Valid { history, .. }) = file else {
        return Ok(report);
    };

    let objects = Objects::open(url, Access::Read)?;
    let comparison = match forks::compare_with_archive(&history, &objects, genesis) {
        Ok(comparison) => comparison,
        Err(ReadArchiveError::Unreadable(error)) => return Err(archive_failure(error)),
        Err(ReadArchiveError::Invalid { object, what }) => {
            let mut report = unconfirmed(report);
            report.faults.push(Found {
                file: object,
                height: Some(report.height),
                what,
                next: CHECK_ARCHIVE.into(),
            });
            return Ok(report);
        }
    };
    Ok(conclude(report, path, without_secrets(url), comparison))
}

/// Verifies the proof at `path`, and returns the file too if it is valid.
fn verified<'a, P: Proofs>(
    path: &'a Path,
    genesis: &'a Genesis,
) -> Result<(Report, Option<Valid<'a>>), Failure> {
    let mut file = Recorder {
        file: File::open(path).map_err(|error| Failure::file(path, &error))?,
        bytes: Vec::new(),
    };
    let report = P::read(path, &mut file, genesis)?;
    if !report.ok {
        return Ok((report, None));
    }

    let history = History::of_proof_file(genesis, &file.bytes).map_err(|error| {
        Failure::violation(
            ErrorName::VerificationFailed,
            format!("{}: {error}", path.display()),
            DISTRUST,
        )
    })?;
    let bytes = file.bytes;
    Ok((
        report,
        Some(Valid {
            path,
            bytes,
            history,
        }),
    ))
}

/// Keeps the bytes that are read from a file, because a pipe cannot be read again.
struct Recorder {
    file: File,
    bytes: Vec<u8>,
}

impl Read for Recorder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// Adds the result of comparing the valid proof at `path` with `other` to its report.
fn conclude(mut report: Report, path: &Path, other: String, comparison: Comparison) -> Report {
    let height = report.height;
    if comparison != Comparison::SameHistory {
        report = unconfirmed(report);
    }

    let outcome = match comparison {
        Comparison::SameHistory => Outcome::SameHistory,
        Comparison::Fork(fork) => {
            let fork_report = ForkReport::new(&fork, save(&fork));
            report.faults.push(Found {
                file: path.display().to_string(),
                height: Some(height),
                what: format!("it conflicts with {other}: {}", describe(&fork)),
                next: AFTER_FORK.into(),
            });
            Outcome::Fork(fork_report)
        }
        Comparison::Unknown(Unknown::Unlinked) => Outcome::Unknown {
            why: "both proofs are valid, but they cannot be compared, because neither has the \
                  blocks between the two"
                .into(),
            next: "compare each of them with an archive, by `consortium verify --genesis FILE \
                   --proof FILE --archive URL`",
        },
        Comparison::Unknown(Unknown::AboveArchive { end }) => Outcome::Unknown {
            why: format!(
                "the archive cannot confirm the proof of block {height}, because it ends at block \
                 {end}"
            ),
            next: "repeat this command when the archive has caught up",
        },
        Comparison::Unknown(Unknown::NotArchived) => Outcome::Unknown {
            why: format!("the archive cannot confirm the proof, because it lacks block {height}"),
            next: "compare the proof with another archive that has this block",
        },
    };

    report.comparison = Some(ComparisonReport {
        with: other,
        outcome,
        statement: None,
    });
    report
}

/// Returns a failed report that identifies the proof's block, but leaves out what the proof shows.
fn unconfirmed(report: Report) -> Report {
    Report {
        finality: report.finality,
        members: report.members,
        height: report.height,
        digest: report.digest,
        blocks: report.blocks,
        views: report.views,
        signatures: report.signatures,
        ..Report::default()
    }
}

fn describe(fork: &Fork) -> String {
    let [low, high] = fork.heights;
    let blocks = match fork.kind {
        ForkKind::Equivocation => format!("two different blocks at height {low}"),
        ForkKind::AboveEnd => format!("its own end at height {low}, and also a block {high}"),
        ForkKind::OtherHistory => {
            format!("a block {low}, and a block {high} that does not descend from it")
        }
    };

    let names = Vec::from_iter(fork.signers.iter().map(|signer| signer.name.as_str()));
    format!(
        "the committee of view {} certified {blocks}, and the keys of {} signed both",
        fork.view,
        names.join(", ")
    )
}

/// Writes the evidence to the working directory, and returns its path. A failure is only a warning,
/// because it must not hide the fork.
fn save(fork: &Fork) -> Option<PathBuf> {
    // The name depends on the contents, so a repeated command finds its own file.
    let text = fork.evidence.to_json();
    let digest = Digest::of(Domain::Audit, text.as_bytes()).to_string();
    let path = PathBuf::from(format!("fork-{}-{}.json", fork.heights[0], &digest[..12]));

    let written = packaged::as_owner(&path, || {
        if path.is_file() && fs::read(&path)? == text.as_bytes() {
            return Ok(());
        }
        create_file(&path, text.as_bytes())
    });
    let why = match written {
        Ok(Ok(())) => return Some(path),
        Ok(Err(error)) => error.to_string(),
        Err(failure) => failure.what,
    };
    say(format!(
        "warning: cannot write the evidence to {}: {why}. Repeat this command in an empty \
         directory in which you can write",
        path.display()
    ));
    None
}
