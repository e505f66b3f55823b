//! The user's options for reading a file.

use consortium_rulebook::Rulebook;

use crate::layout::invalid;
use crate::{Error, Kind, Layout, Zone};

/// Separates the parts of a key that is built from several columns.
pub(crate) const KEY_JOINT: &str = "/";

/// The user's options for reading a file.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The start of every key.
    pub prefix: String,
    /// The column or field that has the rest of the key, or several that are separated by commas.
    pub key_column: String,
    /// Whether `key_column` is only a default, which the key template of a space replaces.
    pub is_key_column_default: bool,
    /// The ledger's rulebook, whose fields each entry must fit. If the space of `prefix` has
    /// fields, they also give the columns their names and types.
    pub rulebook: Option<Rulebook>,
    /// The types of some columns. Their fields are spelled as here, and not in lower case.
    pub types: Vec<(String, Kind)>,
    /// Some columns, each with the name that its field should have.
    pub renamed: Vec<(String, String)>,
    /// The columns that become no field.
    pub omitted: Vec<String>,
    /// The layout, as far as the user has stated it. The other options correct it.
    pub layout: Layout,
    /// The lines of some rows, whose patterns the layout should skip.
    pub skip_like: Vec<u64>,
    /// The zone of the times that have no offset, unless the layout states it.
    pub utc_offset: Option<Zone>,
    /// What to do with subtotals, in place of the layout's `keep_totals`.
    pub totals: Option<Subtotals>,
    /// The memory of the child process that unpacks a workbook. The program's `main` must then
    /// call [`unpack_if_child`](crate::unpack_if_child). With `None`, which is for tests, this
    /// process unpacks it.
    pub workbook_mib_max: Option<u64>,
    /// Whether a row may lack required fields, as in an update. The caller must then check each
    /// record against the fields of its space.
    pub allows_partial_rows: bool,
    /// Whether the notes are for a user who cannot give the flags of `consortium import`.
    pub has_no_flags: bool,
}

/// What to do with a row that may be a subtotal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subtotals {
    /// Report it as a mistake.
    Stop,
    /// Leave it out if it clearly is one, and otherwise report it.
    Skip,
    /// Import it like any other row.
    Keep,
}

impl Options {
    /// Fails if there is a layout for a table, which JSON Lines and exports would silently ignore.
    pub(crate) fn refuse_layout(&self) -> Result<(), Error> {
        let layout = &self.layout;
        let has_fields = !layout.columns.is_empty() || !layout.constants.is_empty();
        let skips_rows =
            !layout.skip.is_empty() || !layout.skip_lines.is_empty() || !self.skip_like.is_empty();
        if has_fields || skips_rows || layout.lines.is_some() {
            return Err(invalid(
                "an export or JSON Lines has its own fields and rows",
            ));
        }
        Ok(())
    }

    /// Returns the names of the key's columns. A name can contain commas if such a column `exists`.
    pub(crate) fn key_names(&self, exists: impl Fn(&str) -> bool) -> Vec<&str> {
        if exists(&self.key_column) {
            return vec![&self.key_column];
        }
        self.key_column.split(',').map(str::trim).collect()
    }
}
