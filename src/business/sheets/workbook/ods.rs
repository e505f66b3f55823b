//! Reads a sheet of an `.ods` workbook.
//!
//! `calamine` passes over its merged cells and the text with which a number is shown, and takes the
//! text of a drawing for a part of its cell. So this reads the XML itself.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;

use calamine::{Data, Dimensions};
use quick_xml::escape::{resolve_xml_entity, unescape};
use quick_xml::events::{BytesStart, Event};

use super::cell::Cell;
use super::formulas::Formulas;
use super::sheet::{Builder, Output};
use super::{Fault, choose, damaged, format};
use crate::row::Origin;
use crate::text::ROW_BYTES_MAX;

/// The part of the archive that has the sheets.
pub(super) const PART: &str = "content.xml";

#[derive(Default)]
struct Table {
    name: String,
    is_hidden: bool,
    /// One element can stand for many equal rows, or for many equal cells.
    rows: Vec<(Range<u32>, Cells)>,
    merged: Vec<Dimensions>,
    formulas: Formulas,
}

type Cells = Vec<(Range<u32>, Cell)>;

pub(super) fn read(
    content: impl Read,
    wanted: Option<&str>,
    wants_calculation: bool,
    output: Output<'_>,
    notes: &mut Vec<String>,
) -> Result<(), Fault> {
    let mut tables = read_tables(content)?;
    let names = Vec::from_iter(tables.iter().map(|table| table.name.as_str()));
    let shows_data = |index: usize| Ok(!tables[index].is_hidden && !tables[index].rows.is_empty());
    let index = choose(&names, wanted, shows_data, notes)?;
    let table = tables.swap_remove(index);

    let mut builder = Builder::new(table.merged, output);
    for (rows, mut cells) in table.rows {
        for (columns, cell) in &mut cells {
            *cell =
                table
                    .formulas
                    .mark((rows.start, columns.start), cell.clone(), wants_calculation);
        }
        // Empty cells cost no output, so nothing else would bound their repetitions.
        cells.retain(|(_, cell)| !cell.text.is_empty());
        for row in rows.take_while(|_| !cells.is_empty()) {
            for (columns, cell) in &cells {
                for column in columns.clone() {
                    builder.push((row, column), cell.clone())?;
                }
            }
        }
    }
    builder.end_row()
}

fn read_tables(content: impl Read) -> Result<Vec<Table>, Fault> {
    let mut xml = quick_xml::Reader::from_reader(BufReader::new(content));
    xml.config_mut().expand_empty_elements = true;

    let mut tables: Vec<Table> = Vec::new();
    let mut style = None;
    let mut hidden_styles = BTreeSet::new();
    let mut rows = 0..0;
    let mut columns = 0..0;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let event = xml.read_event_into(&mut buffer).map_err(damaged)?;
        if event == Event::Eof {
            // Links to other files have tables without a name, which are not sheets.
            tables.retain(|table| !table.name.is_empty());
            return Ok(tables);
        }
        let Event::Start(element) = &event else {
            continue;
        };

        match element.name().as_ref() {
            "style:style" => style = attribute(element, "style:name")?,
            "style:table-properties" => {
                if attribute(element, "table:display")?.as_deref() == Some("false") {
                    hidden_styles.extend(style.take());
                }
            }
            "table:table" => {
                let style = attribute(element, "table:style-name")?;
                tables.push(Table {
                    name: attribute(element, "table:name")?.unwrap_or_default(),
                    is_hidden: style.is_some_and(|style| hidden_styles.contains(&style)),
                    ..Table::default()
                });
                rows = 0..0;
            }
            "table:table-row" => {
                rows = span(rows.end, element, "table:number-rows-repeated")?;
                columns = 0..0;
            }
            "table:table-cell" | "table:covered-table-cell" => {
                columns = span(columns.end, element, "table:number-columns-repeated")?;
                let shown = read_text(&mut xml)?;
                let table = tables
                    .last_mut()
                    .ok_or_else(|| damaged("a cell has no sheet"))?;
                table.add(rows.clone(), columns.clone(), element, shown)?;
            }
            _ => {}
        }
    }
}

