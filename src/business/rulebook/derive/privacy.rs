//! Decides who may read a computed field or a total: only those who can read all its inputs.
//!
//! An input of another record names its readers by that record's fields. Such a reader counts only
//! if a field of this record is sure to name the same company, because it is copied along the same
//! references from a field that never changes.

use std::collections::{BTreeSet, VecDeque};

use super::names::{Input, Names};
use super::{Flaw, Formula, SpaceTotal, separator_after};
use crate::compile::is_in_key;
use crate::field::{Derivation, Kind};
use crate::space::Space;

/// The most fields that are looked up to resolve one path. Copies can form a circle across spaces.
const PATH_STEPS_MAX: usize = 32;
/// The most passes over the spaces, which bounds the work for a hostile rulebook.
const ROUNDS_MAX: usize = 16;

/// Fields that name a company, each with the path from which it is copied.
type Origins = Vec<(String, Vec<String>)>;

/// The readers of a value, or `None` if it is public.
type Readers = Option<BTreeSet<String>>;

/// Gives the computed fields and the totals of `spaces` their readers.
pub(crate) fn infer_readers(spaces: &mut [Space]) -> Result<(), Flaw> {
    // A value's readers can depend on those of a later space. Each round can only take some away.
    for round in 1.. {
        let mut changed = None;
        for index in 0..spaces.len() {
            if narrow(spaces, index)? {
                changed = Some(index);
            }
        }

        match changed {
            None => break,
            Some(index) if round == ROUNDS_MAX => {
                let message = "private values pass through too many spaces to get here".into();
                return Err(Flaw::new(&spaces[index], "", message));
            }
            Some(_) => {}
        }
    }

    for space in &*spaces {
        check_uses(space, names_in(spaces))?;
    }
    Ok(())
}

pub(crate) fn names_in(spaces: &[Space]) -> Names<'_> {
    Names { spaces, zone: "" }
}

/// Infers the readers in the space at `index` from the present ones. Returns whether they changed.
fn narrow(spaces: &mut [Space], index: usize) -> Result<bool, Flaw> {
    let mut has_changed = false;
    for position in 0..spaces[index].totals.len() {
        let space = &spaces[index];
        let total = &space.totals[position];
        let readers = readers_of_total(names_in(spaces), space, total);
        let readers = readers.map_err(|flaw| Flaw::new(space, &total.name, flaw))?;

        let total = &mut spaces[index].totals[position];
        total.is_private = readers.is_some();
        has_changed |= replace(&mut total.readers, readers);
    }

    let origins = origins(names_in(spaces), &spaces[index]);
    for position in 0..spaces[index].formulas.len() {
        let space = &spaces[index];
        let formula = &space.formulas[position];
        let inferred = infer_field(names_in(spaces), space, &origins, formula);
        let (readers, discloses) =
            inferred.map_err(|flaw| Flaw::new(space, &formula.field, flaw))?;

        let Space {
            fields, formulas, ..
        } = &mut spaces[index];
        formulas[position].discloses = discloses;
        for field in fields {
            if field.name == formulas[position].field && !field.states_readers {
                has_changed |= replace(&mut field.readers, readers.clone());
            }
        }
    }
    Ok(has_changed)
}

/// Returns whether the `new` readers differ from the `present` ones, which they replace.
fn replace(present: &mut Vec<String>, new: Readers) -> bool {
    let new = Vec::from_iter(new.into_iter().flatten());
    std::mem::replace(present, new) != *present
}

/// Returns who can read all inputs of `formula`, and an input that its stated readers cannot read.
fn infer_field(
    names: Names<'_>,
    space: &Space,
    origins: &Origins,
    formula: &Formula,
) -> Result<(Readers, Option<String>), String> {
    let field = space
        .field(&formula.field)
        .expect("a formula must have a field");
    let mut discloses = None;
    let mut allowed: Readers = None;
    for input in &formula.inputs {
        let Some(readers) = readers_of_input(names, space, origins, input)? else {
            continue;
        };

        let path = Vec::from_iter(input.via.iter().chain([&input.name]).cloned()).join(".");
        let has_further_reader = field.readers.iter().any(|own| !readers.contains(own));
        if field.states_readers && (has_further_reader || !field.is_private()) {
            discloses = Some(path.clone());
        }

        let common = intersect(&mut allowed, readers);
        if common.is_empty() && !field.states_readers {
            return Err(format!(
                "{} would leak {path}, because its inputs have no reader in \
                 common. Take the readers from a reference whose parties are fixed, as in \
                 readers = [\"order.payer\"], or state the readers or public = true on purpose",
                field.name
            ));
        }
    }
    Ok((allowed, discloses))
}

/// Removes from `allowed` those who are not among `readers`, and returns the rest.
fn intersect(allowed: &mut Readers, readers: BTreeSet<String>) -> &BTreeSet<String> {
    let common = allowed.get_or_insert_with(|| readers.clone());
    common.retain(|reader| readers.contains(reader));
    common
}

/// Returns the readers of `input` in terms of the fields of `space`.
fn readers_of_input(
    names: Names<'_>,
    space: &Space,
    origins: &Origins,
    input: &Input,
) -> Result<Readers, String> {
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
    for reader in readers {
        own.extend(copies_of(names, space, origins, &input.via, reader));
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
    let origins = origins(names, source);
    let mut allowed: Readers = None;
    for name in &total.inputs {
        let readers = lasting_readers(source, name)?;
        if readers.is_empty() {
            continue;
        }
        if total.has_lines_or_cells() {
            return Err(format!(
                "only the members can keep a total of lines or with per, but {name} is private"
            ));
        }

        let mut own = companies(readers, source, space);
        let via = std::slice::from_ref(&total.reference);
        for field in space
            .fields
            .iter()
            .filter(|field| field.kind == Kind::Member)
        {
            let copies = copies_of(names, source, &origins, via, &field.name);
            if copies.iter().any(|copy| readers.contains(copy)) {
                own.insert(field.name.clone());
            }
        }

        // Otherwise one record for other readers would keep everybody from checking a limit.
        if intersect(&mut allowed, own).is_empty() {
            return Err(format!(
                "nobody could work out this total, because {name} can have different readers in \
                 each record. Give it readers such as \"{}.payer\", where payer is a fixed field",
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

/// Returns each field of `space` that names a company, with the path from which it is copied.
fn origins(names: Names<'_>, space: &Space) -> Origins {
    let mut origins = Origins::new();
    for field in space
        .fields
        .iter()
        .filter(|field| field.kind == Kind::Member)
    {
        let path = origin(names, space, [field.name.as_str()].into());
        origins.extend(path.map(|path| (field.name.clone(), path)));
    }
    origins
}

/// Returns the fields of `space` that always name the same company as the field `name` of the
/// record to which the references in `via` lead.
fn copies_of(
    names: Names<'_>,
    space: &Space,
    origins: &Origins,
    via: &[String],
    name: &str,
) -> Vec<String> {
    let path = via.iter().map(String::as_str).chain([name]);
    let wanted = origin(names, space, path.collect());
    let copies = origins
        .iter()
        .filter(|(_, path)| Some(path) == wanted.as_ref());
    copies.map(|(field, _)| field.clone()).collect()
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
