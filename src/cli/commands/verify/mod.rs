//! The `verify` command, which checks a proof, a member's directory or an archive.
//!
//! The genesis file is the only thing that is trusted. The command writes nothing, contacts no
//! member except for `--views`, and exits with 4 if a check fails. The checks themselves are in
//! `blocks::proof` and `offline::verify`. See `docs/use/proofs.md`.
//!
//! Invariants:
//! - The advice for a fault comes from the check that found it, and never from the options, which
//!   may name a healthy directory or archive as well. Enforced by `Found`.

mod books;
pub(crate) mod views;

use std::path::Path;
use std::time::Instant;

use consortium_datadir::member_dir::read_genesis;
use consortium_offline::MissingBlocks;
use serde::Serialize;

use crate::api::Encoding;
use crate::blocks::{Chance, Genesis, Predecessor};
use crate::cli::args::{Common, VerifyArgs};
use crate::cli::commands::faults;
use crate::cli::shared::error_probability;
use crate::cli::shared::verification::document;
use crate::cli::shared::verification::proof::{ProofReport, of_proof};
use crate::cli::shared::verification::stored::{self, StoredLedger};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::next_step::NextStep;
use crate::cli::shell::output::{Output, pairs, say, short};
use crate::cli::shell::terminal;
use crate::committee::{Height, MemberId, ViewId};
use crate::crypto::{Digest, PublicKey};

/// Advice for an earlier ledger that is not the one that the successor names. Its data may be all
/// that is left of that ledger, so the advice never discards any.
const OTHER_PREDECESSOR: &str = "check the --predecessor options, or try another copy of the \
    earlier ledger. Until one matches, do not rely on what this ledger has inherited";

/// The output of `verify`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) ok: bool,
    /// Whether finality rests on a certificate or is probabilistic.
    pub(crate) finality: String,
    /// The error probability in the last verified view, if finality is probabilistic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) chance: Option<Chance>,
    /// The assumptions under which that error probability (`chance`) holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) assumes: Option<&'static str>,
    /// The number of members in the last verified view, or `None` to use the number of founders.
    #[serde(skip)]
    pub(crate) members: Option<usize>,
    pub(crate) height: Height,
    /// The time of the certified block in a proof file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<String>,
    pub(crate) digest: Digest,
    pub(crate) state_digest: Option<Digest>,
    pub(crate) blocks: u64,
    pub(crate) views: u64,
    pub(crate) checkpoints: u64,
    pub(crate) signatures: u64,
    /// The number of completed rounds whose signatures are stored in the member's directory. It
    /// applies only to the `quorum-broadcast` finality protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) finished_rounds: Option<u64>,
    pub(crate) seconds: f64,
    /// The blocks that an archive lacks, and that its checkpoints make up for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) gaps: Option<Vec<MissingBlocks>>,
    /// The number of closed prefixes in an archive, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) closed_books: Option<u64>,
    pub(crate) faults: Vec<Found>,
    /// What a proof file proves, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) statement: Option<String>,
    /// The value that the proof's attachment discloses, and how it is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disclosed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disclosed_encoding: Option<Encoding>,
    /// Which document the file in `--file` is, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) file: Option<String>,
    /// The values that a proof file shows to have been written.
    #[serde(skip)]
    pub(crate) values: Vec<document::ProvedValue>,
    /// The facts that a proof file proves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proof: Option<ProofReport>,
    /// The newest view (epoch) that was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) view: Option<ViewReport>,
    /// The earlier ledger that this one was restored from, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) successor_of: Option<Link>,
}

/// Identifies the earlier ledger and block that this ledger was restored from, and says how
/// thoroughly that origin was checked.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Link {
    #[serde(flatten)]
    predecessor: Predecessor,
    /// How this ledger's origin in an earlier ledger was checked. `named` means that it was not
    /// checked. `document` means that the earlier ledger's genesis file matches. `replayed` means
    /// that the whole earlier chain was verified and ends at the stated block.
    followed: &'static str,
}

