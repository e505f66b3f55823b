//! Finds what `calamine` does not report about the sheets of an `.ods` workbook.
//!
//! One element can stand for a million equal rows, and `calamine` expands all sheets when it opens
//! the file, so their size must be known before. It also passes over merged cells, text without
//! a type, and the leading zeros or the words with which a number is shown. And it takes the
//! text of a drawing for a part of the cell to which the drawing is anchored.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use calamine::Dimensions;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};

use super::affixes::{Affixes, is_code_for};
use super::cell::Cell;
use super::formulas::{Formulas, is_subtotal};
use super::{Budget, damaged};
use crate::amount::is_amount;
use crate::error::Problem;
use crate::number::{DIGITS_MAX, has_leading_zero, is_digits};
use crate::row::{Label, Origin};
use crate::text::ROW_BYTES_MAX;
use crate::words;

/// The part of the archive that has the sheets.
pub(super) const PART: &str = "content.xml";
/// What `calamine` keeps for the value and the formula of a cell, besides their text.
const CELL_BYTES: u64 = 56;
/// What [`Formulas`] can keep for a cell.
const FORMULA_BYTES: u64 = 32;
/// No id is longer.
const SHOWN_BYTES_MAX: usize = 64;

/// The shape of one sheet.
#[derive(Default)]
pub(super) struct Outline {
    /// The size of the area from the first cell to the last one with content.
    pub(super) row_count: u32,
    pub(super) column_count: u32,
    pub(super) merged: Vec<Dimensions>,
    /// The cells that replace those of `calamine`, by row and column.
    pub(super) corrections: BTreeMap<(u32, u32), Cell>,
    pub(super) formulas: Formulas,
}

/// The element of a cell.
#[derive(Default)]
struct CellElement {
    repeats: u32,
    spanned_rows: u32,
    spanned_columns: u32,
    has_value: bool,
    has_formula: bool,
    is_subtotal: bool,
    has_paragraph: bool,
    /// Whether an attribute has its value. Otherwise its paragraphs do.
    has_stored_value: bool,
    is_string: bool,
    is_percentage: bool,
    is_error: bool,
    has_drawing: bool,
    /// How many drawings and comments, and how many of its own paragraphs, are open.
    open_attachments: u32,
    open_paragraphs: u32,
    /// The number that it stores, and the text that it shows.
    number: Option<String>,
    currency: Option<String>,
    shown: String,
    text_bytes: u64,
}

/// The position in the document. It is inside at most one table, one row and one cell.
struct Scanner {
    budget: Budget,
    outlines: Vec<Outline>,
    /// The current table, and whether it has a name. One without a name is not a sheet.
    table: Option<(Outline, bool)>,
    row: u32,
    column: u32,
    /// How often the current row is repeated.
    row_repeats: Option<u32>,
    /// The number of cells that `calamine` stores for the current row, before it repeats the row.
    stored_cells: u32,
    cell: Option<CellElement>,
}

/// Returns the outline of each sheet in `content`, or fails if they are too large together.
pub(super) fn read(content: impl Read) -> Result<Vec<Outline>, Problem> {
    let mut xml = quick_xml::Reader::from_reader(BufReader::new(content));
    xml.config_mut().expand_empty_elements = true;
    let mut scanner = Scanner {
        budget: Budget::new(),
        outlines: Vec::new(),
        table: None,
        row: 0,
        column: 0,
        row_repeats: None,
        stored_cells: 0,
        cell: None,
    };

    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let event = xml.read_event_into(&mut buffer).map_err(damaged)?;
        if let Event::Start(element) = &event {
            scanner.start(element)?;
        } else if let Event::End(element) = &event {
            scanner.end(element.name().as_ref())?;
        } else if event == Event::Eof {
            break;
        } else if let Some(cell) = &mut scanner.cell {
            cell.text_bytes += event.len() as u64;
            if let Event::GeneralRef(reference) = &event {
                match reference.resolve_char_ref().map_err(damaged)? {
                    Some(c) => cell.show(&c.to_string(), 1),
                    None => cell.show(resolve_xml_entity(reference).unwrap_or_default(), 1),
                }
            } else if matches!(event, Event::Text(_) | Event::CData(_)) {
                cell.show(&event, 1);
            }
        }
    }

    if scanner.table.is_some() {
        return Err(damaged("a sheet does not end"));
    }
    Ok(scanner.outlines)
}

fn is_cell(name: &str) -> bool {
    matches!(name, "table:table-cell" | "table:covered-table-cell")
}

fn is_drawing(name: &str) -> bool {
    name.starts_with("draw:") || name.starts_with("dr3d:")
}

fn is_attachment(name: &str) -> bool {
    is_drawing(name) || name == "office:annotation"
}

fn is_paragraph(name: &str) -> bool {
    matches!(name, "text:p" | "text:h")
}

