//! The `faults` command, which exports evidence of misbehaviour, and `verify --evidence`, which
//! checks it.
//!
//! Evidence consists of the accused member's own signatures, so the member that collected it need
//! not be trusted. Verifying it takes only the genesis file and the view chain (the signed history
//! of committees), which the export includes. `blocks::evidence` defines what counts as proof.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::Value;

use crate::api::Faults;
use crate::blocks::evidence::{Evidence, EvidenceError, FaultKind, Law};
use crate::blocks::{Genesis, STEPS_MAX, Step, ViewChain, saved_text};
use crate::cli::args::Common;
use crate::cli::commands::verify::Found;
use crate::cli::shell::failure::{Exit, Failure};
use crate::cli::shell::next_step::{NextStep, fill_member_note, next, on_ledger};
use crate::cli::shell::output::{Output, short, table};
use crate::cli::shell::target::{Target, Targets};
use crate::cli::shell::{packaged, terminal};
use crate::client::AskError;
use crate::committee::{Height, MemberId, Regency, ViewId};
use crate::crypto::Verifier;

/// The timeout of each request.
const LIMIT: Duration = Duration::from_secs(5);
/// The maximum size of an evidence file.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Serialize)]
struct Report {
    members: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    id: Option<MemberId>,
    name: String,
    api: String,
    reachable: bool,
    /// Why the member is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip)]
    cause: Option<AskError>,
    #[serde(flatten)]
    evidence: Option<Faults>,
    /// The reason why the member is not participating in consensus, or `None` if it participates.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// Problems that the member's operator should fix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The committee changes that are needed to verify the evidence. They lead from the genesis
    /// file to the newest view (epoch) in the evidence. The list is empty for view 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    views: Vec<Step>,
}

pub(crate) async fn run(common: &Common) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    // Evidence is fetched in pages. Only the members that return their first page promptly are
    // asked for further pages.
    let first_pages = targets.every(async |api, _| api.faults(0, LIMIT).await);
    let first_pages = targets.members.iter().zip(first_pages.await);
    let rows = first_pages.map(async |(target, first)| {
        let mut row = row(target, first).await;
        let fill = |text: &String| fill_member_note(target.dir(common), text);
        row.note = row.note.as_ref().map(fill);
        row.warnings = row.warnings.iter().map(fill).collect();
        row
    });
    let members = join_all(rows).await;

    let report = Report { members };
    Output::new(common).document(&report, Report::table)?;

    if report.members.iter().any(|row| row.reachable) {
        return Ok(());
    }
    Err(targets.all_unreachable(report.members.iter().flat_map(|row| &row.cause)))
}

async fn row(target: &Target, first: Result<Faults, AskError>) -> Row {
    let known = target.known.as_ref();
    let (status, surroundings) = if first.is_ok() {
        let api = &target.api;
        let (status, surroundings) = tokio::join!(api.status(LIMIT), api.surroundings(LIMIT));
        match (status, surroundings) {
            (Ok(status), Ok(surroundings)) => (Some(status), Some(surroundings)),
            (Err(_), _) | (_, Err(_)) => (None, None),
        }
    } else {
        (None, None)
    };
    let who = status.as_ref().map(|status| &status.member);

    let answer = match first {
        Ok(first) => fetch_all(target, first).await,
        Err(error) => Err(error),
    };
    let cause = answer.as_ref().err().cloned();
    let (evidence, views) = answer.ok().unzip();

    Row {
        id: known.map(|member| member.id).or(who.map(|who| who.id)),
        name: known
            .map(|member| &member.name)
            .or(who.map(|who| &who.name))
            .cloned()
            .unwrap_or_default(),
        api: target.api.base().to_owned(),
        reachable: cause.is_none(),
        error: cause.as_ref().map(ToString::to_string),
        cause,
        evidence,
        note: status.and_then(|status| status.note),
        warnings: surroundings.unwrap_or_default().warnings,
        views: views.unwrap_or_default(),
    }
}

/// Fetches all of a member's evidence, and the committee changes that are needed to verify it.
async fn fetch_all(target: &Target, first: Faults) -> Result<(Faults, Vec<Step>), AskError> {
    let all = every_page(target, first).await?;
    let views = all.faults.iter().filter_map(|fault| {
        let bytes = hex::decode(&fault.evidence).ok()?;
        Some(Evidence::from_bytes(&bytes).ok()?.view())
    });

    // The evidence is not verified here, so it may name an arbitrarily high view. Limit the number
    // of committee changes that are fetched for it.
    let last = ViewId(views.max().map_or(0, |view| view.0.min(STEPS_MAX as u64)));

    let mut steps: Vec<Step> = Vec::new();
    while (steps.len() as u64) < last.0 {
        let page = target
            .api
            .views(ViewId(steps.len() as u64 + 1), LIMIT)
            .await?;
        if page.views.is_empty() {
            break; // `verify --evidence` will report the missing committee changes.
        }
        steps.extend(page.views.into_iter().map(|entry| entry.step));
    }

    steps.truncate(usize::try_from(last.0).unwrap_or(usize::MAX));
    Ok((all, steps))
}

