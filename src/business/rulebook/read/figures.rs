//! Reads the formulas over a record's totals, and lists them together with those totals.

use consortium_rules::LARGE_RULES_BYTES_MAX;
use consortium_rules::unstable::{FreeName, Scalar, free_names};

use super::item::Item;
use crate::derive::{Fields, SpaceTotal};
use crate::error::Error;
use crate::figures::{Figure, FigureFormula, Piece, join};
use crate::kind::Form;
use crate::private::PrivateRule;
use crate::space::Space;

/// The functions whose results follow from the record alone, and can be numbers.
const FUNCTIONS: [&str; 2] = ["round", "int"];

/// Returns whether the entry `item` of `totals` is a formula, instead of a sum or a count.
pub(super) fn is_formula(item: Item<'_>) -> bool {
    item.value().is_str() || item.table().is_ok_and(|own| own.get("computed").is_some())
}

/// Reads the entry `item` of the `totals` of `space`, whose sums and counts have been read.
pub(super) fn figure(item: Item<'_>, space: &Space) -> Result<Figure, Error> {
    let name = super::fields::name(item)?;
    if let Some(declared) = space.total(name) {
        return Ok(of_total(declared));
    }
    let mut fields = space.fields.iter();
    if fields.any(|field| field.name.eq_ignore_ascii_case(name)) {
        return Err(item.key_error(&format!("the space already has a field {name}")));
    }

    let mut text = item;
    if let Ok(table) = item.table() {
        let table = table.only(&["computed", "label", "unit"])?;
        text = table.get("computed").unwrap_or(item);
    }
    of_formula(name, text.string()?, space).map_err(|flaw| text.error(&flaw))
}

fn of_total(declared: &SpaceTotal) -> Figure {
    Figure {
        name: declared.name.clone(),
        places: Some(declared.total.places()),
        choices: declared.choices.clone(),
        has_months: declared.month.is_some(),
        totals: [declared.name.clone()].into(),
        ..Figure::default()
    }
}

fn of_formula(name: &str, source: &str, space: &Space) -> Result<Figure, String> {
    let pieces = pieces(source.trim_ascii(), space)?;
    let expression = join(&pieces, |input| Ok(format!("new.{input}")))?;
    let formula = FigureFormula {
        source: source.trim_ascii().into(),
        value: PrivateRule::of_formula(space, name, &expression)?,
        pieces,
    };

    let mut figure = Figure {
        name: name.into(),
        places: Some(0),
        has_months: true,
        ..Figure::default()
    };
    let mut ones = Fields::parse(b"{}");
    for piece in &formula.pieces {
        match piece {
            Piece::Name(input) => {
                add_input(&mut figure, input, space)?;
                ones.set(input, "1");
            }
            Piece::Text(text) if text.contains(['*', '/', '.']) => figure.places = None,
            Piece::Text(_) => {}
        }
    }

    if figure.totals.is_empty() {
        return Err("this formula uses no total, so make it a computed field".into());
    }
    if !matches!(formula.evaluate(&ones), None | Some(Scalar::Number(_))) {
        return Err("a formula over totals must give a number".into());
    }
    figure.formula = Some(formula);
    Ok(figure)
}

/// Divides `source` at its names, and replaces those of earlier formulas with their pieces.
fn pieces(source: &str, space: &Space) -> Result<Vec<Piece>, String> {
    let mut pieces = vec![Piece::Text("(".into())];
    let mut copied = 0;
    for name in free_names(source).map_err(|error| error.message)? {
        let (start, words) = match name {
            FreeName::Path { start, words } => (start, words),
            FreeName::Call { function, .. } if FUNCTIONS.contains(&function) => continue,
            FreeName::Call { function, .. } => {
                return Err(format!("a formula over totals cannot call {function}"));
            }
        };

        let (name, end) = words[0];
        if source[end..].trim_ascii_start().starts_with(['.', '[']) {
            return Err(format!(
                "write {name} alone: a formula over totals follows no reference, and has the same \
                 cells as its totals"
            ));
        }

        pieces.push(Piece::Text(source[copied..start].into()));
        match space.formula_total(name) {
            Some(earlier) => {
                let formula = earlier.formula.iter();
                pieces.extend(formula.flat_map(|formula| formula.pieces.clone()));
            }
            None => pieces.push(Piece::Name(name.into())),
        }
        copied = end;

        let length = |piece: &Piece| match piece {
            Piece::Text(text) | Piece::Name(text) => text.len(),
        };
        if pieces.iter().map(length).sum::<usize>() > LARGE_RULES_BYTES_MAX {
            return Err("with the formulas that it uses, this has over 16,384 bytes".into());
        }
    }

    // The line break ends a comment.
    pieces.push(Piece::Text(format!("{}\n)", &source[copied..])));
    Ok(pieces)
}

/// Notes that `figure` uses the total or the field `name`.
fn add_input(figure: &mut Figure, name: &str, space: &Space) -> Result<(), String> {
    let places = match space.total(name) {
        Some(declared) => {
            add_total(figure, declared)?;
            Some(declared.total.places())
        }
        None => {
            // Only the present value of a field is read, so a change would reach back in time.
            figure.has_months &= space.keeps(name);
            figure.fields.insert(name.into());
            places_of_field(name, space)?
        }
    };
    figure.places = figure.places.zip(places).map(|(own, other)| own.max(other));
    Ok(())
}

fn add_total(figure: &mut Figure, declared: &SpaceTotal) -> Result<(), String> {
    figure.totals.insert(declared.name.clone());
    // A total without months would add later records to the figure of an earlier month.
    figure.has_months &= declared.month.is_some();

    if figure.choices.is_empty() {
        figure.choices.clone_from(&declared.choices);
    }
    if !declared.choices.is_empty() && declared.choices.len() != figure.choices.len() {
        return Err(format!(
            "{} is kept per another number of fields than the totals before it",
            declared.name
        ));
    }

    // Otherwise a formula would add up unrelated cells, for example if `per` has another order.
    for (known, own) in figure.choices.iter().zip(&declared.choices) {
        let is_listed = !known.is_empty() && !own.is_empty();
        if is_listed && !own.iter().any(|choice| known.contains(choice)) {
            return Err(format!(
                "{} has no cell in common with the totals before it: compare their per",
                declared.name
            ));
        }
    }
    Ok(())
}

fn places_of_field(name: &str, space: &Space) -> Result<Option<u8>, String> {
    let Some(field) = space.field(name) else {
        let unknown = space.no_such_field(name);
        return Err(format!(
            "{unknown} (a formula must follow those that it uses)"
        ));
    };

    let form = Form::of(&field.kind);
    if !form.is_number() || field.is_optional || field.is_erasable {
        return Err(format!(
            "a formula over totals cannot use {name}: it must be a number that is neither optional \
             nor erasable"
        ));
    }
    if let Form::Decimal(places) = form {
        return Ok(places);
    }
    Ok(Some(0))
}