/// The newest view (epoch) in a verified history of committees.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ViewReport {
    pub(crate) id: ViewId,
    /// The committee members, ordered by their index in the committee.
    pub(crate) committee: Vec<SeatReport>,
}

/// A committee member and its consensus key.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SeatReport {
    pub(crate) id: MemberId,
    pub(crate) name: String,
    pub(crate) key: Option<PublicKey>,
}

/// A failed check.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Found {
    pub(crate) file: String,
    pub(crate) height: Option<Height>,
    pub(crate) what: String,
    /// What to do about the thing that has failed this check.
    #[serde(skip)]
    pub(crate) next: NextStep,
}

pub(crate) fn run(common: &Common, args: &VerifyArgs) -> Result<(), Failure> {
    let genesis_file = trusted_genesis(common)?;
    let genesis = read_genesis(genesis_file)?;
    if let Some(evidence) = &args.evidence {
        return faults::verify(common, evidence, &genesis);
    }
    if args.views {
        return crate::cli::on_runtime(views::verify(common, args, &genesis));
    }

    let start = Instant::now();
    let mut report = match (&args.proof, &common.dir, &args.archive) {
        // The directory may come from the environment, so it yields to the other options.
        (Some(proof), _, None) => of_proof(proof, &genesis)?,
        (None, Some(dir), None) => StoredLedger::Member(dir).verify(common, &genesis)?,
        (None, _, Some(url)) => of_archive(common, url, &genesis, genesis_file)?,
        (None, None, None) if args.predecessor.is_some() => of_genesis(&genesis),
        _ => {
            return Err(Failure::usage(
                "'verify' needs exactly one thing to verify",
                "give one of --proof FILE, --evidence FILE, --dir MEMBER_DIR, --archive URL or \
                 --views",
            ));
        }
    };

    if let Some(path) = &args.file
        && report.ok
    {
        report.check_document(path)?;
    }
    check_predecessor(common, args, &genesis, &mut report)?;

    report.add_error_probability(&genesis);
    report.seconds = start.elapsed().as_secs_f64();
    Output::new(common).document(&report, Report::table)?;
    report.verdict()
}

/// Verifies the blocks and the closed books in an archive, which may have only one of the two.
fn of_archive(
    common: &Common,
    url: &str,
    genesis: &Genesis,
    genesis_file: &Path,
) -> Result<Report, Failure> {
    let (books, faults) = books::verify_books(common, url, genesis)?;
    let mut report = if books > 0 && !stored::has_blocks(url, genesis)? {
        say("note: this archive has closed books, but no blocks");
        of_genesis(genesis)
    } else {
        StoredLedger::Archive { url, genesis_file }.verify(common, genesis)?
    };

    report.ok &= faults.is_empty();
    report.faults.extend(faults);
    report.closed_books = Some(books).filter(|books| *books > 0);
    Ok(report)
}

/// Returns the path in `--genesis`. The genesis file in the data being verified is not trusted.
pub(crate) fn trusted_genesis(common: &Common) -> Result<&Path, Failure> {
    common.genesis.as_deref().ok_or_else(|| {
        Failure::usage(
            "--genesis is required, because it is the root of trust",
            "add --genesis FILE with a copy of the ledger's genesis.json that you trust",
        )
    })
}

/// Returns an initial report that covers only the genesis file. It is used when the command checks
/// nothing except which earlier ledger this one was restored from.
fn of_genesis(genesis: &Genesis) -> Report {
    let header = genesis.header();
    Report {
        ok: true,
        finality: "certificate".into(),
        digest: header.digest(),
        views: 1,
        ..Report::default()
    }
}

/// If this ledger was restored from an earlier one, checks the link between them as far as the
/// `--predecessor` options allow. Any fault is added to `report`.
pub(crate) fn check_predecessor(
    common: &Common,
    args: &VerifyArgs,
    genesis: &Genesis,
    report: &mut Report,
) -> Result<(), Failure> {
    let Some(predecessor) = genesis.successor_of else {
        return match &args.predecessor {
            None => Ok(()),
            Some(_) => Err(Failure::usage(
                "this ledger has no predecessor, because it was not restored from another \
                 ledger",
                "omit --predecessor",
            )),
        };
    };

    let mut link = Link {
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
                None => link.followed = "replayed",
            }
        } else {
            link.followed = "document";
        }
    }

    report.successor_of = Some(link);
    Ok(())
}

