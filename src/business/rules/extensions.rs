//! The operators and functions of the later revisions that depend only on their arguments.
//!
//! Each function returns `None` for operands that it does not take, which `functions` then handles
//! as in the first revision.

use std::cmp::Ordering;

use crate::number::{self, Decimal};
use crate::rejection::Failure;
use crate::steps::{CONVERSION, Steps};
use crate::time::{DAY_SECONDS, HOUR_NS, Timestamp, duration_text, read_duration};
use crate::tree::{Binary, Unary};
use crate::value::{Heap, Span, Value, order_keys};
use crate::zone::Zone;

/// The cost of converting between a time and its text or its date.
const CALENDAR: u64 = 8;

type Applied = Result<Option<Value>, Failure>;

pub(crate) fn unary(function: Unary, a: Value, heap: &mut Heap, steps: &mut Steps) -> Applied {
    Ok(Some(match (function, a) {
        (Unary::Negate, Value::Number(_)) => {
            let negated = Decimal::of(a, &"'-'", heap, steps)?.negated();
            negated.to_value(heap, steps)?
        }
        (Unary::Int, Value::Number(_)) => {
            Value::Int(Decimal::of(a, &"int()", heap, steps)?.truncated()?)
        }
        (Unary::String, Value::Number(_)) => {
            let text = Decimal::of(a, &"string()", heap, steps)?.to_text(steps)?;
            Value::String(heap.add_text(text.as_bytes(), steps)?)
        }
        (Unary::Sum, Value::List(items)) => {
            let mut sum = Decimal::default();
            for item in &heap.items[items.range()] {
                steps.spend(1)?;
                sum = sum.plus(Decimal::of(*item, &"sum()", heap, steps)?)?;
            }
            sum.to_value(heap, steps)?
        }
        (Unary::Distinct, Value::List(items)) => distinct(items, heap, steps)?,
        _ => return of_time(function, a, heap, steps),
    }))
}

fn of_time(function: Unary, a: Value, heap: &mut Heap, steps: &mut Steps) -> Applied {
    let mut calendar = || steps.spend(CALENDAR);
    Ok(Some(match (function, a) {
        (Unary::Timestamp, Value::Timestamp(_)) | (Unary::Duration, Value::Duration(_)) => a,
        (Unary::Timestamp, Value::Int(seconds)) => Value::Timestamp(Timestamp::at(seconds)?),
        (Unary::Timestamp, Value::String(text)) => {
            calendar()?;
            let time = Timestamp::read(heap.bytes(text));
            Value::Timestamp(time.ok_or(Failure::Invalid(&"date or timestamp"))?)
        }
        (Unary::Duration, Value::String(text)) => {
            steps.spend(CONVERSION + text.len() as u64)?;
            let duration = read_duration(heap.bytes(text));
            Value::Duration(duration.ok_or(Failure::Invalid(&"duration"))?)
        }
        (Unary::String, Value::Timestamp(time)) => {
            calendar()?;
            Value::String(heap.add_text(time.to_text().as_bytes(), steps)?)
        }
        (Unary::String, Value::Duration(duration)) => {
            calendar()?;
            Value::String(heap.add_text(duration_text(duration).as_bytes(), steps)?)
        }
        (Unary::Int, Value::Timestamp(time)) => Value::Int(time.seconds()),
        (Unary::Year, Value::Timestamp(time)) => Value::Int(time.date().year),
        (Unary::Month, Value::Timestamp(time)) => Value::Int(time.date().month - 1),
        (Unary::Date, Value::Timestamp(time)) => Value::Int(time.date().day),
        (Unary::Weekday, Value::Timestamp(time)) => Value::Int(time.weekday()),
        (Unary::Hours, Value::Timestamp(time)) => Value::Int(time.hour()),
        (Unary::Hours, Value::Duration(duration)) => Value::Int(duration / HOUR_NS),
        _ => return Ok(None),
    }))
}

