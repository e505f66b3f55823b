//! Groups the private fields of a space, and divides its rules between the ledger and the readers.

use consortium_records::unstable::is_total_key;
use consortium_records::{Keep, Mode, PRIVATE_FIELDS_MARK, WRITERS_MAX, Who};
use consortium_rules::{FieldUses, Record, Revision, RuleSet};

use super::item::Item;
use crate::compile::{Compiler, Generated, RuleKind};
use crate::derive::SpaceTotal;
use crate::error::{Error, suggestion};
use crate::field::{Field, Kind};
use crate::private::{Group, Needs, PrivateRule, compile};
use crate::rulebook::Edition;
use crate::space::Space;

/// Takes the rules that need a private field out of the `rule_set` of `space`, which `item`
/// declares, and adds those that protect such fields.
pub(super) fn separate(
    space: &mut Space,
    item: Item<'_>,
    compiler: &Compiler<'_>,
) -> Result<(), Error> {
    let table = item.table()?;
    let mut groups = Vec::new();
    for (field, entry) in space.fields.iter().zip(table.entries("fields")?) {
        if field.is_private() {
            add_to_group(&mut groups, field, space, compiler).map_err(|flaw| entry.error(&flaw))?;
        }
    }
    space.groups = groups;

    let uses = space.whole_rules.field_uses(&space.prefix);
    let written = table.entries("rules")?;
    let generated_count = space.generated_count();
    for (index, entry) in (generated_count..).zip(&written) {
        check_rule(space, &uses[index], compiler).map_err(|flaw| entry.key_error(&flaw))?;
        if space.whole_rules.rules()[index].uses_companies()
            && private_use(space, &uses[index], compiler).is_some()
        {
            return Err(entry.key_error(
                "this rule uses a private field, so it cannot use company(): its readers cannot \
                 tell which companies the ledger had",
            ));
        }
    }
    for (uses, rule) in uses[..generated_count].iter().zip(&space.generated) {
        if rule.kind == RuleKind::Derived {
            let locate = |flaw| item.key_error(&format!("\"{}\": {flaw}", rule.message));
            check_rule(space, uses, compiler).map_err(locate)?;
        }
    }
    if !space.has_private_fields() {
        return Ok(());
    }

    let mark = Who::Member(PRIVATE_FIELDS_MARK.into());
    space.settings.writers.insert(mark);
    if space.settings.writers.len() > WRITERS_MAX {
        return Err(item.key_error(
            "a space with private fields can have at most 31 writers: let everybody write, and \
             add a rule such as signed(new.seller)",
        ));
    }

    divide(space, uses, compiler).map_err(|why| {
        item.key_error(&format!(
            "this space has too many or too large fields: {why}"
        ))
    })
}

fn add_to_group(
    groups: &mut Vec<Group>,
    field: &Field,
    space: &Space,
    compiler: &Compiler<'_>,
) -> Result<(), String> {
    check_field(field, space)?;
    if compiler.edition >= Edition::Second && field.is_fixed && field.is_erasable {
        let flaw = "a field cannot be both fixed and erasable, because nobody could compare a new \
                    value with an erased one: remove one of the two settings";
        return Err(flaw.into());
    }

    let mut name = field.readers.join(",");
    if field.is_erasable {
        name += ",erasable";
    }
    if let Some(group) = groups.iter_mut().find(|group| group.name == name) {
        group.fields.push(field.name.clone());
        return Ok(());
    }

    let mut group = Group {
        name,
        fields: vec![field.name.clone()],
        reader_fields: Vec::new(),
        companies: Vec::new(),
        is_erasable: field.is_erasable,
    };
    let mut always_has_reader = false;
    for reader in &field.readers {
        let named = reader_field(reader, space, compiler)?;
        always_has_reader |= named.is_none_or(|named| !named.is_optional);
        match named {
            Some(_) => group.reader_fields.push(reader.clone()),
            None => group.companies.push(reader.clone()),
        }
    }

    if !always_has_reader {
        return Err("all these readers are optional, so a record could have none".into());
    }
    groups.push(group);
    Ok(())
}

