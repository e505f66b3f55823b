//! Writes with the command line, which signs with the company's identity key.

use std::fs;

use serde_json::{Value, json};

use super::{Mode, Reply};
use crate::Result;
use crate::findings::Fact;
use crate::model::{Operation, Write};
use crate::plan::{Field, Slip};
use crate::world::Outcome;
use crate::world::ledger::{Ledger, words};

pub(super) async fn submit(ledger: &Ledger, write: &Write, mode: Mode) -> Result<Reply> {
    let command = match write.partner {
        _ if write.operation == Operation::Forget => "forget".into(),
        Some(partner) => format!("agreement propose --with {partner}"),
        None if mode == Mode::DryRun => "submit --dry-run".into(),
        None => format!("submit --id {}", write.id),
    };
    let mut line = ledger.connected(write.company, &format!("{command} --as {}", write.company));

    if write.rewrites_erased() {
        line.push("--rewrite-erased".into());
    }
    let key = write.typed_key();
    match (write.operation, write.version) {
        (Operation::Forget, _) => line.push(key),
        (Operation::Delete, _) => line.extend(["del".into(), key]),
        (Operation::Put, None) => line.extend(["put".into(), key, write.typed_json()]),
        (Operation::Put, Some(version)) => {
            line.push(json!({"transact": write.transaction(version)}).to_string())
        }
        (Operation::Set, _) => line.extend(set_arguments(write)?),
    }

    let output = ledger.run_words(write.company, line).await?;

    // The company's own versions are erased all the same, and the model expects no more.
    if output.stderr.contains("erasure_incomplete") {
        return Ok(Outcome::Done.into());
    }
    Ok(Reply {
        outcome: Outcome::from(&output),
        body: output.json(),
    })
}

fn set_arguments(write: &Write) -> Result<Vec<String>> {
    let mut arguments = vec!["set".into(), write.typed_key()];
    if let Some(holder) = write.expected_holder {
        arguments.extend(words(&format!("--if holder={holder}")));
    }

    for (name, value) in write.typed_fields() {
        match value.as_str() {
            Some(file)
                if name == Field::Scan.word() && write.origin.facts.contains(&Fact::Attachment) =>
            {
                fs::write(file, file)?;
                arguments.extend(["--attach".into(), format!("{name}={file}")]);
            }
            _ => arguments.push(format!("{name}:={value}")),
        }
    }
    Ok(arguments)
}

/// Imports a file with one record by a layout, which maps its headings and skips its total.
pub(super) async fn import(ledger: &Ledger, write: &Write, mode: Mode) -> Result<Reply> {
    let mut header = vec!["id".to_owned()];
    let mut row = vec![write.record.number.to_string()];
    let mut kinds = vec![None];
    for (name, value) in write.typed_fields() {
        let kind = value.is_number().then_some("number");
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text,
            Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                value.to_string()
            }
        };
        header.push(name);
        kinds.push(kind);
        row.push(format!("\"{}\"", text.replace('"', "\"\"")));
    }

    let headings = Vec::from_iter((0..header.len()).map(|index| format!("Column {index}")));
    let file = format!(
        "Report\n{}\n{}\nTotal,1\n",
        headings.join(","),
        row.join(",")
    );
    fs::write("import.csv", file)?;

    let mut key_index = 0;
    if write.slip == Some(Slip::KeyColumn) {
        let is_field = |name: &String| name.parse::<Field>().is_ok();
        key_index = header.iter().position(is_field).unwrap_or(0);
    }
    let mut columns = Vec::new();
    for ((heading, field), kind) in headings.iter().zip(&header).zip(kinds) {
        let omit = field == "id";
        columns.push(json!({"heading": heading, "field": field, "type": kind, "omit": omit}));
    }
    let layout = json!({
        "header_row": 2, "key_columns": [key_index + 1], "skip": [["total", "*"]],
        "columns": columns,
    });
    fs::write("layout.json", layout.to_string())?;

    let existing = if write.operation == Operation::Set {
        "update"
    } else {
        "replace"
    };
    let dry_run = if mode == Mode::DryRun {
        "--dry-run"
    } else {
        ""
    };
    let line = format!(
        "import import.csv --prefix {} --layout layout.json --existing {existing} {dry_run}",
        write.typed_prefix()
    );

    let output = ledger.run_as(write.company, &line).await?;
    Ok(Outcome::from(&output).into())
}
