//! Fuzzes the layout of an import, and reads a table by it.

use std::io::Cursor;
use std::sync::LazyLock;

use consortium_rulebook::Rulebook;
use consortium_sheets::{Layout, Options, Preview, Reader, comparable};

use crate::budget::{Budget, Cost};
use crate::{Run, Target};

const TABLE: &str = "Bill\nRef;Rate;Due\n1;£1,250.50;14/03/2027\n2;8;\nTotal;£1,258.50;\n";
static RULEBOOK: LazyLock<Rulebook> = LazyLock::new(|| {
    let text = "[spaces.bills]\nowner = 'alice'\n\
                fields = { due = 'date', items = { lines = { ref = 'text', rate = 'decimal' } } }";
    Rulebook::parse(text).expect("a valid rulebook")
});

/// The fuzz target that reads its input as a layout in TOML or JSON.
pub const LAYOUTS: Target = Target {
    name: "layouts",
    budget: Budget {
        // The search for the header creates a parser, with its buffers, for each separator.
        fixed: Cost {
            peak_bytes: 1 << 20,
            allocated_bytes: 8 << 20,
            time_ns: 200_000_000,
        },
        // One dot can open a table of TOML.
        per_byte: Cost {
            peak_bytes: 2048,
            allocated_bytes: 16 << 10,
            time_ns: 200_000,
        },
    },
    seeds,
    body,
};

fn body(input: &[u8]) -> Run {
    let Ok(layout) = Layout::parse(&String::from_utf8_lossy(input)) else {
        return Run::accepted_if(false);
    };
    let saved = Layout::parse(&layout.to_toml()).expect("a saved layout must be valid");
    assert_eq!(saved, layout);

    let options = Options {
        prefix: "bills/".into(),
        key_column: "key".into(),
        is_key_column_default: true,
        rulebook: layout.lines.is_some().then(|| RULEBOOK.clone()),
        layout,
        ..Options::default()
    };
    let reader = Preview::of(Cursor::new(TABLE), options).and_then(Reader::new);
    let entries = Vec::from_iter(reader.into_iter().flatten().flatten());
    for entry in &entries {
        assert!(
            comparable(&entry.value).is_some(),
            "invalid JSON: {entry:?}"
        );
    }
    Run::accepted_if(!entries.is_empty())
}

fn seeds() -> Vec<Vec<u8>> {
    let lines = r#"
        header_row = 2
        locale = "en-GB"
        lines = "items"
        skip = [["total", "*"]]
        constants = { key = "1", due = "1/2/2027" }
        columns = [{heading = "Ref"}, {heading = "Rate", unit = "£"},
            {heading = "Due", omit = true}]"#;
    let records = r#"{"encoding": "utf-8", "utc_offset": "+1", "key_columns": [1], "columns": [
        {"heading": "Ref", "field": "id"}, {"heading": "Rate", "type": "number", "decimal": "."},
        {"heading": "Due", "type": "date", "order": "day_first", "plain": true}]}"#;
    vec![lines.into(), records.into()]
}
