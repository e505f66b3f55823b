//! Writes the two kinds of export, and reads them back.
//!
//! The command line's CSV has whole values with their versions. The desk's workbook has what a list
//! shows, with a stamp on each row that tells which cells a person has edited.
//!
//! Invariants:
//! - Importing an export changes nothing, and one edited cell changes one value. Tested by
//!   `an_export_changes_only_what_was_edited`.

mod edit;
mod fields;
mod workbook;

pub use self::edit::Edit;
use self::edit::{EditedList, STAMP_HEADING};
pub(crate) use self::fields::FIELD;
use self::fields::Listing;
pub use self::fields::{Fields, HEADINGS, RECORD_HEADINGS};
use self::workbook::KEY_HEADING;
pub(crate) use self::workbook::READ_ONLY;
pub use self::workbook::{ListCell, ListColumn, ListWriter, PLACEHOLDERS, WorkbookError};
use crate::error::{Error, Problem};
use crate::header::Header;
use crate::options::Options;
use crate::reader::Entry;
use crate::row::{Row, field_name};

/// The columns of an export that is being imported.
pub(crate) enum Export {
    Listing(Box<Listing>),
    EditedList(EditedList),
}

/// Returns whether columns with these `names` are those of an export.
pub(crate) fn is_export(names: &[String]) -> bool {
    let has_fields = names.iter().any(|name| name.starts_with(FIELD));
    (has_fields && names.iter().any(|name| name == "key"))
        || names == HEADINGS
        || names == RECORD_HEADINGS
        || names.contains(&field_name(STAMP_HEADING))
        || names.contains(&field_name(KEY_HEADING))
}

impl Export {
    /// Returns the columns if `header` is that of an export, from which some may have been removed.
    pub(crate) fn recognise(header: &Header, options: &Options) -> Result<Option<Self>, Error> {
        let names = Vec::from_iter(header.cells.iter().map(|heading| field_name(heading)));
        if !is_export(&names) {
            return Ok(None);
        }

        options.refuse_layout()?;
        let stamp_name = field_name(STAMP_HEADING);
        Ok(Some(
            match names.iter().position(|name| *name == stamp_name) {
                Some(index) => Self::EditedList(EditedList::new(header, index, options)?),
                None if names.contains(&field_name(KEY_HEADING)) => {
                    return Err(Problem::Unstamped.into());
                }
                None => Self::Listing(Box::new(Listing::new(header, &names, options)?)),
            },
        ))
    }

    /// Converts `row`, unless its value no longer exists.
    pub(crate) fn entry(&self, row: &Row, options: &Options) -> Result<Option<Entry>, Error> {
        match self {
            Self::Listing(listing) => listing.entry(row, options),
            Self::EditedList(list) => list.entry(row, options).map(Some),
        }
    }
}
