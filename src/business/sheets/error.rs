//! The errors in a file, each with advice on how to fix it.

use std::{fmt, io};

use rust_xlsxwriter::utility::column_number_to_name;

use crate::Kind;
use crate::workbook::Fault;

/// A message abbreviates longer cells.
const SHOWN_CHARS_MAX: usize = 60;
const CORRECT_ROW: &str = "correct, remove or skip the row";
/// Saving alone is not enough, because LibreOffice keeps the results that the file has.
const RECALCULATE: &str = "open the workbook, recalculate all formulas (Ctrl+Alt+F9 in \
                           Excel, Ctrl+Shift+F9 in LibreOffice), and save it";

/// A problem, and its place in the file.
#[derive(Debug)]
pub struct Error {
    /// The line on which the row starts, counted from 1.
    pub line: Option<u64>,
    /// The index of the cell that is at fault.
    pub column: Option<usize>,
    /// The row's key, if it could be read.
    pub key: Option<String>,
    /// A description of the problem.
    pub problem: Box<Problem>,
}

/// The reason why a file or one of its rows cannot be imported.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Problem {
    #[error("{source}")]
    Io { source: io::Error },
    #[error(transparent)]
    Workbook(Fault),
    #[error("this is a text file, which has no sheets")]
    NoWorkbook,
    #[error("{}", doubt.describe(column, cell))]
    Cell {
        column: String,
        cell: String,
        doubt: Doubt,
    },
    #[error("the layout cannot be used: {reason}")]
    Layout { reason: String },
    #[error("the lines of the record are longer than 1 MiB together")]
    LongRecord,
    #[error("this is a JSON array, not JSON Lines")]
    JsonArray,
    #[error("the file is empty")]
    Empty,
    #[error("the text is not valid {encoding}")]
    Undecodable { encoding: &'static str },
    #[error("the text is UTF-8, not {encoding}")]
    Utf8 { encoding: &'static str },
    #[error("the row is longer than 1 MiB, or a quote in it is never closed")]
    LongRow,
    #[error("a quote in the row is never closed")]
    OpenQuote,
    #[error("a quoted cell has more text after its closing quote")]
    StrayQuote,
    #[error(
        "a quote in the column {} encloses lines that look like rows",
        shown(column)
    )]
    SwallowedRows { column: String },
    #[error("no row has a field named {}", shown(name))]
    NoField { name: String },
    #[error("the columns of an export cannot be renamed, omitted or combined into a key")]
    ReshapedExport,
    #[error(
        "the column {} is not a field, so a workbook can neither change nor copy its cells",
        shown(name)
    )]
    ColumnWithoutField { name: String },
    #[error("this workbook from a desk has lost the hidden column that identifies edits")]
    Unstamped,
    #[error("no column is named {}. The columns seem to be: {found}", shown(name))]
    NoColumn { name: String, found: String },
    #[error("two columns are named {}", shown(name))]
    RepeatedColumn { name: String },
    #[error("this row may be data, and no other row has the names of the fields")]
    NoHeader,
    #[error("this row looks like data, but is above the header on line {header_line}")]
    DataAboveHeader { header_line: u64 },
    #[error("this is a second header, whose columns or their order differ from line {first_line}")]
    ChangedHeader { first_line: u64 },
    #[error("the header has over 1,000 columns, or a very long name")]
    LargeHeader,
    #[error("the column {} is not part of an export", shown(name))]
    ForeignColumn { name: String },
    #[error("{} is in column {number}, which has no name", shown(cell))]
    UnnamedColumn { number: usize, cell: String },
    #[error("the row has {cells} of the header's {columns} cells")]
    ShortRow { cells: usize, columns: usize },
    #[error("the row has {cells} cells, but the header has {columns}")]
    WideRow { cells: usize, columns: usize },
    #[error("the row has no key in the column {}", shown(column))]
    NoKey { column: String },
    #[error("this row may be a subtotal of other rows")]
    Subtotal { is_clear: bool },
    #[error(
        "the rulebook gives no type to cells such as {}, which need not be text",
        shown(cell)
    )]
    UnknownTypes { cell: String, types: String },
    #[error("invalid JSON: {reason}")]
    Json { reason: String },
    #[error("the export does not contain the whole value of this row")]
    Incomplete,
    #[error("the row has both a whole value and fields")]
    TwoValues,
    #[error(
        "no column has the field {name}, which the rulebook requires. The columns are: {found}"
    )]
    MissingField { name: String, found: String },
    #[error(
        "the column {} is not a field of the space. Its fields are: {fields}",
        shown(name)
    )]
    UndeclaredColumn { name: String, fields: String },
    /// `what` describes the cell or the row, and `expected` is the message of a rule.
    #[error("{what} does not fit the rulebook: {expected}")]
    Mismatch {
        column: String,
        what: String,
        expected: String,
    },
    #[error(
        "the rulebook gives this row a key that does not begin with {}",
        shown(prefix)
    )]
    OutsidePrefix { prefix: String },
}

