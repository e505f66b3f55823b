//! Reads one sheet of an `.xlsx` or `.ods` workbook as rows.
//!
//! A file of a few kilobytes can make a parser allocate gigabytes, in more ways than anybody can
//! list. So a `child` process unpacks the workbook under limits that the operating system enforces,
//! and sends back only the rows. In it, `xlsx` and `ods` pass the cells to `sheet`.
//!
//! Invariants:
//! - No workbook makes the importing process hold more than the bound on its rows. Tested by
//!   `a_small_file_that_expands_to_huge_rows_is_refused`.

mod archive;
mod cell;
mod child;
mod format;
mod formulas;
mod ods;
mod sheet;
#[cfg(test)]
mod tests;
mod xlsx;

use std::fmt::Display;
use std::io::{BufRead, BufReader, Read, Seek, Write};

use serde::{Deserialize, Serialize};
use tempfile::SpooledTempFile;
use zip::ZipArchive;

pub use self::child::unpack_if_child;
use self::sheet::Output;
use crate::error::{Error, Problem, shown};
use crate::export::READ_ONLY;
use crate::options::Options;
use crate::row::{Row, Rows};

/// The rows that stay in memory. A desk allows no more, so they never reach its disk.
const HELD_BYTES_MAX: usize = 64 << 20;
/// The bound on the rows of a workbook that is unpacked without a child process.
const TEST_ROWS_BYTES_MAX: u64 = 4 << 20;
/// How many sheets are searched for the only one with data, and are listed in a message.
const SHEETS_MAX: usize = 20;

/// The reason why a workbook cannot be read.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Fault {
    #[error("this is not a readable .xlsx or .ods workbook: {reason}")]
    Damaged { reason: String },
    #[error("the workbook needs too much memory or time when it is unpacked")]
    Large,
    #[error("the workbook has several sheets: {found}")]
    SeveralSheets { found: String },
    #[error("no sheet is named {name}. The sheets are: {found}")]
    NoSheet { name: String, found: String },
}

fn damaged(reason: impl Display) -> Fault {
    let reason = shown(&reason.to_string());
    Fault::Damaged { reason }
}

/// The rows of a sheet, each as a line of JSON.
pub(crate) struct Sheet(BufReader<SpooledTempFile>);

impl Sheet {
    /// Reads the sheet of the layout, or else the only one. Assumptions are added to `notes`.
    pub(crate) fn of(
        input: impl Read + Seek,
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let wanted = options.layout.sheet.as_deref();
        let mut rows = SpooledTempFile::new(HELD_BYTES_MAX);
        let unpacked = match options.workbook_mib_max {
            Some(mib_max) => child::unpack(input, wanted, mib_max, &mut rows)?,
            None => unpack(input, wanted, TEST_ROWS_BYTES_MAX, &mut rows),
        };
        notes.extend(unpacked.map_err(Problem::Workbook)?);

        Ok(Self(BufReader::new(rows)).rewound()?)
    }

    pub(crate) fn rewound(mut self) -> std::io::Result<Self> {
        self.0.rewind()?;
        Ok(self)
    }
}

impl Rows for Sheet {
    fn read(&mut self, row: &mut Row) -> Result<bool, Error> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Ok(false);
        }
        *row = serde_json::from_str(&line).map_err(std::io::Error::from)?;
        Ok(true)
    }
}

/// Returns whether `input` is a workbook, and rewinds it.
pub(crate) fn recognise(input: &mut (impl Read + Seek)) -> Result<bool, Error> {
    let mut start = Vec::new();
    input.by_ref().take(4).read_to_end(&mut start)?;
    input.rewind()?;

    if start == b"\xd0\xcf\x11\xe0" {
        let reason = "it is an .xls workbook, or has a password".into();
        return Err(Problem::Workbook(Fault::Damaged { reason }).into());
    }
    Ok(start == b"PK\x03\x04")
}

/// Writes the `rows` of the sheet that is `wanted`, and returns the notes about it.
fn unpack(
    mut input: impl Read + Seek,
    wanted: Option<&str>,
    bytes_max: u64,
    rows: &mut dyn Write,
) -> Result<Vec<String>, Fault> {
    let mut zip = ZipArchive::new(&mut input).map_err(damaged)?;
    let archive::Contents {
        has_hidden_cells,
        wants_calculation,
    } = archive::scan(&mut zip)?;
    let mut notes = Vec::new();
    if has_hidden_cells {
        notes
            .push("the workbook has hidden rows or columns, which are read like the others".into());
    }

    let output = Output {
        rows,
        bytes_left: bytes_max,
    };
    if zip.index_for_name(ods::PART).is_some() {
        let content = zip.by_name(ods::PART).map_err(damaged)?;
        ods::read(content, wanted, wants_calculation, output, &mut notes)?;
    } else {
        input.rewind().map_err(damaged)?;
        xlsx::read(input, wanted, wants_calculation, output, &mut notes)?;
    }
    Ok(notes)
}

/// Returns the index of the sheet that is `wanted`, or of the only one that `shows_data`.
fn choose(
    names: &[&str],
    wanted: Option<&str>,
    mut shows_data: impl FnMut(usize) -> Result<bool, Fault>,
    notes: &mut Vec<String>,
) -> Result<usize, Fault> {
    let listed = names.iter().take(SHEETS_MAX).map(|name| shown(name));
    let found = Vec::from_iter(listed).join(", ");

    if let Some(wanted) = wanted {
        let lower = wanted.to_lowercase();
        let named = names.iter().position(|name| name.to_lowercase() == lower);
        let numbered = (0..names.len()).find(|index| wanted.parse() == Ok(index + 1));
        let name = shown(wanted);
        return named.or(numbered).ok_or(Fault::NoSheet { name, found });
    }

    match names.len() {
        0 => return Err(damaged("it has no sheet")),
        1 => return Ok(0),
        2..=SHEETS_MAX => {}
        _ => return Err(Fault::SeveralSheets { found }),
    }
    let mut candidates = Vec::new();
    for (index, name) in names.iter().enumerate() {
        if !name.ends_with(READ_ONLY) && shows_data(index)? {
            candidates.push(index);
        }
    }

    let [index] = candidates[..] else {
        return Err(Fault::SeveralSheets { found });
    };
    notes.push(format!("only the sheet {} is read", shown(names[index])));
    Ok(index)
}