impl Table {
    fn add(
        &mut self,
        rows: Range<u32>,
        columns: Range<u32>,
        element: &BytesStart<'_>,
        shown: Option<String>,
    ) -> Result<(), Fault> {
        let start = (rows.start, columns.start);
        let formula = attribute(element, "table:formula")?;
        let cell = value_of(element, shown)?;
        if let Some(formula) = &formula {
            self.formulas.add(start, formula, cell.as_ref());
        }
        let cell = cell.unwrap_or_default();
        let is_empty = cell.text.is_empty() && formula.is_none();

        let last_row = span(rows.start, element, "table:number-rows-spanned")?.end - 1;
        let last_column = span(columns.start, element, "table:number-columns-spanned")?.end - 1;
        let end = (last_row, last_column);
        if end != start {
            self.merged.push(Dimensions { start, end });
        }

        match self.rows.last_mut() {
            _ if is_empty => {}
            Some((last, cells)) if *last == rows => cells.push((columns, cell)),
            Some(_) | None => self.rows.push((rows, vec![(columns, cell)])),
        }
        Ok(())
    }
}

/// Returns the value of a cell that has the `shown` text.
fn value_of(element: &BytesStart<'_>, shown: Option<String>) -> Result<Option<Cell>, Fault> {
    let stored = |name| attribute(element, name);
    let kind = stored("calcext:value-type")?.or(stored("office:value-type")?);
    let kind = kind.unwrap_or_default();

    Ok(if kind == "error" {
        Some(Cell::new(shown.unwrap_or("#N/A".into()), Origin::Failed))
    } else if let Some(number) = stored("office:value")? {
        let value = number.parse().map_err(damaged)?;
        let currency = stored("office:currency")?;
        let shown = shown.unwrap_or_default();
        Some(format::of_shown(
            value,
            shown.trim(),
            currency,
            kind == "percentage",
        ))
    } else if let Some(date) = stored("office:date-value")? {
        Some(Cell::of(Data::DateTimeIso(date)))
    } else if let Some(duration) = stored("office:time-value")? {
        Some(Cell::of(Data::DurationIso(duration)))
    } else if let Some(word) = stored("office:boolean-value")? {
        Some(Cell::new(word.to_lowercase(), Origin::Bare))
    } else {
        let text = stored("office:string-value")?.or(shown);
        text.map(|text| Cell::new(text, Origin::Text))
    })
}

/// Reads to the end of a cell, and returns the text of its own paragraphs, if it has any.
fn read_text(xml: &mut quick_xml::Reader<impl BufRead>) -> Result<Option<String>, Fault> {
    let mut paragraphs: Vec<String> = Vec::new();
    let mut is_in_paragraph = false;
    let mut bytes = 0;
    let mut depth = 0;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let event = xml.read_event_into(&mut buffer).map_err(damaged)?;
        let mut text = String::new();
        if let Event::Start(element) = &event {
            depth += 1;
            match element.name().as_ref() {
                // The paragraphs of comments and drawings lie deeper.
                "text:p" | "text:h" if depth == 1 => {
                    is_in_paragraph = true;
                    paragraphs.push(String::new());
                }
                "text:s" => text = " ".repeat(span(0, element, "text:c")?.len().min(ROW_BYTES_MAX)),
                "text:tab" => text.push('\t'),
                "text:line-break" => text.push('\n'),
                _ => {}
            }
        } else if matches!(event, Event::End(_)) {
            if depth == 0 {
                return Ok((!paragraphs.is_empty()).then(|| paragraphs.join("\n")));
            }
            depth -= 1;
            is_in_paragraph &= depth > 0;
        } else if let Event::GeneralRef(reference) = &event {
            match reference.resolve_char_ref().map_err(damaged)? {
                Some(c) => text.push(c),
                None => text += resolve_xml_entity(reference).unwrap_or_default(),
            }
        } else if matches!(event, Event::Text(_) | Event::CData(_)) {
            text += &event;
        } else if event == Event::Eof {
            return Err(damaged("a cell does not end"));
        }

        if is_in_paragraph && let Some(paragraph) = paragraphs.last_mut() {
            bytes += text.len();
            *paragraph += &text;
        }
        if bytes > ROW_BYTES_MAX {
            return Err(Fault::Large);
        }
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Result<Option<String>, Fault> {
    match element.try_get_attribute(name).map_err(damaged)? {
        Some(found) => Ok(Some(unescape(&found.value).map_err(damaged)?.into_owned())),
        None => Ok(None),
    }
}

/// Returns the range from `start` whose length is in the attribute `name`, or else is 1.
fn span(start: u32, element: &BytesStart<'_>, name: &str) -> Result<Range<u32>, Fault> {
    let length = attribute(element, name)?.map_or(Ok(1), |text| text.parse());
    match length.map(|length| start.checked_add(length)) {
        Ok(Some(end)) if end > start => Ok(start..end),
        Ok(_) | Err(_) => Err(damaged(format!("{name} is invalid"))),
    }
}
