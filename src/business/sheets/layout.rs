//! Describes how a table is read, in a form that people correct and save for the next file.

use std::collections::BTreeMap;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::date::Order;
use crate::error::{Error, Problem};
use crate::header::{COLUMNS_MAX, HEADING_BYTES_MAX};
use crate::{Encoding, Kind, Locale, Zone};

/// Leaves room for the most columns that a table can have.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Each dot or brace can open a table of TOML, which takes about 1 KiB of memory.
const TABLES_MAX: usize = 8192;

/// How the rows of a table become records. `docs/use/import.md` describes its file.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Layout {
    /// The name or number of a workbook's sheet.
    pub sheet: Option<String>,
    /// The encoding, unless the file has a byte order mark.
    pub encoding: Option<Encoding>,
    /// The sign between the cells of the CSV file from which the columns were proposed.
    pub(crate) separator: Option<char>,
    /// The line that has the headings. Everything above it is skipped. It is 0 if there are none.
    pub header_row: Option<u64>,
    pub(crate) locale: Option<Locale>,
    /// The time zone or the offset of the times that have none.
    pub utc_offset: Option<Zone>,
    /// The field whose lines the rows are, if the whole table is one record.
    pub lines: Option<String>,
    /// The columns that give the key in place of the rulebook, counted from 1.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) key_columns: Vec<usize>,
    /// The patterns of the rows to leave out.
    pub(crate) skip: Vec<Vec<String>>,
    /// The lines to leave out. They belong to one file, so they are not saved for the next.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skip_lines: Vec<u64>,
    /// Whether the other rows that may be subtotals are imported instead of refused.
    #[serde(skip_serializing_if = "Not::not")]
    pub keep_totals: bool,
    /// The values of the fields that have no column, written like cells.
    pub constants: BTreeMap<String, String>,
    /// All columns from left to right. If there are none, they are proposed from the file.
    pub(crate) columns: Vec<ColumnLayout>,
}

#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ColumnLayout {
    pub(crate) heading: String,
    pub(crate) field: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) omit: bool,
    /// The default is the type in the rulebook, or else text.
    #[serde(rename = "type")]
    pub(crate) kind: Option<Kind>,
    /// Whether the type comes from a file, so that it confirms no cell that looks like a mistake.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) plain: bool,
    /// These two override the locale. If neither decides, a cell must have only one reading.
    pub(crate) decimal: Option<char>,
    pub(crate) order: Option<Order>,
    /// The only currency or other unit that a number may show.
    pub(crate) unit: Option<String>,
    /// Whether each number of a workbook must show it, as with `Cr`.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) needs_unit: bool,
    /// Whether a workbook's date without a time means midnight.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_times: bool,
}

impl Layout {
    /// Parses TOML, or the same settings as a JSON object.
    ///
    /// # Errors
    ///
    /// Fails if a setting is unknown or out of range.
    pub fn parse(text: &str) -> Result<Self, Error> {
        if text.len() > TEXT_BYTES_MAX || text.matches(['.', '{']).count() > TABLES_MAX {
            return Err(invalid("it has over 1 MiB, or over 8,192 dots and braces"));
        }
        let layout: Self = if text.trim_start().starts_with('{') {
            serde_json::from_str(text).map_err(invalid)?
        } else {
            toml::from_str(text).map_err(|error| {
                let before = text.bytes().take(error.span().unwrap_or_default().start);
                let line = 1 + before.filter(|byte| *byte == b'\n').count();
                invalid(format!("{} at line {line}", error.message()))
            })?
        };

        let columns = &layout.columns;
        if columns.len().max(layout.constants.len()) > COLUMNS_MAX {
            return Err(invalid("it has over 1,000 columns or constants"));
        }
        let mut fields = columns.iter().flat_map(|column| &column.field);
        if fields.any(|name| name.is_empty() || name.len() > HEADING_BYTES_MAX) {
            return Err(invalid("the name of a field is empty or very long"));
        }
        if columns
            .iter()
            .any(|column| !matches!(column.decimal, None | Some('.' | ',')))
        {
            return Err(invalid("decimal must be a point or a comma"));
        }
        let keys = &layout.key_columns;
        let is_column = |number| (1..=columns.len()).contains(number);
        if keys.len() > columns.len() || !keys.iter().all(is_column) {
            return Err(invalid("key_columns must be numbers of its columns"));
        }
        Ok(layout)
    }

    /// Returns the text of the layout's file.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("TOML must have a form for each setting")
    }

    /// Makes `locale` decide how all columns write numbers and dates.
    pub fn set_locale(&mut self, locale: Locale) {
        self.locale = Some(locale);
        for column in &mut self.columns {
            column.decimal = None;
            column.order = None;
        }
    }
}

pub(crate) fn invalid(reason: impl ToString) -> Error {
    let reason = reason.to_string();
    Problem::Layout { reason }.into()
}
