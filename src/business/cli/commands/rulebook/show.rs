//! `rulebook show` and `rulebook prove`.

use std::collections::BTreeSet;
use std::path::Path;

use consortium_blocks::time;
use consortium_business_procedures::rulebook::{
    Adopted, Governing, Proposed, Records, missing_in_words,
};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say, table};
use consortium_cli::shell::values::key_of;
use consortium_cli::shell::{packaged, terminal};
use consortium_client::Neighbours;
use serde_json::{Value, json};

use crate::commands::rulebook::plan::{Named, is_id};
use crate::shared::explain::Explained;
use crate::shared::governing::{governing_json, governing_text};
use crate::shared::text::joined;

/// Lists the versions and the open proposals.
pub(super) async fn overview(common: &Common, records: &Records<'_>) -> Result<(), Failure> {
    let (versions, proposals) =
        tokio::try_join!(records.versions(), records.proposals()).explained()?;

    let document = json!({
        "versions": Vec::from_iter(versions.iter().map(version_json)),
        "proposals": Vec::from_iter(proposals.iter().map(proposal_json)),
    });
    Output::new(common).document(&document, |_| overview_text(&versions, &proposals))
}

fn overview_text(versions: &[Adopted], proposals: &[Proposed]) -> String {
    let mut parts = Vec::new();
    if versions.is_empty() {
        parts.push("The ledger has no rulebook.".to_owned());
    } else {
        let row = |version: &Adopted| {
            vec![
                version.number.to_string(),
                time::write(version.time_us),
                version.proposer.clone(),
                names(&version.parties.approved),
            ]
        };
        let rows = Vec::from_iter(versions.iter().map(row));
        parts.push(table(&["version", "since", "from", "approved_by"], &rows));
    }

    if !proposals.is_empty() {
        let row = |proposed: &Proposed| {
            vec![
                proposed.open.id.to_string(),
                proposed.open.proposer.clone(),
                time::write(proposed.open.deadline_us),
                names(&proposed.approved),
                names(&proposed.rejected),
                if proposed.is_outdated {
                    "nobody, because it is outdated".to_owned()
                } else {
                    missing_in_words(&proposed.missing)
                },
            ]
        };
        let heads = [
            "proposed rulebook",
            "from",
            "expires",
            "approved_by",
            "rejected_by",
            "waiting_for",
        ];
        parts.push(table(&heads, &Vec::from_iter(proposals.iter().map(row))));
    }
    parts.join("\n\n")
}

fn names(members: &BTreeSet<String>) -> String {
    if members.is_empty() {
        return "-".to_owned();
    }
    joined(members, ",")
}

fn version_json(version: &Adopted) -> Value {
    json!({
        "version": version.number,
        "height": version.height,
        "time": time::write(version.time_us),
        "proposer": version.proposer,
        "approved_by": version.parties.approved,
    })
}

fn proposal_json(proposed: &Proposed) -> Value {
    json!({
        "id": proposed.open.id,
        "proposer": proposed.open.proposer,
        "expires": time::write(proposed.open.deadline_us),
        "approved_by": proposed.approved,
        "rejected_by": proposed.rejected,
        "waiting_for": proposed.missing.members,
        "others": proposed.missing.others,
        "outdated": proposed.is_outdated,
    })
}

/// Prints the text of a version or of a proposal.
pub(super) async fn text(
    common: &Common,
    records: &Records<'_>,
    which: &str,
) -> Result<(), Failure> {
    let output = Output::new(common);
    if is_id(which) {
        let proposed = Named::Id(which.to_ascii_lowercase())
            .proposal(records)
            .await?;
        return print_text(output, &proposed.open.proposal.text);
    }

    let versions = records.versions().await.explained()?;
    let number = which.parse().ok();
    match versions
        .iter()
        .find(|version| Some(version.number) == number)
    {
        Some(version) => print_text(output, &version.text),
        None => Err(Failure::refused(
            ErrorName::InvalidValue,
            format!(
                "'{which}' is neither a version of the rulebook nor 12 or more digits of an id"
            ),
            next!["list them with ", on_ledger("rulebook show")],
        )),
    }
}

/// Prints a rulebook. A file or a pipe gets exactly its bytes, so that it can be approved.
fn print_text(output: Output, text: &str) -> Result<(), Failure> {
    if output.is_json() {
        return output.document(&json!({"text": text}), |_| String::new());
    }
    output.value(text.as_bytes())
}

pub(super) async fn export(
    common: &Common,
    records: &Records<'_>,
    prefixes: &[String],
) -> Result<(), Failure> {
    let prefixes = Vec::from_iter(prefixes.iter().map(|prefix| prefix.clone().into()));
    let exported = consortium_business_procedures::rulebook::export(records, &prefixes)
        .await
        .explained()?;
    print_text(Output::new(common), &exported.text)?;

    if exported.left_out > 0 {
        say(format!(
            "note: other spaces were left out ({}). To add some, name their prefixes",
            exported.left_out
        ));
    }
    for obstacle in &exported.obstacles {
        say(terminal::line(&format!(
            "next: before you propose this text, correct {obstacle}"
        )));
    }
    Ok(())
}

pub(super) async fn governing(
    common: &Common,
    records: &Records<'_>,
    key: &str,
    version: Option<u64>,
    proof: Option<&Path>,
    neighbours: Neighbours,
) -> Result<(), Failure> {
    // A proof that is not saved shows nothing to anyone else.
    let neighbours = match proof {
        Some(_) => neighbours,
        None => Neighbours::Accepted,
    };

    let (governing, file) = Governing::prove(records, key_of(key, false)?, version, neighbours)
        .await
        .explained()?;
    if let Some(path) = proof {
        packaged::write_file(path, file.to_json())?;
    }
    Output::new(common).document(&governing_json(&governing), |_| governing_text(&governing))
}
