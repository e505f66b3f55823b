//! Chooses the field of each column in a layout, from its heading and options such as `--rename`.

use crate::error::{Error, Problem};
use crate::header::{COLUMNS_MAX, Header};
use crate::layout::{ColumnLayout, Layout, invalid};
use crate::notation::find_field;
use crate::options::{Options, Subtotals};
use crate::row::{field_name, tidy};

/// Returns the layout of `options` with their corrections, and with the columns of `header`.
pub(crate) fn apply(header: &Header, options: &Options) -> Result<Layout, Error> {
    let mut layout = options.layout.clone();
    layout.header_row = Some(header.line);
    if let Some(totals) = options.totals {
        layout.keep_totals = totals == Subtotals::Keep;
    }

    let separator = header.separator.map(char::from);
    if layout.columns.is_empty() {
        layout.separator = separator;
        layout
            .columns
            .extend(header.cells.iter().map(|heading| ColumnLayout {
                heading: tidy(heading).into(),
                ..ColumnLayout::default()
            }));
    }
    if let (Some(expected), Some(found)) = (layout.separator, separator)
        && expected != found
    {
        return Err(invalid(format!(
            "its separator is {expected:?}, but the file has {found:?} between its cells, and so \
             may write numbers and dates differently"
        )));
    }
    header.check_headings(&layout.columns)?;
    correct_columns(&mut layout, header, options)?;

    let declared = options.row_fields();
    for (number, column) in (1..).zip(&mut layout.columns) {
        let stated = column.field.take();
        let found = find_field(declared, stated.as_ref().unwrap_or(&column.heading));
        let name = stated.unwrap_or_else(|| field_name(&column.heading));
        if let Some(field) = found {
            column.field = Some(field.name.clone());
        } else if !name.is_empty() {
            // A column that only gives the key does not become a field.
            column.omit |= !declared.is_empty() && layout.key_columns.contains(&number);
            column.field = Some(name);
        }
    }
    Ok(layout)
}

fn correct_columns(layout: &mut Layout, header: &Header, options: &Options) -> Result<(), Error> {
    let headings = Vec::from_iter(header.cells.iter().map(|heading| field_name(heading)));
    let all_named = |name: &str| {
        let wanted = field_name(name);
        Vec::from_iter((0..headings.len()).filter(|index| headings[*index] == wanted))
    };

    // A column without a name of its own can be given by its number.
    let by_number = |name: &str| match name.parse::<usize>() {
        Ok(number @ 1..=COLUMNS_MAX) if all_named(name).is_empty() => Some(number - 1),
        Ok(_) | Err(_) => None,
    };
    let old_names = options.renamed.iter().map(|(name, _)| name);
    let given = old_names.chain(&options.omitted);
    let numbered = Vec::from_iter(given.filter_map(|name| by_number(name)));

    // A name that several columns share means those that are not given by their number.
    let meant_by = |name: &str| {
        let mut indices = all_named(name);
        if indices.iter().any(|index| !numbered.contains(index)) {
            indices.retain(|index| !numbered.contains(index));
        }
        indices
    };
    let index_of = |name: &str| match meant_by(name)[..] {
        [] => Err(Error::from(header.lacks(name))),
        [index] => Ok(index),
        _ => {
            let name = field_name(name);
            Err(Problem::RepeatedColumn { name }.at(header.line))
        }
    };

    // Numbers would fit any row, so they cannot show that this one has the headings.
    if !numbered.is_empty() && !header.is_certain {
        return Err(Problem::NoHeader.at(header.line));
    }

    let columns = &mut layout.columns;
    let numbers = numbered.iter().map(|index| index + 1);
    columns.resize_with(
        numbers.fold(columns.len(), usize::max),
        ColumnLayout::default,
    );

    for (name, new_name) in &options.renamed {
        let index = by_number(name).map_or_else(|| index_of(name), Ok)?;
        columns[index].field = Some(new_name.clone());
        columns[index].omit = false;
    }
    for name in &options.omitted {
        let indices = by_number(name).map_or_else(|| meant_by(name), |index| vec![index]);
        if indices.is_empty() {
            return Err(header.lacks(name).into());
        }
        for index in indices {
            columns[index].omit = true;
        }
    }

    // Messages show the names of the fields, so `--types` accepts those first.
    let by_field = |columns: &[ColumnLayout], name: &str| {
        let mut fields = columns.iter().map(|column| column.field.as_deref());
        fields.position(|field| field == Some(name))
    };
    for (name, kind) in &options.types {
        let index = by_field(columns, name).map_or_else(|| index_of(name), Ok)?;
        let column = &mut columns[index];
        column.field.get_or_insert_with(|| name.clone());
        column.kind = Some(*kind);
        column.plain = false;
    }

    let exists = |name: &str| !all_named(name).is_empty();
    let has_default_key =
        exists(&options.key_column) || by_field(columns, &options.key_column).is_some();
    let needs_key =
        layout.key_columns.is_empty() && layout.lines.is_none() && options.template().is_none();
    if !options.is_key_column_default || needs_key && has_default_key {
        layout.key_columns.clear();
        for name in options.key_names(exists) {
            let index = match by_field(&layout.columns, name) {
                Some(index) if !exists(name) => index,
                Some(_) | None => index_of(name)?,
            };
            layout.key_columns.push(index + 1);
        }
    }
    Ok(())
}