/// Returns the directory or archive of the earlier ledger, if the user gave one.
fn predecessor_source<'a>(
    args: &'a VerifyArgs,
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

impl Report {
    /// Returns success, or the first fault as an error.
    pub(crate) fn verdict(&self) -> Result<(), Failure> {
        if self.ok {
            return Ok(());
        }

        let Some(first) = self.faults.first() else {
            return Err(Failure::violation("verification failed", ""));
        };
        let what = format!("{}: {}", first.file, first.what);
        Err(Failure::violation(what, first.next.clone()))
    }

    /// Adds the error probability to the report if the ledger's finality is probabilistic.
    pub(crate) fn add_error_probability(&mut self, genesis: &Genesis) {
        match error_probability::for_members(
            genesis,
            self.members.unwrap_or(genesis.founders.len()),
        ) {
            Ok(None) => {}
            Ok(Some(chance)) => {
                self.finality = Chance::FINALITY.into();
                self.chance = Some(chance);
                self.assumes = error_probability::assumptions(genesis, chance.members);
            }
            Err(error) => say(format!(
                "note: only the committee's certificate was checked, because the group engine is \
                 unavailable: {error}"
            )),
        }
    }

    pub(crate) fn table(&self) -> String {
        let mut rows = vec![
            ("ok", self.ok.to_string()),
            ("finality", self.finality.clone()),
            ("height", self.height.to_string()),
            ("digest", self.digest.to_string()),
        ];
        if let Some(chance) = self.chance {
            let shown = "the committee's certificate only, because consensus by random sampling \
                         produces no signatures to verify";
            rows.splice(
                2..2,
                [
                    ("chance", chance.to_string()),
                    ("assumes", self.assumes.unwrap_or("-").into()),
                    ("checked", shown.into()),
                ],
            );
        }
        if let Some(statement) = &self.statement {
            rows.insert(1, ("proved", statement.clone()));
        }
        if let Some(file) = &self.file {
            rows.insert(1, ("file", file.clone()));
        }

        rows.extend(self.time.clone().map(|time| ("time", time)));
        if let Some(digest) = &self.state_digest {
            rows.push(("state_digest", digest.to_string()));
        }
        rows.push(("blocks", self.blocks.to_string()));
        rows.extend(
            self.closed_books
                .map(|count| ("closed_books", count.to_string())),
        );
        rows.push(("views", self.views.to_string()));
        rows.push(("signatures", self.signatures.to_string()));
        if let Some(rounds) = self.finished_rounds {
            rows.push(("finished_rounds", rounds.to_string()));
        }
        rows.push(("seconds", format!("{:.3}", self.seconds)));

        if let Some(proof) = &self.proof {
            rows.extend(proof.rows(self.time.as_deref().unwrap_or("-")));
        }
        if self.disclosed.is_some()
            && let [proved] = &self.values[..]
        {
            rows.push(("disclosed", terminal::value(&proved.value)));
        }
        if let Some(link) = &self.successor_of {
            let Predecessor { chain, height, .. } = link.predecessor;
            let followed = link.followed;
            rows.push(("successor_of", format!("{chain} at {height} ({followed})")));
        }
        for seat in self.view.iter().flat_map(|view| &view.committee) {
            let key = seat.key.map_or_else(|| "-".into(), short);
            rows.push(("seat", format!("{}  {}  {key}", seat.name, seat.id)));
        }
        for gap in self.gaps.iter().flatten() {
            rows.push(("gap", format!("blocks {} to {}", gap.first, gap.last)));
        }
        for found in &self.faults {
            rows.push(("fault", format!("{}: {}", found.file, found.what)));
        }

        if let Some(ProofReport::Page { table, .. } | ProofReport::Disclosure { table, .. }) =
            &self.proof
        {
            return format!("{}\n\n{table}", pairs(&rows));
        }
        pairs(&rows)
    }
}
