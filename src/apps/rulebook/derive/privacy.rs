//! Decides who may read a computed field or a total: only those who can read all its inputs.
//!
//! An input of another record names its readers by that record's fields. Such a reader counts only
//! if a field of this record is sure to name the same company, because it is copied along the same
//! references from a field that never changes.

use std::collections::{BTreeSet, VecDeque};

use super::names::{Input, Names};
use super::{Flaw, Formula, SpaceTotal, separator_after};
use crate::compile::is_in_key;
use crate::field::{Derivation, Field, Kind};
use crate::space::Space;

/// The most fields that are looked up to resolve one path. Copies can form a circle across spaces.
const PATH_STEPS_MAX: usize = 64;

/// The readers of a value, or `None` if it is public.
type Readers = Option<BTreeSet<String>>;

/// Gives the computed fields and the totals of `spaces` their readers.
pub(crate) fn infer_readers(spaces: &mut [Space]) -> Result<(), Flaw> {
    // Each round can only take readers away, so the rounds end.
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for index in 0..spaces.len() {
            has_changed |= narrow(spaces, index)?;
        }
    }

    for space in &*spaces {
        check_uses(space, names_in(spaces))?;
    }
    Ok(())
}

fn names_in(spaces: &[Space]) -> Names<'_> {
    Names { spaces, zone: "" }
}

/// Infers the readers in the space at `index` from the present ones. Returns whether they changed.
fn narrow(spaces: &mut [Space], index: usize) -> Result<bool, Flaw> {
    let names = names_in(spaces);
    let space = &spaces[index];
    let mut fields = space.fields.clone();
    let mut totals = space.totals.clone();
    let mut formulas = space.formulas.clone();

    for total in &mut totals {
        let readers = readers_of_total(names, space, total);
        let readers = readers.map_err(|flaw| Flaw::new(space, &total.name, flaw))?;
        total.is_private = readers.is_some();
        total.readers = readers.into_iter().flatten().collect();
    }

    for formula in &mut formulas {
        let field = fields.iter_mut().find(|field| field.name == formula.field);
        let field = field.expect("a formula must have a field");
        infer_field(names, space, field, formula)
            .map_err(|flaw| Flaw::new(space, &formula.field, flaw))?;
    }

    let has_changed = fields != space.fields || totals != space.totals;
    spaces[index].fields = fields;
    spaces[index].totals = totals;
    spaces[index].formulas = formulas;
    Ok(has_changed)
}

fn infer_field(
    names: Names<'_>,
    space: &Space,
    field: &mut Field,
    formula: &mut Formula,
) -> Result<(), String> {
    let mut allowed: Readers = None;
    for input in &formula.inputs {
        let Some(readers) = readers_of_input(names, space, input)? else {
            continue;
        };

        let path = Vec::from_iter(input.via.iter().chain([&input.name]).cloned()).join(".");
        let has_further_reader = field.readers.iter().any(|own| !readers.contains(own));
        if field.states_readers && (has_further_reader || !field.is_private()) {
            formula.discloses = Some(path.clone());
        }

        let common = intersect(&mut allowed, readers);
        if common.is_empty() && !field.states_readers {
            return Err(format!(
                "{} would leak {path}, because no reader of this record is sure to be able to read \
                 all its inputs. Take the readers from a reference whose parties are fixed, as in \
                 readers = [\"order.payer\"], or state the readers or public = true on purpose",
                field.name
            ));
        }
    }

    if !field.states_readers {
        field.readers = allowed.into_iter().flatten().collect();
    }
    Ok(())
}

/// Removes from `allowed` those who are not among `readers`, and returns the rest.
fn intersect(allowed: &mut Readers, readers: BTreeSet<String>) -> &BTreeSet<String> {
    let common = allowed.get_or_insert_with(|| readers.clone());
    common.retain(|reader| readers.contains(reader));
    common
}

/// Returns the readers of `input` in terms of the fields of `space`.
fn readers_of_input(names: Names<'_>, space: &Space, input: &Input) -> Result<Readers, String> {
    let other = names.space(&input.space);
    let readers = match names.total(input) {
        Some(total) => &total.readers,
        None => lasting_readers(other, &input.name)?,
    };
    if readers.is_empty() {
        return Ok(None);
    }
    if input.via.is_empty() {
        return Ok(Some(readers.iter().cloned().collect()));
    }

    let mut own = companies(readers, other, space);
    for (here, there) in same_parties(names, space, &input.via, other) {
        if readers.contains(there) {
            own.insert(here.clone());
        }
    }
    Ok(Some(own))
}

