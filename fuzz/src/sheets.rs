//! Fuzzes the reader of imported files, and checks that a value survives an export and an import.

use std::io::Cursor;

use consortium_sheets::{
    Fields, HEADINGS, Kind, Layout, Locale, Options, Preview, Reader, Writer, is_same_value,
};

use crate::budget::{Budget, Cost};
use crate::{Run, Target};

/// No amount or date is longer.
const CELL_BYTES_MAX: usize = 80;

/// The fuzz target that reads its input as a CSV or JSON Lines file, and exports it as a value.
pub const SHEETS: Target = Target {
    name: "sheets",
    budget: Budget {
        // The search for the header creates a parser, with its buffers, for each separator.
        fixed: Cost {
            peak_bytes: 512 << 10,
            allocated_bytes: 4 << 20,
            time_ns: 200_000_000,
        },
        // A cell of two bytes can repeat a long name, and a value is parsed once for each level.
        per_byte: Cost {
            peak_bytes: 1024,
            allocated_bytes: 16 << 10,
            time_ns: 200_000,
        },
    },
    seeds,
    body,
};

fn options() -> Options {
    Options {
        key_column: "key".into(),
        ..Options::default()
    }
}

fn body(input: &[u8]) -> Run {
    check_export(input);
    let is_cell = check_stated_types(input);
    let Ok(reader) = Preview::of(Cursor::new(input), options()).and_then(Reader::new) else {
        return Run::accepted_if(is_cell);
    };
    let mut last_line = 0;
    for entry in reader.flatten() {
        assert!(entry.line > last_line, "rows must have ascending lines");
        assert!(!entry.key.is_empty());
        last_line = entry.line;
    }
    Run::accepted_if(last_line > 0 || is_cell)
}

/// Reads `input` as one cell of each type that has further forms if it is stated. Returns
/// whether it is an amount or a date.
fn check_stated_types(input: &[u8]) -> bool {
    let mut is_read = false;
    let cell = String::from_utf8_lossy(&input[..input.len().min(CELL_BYTES_MAX)]);
    let file = format!("key,x\nk,\"{}\"", cell.replace('"', "\"\""));
    for kind in [Kind::Number, Kind::Date] {
        let options = Options {
            types: vec![("x".into(), kind)],
            layout: Layout::parse("locale = 'de-DE'").expect("a valid layout"),
            ..options()
        };
        let entries = Preview::of(Cursor::new(&file), options)
            .and_then(Reader::new)
            .into_iter()
            .flatten();
        for entry in entries.flatten() {
            let spaced = [&entry.value[..], b" "].concat();
            assert!(
                is_same_value(&entry.value, &spaced),
                "invalid JSON: {entry:?}"
            );
            is_read = true;
        }
    }
    is_read && !input.is_empty()
}

fn check_export(value: &[u8]) {
    let (mut fields, mut writer) = (
        Fields::default(),
        Writer::new(Locale::SEMICOLONS, |_| false),
    );
    fields.learn(value);
    HEADINGS.iter().for_each(|it| writer.cell(it.as_bytes()));
    fields.write_headings(&mut writer);
    writer.end_row();
    for cell in ["k", "1", "1", "", "", "", "present"] {
        writer.cell(cell.as_bytes());
    }
    fields.write(value, &mut writer);
    writer.end_row();
    let reader = Preview::of(Cursor::new(writer.take()), options()).and_then(Reader::new);
    match reader.expect("an export must be readable").next() {
        Some(Ok(entry)) => assert!(is_same_value(&entry.value, value), "{entry:?}"),
        Some(Err(error)) => {
            let is_incomplete = matches!(*error.problem, consortium_sheets::Problem::Incomplete);
            assert!(is_incomplete, "{error}");
        }
        None => panic!("the exported row was lost"),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let files: [&[u8]; 10] = [
        b"key,a,b\n1, \"say \"\"hi\"\"\" ,27\" screen\n\n2,\"\",\"x,\ny\"",
        b"\xef\xbb\xbf\"key\"\t\"a\"\r\n\"1\"\t\"\t\"\r\n\xef\xbb\xbf2\t\r\n",
        b"# exported\n{\"key\": \"a\"}\n",
        b"(1.250,50 EUR)",
        b"14. Mai 26 9:30:15,5 PM +0100",
        b"key,sum,due\nA,01,3/14/2026\nB,\"1,250.50\",x\nTotal,1251.5,y\n",
        b"Title\r\n\r\nKey;Name;Sum\r\n1;\"M\xc3\xbcller\r\nand Sons\";=\"1\"\r\n",
        b"\xff\xfek\0e\0y\0\n\x001\0",
        br#"{"key": 1, "a": [1.50, {"b": null}], "c": "=1;'2", "d": -0.5, "e": true}"#,
        b"key,state,value,value.a\nk,present,,json:[1]\nl,present,hex:ff,\n",
    ];
    files.map(<[u8]>::to_vec).into()
}
