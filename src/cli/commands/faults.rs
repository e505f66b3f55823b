//! The `faults` command, which exports evidence of misbehaviour.

use std::time::Duration;

use consortium_api::Faults;
use consortium_blocks::evidence::Evidence;
use consortium_blocks::{STEPS_MAX, Step};
use consortium_committee::{MemberId, ViewId};
use consortium_engine_client::AskError;
use futures_util::future::join_all;
use serde::Serialize;

use crate::shell::failure::Failure;
use crate::shell::next_step::fill_member_note;
use crate::shell::options::Common;
use crate::shell::output::{Output, short, table};
use crate::shell::target::{Target, Targets};
use crate::shell::terminal;

/// The timeout of each request.
const LIMIT: Duration = Duration::from_secs(5);

/// A member can lie, and one on the other side of a fork accuses correct members.
const UNVERIFIED: &str = "These are the members' accusations. To see which of them are proved, \
    save them with -o json and run `consortium verify --evidence FILE`.";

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
    let (status, details) = if first.is_ok() {
        let api = &target.api;
        let both = tokio::try_join!(api.status(LIMIT), api.status_details(LIMIT));
        both.ok().unzip()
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
        warnings: details.unwrap_or_default().warnings,
        views: views.unwrap_or_default(),
    }
}

/// Fetches all of a member's evidence, and the committee changes that are needed to verify it.
async fn fetch_all(target: &Target, mut all: Faults) -> Result<(Faults, Vec<Step>), AskError> {
    while all.faults.len() < all.faults_count as usize {
        let more = target.api.faults(all.faults.len() as u32, LIMIT).await?;
        if more.faults.is_empty() {
            break;
        }
        all.faults.extend(more.faults);
    }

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
            table(&heads, &rows) + "\n" + UNVERIFIED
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
