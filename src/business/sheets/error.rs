//! What can be wrong with a file, and what the user can do about it.

use std::{fmt, io};

use crate::Kind;
use crate::row::column_name;

/// A message abbreviates longer cells.
const SHOWN_CHARS_MAX: usize = 60;
/// Saving alone is not enough, because LibreOffice keeps the results that the file has.
pub(crate) const RECALCULATE: &str = "open the workbook, recalculate all formulas (Ctrl+Alt+F9 in \
                                      Excel, Ctrl+Shift+F9 in LibreOffice), and save it";

/// A problem, and its place in the file.
#[derive(Debug)]
pub struct Error {
    /// The line on which the row starts, counted from 1.
    pub line: Option<u64>,
    /// The index of the cell that is at fault.
    pub column: Option<usize>,
    /// Whether the rulebook declares the types, so that reading a column as text would not help.
    pub is_typed: bool,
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
    #[error("this is an .xls workbook, or a workbook with a password")]
    OldWorkbook,
    #[error("this is not a readable .xlsx or .ods workbook: {}", shown(reason))]
    DamagedWorkbook { reason: String },
    #[error("the workbook needs more than {mebibytes} MiB when it is unpacked")]
    LargeWorkbook { mebibytes: u64 },
    #[error("the workbook has several sheets: {found}")]
    SeveralSheets { found: String },
    #[error("no sheet is named {}. The sheets are: {found}", shown(name))]
    NoSheet { name: String, found: String },
    #[error("this is a text file, which has no sheets")]
    NoWorkbook,
    #[error("the column {} has the error {}", shown(column), shown(cell))]
    FailedFormula { column: String, cell: String },
    #[error("the formula in the column {} has not been calculated", shown(column))]
    Uncalculated { column: String },
    #[error(
        "the number in the column {} is merged with the row above",
        shown(column)
    )]
    MergedNumber { column: String },
    #[error(
        "the formula in the column {} may have 0 in place of its result",
        shown(column)
    )]
    DoubtfulZero { column: String },
    #[error("the layout cannot be used: {reason}")]
    Layout { reason: String },
    #[error("the lines of the record are longer than 1 MiB together")]
    LongRecord,
    #[error("this is a JSON array, not JSON Lines")]
    JsonArray,
    #[error("the file is empty")]
    Empty,
    #[error("the text is not valid {encoding}")]
    Undecodable {
        encoding: &'static str,
        likely: Option<&'static str>,
    },
    #[error(
        "the text is {} in {encoding}, but {} in UTF-8",
        shown(cell),
        shown(other)
    )]
    TwoEncodings {
        encoding: &'static str,
        cell: String,
        other: String,
        may_confirm: bool,
    },
    #[error("the row is longer than 1 MiB, or a quote in it is never closed")]
    LongRow,
    #[error("a quote in the row is never closed")]
    OpenQuote,
    #[error("a quote opens a cell, but text follows the quote that closes it on line {last_line}")]
    MisplacedQuote { last_line: u64 },
    #[error("a quote is closed only on line {last_line}, although each line looks like a row")]
    SwallowedRows { last_line: u64 },
    #[error("no row has a field named {}", shown(name))]
    NoField { name: String },
    #[error("an export cannot get other columns, or a key from several columns")]
    ReshapedExport,
    #[error("no column is named {}. The columns seem to be: {found}", shown(name))]
    NoColumn { name: String, found: String },
    #[error("two columns are named {}", shown(name))]
    RepeatedColumn { name: String },
    #[error("either this line or line {other_line} could be the header")]
    TwoHeaders { other_line: u64 },
    #[error("this is a second header, whose columns or their order differ from line {first_line}")]
    ChangedHeader { first_line: u64 },
    #[error("the header has over 1,000 columns, or a very long name")]
    LargeHeader,
    #[error("the column {} is not part of an export", shown(name))]
    ForeignColumn { name: String },
    #[error("{} is in column {number}, which has no name", shown(cell))]
    UnnamedColumn {
        number: usize,
        cell: String,
        is_in_workbook: bool,
    },
    #[error("the row has {cells} of the header's {columns} cells")]
    ShortRow { cells: usize, columns: usize },
    #[error("the row has no key in the column {}", shown(column))]
    NoKey { column: String },
    #[error("the column {} contains a control character", shown(column))]
    Control { column: String },
    #[error("this looks like a row of totals")]
    Totals,
    #[error("this could be either data or a row of totals")]
    DoubtfulTotals,
    #[error(
        "{} has no offset, and the rulebook's time zone is not UTC",
        shown(cell)
    )]
    LocalTime { column: String, cell: String },
    #[error(
        "the key {} in the column {} is a whole number with a fraction",
        shown(cell),
        shown(column)
    )]
    FloatKey { column: String, cell: String },
    #[error(
        "{} in the column {} has another currency, unit or label than its layout",
        shown(cell),
        shown(column)
    )]
    OtherUnit {
        column: String,
        cell: String,
        unit: String,
    },
    #[error(
        "{} in the column {} is not a {kind} in plain form",
        shown(cell),
        shown(column)
    )]
    UnstatedType {
        column: String,
        cell: String,
        kind: Kind,
    },
    #[error("{} in the column {} can {readings}", shown(cell), shown(column))]
    Ambiguous {
        column: String,
        cell: String,
        readings: &'static str,
    },
    #[error("{} in the column {} is not {expected}", shown(cell), shown(column))]
    WrongType {
        column: String,
        cell: String,
        expected: &'static str,
    },
    #[error("{} in the column {} is not {expected}", shown(cell), shown(column))]
    ExportedNumber {
        column: String,
        cell: String,
        expected: &'static str,
    },
    #[error(
        "{} in the column {} was rounded by a spreadsheet",
        shown(cell),
        shown(column)
    )]
    Rounded { column: String, cell: String },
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
        let (Self::FailedFormula { column, .. }
        | Self::Uncalculated { column }
        | Self::DoubtfulZero { column }
        | Self::MergedNumber { column }
        | Self::NoKey { column }
        | Self::Control { column }
        | Self::OtherUnit { column, .. }
        | Self::UnstatedType { column, .. }
        | Self::Ambiguous { column, .. }
        | Self::WrongType { column, .. }
        | Self::LocalTime { column, .. }
        | Self::Rounded { column, .. }
        | Self::Mismatch { column, .. }) = self
        else {
            return None;
        };
        Some(column)
    }

    fn advice(&self, is_typed: bool) -> String {
        let as_type =
            |column: &str, kind| format!("--types {}", shown(&format!("{column}={kind}")));
        let as_text = |column: &str| as_type(column, Kind::Text);
        let or_as_text = |advice: &str, column: &str| {
            if is_typed {
                return advice.to_owned();
            }
            format!(
                "{advice}, or keep the cells as they are with {}",
                as_text(column)
            )
        };
        match self {
            Self::Layout { .. } => "correct the layout or the file".into(),
            Self::LongRecord => "divide the rows between several records".into(),
            Self::DoubtfulZero { column } => format!(
                "{RECALCULATE}. If 0 is right, confirm it with {}",
                as_type(column, Kind::Number)
            ),
            Self::Io { .. } | Self::Empty => "check the file".into(),
            Self::OldWorkbook | Self::DamagedWorkbook { .. } => {
                "save it as .xlsx or .ods, without a password".into()
            }
            Self::LargeWorkbook { .. } => {
                "save the sheet as \"CSV UTF-8\", which can have any size".into()
            }
            Self::SeveralSheets { .. } | Self::NoSheet { .. } => "choose one with --sheet".into(),
            Self::NoWorkbook => "remove --sheet".into(),
            Self::FailedFormula { column, .. } => {
                format!("correct the cell, or add --omit {}", shown(column))
            }
            Self::Uncalculated { .. } => RECALCULATE.into(),
            Self::MergedNumber { column } => or_as_text("unmerge the cells", column),
            Self::MisplacedQuote { .. } => {
                "remove the stray quote, or put quotes around the cell and double those inside"
                    .into()
            }
            Self::SwallowedRows { .. } => {
                "remove the stray quote. If the cell really has several lines, put quotes around \
                 the row's key too"
                    .into()
            }
            Self::NoField { .. } => "check the names in --rename and --omit".into(),
            Self::ReshapedExport => "rename or remove the columns in the file instead".into(),
            Self::FloatKey { column, .. } if is_typed => {
                format!("remove the fraction, or keep it with {}", as_text(column))
            }
            Self::FloatKey { column, .. } => format!(
                "drop the fraction with {}, or keep it in the key with {}",
                as_type(column, Kind::Integer),
                as_text(column)
            ),
            Self::OtherUnit { column, unit, .. } => {
                let advice = format!(
                    "correct the cell, or state the unit {} in the layout",
                    shown(unit)
                );
                or_as_text(&advice, column)
            }
            Self::UnstatedType { column, kind, .. } => {
                let advice = format!("confirm the type with {}", as_type(column, *kind));
                or_as_text(&advice, column)
            }
            Self::JsonArray => "convert it with `jq -c '.[]'`".into(),
            Self::Undecodable {
                likely: Some(likely),
                ..
            } => {
                format!("save the file as UTF-8, or name its encoding, such as --encoding {likely}")
            }
            Self::TwoEncodings {
                encoding,
                may_confirm: true,
                ..
            } => {
                format!("save all rows as UTF-8. If the first is right, add --encoding {encoding}")
            }
            Self::Undecodable { .. } | Self::TwoEncodings { .. } => {
                "save all rows as UTF-8, and add --encoding utf-8".into()
            }
            Self::NoColumn { .. } => {
                "check the names in --key-column, --types, --rename and --omit".into()
            }
            Self::RepeatedColumn { .. } => {
                "correct the header, or give the number of one column to --rename or --omit".into()
            }
            Self::LargeHeader => "correct the header".into(),
            Self::ChangedHeader { .. } => {
                "split the file before this line, and import each part separately".into()
            }
            Self::TwoHeaders { .. } => {
                "remove the title above the header, or state the header row".into()
            }
            Self::ForeignColumn { .. } => {
                "remove the column, or put \"value.\" before its name to make it a field".into()
            }
            Self::UnnamedColumn {
                number,
                is_in_workbook: true,
                ..
            } => format!("name the column, or add --omit {number}"),
            Self::UnnamedColumn { number, .. } => format!(
                "put quotes around a cell that contains the separator, or else name the column, or \
                 add --omit {number}"
            ),
            Self::Ambiguous { column, .. } => or_as_text(
                "say how the file is written, such as --locale en-US or --locale de-DE",
                column,
            ),
            Self::WrongType { column, .. } => or_as_text("correct the cell or --locale", column),
            Self::ExportedNumber { .. } => {
                "write it without a separator of thousands, or give the --locale of the export. If \
                 it is meant as text, put an apostrophe before it"
                    .into()
            }
            Self::Rounded { .. } => {
                "format the column as text in the spreadsheet, and enter its digits again".into()
            }
            Self::Totals => {
                "add --totals skip to leave it out, or --totals keep to import it".into()
            }
            Self::DoubtfulTotals => {
                "name each total with --skip-like LINE, and import the rest with --totals keep"
                    .into()
            }
            Self::LocalTime { .. } => {
                "add an offset such as +01:00 to each time, or give --utc-offset for all".into()
            }
            Self::Incomplete => {
                "remove the row, or export it again with --fields as a reader of its space".into()
            }
            Self::MissingField { name, .. } => {
                format!(
                    "name its column with --rename COLUMN={name}, give it a --constant, or correct \
                     the layout that --save-layout writes. To change only some fields of existing \
                     records, add --existing update"
                )
            }
            Self::UndeclaredColumn { name, .. } => format!(
                "leave it out with --omit {}, or give it the name of a field with --rename",
                shown(name)
            ),
            Self::OutsidePrefix { .. } => "remove the row, or shorten --prefix".into(),
            Self::LongRow
            | Self::Mismatch { .. }
            | Self::OpenQuote
            | Self::ShortRow { .. }
            | Self::NoKey { .. }
            | Self::Control { .. }
            | Self::Json { .. }
            | Self::TwoValues => "correct, remove or skip the row".into(),
        }
    }

    /// Returns the next step for a user who can only edit the file and its layout.
    pub fn advice_without_flags(&self) -> String {
        let advice = match self {
            Self::DoubtfulZero { .. } => {
                return format!("{RECALCULATE}. If 0 is right, choose the column's type");
            }
            Self::Undecodable { .. } | Self::TwoEncodings { .. } => {
                "check the text in a spreadsheet program, and save it as .xlsx or as \"CSV UTF-8\""
            }
            Self::SeveralSheets { .. } | Self::NoSheet { .. } | Self::NoWorkbook => {
                "name the sheet in the layout"
            }
            Self::UndeclaredColumn { .. } => "choose its field, or leave it out",
            Self::MissingField { .. } => {
                "choose its column, give it a value, or choose to update only the file's columns"
            }
            Self::NoColumn { .. } | Self::NoField { .. } => {
                "add the column, or choose another one in the layout"
            }
            Self::RepeatedColumn { .. } => "rename or delete one of the columns",
            Self::UnnamedColumn { .. } => "give the column a heading, or delete it",
            Self::LocalTime { .. } => "add an offset such as +01:00 to each time",
            Self::Totals | Self::DoubtfulTotals => "skip the row, or choose to import totals",
            Self::MergedNumber { .. } => "unmerge the cells",
            Self::FailedFormula { .. } | Self::FloatKey { .. } => "correct the cell",
            Self::WrongType { .. } | Self::ExportedNumber { .. } => {
                "correct the cell, or say how the file writes numbers and dates"
            }
            Self::Ambiguous { .. } => "say how the file writes numbers and dates",
            Self::UnstatedType { .. } => "choose the column's type",
            Self::Incomplete | Self::OutsidePrefix { .. } => "remove the row",
            Self::JsonArray => "save the records as CSV",
            Self::LargeWorkbook { .. } => "split the workbook",
            Self::Io { .. }
            | Self::Empty
            | Self::OldWorkbook
            | Self::DamagedWorkbook { .. }
            | Self::Uncalculated { .. }
            | Self::MisplacedQuote { .. }
            | Self::SwallowedRows { .. }
            | Self::ReshapedExport
            | Self::LargeHeader
            | Self::TwoHeaders { .. }
            | Self::ChangedHeader { .. }
            | Self::ForeignColumn { .. }
            | Self::Rounded { .. }
            | Self::LongRow
            | Self::Mismatch { .. }
            | Self::OpenQuote
            | Self::ShortRow { .. }
            | Self::NoKey { .. }
            | Self::Control { .. }
            | Self::Json { .. }
            | Self::Layout { .. }
            | Self::LongRecord
            | Self::OtherUnit { .. }
            | Self::TwoValues => return self.advice(true),
        };
        advice.into()
    }

    pub(crate) fn at(self, line: u64) -> Error {
        Error {
            line: Some(line),
            ..self.into()
        }
    }
}

impl Error {
    /// Returns the next step for the user of `consortium import`.
    pub fn advice(&self) -> String {
        self.problem.advice(self.is_typed)
    }

    /// Returns the name of the cell that is at fault, such as `E7`.
    pub fn cell(&self) -> Option<String> {
        Some(format!("{}{}", column_name(self.column?), self.line?))
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self {
            line: None,
            column: None,
            is_typed: false,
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