/// Returns the number in the attribute `name`, which is 1 by default.
fn count(element: &BytesStart<'_>, name: &str) -> Result<u32, Problem> {
    let Some(attribute) = element.try_get_attribute(name).map_err(damaged)? else {
        return Ok(1);
    };
    match attribute.value.parse() {
        Ok(count @ 1..) => Ok(count),
        Ok(0) | Err(_) => Err(damaged(format!("{name} is invalid"))),
    }
}

impl Scanner {
    fn start(&mut self, element: &BytesStart<'_>) -> Result<(), Problem> {
        let name = element.name();
        let name: &str = name.as_ref();
        let is_in_row = self.row_repeats.is_some();

        if name == "table:table" && self.table.is_none() {
            let name = element.try_get_attribute("table:name").map_err(damaged)?;
            self.table = Some((Outline::default(), name.is_some()));
            self.row = 0;
        } else if name == "table:table-row" && self.table.is_some() && !is_in_row {
            self.row_repeats = Some(count(element, "table:number-rows-repeated")?);
            self.column = 0;
            self.stored_cells = 0;
        } else if is_cell(name) && is_in_row && self.cell.is_none() {
            self.cell = Some(CellElement::of(element)?);
        } else if is_cell(name) || matches!(name, "table:table" | "table:table-row") {
            return Err(damaged("a table is inside another one"));
        } else if let Some(cell) = &mut self.cell {
            cell.start(name, element)?;
        }
        Ok(())
    }

    fn end(&mut self, name: &str) -> Result<(), Problem> {
        if is_cell(name)
            && let Some(cell) = self.cell.take()
        {
            self.add(&cell)?;
        } else if let Some(cell) = &mut self.cell {
            cell.end(name);
        } else if name == "table:table-row"
            && let Some(repeats) = self.row_repeats.take()
        {
            self.row = self.row.saturating_add(repeats);
            self.budget
                .spend(CELL_BYTES * u64::from(self.stored_cells))?;
        } else if name == "table:table"
            && let Some((outline, is_named)) = self.table.take()
        {
            let cell_count = u64::from(outline.row_count) * u64::from(outline.column_count);
            self.budget.spend(cell_count.saturating_mul(CELL_BYTES))?;
            if is_named {
                self.budget.spend(size_of::<Outline>() as u64)?;
                self.outlines.push(outline);
            }
        }
        Ok(())
    }

    fn add(&mut self, cell: &CellElement) -> Result<(), Problem> {
        let (Some((outline, _)), Some(row_repeats)) = (&mut self.table, self.row_repeats) else {
            unreachable!("a cell starts only inside a row");
        };
        let rows = self.row..self.row.saturating_add(row_repeats);
        let columns = self.column..self.column.saturating_add(cell.repeats);
        self.column = columns.end;

        // Empty cells cost nothing if they are the last of their row.
        if !cell.has_value && !cell.has_formula && cell.shown.is_empty() {
            self.stored_cells = columns.start;
            return Ok(());
        }

        self.stored_cells = columns.end;
        outline.row_count = rows.end;
        outline.column_count = outline.column_count.max(columns.end);
        let copies = u64::from(row_repeats) * u64::from(cell.repeats);
        self.budget.spend(copies.saturating_mul(cell.text_bytes))?;

        if cell.spanned_rows > 1 || cell.spanned_columns > 1 {
            let last_row = rows.start.saturating_add(cell.spanned_rows - 1);
            let last_column = columns.start.saturating_add(cell.spanned_columns - 1);
            outline.merged.push(Dimensions {
                start: (rows.start, columns.start),
                end: (last_row, last_column),
            });
        }

        if cell.has_formula && cell.has_value {
            self.budget.spend(copies.saturating_mul(FORMULA_BYTES))?;
            let is_zero = cell.number.as_deref() == Some("0");
            for row in rows.clone() {
                for column in columns.clone() {
                    let position = (row, column);
                    outline.formulas.add(position, is_zero, cell.is_subtotal);
                }
            }
        }

        if let Some(correction) = cell.correction() {
            self.budget.spend(copies.saturating_mul(2 * CELL_BYTES))?;
            for row in rows {
                for column in columns.clone() {
                    outline
                        .corrections
                        .insert((row, column), correction.clone());
                }
            }
        }
        Ok(())
    }
}

impl CellElement {
    fn of(element: &BytesStart<'_>) -> Result<Self, Problem> {
        let mut cell = Self {
            repeats: count(element, "table:number-columns-repeated")?,
            spanned_rows: count(element, "table:number-rows-spanned")?,
            spanned_columns: count(element, "table:number-columns-spanned")?,
            ..Self::default()
        };

        for attribute in element.attributes() {
            let attribute = attribute.map_err(damaged)?;
            let name: &str = attribute.key.as_ref();
            cell.text_bytes += attribute.value.len() as u64;
            cell.has_value |= name.starts_with("office:") || name == "calcext:value-type";
            cell.has_formula |= name == "table:formula";
            cell.is_subtotal |= name == "table:formula" && is_subtotal(&attribute.value);
            cell.has_stored_value |= name.starts_with("office:") && name.ends_with("value");
            cell.is_string |= name == "office:value-type" && attribute.value == "string";
            cell.is_percentage |= name == "office:value-type" && attribute.value == "percentage";
            cell.is_error |= name.ends_with(":value-type") && attribute.value == "error";
            if name == "office:value" {
                cell.number = Some(attribute.value.into_owned());
            } else if name == "office:currency" {
                cell.currency = Some(attribute.value.into_owned());
            }
        }
        Ok(cell)
    }