async fn every_page(target: &Target, mut all: Faults) -> Result<Faults, AskError> {
    loop {
        let have = u32::try_from(all.faults.len()).unwrap_or(u32::MAX);
        if have >= all.faults_count {
            return Ok(all);
        }

        let more = target.api.faults(have, LIMIT).await?;
        if more.faults.is_empty() {
            return Ok(all);
        }
        all.faults.extend(more.faults);
    }
}

impl Report {
    fn table(&self) -> String {
        let heads = ["seen by", "who", "kind", "height", "regency"];
        let rows = self.members.iter().flat_map(|row| {
            let faults = row.evidence.iter().flat_map(|evidence| &evidence.faults);
            faults.map(|fault| {
                vec![
                    row.name.clone(),
                    short(fault.who),
                    fault.kind.name().to_owned(),
                    fault.height.to_string(),
                    fault.regency.to_string(),
                ]
            })
        });
        let rows: Vec<Vec<String>> = rows.collect();

        let mut text = if rows.is_empty() {
            "no member has evidence of a fault".to_owned()
        } else {
            table(&heads, &rows)
        };

        for row in &self.members {
            for remark in row.note.iter().chain(&row.warnings) {
                text += "\n";
                text += &terminal::line(&format!("{}: {remark}", row.name));
            }
        }
        text
    }
}

fn export_again() -> NextStep {
    next![
        "export the evidence again with ",
        on_ledger("faults -o json > FILE")
    ]
}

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

/// Reads an evidence file. Returns the pieces of evidence in hexadecimal, and the list of committee
/// changes that each exporting member supplied.
fn read(path: &Path) -> Result<(Vec<String>, Vec<Value>), Failure> {
    let mut bytes = Vec::new();
    let file = packaged::reading([path], || File::open(path));
    let limited = file.map(|file| file.take(FILE_BYTES_MAX + 1));
    let read = limited.and_then(|mut file| file.read_to_end(&mut bytes));
    read.map_err(|error| Failure::file(path, &error))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Failure::violation(
            format!(
                "{} is larger than {} MiB",
                path.display(),
                FILE_BYTES_MAX >> 20
            ),
            "save the evidence of one member at a time with `consortium faults --api URL -o json`",
        ));
    }

    let text = saved_text(&bytes).map_err(|error| Failure {
        exit: Exit::Violation,
        ..Failure::file(path, &error.into())
    })?;
    let invalid = |why: &dyn Display| {
        Failure::violation(format!("{}: {why}", path.display()), export_again())
    };
    if text.trim().is_empty() {
        return Err(invalid(
            &"the file is empty, but it should contain exported evidence",
        ));
    }

    let mut pieces = Vec::new();
    let mut lists = Vec::new();
    if !text.trim_start().starts_with(['{', '[']) {
        // An email program may have wrapped the digits.
        return Ok((vec![text.split_whitespace().collect()], lists));
    }

    match crate::blocks::json::parse::<Value>(text.as_bytes()) {
        Ok(document @ (Value::Object(_) | Value::Array(_))) => {
            collect(&document, "evidence", &mut |found| {
                pieces.extend(found.as_str().map(str::to_owned));
            });
            collect(&document, "views", &mut |found| lists.push(found.clone()));
        }
        Ok(_) => {}
        Err(error) => return Err(invalid(&error)),
    }
    Ok((pieces, lists))
}

/// Returns the first piece of evidence against each accused committee member. The evidence is not
/// verified here, because the ledger does that when it is submitted.
pub(crate) fn accusations(path: &Path) -> Result<Vec<Vec<u8>>, Failure> {
    let next = export_again();
    let wrong =
        |what: String| Failure::refused(format!("{}: {what}", path.display()), next.clone());
    let (pieces, _) = read(path).map_err(|failure| Failure {
        exit: Exit::Refused,
        ..failure
    })?;

    let mut found = BTreeMap::new();
    for piece in pieces {
        let bytes = hex::decode(&piece).map_err(|error| wrong(format!("not hex: {error}")))?;
        let evidence = Evidence::from_bytes(&bytes).map_err(|error| wrong(error.to_string()))?;
        let accused = (evidence.view(), evidence.accused());
        found.entry(accused).or_insert(bytes);
    }

    if found.is_empty() {
        Err(wrong("the file contains no evidence".to_owned()))
    } else {
        Ok(found.into_values().collect())
    }
}

/// Passes the value of every JSON field named `wanted`, at any depth, to the `take` callback.
fn collect(document: &Value, wanted: &str, take: &mut impl FnMut(&Value)) {
    match document {
        Value::Array(items) => items.iter().for_each(|item| collect(item, wanted, take)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if name == wanted {
                    take(field)
                } else {
                    collect(field, wanted, take)
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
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
