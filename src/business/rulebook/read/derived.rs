//! Reads what is derived for a writer: computed fields, defaults, and the readers and
//! writers that follow a reference.

use consortium_records::Who;
use consortium_records::unstable::TOTALS_MAX;

use super::cases::json;
use super::item::{Item, Table};
use super::{figures, rules, totals, writers};
use crate::derive::privacy::infer_readers;
use crate::derive::{Flaw, Names};
use crate::error::Error;
use crate::field::{Derivation, Field, Kind};
use crate::rulebook::Edition;
use crate::space::Space;

/// The settings of a field that this module reads.
pub(super) const SETTINGS: [&str; 3] = ["computed", "default", "public"];

/// Reads how the field of this `kind` gets a value that its writer leaves out.
pub(super) fn derivation(table: &Table<'_>, kind: &Kind) -> Result<Option<Derivation>, Error> {
    if let Some(public) = table.get("public")
        && (table.get("computed").is_none() || table.get("readers").is_some())
    {
        return Err(public.key_error("only a computed field without readers can be made public"));
    }

    let (item, derivation) = match (table.get("computed"), table.get("default")) {
        (None, None) => return Ok(None),
        (Some(_), Some(default)) => {
            return Err(default.key_error("a computed field cannot have a default"));
        }
        (Some(formula), None) => {
            let text = formula.string()?.trim_ascii();
            (formula, Derivation::Computed(text.into()))
        }
        (None, Some(default)) => match (default.value().as_str(), kind) {
            (Some("today"), Kind::Date) => (default, Derivation::Today),
            (Some("next"), Kind::Integer) => (default, Derivation::Next),
            _ => (default, Derivation::Constant(json(default)?)),
        },
    };

    if matches!(kind, Kind::Lines(_) | Kind::Document) {
        return Err(item.key_error("lines and documents cannot be computed or have a default"));
    }
    if table.flag("erasable")? {
        return Err(item.key_error("an erasable field cannot be filled in automatically"));
    }
    Ok(Some(derivation))
}

/// Adds to `spaces`, which `items` declare, what depends on their references.
pub(super) fn resolve_references(
    items: &[Item<'_>],
    spaces: &mut [Space],
    edition: Edition,
    zone: &str,
) -> Result<(), Error> {
    for (item, space) in items.iter().zip(&*spaces) {
        let has_totals = item.table()?.get("totals").is_some();
        if edition == Edition::First && (has_totals || space.has_derived_fields()) {
            return Err(item.key_error("computed fields, defaults and totals need edition = 2"));
        }
        if space.has_derived_fields() && !space.is_enforced() {
            return Err(item.key_error(
                "a confidential or forgettable space cannot have computed fields or defaults: use \
                 private fields",
            ));
        }
    }
    if edition == Edition::First {
        return Ok(());
    }

    for (item, space) in items.iter().zip(&mut *spaces) {
        follow_references(space).map_err(|flaw| item.key_error(&flaw))?;
        rules::check_field_count(space, *item)?;
    }
    let mut totals_count = 0;
    for (index, item) in items.iter().enumerate() {
        for entry in item.table()?.entries("totals")? {
            totals_count += 1;
            if totals_count > TOTALS_MAX {
                return Err(entry.key_error("a rulebook can have at most 64 totals"));
            }
            if !figures::is_formula(entry) {
                let total = totals::total(entry, &spaces[index], spaces)?;
                spaces[index].totals.push(total);
            }
        }
        for entry in item.table()?.entries("totals")? {
            let figure = figures::figure(entry, &spaces[index])?;
            spaces[index].figures.push(figure);
        }
    }

    let locate = |flaw: Flaw| located(items, &flaw);
    for index in 0..spaces.len() {
        let names = Names { spaces, zone };
        let formulas = names.formulas(&spaces[index]).map_err(locate)?;
        spaces[index].formulas = formulas;
    }
    infer_readers(spaces).map_err(locate)?;

    for (item, space) in items.iter().zip(spaces) {
        writers::take_fields(space).map_err(|flaw| item.key_error(&flaw))?;
    }
    Ok(())
}

/// Returns the error for `flaw` at its field or total, or else at its space.
fn located(items: &[Item<'_>], flaw: &Flaw) -> Error {
    let space = items.iter().find(|item| item.name() == flaw.space);
    let space = *space.expect("a flaw must be in a declared space");
    let declaration = ["fields", "totals"].into_iter().find_map(|setting| {
        let declarations = space.table().ok()?.get(setting)?;
        declarations.table().ok()?.get(&flaw.name)
    });
    declaration.unwrap_or(space).key_error(&flaw.message)
}

/// Replaces each reader and writer such as `order.payer` with a computed field `payer`. Everything
/// else then finds the parties in the record itself.
fn follow_references(space: &mut Space) -> Result<(), String> {
    for mut writer in std::mem::take(&mut space.settings.writers) {
        if let Who::Member(name) = &mut writer {
            *name = follow(space, name)?;
        }
        space.settings.writers.insert(writer);
    }

    for index in 0..space.fields.len() {
        let mut readers = Vec::new();
        for reader in space.fields[index].readers.clone() {
            readers.push(follow(space, &reader)?);
        }
        readers.sort();
        readers.dedup();
        space.fields[index].readers = readers;
    }
    Ok(())
}

/// Returns the name of the field that stands for `path`, or the path itself if it is a company.
fn follow(space: &mut Space, path: &str) -> Result<String, String> {
    let (Some((first, _)), Some((_, name))) = (path.split_once('.'), path.rsplit_once('.')) else {
        return Ok(path.into());
    };
    let Some(reference) = space.field(first) else {
        return Ok(path.into());
    };
    if reference.is_optional {
        return Err(format!(
            "{path} cannot name a company, because {first} is optional"
        ));
    }

    let derivation = Some(Derivation::Computed(path.into()));
    let mut fields = space.fields.iter();
    match fields.find(|field| field.name.eq_ignore_ascii_case(name)) {
        Some(field) if field.derivation == derivation => return Ok(field.name.clone()),
        Some(_) => {
            return Err(format!(
                "{path} needs the name {name}, which another field has"
            ));
        }
        None => {}
    }

    let mut field = Field::new(name, Kind::Member);
    field.derivation = derivation;
    space.fields.push(field);
    Ok(name.into())
}