pub(crate) fn binary(
    function: Binary,
    a: Value,
    b: Value,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Applied {
    let duration = |ns: Option<i64>| ns.map(Value::Duration).ok_or(Failure::TimeRange);
    Ok(Some(match (function, a, b) {
        (_, Value::Int(_), Value::Int(_)) => return Ok(None),
        (
            Binary::Add | Binary::Subtract | Binary::Multiply,
            Value::Int(_) | Value::Number(_),
            Value::Int(_) | Value::Number(_),
        ) => {
            let mut operand = |value| Decimal::of(value, &"arithmetic", heap, steps);
            let a = operand(a)?;
            let b = operand(b)?;
            let result = if function == Binary::Multiply {
                a.times(b)
            } else if function == Binary::Subtract {
                a.plus(b.negated())
            } else {
                a.plus(b)
            };
            result?.to_value(heap, steps)?
        }
        (Binary::Decimal, Value::Number(_), Value::Int(places @ 0..=18)) => {
            Value::Int(Decimal::of(a, &"decimal()", heap, steps)?.in_units(places as u32)?)
        }
        (Binary::Add, Value::Timestamp(time), Value::Duration(ns))
        | (Binary::Add, Value::Duration(ns), Value::Timestamp(time)) => {
            Value::Timestamp(time.moved(1, ns)?)
        }
        (Binary::Subtract, Value::Timestamp(time), Value::Duration(ns)) => {
            Value::Timestamp(time.moved(-1, ns)?)
        }
        (Binary::Subtract, Value::Timestamp(a), Value::Timestamp(b)) => {
            Value::Duration(a.since(b)?)
        }
        (Binary::Add, Value::Duration(a), Value::Duration(b)) => duration(a.checked_add(b))?,
        (Binary::Subtract, Value::Duration(a), Value::Duration(b)) => duration(a.checked_sub(b))?,
        (Binary::Split, Value::String(text), Value::String(separator)) => {
            split(text, separator, heap, steps)?
        }
        (Binary::Date, Value::Int(seconds), Value::String(zone)) => {
            local_date(Timestamp::at(seconds)?, zone, heap, steps)?
        }
        (Binary::Date, Value::Timestamp(time), Value::String(zone)) => {
            local_date(time, zone, heap, steps)?
        }
        (Binary::AddDays, Value::String(date), Value::Int(days)) => {
            add_days(date, days, heap, steps)?
        }
        _ => return Ok(None),
    }))
}

fn local_date(
    time: Timestamp,
    zone: Span,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    steps.spend(3 * CALENDAR + zone.len() as u64)?;
    let zone = Zone::read(heap.bytes(zone)).expect("the parser must have read the time zone");

    let local = Timestamp::at(time.seconds() + zone.offset_at(time))?;
    heap.add_text(local.date_text().as_bytes(), steps)
        .map(Value::String)
}

fn add_days(date: Span, days: i64, heap: &mut Heap, steps: &mut Steps) -> Result<Value, Failure> {
    steps.spend(2 * CALENDAR)?;
    let start = Timestamp::read(heap.bytes(date));
    let (Some(start), true) = (start, date.len() == "2027-01-31".len()) else {
        return Err(Failure::Invalid(&"date"));
    };

    let seconds = days
        .saturating_mul(DAY_SECONDS)
        .saturating_add(start.seconds());
    let moved = Timestamp::at(seconds)?;
    heap.add_text(moved.date_text().as_bytes(), steps)
        .map(Value::String)
}

/// Returns `dividend / divisor` with this number of decimal `places`.
pub(crate) fn round(
    [dividend, divisor, places]: [Value; 3],
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    steps.spend(CONVERSION)?;
    let Value::Int(places @ 0..=18) = places else {
        return Err(Failure::Stated(&"round() takes 0 to 18 decimal places"));
    };

    let dividend = Decimal::of(dividend, &"round()", heap, steps)?;
    let divisor = Decimal::of(divisor, &"round()", heap, steps)?;
    let quotient = dividend.rounded_quotient(divisor, places as u32)?;
    quotient.to_value(heap, steps)
}

/// Returns the order of two times, or of two numbers that are not both integers.
pub(crate) fn order(
    a: Value,
    b: Value,
    heap: &Heap,
    steps: &mut Steps,
) -> Result<Option<Ordering>, Failure> {
    Ok(Some(match (a, b) {
        (Value::Timestamp(a), Value::Timestamp(b)) => a.cmp(&b),
        (Value::Duration(a), Value::Duration(b)) => a.cmp(&b),
        (Value::Number(a), Value::Number(b)) => number::order(heap.bytes(a), heap.bytes(b), steps)?,
        (Value::Number(a), Value::Int(b)) => {
            number::order(heap.bytes(a), b.to_string().as_bytes(), steps)?
        }
        (Value::Int(a), Value::Number(b)) => {
            number::order(a.to_string().as_bytes(), heap.bytes(b), steps)?
        }
        _ => return Ok(None),
    }))
}

/// Returns the code points of `text` from `start` up to `end`, or up to its end.
pub(crate) fn substring(
    text: Span,
    start: i64,
    end: Option<i64>,
    heap: &Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    steps.spend_bytes(4 * text.len())?;

    let whole = heap.str(text);
    let offset = |index: i64| {
        let mut offsets = whole
            .char_indices()
            .map(|(offset, _)| offset)
            .chain([whole.len()]);
        offsets.nth(usize::try_from(index).ok()?)
    };

    let end = match end {
        Some(end) => offset(end),
        None => Some(whole.len()),
    };
    match (offset(start), end) {
        (Some(start), Some(end)) if start <= end => {
            Ok(Value::String(text.part(start, end - start)))
        }
        _ => Err(Failure::Stated(&"an index is outside its string")),
    }
}

fn split(
    text: Span,
    separator: Span,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Result<Value, Failure> {
    steps.spend(CONVERSION)?;
    steps.spend_bytes(4 * (text.len() + separator.len()))?;

    let mut parts = Vec::new();
    let mut start = 0;
    for part in heap.str(text).split(heap.str(separator)) {
        // An empty separator also matches at both ends, where CEL has no empty parts.
        if part.len() + separator.len() > 0 {
            steps.spend(1)?;
            heap.check_room(0, parts.len() + 1)?;
            parts.push(Value::String(text.part(start, part.len())));
        }
        start += part.len() + separator.len();
    }

    heap.add_list(parts)
}

/// Returns the first occurrence of each element. It sorts them, so it is not quadratic.
fn distinct(list: Span, heap: &mut Heap, steps: &mut Steps) -> Result<Value, Failure> {
    let items = &heap.items[list.range()];
    let comparisons = (usize::BITS - items.len().leading_zeros()) as usize;

    steps.spend(CONVERSION)?;
    for item in items {
        if item.as_key().is_err() {
            return Err(Failure::unfit(&"distinct()", *item));
        }
        steps.spend(comparisons as u64)?;
        steps.spend_bytes(comparisons * item.string_bytes())?;
    }

    let order = |a: &usize, b: &usize| order_keys(&heap.text, items[*a], items[*b]);
    let mut positions = Vec::from_iter(0..items.len());
    positions.sort_by(order);
    positions.dedup_by(|later, first| order(later, first).is_eq());
    positions.sort_unstable();

    let firsts = positions.into_iter().map(|position| items[position]);
    heap.add_list(firsts.collect())
}
