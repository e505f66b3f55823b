//! Reads the fields and the key template of a space.

use std::collections::BTreeSet;

use consortium_records::FIELD_PARTIES_MAX;

use super::companies::Groups;
use super::derived;
use super::item::{Item, Table};
use super::labels::FIELD_SETTINGS;
use super::settings::NAME_BYTES_MAX;
use crate::error::{Error, suggestion};
use crate::field::{Companies, Field, Kind};
use crate::key::KeyTemplate;
use crate::kind::{Form, NAMED_KINDS};
use crate::space::Space;

/// An amount in its smallest unit must fit into 64 bits, which leaves six digits before the point.
const PLACES_MAX: i64 = 12;
/// The words that the language of rules does not accept after a dot.
const KEYWORDS: [&str; 4] = ["in", "true", "false", "null"];

/// The settings that give a field its type. A field has exactly one of them.
const KINDS: [&str; 4] = ["type", "one_of", "refers_to", "lines"];
const OPTIONS: [&str; 6] = [
    "places",
    "optional",
    "fixed",
    "description",
    "readers",
    "erasable",
];

/// Reads the fields and the key from the `table` of `space`. `spaces` are all those of the file.
pub(super) fn add_fields(
    space: &mut Space,
    table: &Table<'_>,
    spaces: &[Item<'_>],
) -> Result<(), Error> {
    let reader = Reader {
        spaces,
        groups: &space.company_groups,
        is_in_lines: false,
    };
    let fields = table.read("fields", |item| reader.fields(item))?;
    space.fields = fields.unwrap_or_default();
    space.key = table.read("key", |item| key(item, space))?;
    Ok(())
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    spaces: &'a [Item<'a>],
    groups: &'a Groups,
    is_in_lines: bool,
}

impl Reader<'_> {
    fn fields(self, item: Item<'_>) -> Result<Vec<Field>, Error> {
        let mut fields: Vec<Field> = Vec::new();
        for entry in item.table()?.0 {
            let field = self.field(entry)?;

            // SQL and the headings of a spreadsheet do not tell such names apart.
            let is_same = |other: &&Field| other.name.eq_ignore_ascii_case(&field.name);
            if let Some(other) = fields.iter().find(is_same) {
                return Err(entry.key_error(&format!(
                    "the names '{}' and '{}' differ only in letter case: rename one",
                    other.name, field.name
                )));
            }
            fields.push(field);
        }

        if fields.is_empty() {
            return Err(item.must_be("a table with at least one field"));
        }
        Ok(fields)
    }

    fn field(self, item: Item<'_>) -> Result<Field, Error> {
        let name = name(item)?;
        if item.value().is_str() {
            return Ok(Field {
                companies: self.companies(Some(item)),
                ..Field::new(name, self.named_type(item)?)
            });
        }
        if !item.value().is_table() {
            return Err(item.must_be("a type such as \"text\", or a table such as { one_of = [] }"));
        }

        let settings = [&KINDS[..], &OPTIONS, &derived::SETTINGS, &FIELD_SETTINGS].concat();
        let table = item.table()?.only(&settings)?;
        let is_fixed = table.flag("fixed")?;
        if is_fixed && self.is_in_lines {
            return Err(item.error("a field of a line cannot be fixed: fix the whole list"));
        }

        let readers = table.read("readers", readers)?.unwrap_or_default();
        if !readers.is_empty() && self.is_in_lines {
            return Err(item.error("a field of a line cannot have readers: give them to the list"));
        }

        let kind = self.kind(item, &table)?;
        let is_erasable = table.flag("erasable")?;
        let has_erasable_content = is_erasable && readers.is_empty();
        if has_erasable_content && kind != Kind::Document {
            return Err(
                item.error("only a private field can be erasable, or a document: add readers")
            );
        }

        let derivation = derived::derivation(&table, &kind)?;
        if derivation.is_some() && self.is_in_lines {
            return Err(item.error("a field of a line cannot be computed or have a default"));
        }

        Ok(Field {
            companies: self.companies(table.get("type")),
            states_readers: !readers.is_empty() || table.flag("public")?,
            readers,
            is_erasable: is_erasable && !has_erasable_content,
            has_erasable_content,
            derivation,
            is_optional: table.flag("optional")?,
            is_fixed,
            description: table.read("description", Item::prose)?,
            ..Field::new(name, kind)
        })
    }

    fn kind(self, field: Item<'_>, table: &Table<'_>) -> Result<Kind, Error> {
        let given = Vec::from_iter(KINDS.iter().filter_map(|name| table.get(name)));
        let [item] = given[..] else {
            return Err(field.key_error(&format!(
                "the field {} needs exactly one of type, one_of, refers_to and lines",
                field.name()
            )));
        };

        let kind = match item.name() {
            "type" => self.named_type(item)?,
            "one_of" => choices(item)?,
            "refers_to" => self.reference(item)?,
            _ if self.is_in_lines => return Err(item.key_error("a line cannot contain lines")),
            _ => {
                let is_in_lines = true;
                Kind::Lines(
                    Self {
                        is_in_lines,
                        ..self
                    }
                    .fields(item)?,
                )
            }
        };

        match (table.get("places"), kind) {
            (None, kind) => Ok(kind),
            (Some(places), Kind::Decimal { .. }) => Ok(Kind::Decimal {
                places: Some(places.integer(0, PLACES_MAX)?),
            }),
            (Some(places), _) => Err(places.key_error("only the type decimal has places")),
        }
    }

    /// Reads a type that is one word. The name of a group is the type `member`, limited to it.
    fn named_type(self, item: Item<'_>) -> Result<Kind, Error> {
        let name = item.string()?;
        if self.groups.contains_key(name) {
            return Ok(Kind::Member);
        }

        let found = NAMED_KINDS.into_iter().find(|(known, _)| *known == name);
        found.map(|(_, kind)| kind).ok_or_else(|| {
            let mut known = Vec::from(NAMED_KINDS.map(|(known, _)| known));
            known.extend(self.groups.keys().map(String::as_str));
            let advice = suggestion(name, known);
            item.error(&format!("unknown type '{name}': {advice}"))
        })
    }

    fn companies(self, named_type: Option<Item<'_>>) -> Companies {
        let name = named_type.and_then(|item| item.value().as_str());
        match name.and_then(|name| self.groups.get(name)) {
            Some(group) => Companies::Group(group.clone()),
            None => Companies::Named,
        }
    }

    fn reference(self, item: Item<'_>) -> Result<Kind, Error> {
        let name = item.string()?;
        let names = self.spaces.iter().map(|space| space.name());
        if !names.clone().any(|known| known == name) {
            let advice = suggestion(name, names);
            return Err(item.error(&format!("the file has no space '{name}': {advice}")));
        }
        Ok(Kind::Reference { space: name.into() })
    }
}

