//! Collects the rows of a table as the lines of one record.

use consortium_rulebook::Form;

use crate::declared::{self, has_too_many_places, is_required};
use crate::error::{Error, Problem};
use crate::json;
use crate::options::Options;
use crate::reader::{Entry, Outcome, joined_name};
use crate::text::ROW_BYTES_MAX;

/// The constant that gives the key in a space without a key template.
pub(crate) const KEY: &str = "key";

/// The lines that have been read so far.
#[derive(Default)]
pub(crate) struct Record {
    first_line: Option<u64>,
    /// Their JSON objects, with commas between them.
    lines: Vec<u8>,
}

impl Record {
    pub(crate) fn push(&mut self, line: u64, value: &[u8]) -> Result<(), Error> {
        if self.lines.len() + value.len() > ROW_BYTES_MAX {
            return Err(Problem::LongRecord.at(line));
        }

        if !self.lines.is_empty() {
            self.lines.push(b',');
        }
        self.lines.extend(value);
        self.first_line.get_or_insert(line);
        Ok(())
    }

    /// Returns the record. `value` is the unfinished object with its constants.
    pub(crate) fn finish(self, mut value: String, options: &Options) -> Outcome {
        let layout = &options.layout;
        let line = self.first_line.ok_or(Problem::Empty)?;

        let lines = format!("[{}]", String::from_utf8_lossy(&self.lines));
        json::push_field(
            layout.lines.as_deref().unwrap_or_default(),
            &lines,
            &mut value,
        );

        let name = layout.constants.get(KEY).cloned().unwrap_or_default();
        Entry::of(
            line,
            joined_name(vec![(KEY, name)]),
            Ok(json::finish(value)),
            options,
        )
    }
}

/// Checks the fields of one line, because the check of the whole record could not name the cell.
pub(crate) fn check_line(value: &[u8], options: &Options) -> Result<(), Problem> {
    let object = json::object(str::from_utf8(value).unwrap_or_default())?;
    for field in options.row_fields() {
        let written = object.get(&field.name).map(|cell| cell.get());
        let text = written.and_then(|written| serde_json::from_str::<String>(written).ok());
        let expected = match (written, Form::of(&field.kind)) {
            (None, _) if is_required(field) => "have a value".into(),
            (Some(_), Form::Choice(all)) if text.is_none_or(|text| !all.contains(&text)) => {
                format!("be one of {}", all.join(", "))
            }
            (Some(number), Form::Decimal(Some(places))) if has_too_many_places(number, field) => {
                format!("have at most {places} decimal places")
            }
            _ => continue,
        };
        let expected = format!("{} must {expected}", field.name);
        return Err(declared::wrong_field(field, written, expected));
    }
    Ok(())
}
