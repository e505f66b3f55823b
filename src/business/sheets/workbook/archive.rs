//! Finds what the parsers do not report about a workbook as a whole.

use std::io::{BufRead, BufReader, Read, Seek};

use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::{Fault, damaged};

/// Refuses a huge workbook at once, if it declares its size honestly. It allows about ten million
/// cells in `.xlsx`.
const UNPACKED_BYTES_MAX: u128 = 512 << 20;

/// The properties that were found in the parts of a workbook.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) has_hidden_cells: bool,
    /// Whether the workbook asks to be calculated when it is opened.
    pub(super) wants_calculation: bool,
}

pub(super) fn scan(zip: &mut ZipArchive<impl Read + Seek>) -> Result<Contents, Fault> {
    if zip.decompressed_size() > Some(UNPACKED_BYTES_MAX) {
        return Err(Fault::Large);
    }

    let mut contents = Contents::default();
    for index in 0..zip.len() {
        let mut part = BufReader::new(zip.by_index(index).map_err(damaged)?);
        contents.scan(&mut part);
        // Only the end of a part has its checksum, and a parser may stop earlier.
        std::io::copy(&mut part, &mut std::io::sink()).map_err(damaged)?;
    }
    Ok(contents)
}

impl Contents {
    /// Reads `part` for as long as it is XML.
    fn scan(&mut self, part: impl BufRead) {
        let mut xml = quick_xml::Reader::from_reader(part);
        let mut buffer = Vec::new();
        while let Ok(event) = xml.read_event_into(&mut buffer) {
            if let Event::Start(element) | Event::Empty(element) = &event {
                self.add(element);
            } else if event == Event::Eof {
                return;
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
            "calcPr" => self.wants_calculation |= has("fullCalcOnLoad", ["1", "true"]),
            "row" | "col" => self.has_hidden_cells |= has("hidden", ["1", "true"]),
            "table-row" | "table-column" => {
                self.has_hidden_cells |= has("table:visibility", ["collapse", "filter"]);
            }
            _ => {}
        }
    }
}
