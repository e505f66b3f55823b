//! One row of a table, whether it comes from CSV text or from a workbook.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use crate::error::{Doubt, Error, Problem};

/// The type or source that the file records for a cell, besides its text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// Only the text can show its type.
    #[default]
    Bare,
    /// The workbook stores it as text, or CSV has it in the form `="007"`.
    Text,
    /// A number of a workbook, written with a decimal point.
    Number,
    /// A number of a workbook that has too many digits to be exact.
    LongNumber,
    /// A number that a merged cell of an earlier row extends into this one.
    MergedNumber,
    /// A date of a workbook, in ISO form.
    Date,
    /// The error of a formula, such as `#DIV/0!`.
    Failed,
    /// A formula whose result the workbook does not contain.
    Uncalculated,
    /// Like `MergedNumber`, but the workbook stores it as text.
    MergedText,
    /// A number that the function `SUM` or `SUBTOTAL` gives.
    Subtotal,
    /// The result 0 of a formula that may never have been calculated.
    DoubtfulZero,
}

impl Origin {
    pub(crate) fn is_number(self) -> bool {
        matches!(
            self,
            Self::Number
                | Self::LongNumber
                | Self::MergedNumber
                | Self::Subtotal
                | Self::DoubtfulZero
        )
    }

    pub(crate) fn is_merged(self) -> bool {
        matches!(self, Self::MergedNumber | Self::MergedText)
    }
}

/// The text shown beside a number: a currency, a unit, any other word, or the opposite sign.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Label {
    /// The number with its label, as the type `text` stores it.
    pub(crate) text: String,
    /// The unit that all numbers of a column must share. It is empty for a plain number.
    pub(crate) unit: String,
    /// Whether a plain number can mean the same, as it can beside a currency but not beside `Cr`.
    pub(crate) is_optional: bool,
}

/// A source of rows.
pub(crate) trait Rows {
    /// Replaces `row` with the next one, and returns false at the end.
    fn read(&mut self, row: &mut Row) -> Result<bool, Error>;

    /// Like [`Rows::read`], but skips empty rows.
    fn advance(&mut self, row: &mut Row) -> Result<bool, Error> {
        while self.read(row)? {
            if !row.text.trim().is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The cells of one row.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The line on which the row starts, or its number in a sheet.
    pub(crate) line: u64,
    /// The labels with which a workbook shows numbers, by the index of the cell.
    pub(crate) labels: BTreeMap<usize, Label>,
    /// The text of all cells, without separators.
    text: String,
    /// Where each cell ends in `text`.
    cells: Vec<(usize, Origin)>,
}

impl Row {
    pub(crate) fn begin(&mut self, line: u64) {
        self.line = line;
        self.labels.clear();
        self.text.clear();
        self.cells.clear();
    }

    pub(crate) fn push(&mut self, cell: &str, origin: Origin) {
        self.text.push_str(cell);
        self.cells.push((self.text.len(), origin));
    }

    pub(crate) fn cell_count(&self) -> usize {
        self.cells.len()
    }

    /// Returns a cell, which is empty if the row is too short.
    pub(crate) fn cell(&self, index: usize) -> &str {
        let Some((end, _)) = self.cells.get(index) else {
            return "";
        };
        let start = index.checked_sub(1).map_or(0, |left| self.cells[left].0);
        &self.text[start..*end]
    }

    pub(crate) fn origin(&self, index: usize) -> Origin {
        self.cells.get(index).map_or(Origin::Bare, |cell| cell.1)
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.cell_count()).map(|index| self.cell(index))
    }

    /// Returns the cells that have more than spaces.
    pub(crate) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells().map(str::trim).filter(|cell| !cell.is_empty())
    }

    /// Fails if the cell at `index` is a formula without a value.
    pub(crate) fn check_formula(&self, index: usize, column: &str) -> Result<(), Problem> {
        let origin = self.origin(index);
        if origin == Origin::Failed {
            return Err(Doubt::FailedFormula.about(column, self.cell(index)));
        }
        if origin == Origin::Uncalculated {
            return Err(Doubt::Uncalculated.about(column, self.cell(index)));
        }
        Ok(())
    }
}

/// Removes the differences that depend on the program that saved a cell: spaces around it, the
/// form of its spaces and line breaks, and accents that are stored apart from their letters.
pub(crate) fn tidy(cell: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(cell.trim());

    if text.contains('\r') {
        text = text.replace("\r\n", "\n").into();
    }
    if text.contains('\u{a0}') {
        text = text.replace('\u{a0}', " ").into();
    }

    // Normalising other text would only replace variants of Chinese characters, which names use.
    let is_combining =
        |c| matches!(c, '\u{300}'..='\u{36f}' | '\u{1160}'..='\u{11ff}' | '\u{3099}' | '\u{309a}');
    if !text.is_ascii() && text.contains(is_combining) {
        text = text.nfc().collect::<String>().into();
    }
    text
}

/// Returns the name of the field for a column.
pub(crate) fn field_name(heading: &str) -> String {
    let words = tidy(heading).to_lowercase();
    Vec::from_iter(words.split_whitespace()).join(" ")
}
