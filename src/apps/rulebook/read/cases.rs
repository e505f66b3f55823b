//! Reads test cases, whose values are TOML tables, into the examples that rules are tried on.

use std::collections::BTreeMap;

use consortium_rules::{Case, Example, timestamp_seconds};
use toml::de::DeValue;

use super::item::{Item, Table};
use crate::error::{Error, suggestion};
use crate::space::Space;

const SETTINGS: [&str; 15] = [
    "name",
    "key",
    "old",
    "new",
    "set",
    "signed",
    "now",
    "height",
    "forget_written",
    "state",
    "puts",
    "deletes",
    "accepted",
    "rejected",
    "error",
];

/// The name of a case's entry if neither the case nor the template gives one.
const DEFAULT_NAME: &str = "example";

/// Values as they would be stored, by their whole keys.
pub(crate) type Values = BTreeMap<String, String>;

/// A test case with the line on which it begins.
#[derive(Clone, Debug)]
pub(crate) struct TestCase {
    pub(crate) case: Case,
    pub(crate) line: usize,
}

/// Reads a case of `space`. `spaces` are all those of the file.
pub(super) fn case(item: Item<'_>, space: &Space, spaces: &[Space]) -> Result<TestCase, Error> {
    let table = item.table()?.only(&SETTINGS)?;
    let Some(name) = table.read("name", Item::prose)? else {
        return Err(item.error("this case needs a name"));
    };

    let mut example = write(item, &table, space)?;
    for signer in table.read("signed", Item::list)?.unwrap_or_default() {
        example.signers.push(signer.printable()?.into());
    }
    example.now = table.read("now", seconds)?.unwrap_or(0);
    let height = table.read("height", |item| item.integer(0, i64::MAX))?;
    example.height = height.unwrap_or(1);

    let state = table.read("state", |item| values(item, spaces))?;
    example.state = state.unwrap_or_default();
    let puts = table.read("puts", |item| values(item, spaces))?;
    for (key, value) in puts.unwrap_or_default() {
        example.changes.insert(key, Some(value));
    }
    for entry in table.entries("deletes")? {
        let space = named_space(entry, spaces)?;
        for name in entry.list()? {
            let key = whole_key(space, name.string()?);
            example.changes.insert(key, None);
        }
    }

    let mut case = Case::new(&name, example);
    case.rejected = table.read("rejected", Item::printable)?.map(str::to_owned);
    case.is_error = table.flag("error")?;
    let is_accepted = table.flag("accepted")?;
    if is_accepted == case.rejected.is_some() || is_accepted && case.is_error {
        let message = "this case needs either accepted = true or rejected = \"the rule's message\"";
        return Err(item.error(message));
    }

    let line = item.line();
    Ok(TestCase { case, line })
}

/// Reads the change that a case makes to its own key.
fn write(item: Item<'_>, table: &Table<'_>, space: &Space) -> Result<Example, Error> {
    let mut example = Example::default();
    example.space = whole_key(space, "");
    example.is_hidden = !space.is_enforced();
    example.forgetting = table.read("forget_written", seconds)?;
    example.old = table.read("old", stored)?;

    example.new = match (table.get("old"), table.get("new"), table.get("set")) {
        (Some(old), None, Some(set)) => {
            let mut fields = old.table()?.0;
            let changed = set.table()?;
            fields.retain(|field| changed.get(field.name()).is_none());
            fields.extend(changed.0);
            Some(object(&fields)?)
        }
        (_, _, Some(set)) => {
            return Err(
                set.key_error("set changes some fields of old: give old, and leave out new")
            );
        }
        (None, None, None) if example.forgetting.is_none() => {
            return Err(item.error("this case needs new, old or both"));
        }
        (_, new, None) => new.map(stored).transpose()?,
    };

    example.key = match table.read("key", Item::string)? {
        Some(name) => whole_key(space, name),
        None => {
            let record = table.get("old").or(table.get("new"));
            let derived = record.and_then(|record| derived_key(record, space));
            derived.unwrap_or_else(|| whole_key(space, DEFAULT_NAME))
        }
    };
    Ok(example)
}

fn derived_key(record: Item<'_>, space: &Space) -> Option<String> {
    let fields = record.table().ok()?;
    let key = space.key.as_ref()?.build(|name| {
        let field = fields.get(name)?;
        if let Some(date) = field.value().as_datetime() {
            return Some(date.to_string());
        }
        stored(field).ok()
    })?;
    String::from_utf8(key.into()).ok()
}

/// Reads a table that has, for each name of a space, a table of its entries.
pub(super) fn values(item: Item<'_>, spaces: &[Space]) -> Result<Values, Error> {
    let mut values = Values::new();
    for entries in item.table()?.0 {
        let space = named_space(entries, spaces)?;
        for entry in entries.table()?.0 {
            // A rule can tell only that a hidden value exists, even if it is not JSON.
            let value = stored(entry)?;
            let visible = if space.is_enforced() { &value } else { "{}" };
            values.insert(whole_key(space, entry.name()), visible.into());
        }
    }
    Ok(values)
}

fn named_space<'a>(item: Item<'_>, spaces: &'a [Space]) -> Result<&'a Space, Error> {
    let name = item.name();
    let found = spaces.iter().find(|space| space.name == name);
    found.ok_or_else(|| {
        let advice = suggestion(name, spaces.iter().map(|space| &*space.name));
        item.key_error(&format!("the file has no space '{name}': {advice}"))
    })
}

fn whole_key(space: &Space, name: &str) -> String {
    format!("{}{name}", String::from_utf8_lossy(&space.prefix))
}

fn seconds(item: Item<'_>) -> Result<i64, Error> {
    let time = item.value().as_datetime();
    let seconds = time.and_then(|time| timestamp_seconds(&time.to_string()));
    seconds.ok_or_else(|| item.must_be("a time without quotes: 2027-01-31 or 2027-01-31T12:00:00Z"))
}

/// Returns a value as the ledger would store it: a string as it is, and anything else as JSON.
fn stored(item: Item<'_>) -> Result<String, Error> {
    match item.value().as_str() {
        Some(text) => Ok(text.into()),
        None => json(item),
    }
}

/// Converts a value to JSON. Numbers keep their digits, and dates become strings.
fn json(item: Item<'_>) -> Result<String, Error> {
    match item.value() {
        DeValue::String(text) => Ok(quoted(text)),
        DeValue::Datetime(time) => Ok(quoted(&time.to_string())),
        DeValue::Boolean(boolean) => Ok(boolean.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => {
            Ok(number.as_str().trim_start_matches('+').into())
        }
        DeValue::Integer(_) => Ok(item.integer::<i64>(0, i64::MAX)?.to_string()),
        DeValue::Float(number) if number.as_str().ends_with(['f', 'n']) => {
            Err(item.error("JSON has neither inf nor nan"))
        }
        DeValue::Float(number) => Ok(number.as_str().trim_start_matches('+').into()),
        DeValue::Array(_) => {
            let elements = item.list()?.into_iter().map(json);
            let elements = elements.collect::<Result<Vec<_>, _>>()?;
            Ok(format!("[{}]", elements.join(",")))
        }
        DeValue::Table(_) => object(&item.table()?.0),
    }
}

fn object(fields: &[Item<'_>]) -> Result<String, Error> {
    let mut entries = Vec::new();
    for field in fields {
        entries.push(format!("{}:{}", quoted(field.name()), json(*field)?));
    }
    Ok(format!("{{{}}}", entries.join(",")))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
