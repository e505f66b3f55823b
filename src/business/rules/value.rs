//! The values of the language, and the memory in which they live.
//!
//! A [`Value`] is a small handle into a [`Heap`] of two vectors, which is emptied before each
//! check. Once these vectors have grown, the common operations allocate nothing. JSON and literals
//! have the same representation, so each operator is written once.
//!
//! Invariants:
//! - The bytes of a string are valid UTF-8. Asserted in `str`.
//! - A map is a run of keys and values in turn, sorted by key and without a repeated key. Nothing
//!   therefore depends on the order in which a writer listed the fields. Enforced by `finish_map`.

use std::cmp::Ordering;
use std::ops::Range;

use crate::number;
use crate::rejection::{Failure, quote};
use crate::revision::Revision;
use crate::steps::Steps;
use crate::time::{Timestamp, duration_text};

/// The memory that one check may use. It is enough for an old and a new value of the maximum size
/// in their most expensive form, with as much again to spare.
const MEMORY_BYTES_MAX: usize = 8 << 20;
/// The memory that an element of a list, or a key or value of a map, counts for.
const ITEM_BYTES: usize = 16;

/// Reusable memory for checks. What it has been used for never affects a result.
#[derive(Debug, Default)]
pub struct Scratch(pub(crate) Heap);

/// A run of bytes or items in a [`Heap`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    start: u32,
    length: u32,
}

impl Span {
    /// The limits on memory and on the size of rules keep both numbers far below 2^32.
    pub(crate) fn new(start: usize, length: usize) -> Self {
        Self {
            start: start as u32,
            length: length as u32,
        }
    }

    pub(crate) fn len(self) -> usize {
        self.length as usize
    }

    pub(crate) fn part(self, offset: usize, length: usize) -> Self {
        Self::new(self.start as usize + offset, length)
    }

