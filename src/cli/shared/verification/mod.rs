//! The report on a proof or on a stored ledger that has been verified.

pub(crate) mod comparison;
pub mod proof;
pub(crate) mod stamps;
pub mod statement;
pub mod stored;

use std::path::Path;

use consortium_api::Encoding;
use consortium_blocks::{Chance, Genesis, Predecessor};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::ClientError;
use consortium_offline::MissingBlocks;
use serde::Serialize;

use self::comparison::ComparisonReport;
use self::proof::ProofReport;
use crate::shared::error_probability;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::NextStep;
use crate::shell::options::Common;
use crate::shell::output::{pairs, say, short};
use crate::shell::terminal;

/// The output of `verify`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// Whether every check has passed.
    pub ok: bool,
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
    pub members: Option<usize>,
    /// The height of the last verified block.
    pub height: Height,
    /// The time of the certified block in a proof file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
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
    /// Whether the faults may lie in this program's application and not in the data.
    #[serde(skip)]
    pub suspects_program: bool,
    /// The blocks that an archive lacks, and that its checkpoints make up for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gaps: Option<Vec<MissingBlocks>>,
    /// The number of closed prefixes in an archive, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed_books: Option<u64>,

    /// The books that an archive lacks, although that is not a fault.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent_books: Vec<BookElsewhere>,
    /// The number of forgettable values that an archive lacks, and that have not been erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_values: Option<u64>,
    /// By when a proof's block existed, if the proof was checked against an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time_stamp: Option<stamps::ProofStamp>,
    /// The time stamps in an archive, if it has any or they were demanded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time_stamps: Option<stamps::ArchiveStamps>,
    /// The checks that have failed.
    pub faults: Vec<Found>,
    /// A description of the statement that a proof file proves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The value that the proof's attachment discloses, and how it is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disclosed: Option<String>,
    /// How `disclosed` is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disclosed_encoding: Option<Encoding>,
    /// Which document the file in `--file` is, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The values that a proof file shows to have been written.
    #[serde(skip)]
    pub values: Vec<proof::ProvedValue>,
    /// The facts that a proof file proves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) proof: Option<ProofReport>,
    /// The comparison of a proof file with another one or with an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) comparison: Option<ComparisonReport>,
    /// The newest view (epoch) that was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) view: Option<ViewReport>,
    /// The earlier ledger that this one was restored from, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) successor_of: Option<OriginReport>,
}

/// A closed prefix whose book must be read from another archive.
#[derive(Clone, Debug, Serialize)]
pub struct BookElsewhere {
    /// The closed prefix.
    pub prefix: String,
    /// How `prefix` is written.
    pub encoding: Encoding,
    /// The members that have a copy.
    pub keepers: Vec<Keeper>,
}

/// A member that has confirmed a copy of a book.
#[derive(Clone, Debug, Serialize)]
pub struct Keeper {
    /// Its name.
    pub member: String,
    /// The address of its archive.
    pub location: String,
}

/// Identifies the earlier ledger and block that this ledger was restored from, and says how
/// thoroughly that origin was checked.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OriginReport {
    #[serde(flatten)]
    pub(crate) predecessor: Predecessor,
    /// How this ledger's origin in an earlier ledger was checked. `named` means that it was not
    /// checked. `document` means that the earlier ledger's genesis file matches. `replayed` means
    /// that the whole earlier chain was verified and ends at the stated block.
    pub(crate) followed: &'static str,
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
pub struct Found {
    /// The file or object that has failed.
    pub file: String,
    /// The height of the block that is affected.
    pub height: Option<Height>,
    /// A description of the fault.
    pub what: String,
    /// What to do about the thing that has failed this check.
    #[serde(skip)]
    pub next: NextStep,
}

impl Found {
    /// Describes the proof file at `path`, which has failed with `error`.
    pub(crate) fn invalid_proof(path: &Path, error: &ClientError) -> Self {
        let next = "do not trust this file; check that --genesis belongs to its ledger, and ask \
                    the sender for an unmodified proof";
        Self {
            file: path.display().to_string(),
            height: None,
            what: error.to_string(),
            next: next.into(),
        }
    }
}

/// Returns the path in `--genesis`. The genesis file in the data being verified is not trusted.
pub(crate) fn trusted_genesis(common: &Common) -> Result<&Path, Failure> {
    common.genesis.as_deref().ok_or_else(|| {
        Failure::usage(
            ErrorName::NeedsGenesis,
            "--genesis is required, because it is the root of trust",
            "add --genesis FILE with a copy of the ledger's genesis.json that you trust",
        )
    })
}

impl Report {
    /// Returns success, or the first fault as an error.
    pub fn verdict(&self) -> Result<(), Failure> {
        if self.ok {
            return Ok(());
        }

        let Some(first) = self.faults.first() else {
            let comparison = self.comparison.as_ref();
            let undecided = comparison.and_then(ComparisonReport::undecided);
            return Err(undecided.unwrap_or_else(|| {
                Failure::violation(ErrorName::VerificationFailed, "verification failed", "")
            }));
        };
        let what = format!("{}: {}", first.file, first.what);
        Err(Failure::violation(
            ErrorName::VerificationFailed,
            what,
            first.next.clone(),
        ))
    }

    /// Fails if the report is about a transaction that the ledger has rejected, because its valid
    /// proof would otherwise pass for the proof of a write.
    pub(crate) fn require_success(&self) -> Result<(), Failure> {
        match &self.proof {
            Some(ProofReport::Transaction { result, .. }) if result.code != 0 => {
                Err(Failure::refused(
                    ErrorName::Rejected,
                    "the proof is valid, but it shows that the ledger rejected the transaction",
                    "do not rely on its keys and values, because it has changed nothing",
                ))
            }
            Some(_) | None => Ok(()),
        }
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
        if let Some(stamp) = &self.time_stamp {
            rows.push(("time_stamp", stamp.summary.clone()));
        }
        if let Some(stamps) = &self.time_stamps {
            rows.push(("time_stamps", stamps.summary.clone()));
        }
        if let Some(digest) = &self.state_digest {
            rows.push(("state_digest", digest.to_string()));
        }
        rows.push(("blocks", self.blocks.to_string()));
        rows.extend(
            self.closed_books
                .map(|count| ("closed_books", count.to_string())),
        );
        if !self.absent_books.is_empty() {
            rows.push(("absent_books", self.absent_books.len().to_string()));
        }
        if let Some(count) = self.missing_values {
            rows.push(("missing_values", count.to_string()));
        }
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
        rows.extend(self.comparison.iter().flat_map(ComparisonReport::rows));
        if let Some(origin) = &self.successor_of {
            let Predecessor { chain, height, .. } = origin.predecessor;
            let followed = origin.followed;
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

        if let Some(ProofReport::Application(proof)) = &self.proof {
            return format!("{}\n\n{}", pairs(&rows), proof.table);
        }
        pairs(&rows)
    }
}
