//! `verify --evidence`, which checks exported evidence against the genesis file.

use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use crate::blocks::evidence::{Evidence, EvidenceError, FaultKind, Law};
use crate::blocks::{Genesis, Step, ViewChain};
use crate::cli::shared::evidence::read;
use crate::cli::shared::verification::Found;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, table};
use crate::cli::shell::terminal;
use crate::committee::{Height, MemberId, Regency, ViewId};
use crate::crypto::Verifier;

#[derive(Default, Serialize)]
struct Verdict {
    ok: bool,
    /// The valid evidence.
    evidence: Vec<Proved>,
    /// The invalid evidence.
    faults: Vec<Found>,
}

/// A fault that the file proves.
#[derive(Serialize)]
struct Proved {
    who: MemberId,
    name: String,
    kind: FaultKind,
    view: ViewId,
    height: Height,
    regency: Regency,
}

/// Verifies an evidence file, which is hexadecimal or the output of `faults -o json`.
pub(crate) fn verify(common: &Common, path: &Path, genesis: &Genesis) -> Result<(), Failure> {
    let (pieces, lists) = read(path)?;
    let (chain, broken) = proved(genesis, lists);

    let next = "do not act on this file. Check that --genesis belongs to the same ledger, or \
                export the evidence again with `consortium faults --api URL -o json > FILE`";
    let mut verdict = Verdict::default();
    for piece in pieces {
        let checked = check(&piece, genesis, &chain).map_err(|what| match &broken {
            Some(broken) => format!("{what} ({broken})"),
            None => what,
        });
        match checked {
            Ok(proved) => verdict.evidence.push(proved),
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
        format!("{}: {what}", path.display()),
        next,
    ))
}

/// Builds the verified history of committees from the genesis file and each of the `lists` of
/// committee changes. Also returns the first verification error, if any.
fn proved(genesis: &Genesis, lists: Vec<Value>) -> (ViewChain, Option<String>) {
    let chain = ViewChain::of(genesis);
    let mut chain = chain.expect("a validated genesis file must define the first committee");
    let mut broken = None;

    for list in lists {
        let known = usize::try_from(chain.newest().view.id().0).unwrap_or(usize::MAX);
        let walked = serde_json::from_value::<Vec<Step>>(list)
            .map_err(|error| error.to_string())
            .and_then(|steps| {
                let later = steps.get(known..).unwrap_or_default();
                let walked = chain.walk(later, &Verifier::ed25519());
                walked.map_err(|error| error.to_string())
            });
        broken = broken.or(walked.err());
    }

    (chain, broken)
}

fn check(piece: &str, genesis: &Genesis, chain: &ViewChain) -> Result<Proved, String> {
    let bytes = hex::decode(piece).map_err(|error| format!("not hex: {error}"))?;
    let evidence = Evidence::from_bytes(&bytes).map_err(|error| error.to_string())?;
    let view = evidence.view();
    let newest = chain.newest().view.id();
    let seated = chain.get(view).ok_or_else(|| {
        format!(
            "the evidence is from view {view}, but the view chain in the file ends at view \
             {newest}, so the committee that signed it is unknown"
        )
    })?;

    let law = Law {
        view: &seated.view,
        bounds: &genesis.parameters.bounds(),
        ahead_max: genesis.parameters.ahead_max,
        verifier: &Verifier::ed25519(),
    };
    let (seat, kind) = evidence.check(&law).map_err(|error| error.to_string())?;
    let accused = seated.at(seat);
    let (identity, name) = accused.ok_or_else(|| EvidenceError::OtherView.to_string())?;

    let (height, regency) = evidence.place();
    Ok(Proved {
        who: MemberId::of(&identity),
        name: name.to_owned(),
        kind,
        view,
        height,
        regency,
    })
}

impl Verdict {
    fn table(&self) -> String {
        let heads = ["proved", "who", "kind", "view", "height", "regency", "id"];
        let proved = self.evidence.iter().map(|fault| {
            vec![
                "yes".to_owned(),
                fault.name.clone(),
                fault.kind.name().to_owned(),
                fault.view.to_string(),
                fault.height.to_string(),
                fault.regency.to_string(),
                fault.who.to_string(),
            ]
        });
        let rows: Vec<Vec<String>> = proved.collect();

        let mut text = table(&heads, &rows);
        for found in &self.faults {
            text += &format!("\nnot proved: {}", terminal::line(&found.what));
        }
        text
    }
}