    pub(crate) fn range(self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    String(Span),
    List(Span),
    Map(Span),
    /// The text of a number that is not a 64-bit integer.
    Number(Span),
    Timestamp(Timestamp),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A value that exists but cannot be read.
    Hidden,
}

const _: () = assert!(size_of::<Value>() <= ITEM_BYTES);

impl Value {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Int(_) => "an integer",
            Self::String(_) => "a string",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
            Self::Number(_) => "a decimal number",
            Self::Timestamp(_) => "a timestamp",
            Self::Duration(_) => "a duration",
            Self::Hidden => "a hidden value",
        }
    }

    /// Returns the length of a string, and 0 for any other value.
    pub(crate) fn string_bytes(self) -> usize {
        if let Self::String(span) = self {
            span.len()
        } else {
            0
        }
    }

    /// Returns the value if it can be the key of a map.
    pub(crate) fn as_key(self) -> Result<Self, Failure> {
        if !matches!(self, Self::Bool(_) | Self::Int(_) | Self::String(_)) {
            return Err(Failure::unfit(&"a map's index", self));
        }
        Ok(self)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Heap {
    pub(crate) text: Vec<u8>,
    pub(crate) items: Vec<Value>,
    /// The items of the lists and maps that are still being built.
    pub(crate) pending: Vec<Value>,
    /// The variables of the enclosing loops, outermost first.
    pub(crate) variables: Vec<Value>,
    /// The revision of the rules that are being checked.
    pub(crate) revision: Revision,
    /// The memory of the evaluator's caches, which counts towards the same limit.
    cached_bytes: usize,
}

impl Heap {
    /// Empties the heap, and puts the rules' string literals where their spans expect them.
    pub(crate) fn reset(&mut self, literals: &str, revision: Revision) {
        self.revision = revision;
        self.cached_bytes = 0;
        self.text.clear();
        self.items.clear();
        self.pending.clear();
        self.variables.clear();

        self.text.extend_from_slice(literals.as_bytes());
    }

    pub(crate) fn bytes(&self, span: Span) -> &[u8] {
        &self.text[span.range()]
    }

    pub(crate) fn str(&self, span: Span) -> &str {
        str::from_utf8(self.bytes(span)).expect("a string must be valid UTF-8")
    }

    /// Checks that the heap may grow by this many bytes and items.
    pub(crate) fn check_room(&self, bytes: usize, items: usize) -> Result<(), Failure> {
        let total = self.text.len() + bytes + ITEM_BYTES * (self.items.len() + items);
        if total + self.cached_bytes > MEMORY_BYTES_MAX {
            return Err(Failure::OutOfMemory);
        }
        Ok(())
    }

    pub(crate) fn add_text(&mut self, text: &[u8], steps: &mut Steps) -> Result<Span, Failure> {
        steps.spend_bytes(text.len())?;
        self.check_room(text.len(), 0)?;
        self.text.extend_from_slice(text);
        Ok(Span::new(self.text.len() - text.len(), text.len()))
    }

    /// Counts memory that is kept outside the heap until the check ends.
    pub(crate) fn add_cached(&mut self, bytes: usize) -> Result<(), Failure> {
        self.cached_bytes += bytes;
        self.check_room(0, 0)
    }

    pub(crate) fn add_list(&mut self, items: Vec<Value>) -> Result<Value, Failure> {
        self.check_room(0, items.len())?;
        let span = Span::new(self.items.len(), items.len());
        self.items.extend(items);
        Ok(Value::List(span))
    }

    /// Moves the pending items from position `first` on into the heap.
    pub(crate) fn finish_items(&mut self, first: usize) -> Result<Span, Failure> {
        let span = Span::new(self.items.len(), self.pending.len() - first);
        self.check_room(0, span.len())?;
        self.items.extend_from_slice(&self.pending[first..]);
        self.pending.truncate(first);
        Ok(span)
    }

    /// Makes a map of the pending keys and values from `first` on, unless a key is repeated.
    pub(crate) fn finish_map(&mut self, first: usize) -> Result<Option<Value>, Failure> {
        let (entries, _) = self.pending[first..].as_chunks_mut::<2>();
        let order = |a: &[Value; 2], b: &[Value; 2]| order_keys(&self.text, a[0], b[0]);
        entries.sort_unstable_by(order);

        if entries
            .windows(2)
            .any(|pair| order(&pair[0], &pair[1]).is_eq())
        {
            return Ok(None);
        }
        Ok(Some(Value::Map(self.finish_items(first)?)))
    }

    pub(crate) fn look_up(
        &self,
        map: Span,
        key: Value,
        steps: &mut Steps,
    ) -> Result<Option<Value>, Failure> {
        let (entries, _) = self.items[map.range()].as_chunks::<2>();
        let comparisons = usize::BITS - entries.len().leading_zeros();
        steps.spend_bytes(key.as_key()?.string_bytes() * comparisons as usize)?;

        let found = entries.binary_search_by(|entry| order_keys(&self.text, entry[0], key));
        Ok(found.ok().map(|index| entries[index][1]))
    }

    /// Compares two values as `==` does. Values of different types are unequal.
    ///
    /// It does not recurse, because a chain of `map` can nest lists about a thousand levels deep.
    pub(crate) fn equal(
        &self,
        mut a: Value,
        mut b: Value,
        steps: &mut Steps,
    ) -> Result<bool, Failure> {
        let mut remaining = (0..0).zip(0..0);
        let mut outer = Vec::new();
        loop {
            match (a, b) {
                (Value::List(a), Value::List(b)) | (Value::Map(a), Value::Map(b)) => {
                    if a.len() != b.len() {
                        return Ok(false);
                    }
                    let interrupted = std::mem::replace(&mut remaining, a.range().zip(b.range()));
                    if interrupted.len() > 0 {
                        outer.push(interrupted);
                    }
                }
                _ => {
                    if !self.equal_scalars(a, b, steps)? {
                        return Ok(false);
                    }
                }
            }

            let mut next = remaining.next();
            if next.is_none()
                && let Some(resumed) = outer.pop()
            {
                remaining = resumed;
                next = remaining.next();
            }
            let Some((a_index, b_index)) = next else {
                return Ok(true);
            };

            steps.spend(1)?;
            a = self.items[a_index];
            b = self.items[b_index];
        }
    }

    fn equal_scalars(&self, a: Value, b: Value, steps: &mut Steps) -> Result<bool, Failure> {
        Ok(match (a, b) {
            (Value::Null, other) | (other, Value::Null) => matches!(other, Value::Null),
            (Value::Bool(a), Value::Bool(b)) => a == b,
            (Value::Int(a), Value::Int(b)) => a == b,
            (Value::String(a), Value::String(b)) => {
                steps.spend_bytes(a.len().min(b.len()))?;
                self.bytes(a) == self.bytes(b)
            }
            (Value::Hidden, _) | (_, Value::Hidden) => return Err(Failure::Hidden),
            // In CEL, 1.0 equals 1, so `false` could be the wrong answer.
            (Value::Number(_), Value::Number(_) | Value::Int(_))
            | (Value::Int(_), Value::Number(_))
                if self.revision == Revision::First =>
            {
                return Err(Failure::NotInteger);
            }
            (Value::Number(a), Value::Number(b)) => {
                number::order(self.bytes(a), self.bytes(b), steps)?.is_eq()
            }
            (Value::Timestamp(a), Value::Timestamp(b)) => a == b,
            (Value::Duration(a), Value::Duration(b)) => a == b,
            _ => false,
        })
    }

    /// Appends `value` as a literal, and cuts each string after `characters_max` characters. It
    /// leaves out further items once `out` is long, because a list can contain one large value
    /// many times.
    pub(crate) fn show(&self, value: Value, characters_max: usize, out: &mut String) {
        const SHOWN_BYTES_MAX: usize = 4096;
        let (span, brackets, separators) = match value {
            Value::Null => return out.push_str("null"),
            Value::Bool(value) => return out.push_str(if value { "true" } else { "false" }),
            Value::Int(value) => return out.push_str(&value.to_string()),
            Value::String(span) => return quote(self.str(span), characters_max, out),
            Value::Number(span) => return out.push_str(self.str(span)),
            Value::Timestamp(time) => return *out += &format!("timestamp(\"{}\")", time.to_text()),
            Value::Duration(ns) => return *out += &format!("duration(\"{}\")", duration_text(ns)),
            Value::Hidden => return out.push_str("<hidden>"),
            Value::List(span) => (span, ['[', ']'], [", ", ", "]),
            Value::Map(span) => (span, ['{', '}'], [", ", ": "]),
        };

        out.push(brackets[0]);
        for (index, item) in self.items[span.range()].iter().enumerate() {
            if index > 0 {
                out.push_str(separators[index % 2]);
            }
            if out.len() > SHOWN_BYTES_MAX {
                out.push_str("...");
                break;
            }
            self.show(*item, characters_max, out);
        }
        out.push(brackets[1]);
    }
}

/// Orders the keys of a map: booleans, then integers, then strings by their bytes.
pub(crate) fn order_keys(text: &[u8], a: Value, b: Value) -> Ordering {
    match (a, b) {
        (Value::String(a), Value::String(b)) => {
            let a = &text[a.range()];
            let b = &text[b.range()];
            // Most names differ in their first byte, which saves a call of `memcmp`.
            a.first().cmp(&b.first()).then_with(|| a.cmp(b))
        }
        (Value::Int(a), Value::Int(b)) => a.cmp(&b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(&b),
        (Value::Bool(_), _) | (_, Value::String(_)) => Ordering::Less,
        _ => Ordering::Greater,
    }
}