/// Returns the readers of `total` in terms of the fields of `space`, which has it.
fn readers_of_total(
    names: Names<'_>,
    space: &Space,
    total: &SpaceTotal,
) -> Result<Readers, String> {
    let source = names.space(&total.source);
    let mut allowed: Readers = None;
    for name in &total.inputs {
        let readers = lasting_readers(source, name)?;
        if readers.is_empty() {
            continue;
        }

        let mut own = companies(readers, source, space);
        let via = std::slice::from_ref(&total.reference);
        for (there, here) in same_parties(names, source, via, space) {
            if readers.contains(there) {
                own.insert(here.clone());
            }
        }

        // Otherwise one record for other readers would keep everybody from checking a limit.
        if intersect(&mut allowed, own).is_empty() {
            return Err(format!(
                "nobody is sure to be able to read {name} in all these records: give it readers \
                 such as \"{}.payer\", which follow the reference to a field that never changes",
                total.reference
            ));
        }
    }
    Ok(allowed)
}

fn lasting_readers<'a>(space: &'a Space, name: &str) -> Result<&'a Vec<String>, String> {
    let field = space.field(name).expect("an input must be declared");
    if field.is_erasable {
        return Err(format!(
            "{name} is erasable, so nothing that lasts can be computed from it"
        ));
    }
    Ok(&field.readers)
}

/// Returns the `readers` that are companies in both spaces, and not their fields.
fn companies(readers: &[String], one: &Space, other: &Space) -> BTreeSet<String> {
    let is_company = |name: &&String| one.field(name).is_none() && other.field(name).is_none();
    readers.iter().filter(is_company).cloned().collect()
}

/// Returns the pairs of a field of `space` and one of `other` that always name the same company, if
/// the references in `via` lead from the one record to the other.
fn same_parties<'a>(
    names: Names<'a>,
    space: &'a Space,
    via: &[String],
    other: &'a Space,
) -> Vec<(&'a String, &'a String)> {
    let members = |space: &'a Space| {
        let fields = space.fields.iter();
        fields.filter(|field| field.kind == Kind::Member)
    };

    let mut pairs = Vec::new();
    for there in members(other) {
        let path = via.iter().chain([&there.name]).map(String::as_str);
        let Some(wanted) = origin(names, space, path.collect()) else {
            continue;
        };
        for here in members(space) {
            if origin(names, space, [here.name.as_str()].into()).as_ref() == Some(&wanted) {
                pairs.push((&here.name, &there.name));
            }
        }
    }
    pairs
}

/// Returns the path from which the value at `path` was first copied. Returns `None` if a field of
/// another record on the way can change, because a copy would then differ from it.
fn origin<'a, 'p>(
    names: Names<'a>,
    mut space: &'a Space,
    mut path: VecDeque<&'p str>,
) -> Option<Vec<String>>
where
    'a: 'p,
{
    let mut resolved = Vec::new();
    for _ in 0..PATH_STEPS_MAX {
        let field = space.field(path.pop_front()?)?;
        if let Some(Derivation::Computed(source)) = &field.derivation
            && source.chars().all(is_in_path)
        {
            source.rsplit('.').for_each(|word| path.push_front(word));
            continue;
        }

        let lasts = space.keeps(&field.name) && (!space.is_deletable || is_in_key(space, field));
        if !resolved.is_empty() && !lasts {
            return None;
        }

        resolved.push(field.name.clone());
        if path.is_empty() {
            return Some(resolved);
        }
        space = names.target(field)?;
    }
    None
}

fn is_in_path(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.')
}

/// Checks what depends on whether the fields and totals of `space` have turned out to be private.
fn check_uses(space: &Space, names: Names<'_>) -> Result<(), Flaw> {
    for field in &space.fields {
        if field.is_private() && is_in_key(space, field) {
            let name = &field.name;
            let message =
                format!("{name} would leak its inputs, because every member sees the key");
            return Err(Flaw::new(space, name, message));
        }
    }

    for total in space.totals.iter().filter(|total| total.is_private) {
        let source = names.space(&total.source);
        let reference = &total.reference;
        let flaw = if separator_after(source, reference).is_none() {
            format!("a key that begins with its reference, such as \"{{{reference}}}/{{number}}\"")
        } else if source.is_deletable {
            "deletable = false, because no reader checks a deletion".into()
        } else {
            continue;
        };
        let message = format!("for this private total, {} needs {flaw}", source.name);
        return Err(Flaw::new(space, &total.name, message));
    }
    Ok(())
}