    /// Follows the start of an element inside the cell.
    fn start(&mut self, name: &str, element: &BytesStart<'_>) -> Result<(), Problem> {
        self.text_bytes += 1;
        self.has_drawing |= is_drawing(name);

        if is_attachment(name) {
            self.open_attachments += 1;
        } else if is_paragraph(name) && self.open_attachments == 0 {
            self.open_paragraphs += 1;
            self.show("\n", usize::from(self.has_paragraph));
            self.has_paragraph = true;
        } else if name == "text:s" {
            let spaces = count(element, "text:c")?;
            self.text_bytes += u64::from(spaces);
            self.show(" ", spaces as usize);
        } else if name == "text:tab" {
            self.show("\t", 1);
        } else if name == "text:line-break" {
            self.show("\n", 1);
        }
        Ok(())
    }

    fn end(&mut self, name: &str) {
        if is_attachment(name) {
            self.open_attachments = self.open_attachments.saturating_sub(1);
        } else if is_paragraph(name) && self.open_attachments == 0 {
            self.open_paragraphs = self.open_paragraphs.saturating_sub(1);
        }
    }

    /// Adds copies of `text`, if it is the cell's own. A row that is too long is refused later.
    fn show(&mut self, text: &str, copies: usize) {
        let is_own = self.open_paragraphs > 0 && self.open_attachments == 0;
        if is_own && self.shown.len() <= ROW_BYTES_MAX {
            self.shown += &text.repeat(copies.min(ROW_BYTES_MAX + 1));
        }
    }

    /// Returns what the cell really is, if `calamine` reports something else.
    fn correction(&self) -> Option<Cell> {
        if !self.has_value && !self.has_paragraph {
            return Some(Cell::uncalculated());
        }

        if !self.has_stored_value && !self.is_error && (self.has_drawing || !self.is_string) {
            return Some(Cell::new(&self.shown, Origin::Text));
        }
        self.shown_as_other().or_else(|| self.amount())
    }

    /// Returns the cell, if it is a number with a label.
    fn amount(&self) -> Option<Cell> {
        if self.is_error || self.is_string {
            return None;
        }

        let value = self.number.as_deref()?.parse::<f64>().ok()?;
        let affixes = Affixes {
            code: self.currency.clone(),
            is_percentage: self.is_percentage,
            ..Affixes::of_text(&self.shown, value)
        };
        let label = affixes.label(value).or_else(|| {
            // The comparison tells a decimal comma from one that separates thousands.
            let shown = self.shown.trim().replace(',', ".");
            let (_, fraction) = shown.split_once('.')?;
            if shown.parse::<f64>() != Ok(value) || self.is_percentage || shown.contains(['E', 'e'])
            {
                return None;
            }
            if has_leading_zero(&shown) {
                return Some(Label::without_unit(self.shown.trim().to_owned()));
            }
            super::format::with_decimals(value, fraction.len())
        })?;
        let mut cell = Cell::of_number(value);
        cell.label = Some(label);
        Some(cell)
    }

    /// Returns the cell, if it is a number that is shown as a truth value, or as an id such as
    /// `007` or `R-123`.
    fn shown_as_other(&self) -> Option<Cell> {
        let number = self.number.as_deref()?;
        let shown = self.shown.trim();
        // A longer number may have been rounded, which text would conceal.
        if shown.len() > SHOWN_BYTES_MAX || number.len() > DIGITS_MAX {
            return None;
        }

        if matches!(number, "0" | "1")
            && let Some(word) = words::local_boolean(shown)
        {
            return Some(Cell::new(word, Origin::Bare));
        }

        let is_plain = !self.is_error && !self.is_string && self.currency.is_none();
        if is_plain && is_digits(number) && is_code_for(shown, number) {
            return Some(Cell::new(shown, Origin::Text));
        }

        let digits = String::from_iter(shown.chars().filter(char::is_ascii_digit));
        let is_id = |c: char| c.is_alphanumeric() || c == '-' || c == ' ';
        let has_same_digits = digits.trim_start_matches('0') == number.trim_start_matches('0');
        if digits.len() < 2 || !has_same_digits || !shown.chars().all(is_id) {
            return None;
        }

        let has_label = shown.starts_with(char::is_alphabetic) && !is_amount(shown);
        let is_code = digits.starts_with('0') || shown.contains('-') || has_label;
        is_code.then(|| Cell::new(shown, Origin::Text))
    }
}
