//! Reads what the ledger tells the rules about a write into values.

use crate::context::{Context, Stored};
use crate::json;
use crate::rejection::{Failure, Origin};
use crate::revision::Revision;
use crate::steps::{CONVERSION, LOOKUP, Steps};
use crate::time::Timestamp;
use crate::tree::Input;
use crate::value::{Heap, Value};

pub(crate) fn read(
    input: Input,
    context: &mut dyn Context,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    match input {
        Input::Now => Ok(Value::Int(context.now())),
        Input::Height => Ok(Value::Int(context.height())),
        Input::Old => value(context.old_value(), Origin::Old, heap, steps),
        Input::New => value(context.new_value(), Origin::New, heap, steps),
        Input::Key => key(context.key(), heap, steps),
        Input::Signers => signers(context.signers(), heap, steps),
        Input::Changes => changes(context, heap, steps),
        Input::Written => {
            Timestamp::at(context.forgetting().unwrap_or_default()).map(Value::Timestamp)
        }
    }
}

/// Reads the value of another key. In the second revision, its length raises the budget.
pub(crate) fn other(
    stored: Stored<'_>,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    if heap.revision >= Revision::Second {
        steps.allow_reading(stored.bytes());
    }
    value(stored, Origin::OtherKey, heap, steps)
}

fn value(
    stored: Stored<'_>,
    origin: Origin,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    match stored {
        Stored::Absent => Ok(Value::Null),
        Stored::Hidden => Ok(Value::Hidden),
        Stored::Plain(bytes) => json::read(bytes, origin, heap, steps),
    }
}

fn key(bytes: &[u8], heap: &mut Heap, steps: &mut Steps) -> Result<Value, Failure> {
    str::from_utf8(bytes).or(Err(Failure::KeyNotText))?;
    heap.add_text(bytes, steps).map(Value::String)
}

fn signers(mut names: Vec<String>, heap: &mut Heap, steps: &mut Steps) -> Result<Value, Failure> {
    steps.spend(CONVERSION * names.len() as u64)?;
    names.sort_unstable();
    names.dedup();

    let names = names.iter().map(|name| key(name.as_bytes(), heap, steps));
    let names = names.collect::<Result<_, _>>()?;
    heap.add_list(names)
}

fn changes(
    context: &mut dyn Context,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    let key_field = key(b"key", heap, steps)?;
    let new_field = key(b"new", heap, steps)?;
    let old_field = key(b"old", heap, steps)?;

    let mut all = Vec::new();
    let mut add = |changed: &[u8], old: Stored<'_>, new: Stored<'_>| {
        steps.spend(LOOKUP)?;
        if old == Stored::Absent && new == Stored::Absent {
            return Ok(());
        }

        let changed = key(changed, heap, steps)?;
        let old = other(old, heap, steps)?;
        let new = value(new, Origin::OtherKey, heap, steps)?;

        // The fields of a map are sorted by name.
        let entries = [key_field, changed, new_field, new, old_field, old];
        let first = heap.pending.len();
        heap.pending.extend(entries);
        all.push(Value::Map(heap.finish_items(first)?));
        Ok(())
    };

    let mut added = Ok(());
    context.changes(&mut |changed, old, new| {
        added = add(changed, old, new);
        added.is_ok()
    });
    added?;

    heap.add_list(all)
}