fn check_field(field: &Field, space: &Space) -> Result<(), String> {
    let is_reference = |kind: &Kind| matches!(kind, Kind::Reference { .. });

    let flaw = if !space.is_enforced() {
        "a confidential or forgettable space cannot have private fields, because the members must \
         see the fields that name the readers"
    } else if space.settings.mode == Mode::Grow {
        "an append-only space cannot have private fields"
    } else if space.settings.keep != Keep::default() {
        "a space with private fields must keep all versions, because their encrypted values would \
         outlast the record's history: make the field erasable instead"
    } else if crate::has_kind(field, &is_reference) {
        "a private field cannot be a reference, because looking it up would show it to the \
         members: use the type text"
    } else {
        return Ok(());
    };
    Err(flaw.into())
}

/// Returns the field that `reader` stands for, or `None` if it is a company.
fn reader_field<'a>(
    reader: &str,
    space: &'a Space,
    compiler: &Compiler<'_>,
) -> Result<Option<&'a Field>, String> {
    // The word marks a group's name.
    if reader == "erasable" {
        return Err("a reader cannot be called erasable".into());
    }

    match space.field(reader) {
        Some(field) if field.kind == Kind::Member && !field.is_private() => Ok(Some(field)),
        Some(_) => Err(format!(
            "the reader {reader} must be a public field of the type member"
        )),
        None if compiler.members.contains(reader) => Ok(None),
        None => {
            let fields = space
                .fields
                .iter()
                .filter(|field| field.kind == Kind::Member);
            let names = fields.map(|field| &field.name).chain(compiler.members);
            let advice = suggestion(reader, names.map(String::as_str));
            Err(format!(
                "the reader '{reader}' is neither a field nor a company that the file names, for \
                 example in members: {advice}"
            ))
        }
    }
}

/// Returns the first use of a private field.
fn private_use<'a>(
    space: &Space,
    uses: &'a FieldUses,
    compiler: &Compiler<'_>,
) -> Option<&'a (Record, String)> {
    let is_private_in =
        |space: &Space, name: &str| space.field(name).is_some_and(Field::is_private);

    uses.iter().find(|(record, name)| match record {
        Record::Old | Record::New | Record::Changed => is_private_in(space, name),
        Record::Other(prefix) => compiler.spaces.iter().any(|other| {
            let overlaps = other.prefix.starts_with(prefix) || prefix.starts_with(&other.prefix);
            overlaps && is_private_in(other, name)
                || total_at(other, prefix).is_some_and(|total| total.is_private)
        }),
    })
}

/// Returns the total of `space` whose keys include all that begin with `prefix`.
fn total_at<'a>(space: &'a Space, prefix: &[u8]) -> Option<&'a SpaceTotal> {
    let mut totals = space.totals.iter();
    totals.find(|declared| {
        is_total_key(prefix) && prefix.starts_with(declared.total.key_prefix().as_bytes())
    })
}

/// Checks that a written rule can be checked by somebody.
fn check_rule(space: &Space, uses: &FieldUses, compiler: &Compiler<'_>) -> Result<(), String> {
    let Some((_, field)) = private_use(space, uses, compiler) else {
        return Ok(());
    };

    if !space.has_private_fields() {
        return Err(format!(
            "this rule uses the private field {field}, so the ledger cannot enforce it. Readers \
             check such rules only in a space that has private fields"
        ));
    }
    for (record, _) in uses {
        if let Record::Other(prefix) = record
            && let Some(total) = compiler
                .spaces
                .iter()
                .find_map(|other| total_at(other, prefix))
            && !total.is_private
        {
            return Err(format!(
                "this rule uses private values, so it cannot use the public total {}, whose past \
                 its readers cannot see",
                total.name
            ));
        }
    }
    if uses.iter().any(|(record, _)| *record == Record::Changed) {
        return Err(format!(
            "this rule uses the private field {field}, so it cannot use changes: readers check one \
             record at a time"
        ));
    }
    Ok(())
}