/// Reads the name of a field, a total or an action.
pub(super) fn name(item: Item<'_>) -> Result<&str, Error> {
    let name = item.name();
    if !is_name(name) {
        return Err(item.key_error(&format!(
            "'{name}' cannot name a field: use up to 48 ASCII letters, digits and _, beginning \
             with a letter, and none of the words in, true, false and null"
        )));
    }
    Ok(name)
}

fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(is_allowed)
        && name.len() <= NAME_BYTES_MAX
        && !KEYWORDS.contains(&name)
}

fn readers(item: Item<'_>) -> Result<Vec<String>, Error> {
    let mut readers = BTreeSet::new();
    for entry in item.list()? {
        let reader = entry.printable()?;
        if !readers.insert(reader.to_owned()) {
            return Err(entry.error(&format!("this list has {reader} twice")));
        }
    }

    if !(1..=FIELD_PARTIES_MAX).contains(&readers.len()) {
        return Err(item.must_be("a list of one to four fields or companies"));
    }
    Ok(readers.into_iter().collect())
}

fn choices(item: Item<'_>) -> Result<Kind, Error> {
    let mut choices = Vec::new();
    for entry in item.list()? {
        let choice = entry.printable()?.to_owned();
        if choice.is_empty() {
            return Err(entry.error("a choice cannot be empty: make the field optional instead"));
        }
        if choices.contains(&choice) {
            return Err(entry.error(&format!("this list has {choice} twice")));
        }
        choices.push(choice);
    }

    if choices.is_empty() {
        return Err(item.must_be("a list with at least one choice"));
    }
    Ok(Kind::Choice(choices))
}

/// Reads the template, and marks its fields as fixed.
fn key(item: Item<'_>, space: &mut Space) -> Result<KeyTemplate, Error> {
    let Ok(prefix) = str::from_utf8(&space.prefix) else {
        return Err(item.error("a space whose prefix is not text cannot have a key template"));
    };
    let template = KeyTemplate::parse(prefix, item.printable()?);
    let template = template.map_err(|flaw| item.error(&flaw))?;
    if space.fields.is_empty() {
        return Err(item.error("a key is built from fields, but this space declares none"));
    }

    for name in template.fields() {
        let Some(field) = space.fields.iter_mut().find(|field| field.name == name) else {
            let advice = suggestion(name, space.fields.iter().map(|field| &*field.name));
            return Err(item.error(&format!("the space has no field '{name}': {advice}")));
        };

        if !Form::of(&field.kind).can_be_in_key() {
            return Err(item.error(&format!(
                "{name} is {}, but a key can contain only text, whole numbers, dates, choices, \
                 members and references",
                field.kind
            )));
        }
        if field.is_optional {
            return Err(item.error(&format!("{name} is in the key, so it cannot be optional")));
        }
        if field.is_private() {
            return Err(item.error(&format!("{name} is private, but every member sees the key")));
        }
        field.is_fixed = true;
    }
    Ok(template)
}
