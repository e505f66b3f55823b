//! Reads test cases, whose values are TOML tables, into the examples that rules are tried on.

use std::collections::BTreeMap;

use consortium_rules::{Case, Example, timestamp_seconds};
use toml::de::DeValue;

use super::item::{Item, Table};
use crate::error::{Error, suggestion};
use crate::space::Space;

/// The settings that describe one write.
const WRITE: [&str; 13] = [
    "key",
    "new",
    "set",
    "signed",
    "now",
    "height",
    "forget_written",
    "puts",
    "deletes",
    "accepted",
    "rejected",
    "error",
    "expect",
];

/// The name of a case's entry if neither the case nor the template gives one.
const DEFAULT_NAME: &str = "example";

/// Values as they would be stored, by their whole keys.
pub(crate) type Values = BTreeMap<String, String>;

/// A test case, which is one write or several in a row.
#[derive(Clone, Debug)]
pub(crate) struct TestCase {
    pub(crate) name: String,
    pub(crate) line: usize,
    /// The entries before the first step, and the time at which they were written.
    pub(crate) state: Values,
    pub(crate) now: i64,
    pub(crate) steps: Vec<Step>,
    /// Whether the file lists `steps`, as opposed to describing one write.
    pub(crate) has_steps: bool,
}

/// One write of a test case.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// The name of the space that it writes.
    pub(crate) space: String,
    pub(crate) case: Case,
    /// Whether its old value is the one that earlier steps have left, instead of a stated one.
    pub(crate) uses_state: bool,
    /// The fields that it changes, if it does not state the whole record.
    pub(crate) set: Option<String>,
    /// Some fields and totals of some records, as they must be afterwards.
    pub(crate) expected: Values,
}

/// Reads a case of `space`. `spaces` are all those of the file.
pub(super) fn case(item: Item<'_>, space: &Space, spaces: &[Space]) -> Result<TestCase, Error> {
    let listed = item.table()?.read("steps", Item::list)?;
    let table = match listed {
        Some(_) => item.table()?.only(&["name", "state", "now", "steps"])?,
        None => item
            .table()?
            .only(&[&["name", "old", "state", "steps"][..], &WRITE].concat())?,
    };
    let Some(name) = table.read("name", Item::prose)? else {
        return Err(item.error("this case needs a name"));
    };

    let state = table.read("state", |item| values(item, spaces))?;
    let mut test = TestCase {
        name,
        line: item.line(),
        state: state.unwrap_or_default(),
        now: table.read("now", seconds)?.unwrap_or(0),
        steps: Vec::new(),
        has_steps: listed.is_some(),
    };

    for entry in listed.unwrap_or_else(|| vec![item]) {
        test.steps.push(step(entry, &test, space, spaces)?);
    }
    if test.steps.is_empty() {
        return Err(item.error("this case needs at least one step"));
    }
    Ok(test)
}

/// Reads the next write of `test`, which is a case of the space `own`.
fn step(item: Item<'_>, test: &TestCase, own: &Space, spaces: &[Space]) -> Result<Step, Error> {
    let mut table = item.table()?;
    if test.has_steps {
        table = table.only(&[&["space"][..], &WRITE].concat())?;
    }
    let space = match table.get("space") {
        Some(name) => named_space(name, name.string()?, spaces)?,
        None => own,
    };

    let mut example = write(item, &table, space, test.has_steps)?;
    for signer in table.read("signed", Item::list)?.unwrap_or_default() {
        example.signers.push(signer.printable()?.into());
    }
    let previous = test.steps.last().map(|step| step.case.example.now);
    example.now = table.read("now", seconds)?.or(previous).unwrap_or(test.now);
    let height = table.read("height", |item| item.integer(0, i64::MAX))?;
    example.height = height.unwrap_or(1);

    let puts = table.read("puts", |item| values(item, spaces))?;
    for (key, value) in puts.unwrap_or_default() {
        example.changes.insert(key, Some(value));
    }
    for entry in table.entries("deletes")? {
        let space = named_space(entry, entry.name(), spaces)?;
        for name in entry.list()? {
            let key = whole_key(space, name.string()?);
            example.changes.insert(key, None);
        }
    }

    // Most steps only prepare a later one, so they need not say that they are accepted.
    let mut case = Case::new(&test.name, example);
    case.rejected = table.read("rejected", Item::printable)?.map(str::to_owned);
    case.is_error = table.flag("error")?;
    let stated = table.read("accepted", Item::boolean)?;
    let is_accepted = stated.unwrap_or(test.has_steps && case.rejected.is_none());
    if is_accepted == case.rejected.is_some() || is_accepted && case.is_error {
        let message = "this case needs either accepted = true or rejected = \"the rule's message\"";
        return Err(item.error(message));
    }

    let expected = table.read("expect", |item| values(item, spaces))?;
    Ok(Step {
        space: space.name.clone(),
        case,
        uses_state: test.has_steps,
        set: table.read("set", |set| object(&set.table()?.0))?,
        expected: expected.unwrap_or_default(),
    })
}

/// Reads the change that a case or a step makes to its own key.
fn write(
    item: Item<'_>,
    table: &Table<'_>,
    space: &Space,
    is_step: bool,
) -> Result<Example, Error> {
    let mut example = Example::default();
    example.space = whole_key(space, "");
    example.is_hidden = !space.is_enforced();
    example.forgetting = table.read("forget_written", seconds)?;
    example.old = table.read("old", stored)?;
    example.new = table.read("new", stored)?;

    let has_old = example.old.is_some() || is_step && table.get("key").is_some();
    if let Some(set) = table.get("set")
        && (!has_old || example.new.is_some())
    {
        let needed = if is_step { "key" } else { "old" };
        return Err(set.key_error(&format!(
            "set changes some fields of old: give {needed}, and leave out new"
        )));
    }
    if !has_old && example.new.is_none() && example.forgetting.is_none() {
        return Err(item.error("this case needs new, old or both"));
    }

    let record = table.get("old").or(table.get("new"));
    let derived = record.and_then(|record| derived_key(record, space));
    let is_completed = space.key.is_some() && space.has_derived_fields() && !has_old;
    example.key = match (table.read("key", Item::string)?, derived) {
        (Some(name), _) => whole_key(space, name),
        (None, Some(derived)) => derived,
        (None, None) if is_completed => whole_key(space, ""),
        (None, None) => whole_key(space, DEFAULT_NAME),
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
        let space = named_space(entries, entries.name(), spaces)?;
        for entry in entries.table()?.0 {
            // A rule can tell only that a hidden value exists, even if it is not JSON.
            let value = stored(entry)?;
            let visible = if space.is_enforced() { &value } else { "{}" };
            values.insert(whole_key(space, entry.name()), visible.into());
        }
    }
    Ok(values)
}

pub(super) fn named_space<'a>(
    item: Item<'_>,
    name: &str,
    spaces: &'a [Space],
) -> Result<&'a Space, Error> {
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
pub(super) fn json(item: Item<'_>) -> Result<String, Error> {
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
