//! `verify --evidence`, which checks exported evidence against the genesis file.

use std::collections::BTreeSet;
use std::path::Path;

use consortium_blocks::evidence::Evidence;
use consortium_blocks::{Genesis, Step};
use consortium_committee::{Height, Regency, ViewId};
use consortium_offline::forks::{Committees, ForkEvidence};
use serde::Serialize;
use serde_json::Value;

use crate::shared::evidence::{EvidenceFile, read};
use crate::shared::verification::Found;
use crate::shared::verification::comparison::AccusedReport;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, table, yes_or_no};
use crate::shell::terminal;

#[derive(Default, Serialize)]
struct Verdict {
    /// Whether all evidence is valid. Each entry says whether it also proves a fault.
    ok: bool,
    /// The valid evidence.
    evidence: Vec<Accusation>,
    /// The invalid evidence.
    faults: Vec<Found>,
}

/// Valid evidence against one member.
#[derive(Serialize)]
struct Accusation {
    #[serde(flatten)]
    accused: AccusedReport,
    kind: &'static str,
    view: ViewId,
    height: Height,
    regency: Regency,
}

/// An accusation, or the reason why its evidence is invalid.
type Checked = Result<Accusation, String>;

/// Verifies an evidence file, which is hexadecimal, the output of `faults -o json`, or the evidence
/// of a fork.
pub(crate) fn verify(common: &Common, path: &Path, genesis: &Genesis) -> Result<(), Failure> {
    let (checked, next) = match read(path)? {
        EvidenceFile::Faults { pieces, lists } => (
            check_faults(&pieces, lists, genesis),
            "do not act on this file. Check that --genesis belongs to the same ledger, or export \
             the evidence again with `consortium faults --api URL -o json > FILE`",
        ),
        EvidenceFile::Fork(text) => (
            check_fork(&text, genesis),
            "do not act on this file. Check that --genesis belongs to the same ledger, or ask the \
             sender for an unmodified copy",
        ),
    };

    let mut verdict = Verdict::default();
    for checked in checked {
        match checked {
            Ok(accusation) => verdict.evidence.push(accusation),
            Err(what) => verdict.faults.push(Found {
                file: path.display().to_string(),
                height: None,
                what,
                next: next.into(),
            }),
        }
    }
    verdict.ok = verdict.faults.is_empty() && !verdict.evidence.is_empty();

    Output::new(common).document(&verdict, Verdict::table)?;
    if verdict.ok {
        return Ok(());
    }

    let first = verdict.faults.into_iter().next();
    let what = first.map_or_else(
        || "the file contains no evidence".to_owned(),
        |found| found.what,
    );
    Err(Failure::violation(
        ErrorName::InvalidEvidence,
        format!("{}: {what}", path.display()),
        next,
    ))
}

/// Checks each of `pieces` against the committees to which the `lists` of committee changes lead.
fn check_faults(pieces: &[String], lists: Vec<Value>, genesis: &Genesis) -> Vec<Checked> {
    let mut committees = Committees::of(genesis);
    let mut broken = None;
    for list in lists {
        let walked = serde_json::from_value::<Vec<Step>>(list)
            .map_err(|error| error.to_string())
            .and_then(|steps| committees.extend(&steps).map_err(|error| error.to_string()));
        broken = broken.or(walked.err());
    }

    let checked = pieces.iter().map(|piece| {
        check_piece(piece, &committees).map_err(|what| match &broken {
            Some(broken) => format!("{what} ({broken})"),
            None => what,
        })
    });
    checked.collect()
}

fn check_piece(piece: &str, committees: &Committees<'_>) -> Checked {
    let bytes = hex::decode(piece).map_err(|error| format!("not hex: {error}"))?;
    let evidence = Evidence::from_bytes(&bytes).map_err(|error| error.to_string())?;
    let accused = committees.judge(&evidence);
    let accused = accused.map_err(|error| error.to_string())?;

    let (height, regency) = evidence.place();
    Ok(Accusation {
        accused: AccusedReport::new(&accused),
        kind: evidence.kind().name(),
        view: evidence.view(),
        height,
        regency,
    })
}

fn check_fork(text: &str, genesis: &Genesis) -> Vec<Checked> {
    let fork = match ForkEvidence::from_json(text).and_then(|evidence| evidence.check(genesis)) {
        Ok(fork) => fork,
        Err(error) => return vec![Err(error.to_string())],
    };

    let accusations = fork.signers.iter().map(|signer| Accusation {
        accused: AccusedReport::new(signer),
        kind: fork.kind.name(),
        view: fork.view,
        height: fork.heights[0],
        // A vote for a header belongs to no leader term.
        regency: Regency(0),
    });
    accusations.map(Ok).collect()
}

impl Verdict {
    fn table(&self) -> String {
        let heads = [
            "proved", "who", "kind", "view", "height", "regency", "id", "key",
        ];
        let rows = self.evidence.iter().map(|accusation| {
            let accused = &accusation.accused;
            vec![
                yes_or_no(accused.proved),
                accused.name.clone(),
                accusation.kind.to_owned(),
                accusation.view.to_string(),
                accusation.height.to_string(),
                accusation.regency.to_string(),
                accused.who.to_string(),
                accused.key.to_string(),
            ]
        });
        let rows: Vec<Vec<String>> = rows.collect();

        // Many pieces of evidence against one member share their reservations.
        let accusations = self.evidence.iter();
        let reservations = accusations.flat_map(|accusation| accusation.accused.reservations());
        let reservations: BTreeSet<String> = reservations.collect();

        let mut text = table(&heads, &rows);
        let invalid = self.faults.iter().map(|found| &found.what);
        for what in reservations.iter().chain(invalid) {
            text += &format!("\nnot proved: {}", terminal::line(what));
        }
        text
    }
}