/// Why the text of a cell gives no value.
#[derive(Debug)]
pub enum Doubt {
    /// It is not what this describes.
    Not(&'static str),
    /// The same for a number in an export, which has no groups of thousands.
    ExportedNumber(&'static str),
    /// It can be read in the ways that this describes.
    Could(&'static str),
    /// It is marked as a debit or a credit.
    DebitOrCredit,
    /// It does not meet this demand of the rulebook.
    Needs(String),
    /// It is a time in an unknown zone.
    NoOffset,
    /// It has this unit, and its layout has another.
    OtherUnit(String),
    /// A spreadsheet has dropped some of its digits.
    Rounded,
    /// It is a key such as `101.0`.
    FloatKey,
    /// It is the error of a formula.
    FailedFormula,
    /// It is a formula without a result.
    Uncalculated,
    /// It is a result that may only be a placeholder.
    PlaceholderZero,
    /// It is an amount that also belongs to the row above.
    MergedNumber,
    /// It has a control character.
    Control,
}

impl Doubt {
    pub(crate) fn about(self, column: &str, cell: &str) -> Problem {
        Problem::Cell {
            column: column.into(),
            cell: cell.into(),
            doubt: self,
        }
    }

    fn describe(&self, column: &str, cell: &str) -> String {
        let cell = shown(cell);
        let heading = shown(column);
        let place = format!("{cell} in the column {heading}");
        match self {
            Self::Not(expected) | Self::ExportedNumber(expected) => {
                format!("{place} is not {expected}")
            }
            Self::Could(readings) => format!("{place} can {readings}"),
            Self::DebitOrCredit => format!(
                "{place} can be positive or negative, because a bank and its customer give CR and \
                 DR opposite signs"
            ),
            Self::Needs(demand) => {
                format!("{place} does not fit the rulebook: {column} must {demand}")
            }
            Self::NoOffset => {
                format!("{cell} has no offset, and the rulebook's time zone is not UTC")
            }
            Self::OtherUnit(_) => {
                format!("{place} has another currency, unit or label than its layout")
            }
            Self::Rounded => format!("{place} was rounded by a spreadsheet"),
            Self::FloatKey => format!("the key {place} is a whole number with a fraction"),
            Self::FailedFormula => format!("the column {heading} has the error {cell}"),
            Self::Uncalculated => {
                format!("the formula in the column {heading} has not been calculated")
            }
            Self::PlaceholderZero => {
                format!("the formula in the column {heading} may have 0 in place of its result")
            }
            Self::MergedNumber => {
                format!("the number in the column {heading} is merged with the row above")
            }
            Self::Control => format!("the column {heading} contains a control character"),
        }
    }
}

impl Problem {
    /// Returns the problem that a row as a whole is not what the rulebook has `expected`.
    pub fn wrong_row(expected: String) -> Self {
        Self::Mismatch {
            column: String::new(),
            what: "the row".into(),
            expected,
        }
    }

    /// Returns the name of the column, if one cell is at fault.
    pub(crate) fn column(&self) -> Option<&str> {
        let (Self::Cell { column, .. } | Self::NoKey { column } | Self::Mismatch { column, .. }) =
            self
        else {
            return None;
        };
        Some(column)
    }

    /// Returns the next step, which names an option of `consortium import` if the user `has_flags`.
    /// Any other user can edit only the file and its layout.
    pub fn advice(&self, has_flags: bool) -> String {
        let either = |with_flags: &str, without: &str| {
            String::from(if has_flags { with_flags } else { without })
        };
        let confirm = |advice: &str, column: &str, kind: Kind| {
            let flag = format!("add --types {}", shown(&format!("{column}={kind}")));
            let choice = format!("choose the type {kind} for the column");
            format!("{advice}, {}", either(&flag, &choice))
        };

        match self {
            Self::Io { .. } | Self::Empty => "check the file".into(),
            Self::Layout { .. } => "correct the layout or the file".into(),
            Self::Workbook(Fault::Damaged { .. }) => {
                "save it as .xlsx or .ods, without a password".into()
            }
            Self::Workbook(Fault::Large) => "save the sheet as \"CSV UTF-8\"".into(),
            Self::Workbook(Fault::SeveralSheets { .. } | Fault::NoSheet { .. }) => {
                either("choose one with --sheet", "name the sheet in the layout")
            }
            Self::NoWorkbook => either("remove --sheet", "remove the sheet from the layout"),
            Self::Undecodable { .. } => either(
                "save it as UTF-8, or name its encoding, such as --encoding windows-1252",
                "save it as \"CSV UTF-8\", or name its encoding, such as windows-1252",
            ),
            Self::Utf8 { .. } => either("add --encoding utf-8", "choose the encoding UTF-8"),
            Self::JsonArray => either("convert it with `jq -c '.[]'`", "save the records as CSV"),
            Self::NoHeader => either(
                "if the file has no headings, add --header-row 0 and name the columns as in \
                 --rename 1=FIELD,2=FIELD. Otherwise give their line to --header-row",
                "state the header row in the layout, which is 0 if the file has no headings",
            ),
            Self::DataAboveHeader { header_line } => either(
                &format!("move the row, or skip it with --header-row {header_line}"),
                "move the row, or state the header row to skip all above it",
            ),
            Self::ChangedHeader { .. } => "split the file before this line".into(),
            Self::LargeHeader => "correct the header".into(),
            Self::LongRecord => "divide the rows between several records".into(),
            Self::NoColumn { .. } | Self::NoField { .. } => either(
                "check the names in --key-column, --types, --rename and --omit",
                "add the column, or choose another one in the layout",
            ),
            Self::RepeatedColumn { .. } => either(
                "correct the header, or give the number of one column to --rename or --omit",
                "rename or delete one of the columns",
            ),
            Self::UnnamedColumn { number, .. } => either(
                &format!(
                    "check the row's separators, or add --omit {number} or --rename {number}=FIELD"
                ),
                "check the row's separators, or choose the column's field",
            ),
            Self::UndeclaredColumn { name, .. } => either(
                &format!(
                    "leave it out with --omit {}, or give it a field with --rename",
                    shown(name)
                ),
                "choose its field, or leave it out",
            ),
            Self::MissingField { name, .. } => either(
                &format!(
                    "name its column with --rename COLUMN={name}, or give it a --constant. To \
                     change only some fields of existing records, add --existing update"
                ),
                "choose its column, give it a value, or choose to update only the file's columns",
            ),
            Self::UnknownTypes { types, .. } => either(
                &format!("add --types {types:?}, with `text` for any that must stay as written"),
                &format!("choose the types of their columns, such as {types:?}"),
            ),
            Self::Unstamped => "export the list again, and keep its hidden columns".into(),
            Self::ColumnWithoutField { name } => either(
                &format!(
                    "delete the column, or ignore it with --omit {}",
                    shown(name)
                ),
                "delete the column from the workbook",
            ),
            Self::ReshapedExport => "rename or remove the columns in the file instead".into(),
            Self::ForeignColumn { .. } => {
                "remove the column, or put \"value.\" before its name to make it a field".into()
            }
            Self::Subtotal { is_clear } => {
                let skip = if *is_clear {
                    "--totals skip"
                } else {
                    "--skip LINE or --skip-like LINE"
                };
                either(
                    &format!(
                        "leave it out with {skip}. To import the other such rows, add --totals keep"
                    ),
                    "skip the row, or choose to import such rows",
                )
            }
            Self::SwallowedRows { column } => confirm(
                "remove the stray quote. If the lines are one cell",
                column,
                Kind::Text,
            ),
            Self::Cell { column, doubt, .. } => match doubt {
                Doubt::FloatKey => confirm(
                    "remove the fraction. If it belongs to the key",
                    column,
                    Kind::Text,
                ),
                Doubt::FailedFormula => either(
                    &format!("correct the cell, or add --omit {}", shown(column)),
                    "correct the cell",
                ),
                Doubt::OtherUnit(unit) => {
                    format!(
                        "correct the cell, or state the unit {} in the layout",
                        shown(unit)
                    )
                }
                Doubt::Could(_) => either(
                    "say how the file is written, such as --locale en-US or --locale de-DE",
                    "say how the file writes numbers and dates",
                ),
                Doubt::Not(_) => either(
                    "correct the cell or --locale, or leave out the row with --skip LINE",
                    "correct the cell, or say how the file writes numbers and dates",
                ),
                Doubt::ExportedNumber(_) => either(
                    "write it without a separator of thousands, or give the --locale of the \
                     export. If it is meant as text, put an apostrophe before it",
                    "correct the cell, or say how the file writes numbers and dates",
                ),
                Doubt::Rounded => {
                    "format the column as text in the spreadsheet, and enter its digits again"
                        .into()
                }
                Doubt::NoOffset => either(
                    "name the zone of the file's times, such as --utc-offset Europe/London",
                    "add an offset such as +01:00 to each time",
                ),
                Doubt::PlaceholderZero => confirm(
                    &format!("{RECALCULATE}. If 0 is right"),
                    column,
                    Kind::Number,
                ),
                Doubt::DebitOrCredit => {
                    "remove both marks, and give a minus sign to the amounts that are negative"
                        .into()
                }
                Doubt::Uncalculated => RECALCULATE.into(),
                Doubt::MergedNumber => "unmerge the cells".into(),
                Doubt::Needs(_) | Doubt::Control => CORRECT_ROW.into(),
            },
            Self::Incomplete => either(
                "remove the row, or export it again with --fields as a reader of its space",
                "remove the row",
            ),
            Self::OutsidePrefix { .. } => {
                either("remove the row, or shorten --prefix", "remove the row")
            }
            Self::OpenQuote => "remove the stray quote, or close it".into(),
            Self::StrayQuote => {
                "remove the quote, or quote the whole cell and double those in it".into()
            }
            Self::WideRow { .. } => "put quotes around the cell that contains a separator".into(),
            Self::LongRow
            | Self::Mismatch { .. }
            | Self::ShortRow { .. }
            | Self::NoKey { .. }
            | Self::Json { .. }
            | Self::TwoValues => CORRECT_ROW.into(),
        }
    }

    /// Adds the line of the row.
    pub fn at(self, line: u64) -> Error {
        Error {
            line: Some(line),
            ..self.into()
        }
    }
}

impl Error {
    /// Returns the name of the cell that is at fault, such as `E7`.
    pub fn cell(&self) -> Option<String> {
        Some(format!(
            "{}{}",
            column_number_to_name(self.column? as u16),
            self.line?
        ))
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self {
            line: None,
            column: None,
            key: None,
            problem: Box::new(problem),
        }
    }
}

/// Also recovers an [`Error`] that has passed through [`io::Read`].
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let other = |source| Problem::Io { source }.into();
        error.downcast().unwrap_or_else(other)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, &self.key) {
            (Some(line), Some(key)) => write!(f, "line {line}, key {}: ", shown(key))?,
            (Some(line), None) => write!(f, "line {line}: ")?,
            (None, _) => {}
        }
        match self.cell() {
            Some(cell) => write!(f, "{} (cell {cell})", self.problem),
            None => self.problem.fmt(f),
        }
    }
}

impl std::error::Error for Error {}

/// Quotes text from the file, so that it cannot pass for a part of the message.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
