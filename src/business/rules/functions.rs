//! The operators and functions that depend only on their arguments.

use std::cmp::Ordering;
use std::iter;

use crate::evaluate::Evaluated;
use crate::extensions;
use crate::json::integer_of;
use crate::rejection::Failure;
use crate::revision::Revision;
use crate::steps::{CONVERSION, Steps};
use crate::tree::{Binary, Unary};
use crate::value::{Heap, Span, Value};

/// The most decimal places, because 10^18 is the highest power of ten in a 64-bit integer.
const PLACES_MAX: i64 = 18;

pub(crate) fn unary(function: Unary, a: Value, heap: &mut Heap, steps: &mut Steps) -> Evaluated {
    if heap.revision >= Revision::Second
        && let Some(result) = extensions::unary(function, a, heap, steps)?
    {
        return Ok(result);
    }

    Ok(match (function, a) {
        (Unary::Not, Value::Bool(a)) => Value::Bool(!a),
        (Unary::Negate, Value::Int(a)) => Value::Int(a.checked_neg().ok_or(Failure::Overflow)?),
        (Unary::Size, Value::String(text)) => {
            steps.spend_bytes(text.len())?;
            Value::Int(heap.str(text).chars().count() as i64)
        }
        (Unary::Size, Value::List(items)) => Value::Int(items.len() as i64),
        (Unary::Size, Value::Map(items)) => Value::Int(items.len() as i64 / 2),
        (Unary::Dyn | Unary::OnForget, _)
        | (Unary::Int, Value::Int(_))
        | (Unary::String, Value::String(_)) => a,
        (Unary::Int, Value::String(text)) => {
            steps.spend(CONVERSION + text.len() as u64)?;
            Value::Int(heap.str(text).parse().or(Err(Failure::BadNumber))?)
        }
        (Unary::String, Value::Int(_) | Value::Bool(_)) => {
            steps.spend(CONVERSION)?;
            let mut text = String::new();
            heap.show(a, 0, &mut text);
            Value::String(heap.add_text(text.as_bytes(), steps)?)
        }
        _ => return Err(Failure::unfit(unary_name(function), a)),
    })
}

pub(crate) fn binary(
    function: Binary,
    a: Value,
    b: Value,
    heap: &mut Heap,
    steps: &mut Steps,
) -> Evaluated {
    if heap.revision >= Revision::Second
        && let Some(result) = extensions::binary(function, a, b, heap, steps)?
    {
        return Ok(result);
    }

    let checked = |result: Option<i64>| result.map(Value::Int).ok_or(Failure::Overflow);
    let mut ordered = |test: fn(Ordering) -> bool| {
        let order = order(a, b, heap, steps)?.ok_or_else(|| mismatch(function, a, b))?;
        Ok(Value::Bool(test(order)))
    };

    match (function, a, b) {
        (Binary::Less, ..) => ordered(Ordering::is_lt),
        (Binary::LessOrEqual, ..) => ordered(Ordering::is_le),
        (Binary::Greater, ..) => ordered(Ordering::is_gt),
        (Binary::GreaterOrEqual, ..) => ordered(Ordering::is_ge),
        (Binary::Equal, ..) => heap.equal(a, b, steps).map(Value::Bool),
        (Binary::NotEqual, ..) => heap
            .equal(a, b, steps)
            .map(|is_equal| Value::Bool(!is_equal)),
        (Binary::Add, Value::Int(a), Value::Int(b)) => checked(a.checked_add(b)),
        (Binary::Subtract, Value::Int(a), Value::Int(b)) => checked(a.checked_sub(b)),
        (Binary::Multiply, Value::Int(a), Value::Int(b)) => checked(a.checked_mul(b)),
        (Binary::Divide | Binary::Remainder, Value::Int(_), Value::Int(0)) => {
            Err(Failure::DivisionByZero)
        }
        (Binary::Divide, Value::Int(a), Value::Int(b)) => checked(a.checked_div(b)),
        (Binary::Remainder, Value::Int(a), Value::Int(b)) => checked(a.checked_rem(b)),
        (Binary::Add, Value::String(a), Value::String(b)) => {
            steps.spend_bytes(a.len() + b.len())?;
            heap.check_room(a.len() + b.len(), 0)?;
            Ok(Value::String(concatenate(&mut heap.text, a, b)))
        }
        (Binary::Add, Value::List(a), Value::List(b)) => {
            steps.spend((a.len() + b.len()) as u64)?;
            heap.check_room(0, a.len() + b.len())?;
            Ok(Value::List(concatenate(&mut heap.items, a, b)))
        }
        (Binary::In, _, Value::List(items)) => {
            for item in &heap.items[items.range()] {
                steps.spend(1)?;
                if heap.equal(a, *item, steps)? {
                    return Ok(Value::Bool(true));
                }
            }
            Ok(Value::Bool(false))
        }
        (Binary::In, _, Value::Map(map)) => Ok(Value::Bool(heap.look_up(map, a, steps)?.is_some())),
        (Binary::Index, Value::Map(map), _) => {
            heap.look_up(map, b, steps)?.ok_or(Failure::NoField(b))
        }
        (Binary::Index, Value::List(items), Value::Int(index)) => {
            let items = &heap.items[items.range()];
            let item = usize::try_from(index)
                .ok()
                .and_then(|index| items.get(index));
            item.copied().ok_or(Failure::OutOfRange)
        }
        (Binary::StartsWith, Value::String(text), Value::String(part)) => {
            steps.spend_bytes(part.len())?;
            Ok(Value::Bool(heap.bytes(text).starts_with(heap.bytes(part))))
        }
        (Binary::EndsWith, Value::String(text), Value::String(part)) => {
            steps.spend_bytes(part.len())?;
            Ok(Value::Bool(heap.bytes(text).ends_with(heap.bytes(part))))
        }
        (Binary::Contains, Value::String(text), Value::String(part)) => {
            // The search takes linear time, but several times as long as a comparison.
            steps.spend_bytes(4 * (text.len() + part.len()))?;
            Ok(Value::Bool(heap.str(text).contains(heap.str(part))))
        }
        (Binary::Decimal, _, Value::Int(places)) => decimal(a, places, heap, steps),
        _ => Err(mismatch(function, a, b)),
    }
}

