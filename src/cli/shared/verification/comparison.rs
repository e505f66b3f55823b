//! The parts of a report that name accused members, and that compare a proof with something else.

use std::path::PathBuf;

use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::PublicKey;
use consortium_offline::forks::{Accused, Fork};
use serde::Serialize;

use crate::shell::failure::{ErrorName, Failure};

/// A member whose consensus key has signed evidence.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AccusedReport {
    pub(crate) who: MemberId,
    pub(crate) name: String,
    /// Whether the name comes only from the evidence, and not from the genesis file.
    name_claimed: bool,
    identity: PublicKey,
    /// The consensus key.
    pub(crate) key: PublicKey,
    /// Whether the member is at fault without any assumption.
    pub(crate) proved: bool,
    /// What must be true for the member to be at fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    assumes: Option<String>,
}

impl AccusedReport {
    pub(crate) fn new(accused: &Accused) -> Self {
        let assumptions = accused.assumptions.iter();
        let conditions = Vec::from_iter(assumptions.map(|assumption| assumption.condition()));
        let proved = conditions.is_empty();

        Self {
            who: MemberId::of(&accused.identity),
            name: accused.name.clone(),
            name_claimed: accused.is_name_claimed,
            identity: accused.identity,
            key: accused.key,
            proved,
            assumes: (!proved).then(|| conditions.join(", and ")),
        }
    }

    /// Returns a sentence for everything about this member that is not proved.
    pub(crate) fn reservations(&self) -> Vec<String> {
        let name = &self.name;
        let mut sentences = Vec::new();
        if let Some(conditions) = &self.assumes {
            sentences.push(format!("{name} is at fault only if {conditions}"));
        }
        if self.name_claimed {
            sentences.push(format!(
                "the name {name} is not from the genesis file, so compare the id {} with `member \
                 list`",
                self.who
            ));
        }
        sentences
    }
}

/// The comparison of a proof with another proof or with an archive.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ComparisonReport {
    /// The other proof's path, or the archive's address.
    pub(crate) with: String,
    #[serde(flatten)]
    pub(crate) outcome: Outcome,
    /// The statement of the other proof, if it has the same history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) statement: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub(crate) enum Outcome {
    SameHistory,
    Fork(ForkReport),
    Unknown {
        why: String,
        #[serde(skip)]
        next: &'static str,
    },
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ForkReport {
    kind: &'static str,
    view: ViewId,
    heights: [Height; 2],
    /// The members that have signed both sides.
    signers: Vec<AccusedReport>,
    /// The file with the evidence, unless it could not be written.
    evidence_file: Option<PathBuf>,
}

impl ForkReport {
    pub(crate) fn new(fork: &Fork, evidence_file: Option<PathBuf>) -> Self {
        Self {
            kind: fork.kind.name(),
            view: fork.view,
            heights: fork.heights,
            signers: fork.signers.iter().map(AccusedReport::new).collect(),
            evidence_file,
        }
    }
}

impl ComparisonReport {
    /// Returns the error for a comparison without a result, which is not a failed check.
    pub(crate) fn undecided(&self) -> Option<Failure> {
        match &self.outcome {
            Outcome::Unknown { why, next } => {
                Some(Failure::refused(ErrorName::ComparisonUndecided, why, *next))
            }
            Outcome::SameHistory | Outcome::Fork(_) => None,
        }
    }

    /// Returns the lines of the table.
    pub(crate) fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = vec![("compared_with", self.with.clone())];
        match &self.outcome {
            Outcome::SameHistory => rows.push(("history", "the same".into())),
            Outcome::Unknown { why, .. } => rows.push(("history", format!("unknown: {why}"))),
            Outcome::Fork(fork) => {
                rows.push(("history", format!("forked ({})", fork.kind)));
                for signer in &fork.signers {
                    let AccusedReport { name, who, key, .. } = signer;
                    rows.push(("signed_both", format!("{name}  id {who}  key {key}")));
                }

                let reservations = fork.signers.iter().flat_map(AccusedReport::reservations);
                rows.extend(reservations.map(|sentence| ("not_proved", sentence)));
                if let Some(path) = &fork.evidence_file {
                    rows.push(("evidence", path.display().to_string()));
                }
            }
        }

        rows.extend(self.statement.clone().map(|text| ("also_proved", text)));
        rows
    }
}
