//! Reads one sheet of an `.xlsx` or `.ods` workbook into a temporary file of rows.
//!
//! `calamine` parses the workbook, but it allocates whatever the file asks for, and a file of a few
//! kilobytes can ask for gigabytes. So `archive` first unpacks every part without keeping it, and
//! `outline` adds up the repeated cells of an `.ods` file. `xlsx` and `ods` then pass the cells to
//! `sheet`.
//!
//! Invariants:
//! - A workbook that would exceed the bound is refused before `calamine` allocates its cells.
//!   Tested by `a_small_file_that_unpacks_to_a_huge_one_is_refused`.

mod affixes;
mod archive;
mod cell;
mod format;
mod formulas;
mod ods;
mod outline;
mod sheet;
#[cfg(test)]
mod tests;
mod xlsx;

use std::fmt::Display;
use std::io::{Read, Seek};

use calamine::{SheetType, SheetVisible};
use zip::ZipArchive;

pub(crate) use self::sheet::Sheet;
use crate::error::{Error, Problem, shown};

/// Bounds the unpacked parts of a workbook, and also the cells that they expand to. It allows about
/// ten million cells in `.xlsx`, and two million in `.ods`. Tests use less, to be fast.
const UNPACKED_BYTES_MAX: u64 = if cfg!(test) { 4 << 20 } else { 512 << 20 };
/// How many sheets are searched for the only one with data, and are listed in a message.
const SHEETS_MAX: usize = 20;

const HIDDEN_NOTE: &str = "the workbook has hidden rows or columns, which are read like the others";

/// What remains of [`UNPACKED_BYTES_MAX`].
struct Budget {
    bytes: u64,
}

impl Budget {
    fn new() -> Self {
        Self {
            bytes: UNPACKED_BYTES_MAX,
        }
    }

    fn spend(&mut self, bytes: u64) -> Result<(), Problem> {
        let mebibytes = UNPACKED_BYTES_MAX >> 20;
        let left = self.bytes.checked_sub(bytes);
        self.bytes = left.ok_or(Problem::LargeWorkbook { mebibytes })?;
        Ok(())
    }
}

fn damaged(reason: impl Display) -> Problem {
    let reason = reason.to_string();
    Problem::DamagedWorkbook { reason }
}

/// Returns whether `input` is a workbook, and rewinds it.
pub(crate) fn recognise(input: &mut (impl Read + Seek)) -> Result<bool, Error> {
    let mut start = Vec::new();
    input.by_ref().take(4).read_to_end(&mut start)?;
    input.rewind()?;

    if start == b"\xd0\xcf\x11\xe0" {
        return Err(Problem::OldWorkbook.into());
    }
    Ok(start == b"PK\x03\x04")
}

/// Reads the sheet that is `wanted`, or else the only one. Assumptions are added to `notes`.
pub(crate) fn read(
    mut input: impl Read + Seek,
    wanted: Option<&str>,
    notes: &mut Vec<String>,
) -> Result<Sheet, Error> {
    let mut zip = ZipArchive::new(&mut input).map_err(damaged)?;
    let contents = archive::measure(&mut zip)?;
    if contents.has_hidden_cells {
        notes.push(HIDDEN_NOTE.into());
    }

    if zip.index_for_name(outline::PART).is_none() {
        input.rewind()?;
        return xlsx::read(input, wanted, &contents, notes);
    }

    let outlines = outline::read(zip.by_name(outline::PART).map_err(damaged)?)?;
    input.rewind()?;
    ods::read(input, outlines, wanted, &contents, notes)
}

/// Returns the name of the sheet that is `wanted`, or of the only visible one that `has_data`.
fn choose(
    sheets: &[calamine::Sheet],
    wanted: Option<&str>,
    mut has_data: impl FnMut(&str) -> Result<bool, Problem>,
    notes: &mut Vec<String>,
) -> Result<String, Problem> {
    let names = sheets.iter().map(|sheet| &sheet.name);
    let listed = names.clone().take(SHEETS_MAX).map(|name| shown(name));
    let found = Vec::from_iter(listed).join(", ");

    if let Some(wanted) = wanted {
        let lower = wanted.to_lowercase();
        let named = names.clone().find(|name| name.to_lowercase() == lower);
        let numbered = || {
            names
                .clone()
                .nth(wanted.parse::<usize>().ok()?.checked_sub(1)?)
        };
        let name = wanted.to_owned();
        let chosen = named.or_else(numbered).cloned();
        return chosen.ok_or(Problem::NoSheet { name, found });
    }

    if sheets.len() > SHEETS_MAX {
        return Err(Problem::SeveralSheets { found });
    }
    let mut candidates = Vec::new();
    for sheet in sheets {
        let is_shown = sheet.typ == SheetType::WorkSheet && sheet.visible == SheetVisible::Visible;
        if is_shown && has_data(&sheet.name)? {
            candidates.push(&sheet.name);
        }
    }

    match candidates[..] {
        [] if sheets.len() <= 1 => Err(Problem::Empty),
        [name] => {
            if sheets.len() > 1 {
                notes.push(format!("only the sheet {} is read", shown(name)));
            }
            Ok(name.clone())
        }
        _ => Err(Problem::SeveralSheets { found }),
    }
}