/// Returns the order of two values, or `None` if they have none.
fn order(a: Value, b: Value, heap: &Heap, steps: &mut Steps) -> Result<Option<Ordering>, Failure> {
    Ok(match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(&b)),
        (Value::Int(a), Value::Int(b)) => Some(a.cmp(&b)),
        (Value::String(a), Value::String(b)) => {
            steps.spend_bytes(a.len().min(b.len()))?;
            Some(heap.bytes(a).cmp(heap.bytes(b)))
        }
        _ if heap.revision >= Revision::Second => extensions::order(a, b, heap, steps)?,
        _ => None,
    })
}

fn concatenate<T: Copy>(memory: &mut Vec<T>, a: Span, b: Span) -> Span {
    let span = Span::new(memory.len(), a.len() + b.len());
    memory.extend_from_within(a.range());
    memory.extend_from_within(b.range());
    span
}

/// Returns `amount` in units of 10^-`places`. It never rounds.
fn decimal(amount: Value, places: i64, heap: &Heap, steps: &mut Steps) -> Evaluated {
    if !(0..=PLACES_MAX).contains(&places) {
        return Err(Failure::BadNumber);
    }
    if let Value::Int(whole) = amount {
        let scaled = whole.checked_mul(10_i64.pow(places as u32));
        return scaled.map(Value::Int).ok_or(Failure::Overflow);
    }

    let (Value::String(text) | Value::Number(text)) = amount else {
        return Err(Failure::unfit(&"decimal()", amount));
    };
    steps.spend(CONVERSION + text.len() as u64)?;

    let text = heap.str(text);
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_exact = fraction.trim_end_matches('0').len() <= places as usize;
    if !(is_digits(whole) && is_digits(fraction) && is_exact) {
        return Err(Failure::BadNumber);
    }

    let fraction = fraction.as_bytes().iter().chain(iter::repeat(&b'0'));
    let digits = whole
        .as_bytes()
        .iter()
        .chain(fraction.take(places as usize));
    integer_of(text.starts_with('-'), digits)
        .map(Value::Int)
        .ok_or(Failure::Overflow)
}

/// Blames the left operand if the function never takes its type, and otherwise the right one.
fn mismatch(function: Binary, a: Value, b: Value) -> Failure {
    let is_integer = matches!(a, Value::Int(_));
    let is_string = matches!(a, Value::String(_));
    let is_list = matches!(a, Value::List(_));
    let is_ordered = is_integer || is_string || matches!(a, Value::Bool(_));

    let (name, is_left_fit) = match function {
        Binary::Equal => (&"'=='", true),
        Binary::NotEqual => (&"'!='", true),
        Binary::Less => (&"'<'", is_ordered),
        Binary::LessOrEqual => (&"'<='", is_ordered),
        Binary::Greater => (&"'>'", is_ordered),
        Binary::GreaterOrEqual => (&"'>='", is_ordered),
        Binary::In => (&"'in'", true),
        Binary::Add => (&"'+'", is_integer || is_string || is_list),
        Binary::Subtract => (&"'-'", is_integer),
        Binary::Multiply => (&"'*'", is_integer),
        Binary::Divide => (&"'/'", is_integer),
        Binary::Remainder => (&"'%'", is_integer),
        Binary::Index => (&"'[]'", is_list),
        Binary::StartsWith => (&"startsWith()", is_string),
        Binary::EndsWith => (&"endsWith()", is_string),
        Binary::Contains => (&"contains()", is_string),
        Binary::Decimal => (&"decimal()", true),
        Binary::Split => (&"split()", is_string),
        Binary::Date => (&"date()", is_integer || matches!(a, Value::Timestamp(_))),
        Binary::AddDays => (&"addDays()", is_string),
    };
    Failure::unfit(name, if is_left_fit { b } else { a })
}

fn unary_name(function: Unary) -> &'static &'static str {
    match function {
        Unary::Not => &"'!'",
        Unary::Negate => &"'-'",
        Unary::Size => &"size()",
        Unary::Int => &"int()",
        Unary::String => &"string()",
        Unary::Dyn => &"dyn()",
        Unary::Signed => &"signed()",
        Unary::Company => &"company()",
        Unary::Get => &"get()",
        Unary::After => &"after()",
        Unary::Written => &"written()",
        Unary::Timestamp => &"timestamp()",
        Unary::Duration => &"duration()",
        Unary::Year => &"getFullYear()",
        Unary::Month => &"getMonth()",
        Unary::Date => &"getDate()",
        Unary::Weekday => &"getDayOfWeek()",
        Unary::Hours => &"getHours()",
        Unary::Sum => &"sum()",
        Unary::Distinct => &"distinct()",
        Unary::OnForget => &"onForget()",
    }
}