/// Builds the ledger's rules and the private ones from `whole_rules`, which have these `uses`.
fn divide(space: &mut Space, uses: Vec<FieldUses>, compiler: &Compiler<'_>) -> Result<(), String> {
    let mut first = vec![compile::public_fields(space)];
    first.extend(compile::members(space, compiler.members));

    let revision = space.whole_rules.revision();
    let mut public = Vec::new();
    let mut written = Vec::new();
    let mut private = Vec::new();
    let mut about_changes = Vec::new();

    for (index, (rule, uses)) in space.whole_rules.rules().iter().zip(uses).enumerate() {
        let generated = space.generated.get(index);
        let is_written = generated.is_none();
        if generated.is_some_and(|generated| is_replaced(generated, space)) {
            continue;
        }

        let is_private = private_use(space, &uses, compiler).is_some();
        if !is_private && !is_written {
            public.push((rule.message(), rule.expression()));
            continue;
        }

        let alone = compiled([(rule.message(), rule.expression())], revision)?;
        let field = match generated {
            Some(generated) => generated.field.clone(),
            None => only_private_field(space, &uses),
        };
        let for_readers = PrivateRule {
            message: rule.message().to_owned(),
            expression: rule.expression().to_owned(),
            is_written,
            is_derived: generated.is_some_and(|rule| rule.kind == RuleKind::Derived),
            field,
            needs: Needs::of(&alone),
            compiled: alone,
            uses,
        };
        if is_private {
            private.push(for_readers);
            continue;
        }

        // Readers cannot see the past of a public total.
        written.push((rule.message(), rule.expression()));
        if for_readers.is_about_changes() && !for_readers.reads_total() && !rule.is_for_forget() {
            about_changes.push(for_readers);
        }
    }

    let mut of_groups = Vec::new();
    for (index, group) in space.groups.iter().enumerate() {
        of_groups.extend(compile::group_rules(space, group, index + 1));
        if compiler.edition >= Edition::Second {
            of_groups.extend(compile::first_value_rules(space, group, index + 1));
        }
    }
    of_groups.push(compile::other_groups(space));

    let all = first.iter().map(texts).chain(public);
    let all = all.chain(of_groups.iter().map(texts)).chain(written);
    space.rule_set = compiled(all, revision)?;
    space.private_rules = private;
    space.change_rules = about_changes;
    Ok(())
}

/// Returns the private field of its own record that a rule uses, unless it relates several.
fn only_private_field(space: &Space, uses: &FieldUses) -> Option<String> {
    let is_used = |field: &&Field| {
        let uses_in = |record| uses.contains(&(record, field.name.clone()));
        field.is_private() && (uses_in(Record::New) || uses_in(Record::Old))
    };
    let mut used = space.fields.iter().filter(is_used);
    match (used.next(), used.next()) {
        (Some(only), None) => Some(only.name.clone()),
        _ => None,
    }
}

/// Returns whether the first rules of a space with private fields stand for `rule`.
fn is_replaced(rule: &Generated, space: &Space) -> bool {
    let is_about_member = space.fields.iter().any(|field| {
        rule.field.as_ref() == Some(&field.name) && compile::is_required_member(field)
    });
    rule.kind == RuleKind::NoOtherFields || rule.kind == RuleKind::Type && is_about_member
}

fn texts(rule: &Generated) -> (&str, &str) {
    (&rule.message, &rule.expression)
}

/// Compiles rules from their messages and expressions.
fn compiled<'a>(
    rules: impl IntoIterator<Item = (&'a str, &'a str)>,
    revision: Revision,
) -> Result<RuleSet, String> {
    let mut set = RuleSet::large(revision);
    for (message, expression) in rules {
        let added = set.add(message, expression);
        added.map_err(|error| error.message.to_string())?;
    }
    Ok(set)
}
