//! Measures the parts of a workbook by unpacking them, because the sizes that a ZIP file declares
//! can be false.

use std::io::{self, BufRead, BufReader, Read, Seek};

use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::{Budget, damaged};
use crate::error::Problem;

/// What `calamine` keeps for a style or a sheet, besides the text that it copies.
const COPY_BYTES: u64 = 512;

/// What the parts of a workbook contain.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) has_hidden_cells: bool,
    /// Whether the workbook asks to be calculated when it is opened, or was saved by SheetJS as
    /// `.ods`, which has no such request.
    pub(super) wants_calculation: bool,
    /// Whether some formula of an `.xlsx` workbook fills several cells.
    pub(super) has_arrays: bool,
    /// The number of styles and sheets. Each gets a copy of a font, a number format or a path.
    copies: u64,
    /// The length of the longest element that has such text.
    copied_bytes: u64,
}

/// Fails if the workbook is too large.
pub(super) fn measure(zip: &mut ZipArchive<impl Read + Seek>) -> Result<Contents, Problem> {
    let mut budget = Budget::new();
    let mut contents = Contents::default();

    for index in 0..zip.len() {
        let part = zip.by_index(index).map_err(damaged)?;

        // An honest file that is too large can be refused at once.
        let declared_bytes = part.size();
        budget.spend(declared_bytes)?;

        let mut input = BufReader::new(part.take(declared_bytes + 1));
        contents.scan(&mut input);
        io::copy(&mut input, &mut io::sink()).map_err(damaged)?;
        if input.get_ref().limit() == 0 {
            return Err(damaged("a part is larger than it claims"));
        }
    }

    let copy_bytes = COPY_BYTES + 2 * contents.copied_bytes;
    budget.spend(contents.copies.saturating_mul(copy_bytes))?;
    Ok(contents)
}

impl Contents {
    /// Reads `part` for as long as it is XML, and accepts at least what `calamine` does.
    fn scan(&mut self, part: impl BufRead) {
        let mut xml = quick_xml::Reader::from_reader(part);
        xml.config_mut().check_end_names = false;
        xml.config_mut().allow_unmatched_ends = true;

        let mut buffer = Vec::new();
        let mut is_generator = false;
        while let Ok(event) = xml.read_event_into(&mut buffer) {
            if let Event::Start(element) | Event::Empty(element) = &event {
                self.add(element);
                let name = element.name();
                let name: &str = name.as_ref();
                is_generator = name == "meta:generator";
            } else if event == Event::Eof {
                return;
            } else if is_generator {
                self.wants_calculation |= event.starts_with("SheetJS");
            }
            buffer.clear();
        }
    }

    fn add(&mut self, element: &BytesStart<'_>) {
        let has = |name: &str, values: [&str; 2]| {
            let attribute = element.try_get_attribute(name).ok().flatten();
            attribute.is_some_and(|attribute| values.contains(&&*attribute.value))
        };

        match element.local_name().as_ref() {
            "xf" | "sheet" => self.copies += 1,
            "numFmt" | "name" | "rFont" | "family" | "Relationship" => {
                self.copied_bytes = self.copied_bytes.max(element.len() as u64);
            }
            "calcPr" => self.wants_calculation |= has("fullCalcOnLoad", ["1", "true"]),
            "f" if has("t", ["array", "dataTable"]) => {
                let range = element.try_get_attribute("ref").ok().flatten();
                self.has_arrays |= range.is_some_and(|range| range.value.contains(':'));
            }
            "row" | "col" => self.has_hidden_cells |= has("hidden", ["1", "true"]),
            "table-row" | "table-column" => {
                self.has_hidden_cells |= has("table:visibility", ["collapse", "filter"]);
            }
            _ => {}
        }
    }
}
