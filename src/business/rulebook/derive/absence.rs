//! Lets a formula see no difference between an optional field that is absent and one that is null.
//!
//! A form leaves such a field out, whereas clearing it sets it to null. The language of rules tells
//! the two apart, so each use is rewritten before the short names are replaced. Approvers compare
//! the results, so the generated text must not change.

use std::ops::Range;

use consortium_rules::unstable::{FreeName, free_names};

use super::Names;
use crate::check::tokens::{is_number, is_string, is_word, tokens};
use crate::field::Field;
use crate::space::Space;

/// A path such as `fee`, `order.fee` or `line.discount` that ends with an optional field.
pub(crate) struct OptionalUse<'s> {
    range: Range<usize>,
    pub(crate) path: &'s str,
    /// The tokens on both sides.
    before: &'s str,
    after: &'s str,
    /// The whole call, if the path is the argument of `has`.
    pub(crate) test: Option<Range<usize>>,
}

impl OptionalUse<'_> {
    pub(crate) fn is_beside(&self, operators: &[&str]) -> bool {
        operators.contains(&self.before) || operators.contains(&self.after)
    }
}

impl<'a> Names<'a> {
    /// Returns the formula `source` of `space` with each use of an optional field rewritten.
    pub(crate) fn with_absent_as_null(self, source: &str, space: &'a Space) -> String {
        if !space.takes_absent_for_null {
            return source.to_owned();
        }

        let mut text = String::new();
        let mut copied = 0;
        for OptionalUse {
            range, path, test, ..
        } in self.optional_uses(source, space)
        {
            let (range, replacement) = match test {
                Some(call) => (call, format!("(has({path}) && {path} != null)")),
                None => (range, format!("(has({path}) ? {path} : null)")),
            };
            text += &source[copied..range.start];
            text += &replacement;
            copied = range.end;
        }
        text + &source[copied..]
    }

    /// Returns the uses of optional fields in their order. An invalid formula may have none.
    pub(crate) fn optional_uses<'s>(
        self,
        source: &'s str,
        space: &'a Space,
    ) -> Vec<OptionalUse<'s>> {
        let ranges = tokens(source).unwrap_or_default();
        let token = |index: usize| {
            ranges
                .get(index)
                .and_then(|range| source.get(range.clone()))
                .unwrap_or("")
        };
        let is_name =
            |word: &str| word.starts_with(is_word) && !is_number(word) && !is_string(word);
        let free = free_names(source).unwrap_or_default();

        let mut uses = Vec::new();
        for first in 0..ranges.len() {
            let before = token(first.wrapping_sub(1));
            if before == "." || !is_name(token(first)) {
                continue;
            }

            let mut words = vec![token(first)];
            let mut last = first;
            while token(last + 1) == "." && is_name(token(last + 2)) {
                last += 2;
                words.push(token(last));
            }

            let range = ranges[first].start..ranges[last].end;
            let after = token(last + 1);
            let is_free = free
                .iter()
                .any(|name| matches!(name, FreeName::Path { start, .. } if *start == range.start));
            let is_optional = if is_free {
                self.field_at(&words, space)
                    .is_some_and(|field| field.is_optional)
            } else {
                matches!(words[..], [_, column] if self.has_optional_column(column))
            };
            if !is_optional || after == "(" {
                continue;
            }

            let is_test = token(first.wrapping_sub(2)) == "has" && before == "(" && after == ")";
            uses.push(OptionalUse {
                path: &source[range.clone()],
                range,
                before,
                after,
                test: is_test.then(|| ranges[first - 2].start..ranges[last + 1].end),
            });
        }
        uses
    }

    /// Returns the field that `words` reach from a record of `space`, through its references.
    fn field_at(self, words: &[&str], space: &'a Space) -> Option<&'a Field> {
        let words = match words {
            ["new" | "old", rest @ ..] if space.field(words[0]).is_none() => rest,
            _ => words,
        };

        let (first, rest) = words.split_first()?;
        let mut field = space.field(first)?;
        for word in rest {
            field = self.target(field)?.field(word)?;
        }
        Some(field)
    }

    /// A loop's variable can stand for a line of any record, so only the name can decide.
    fn has_optional_column(self, name: &str) -> bool {
        let fields = self.spaces.iter().flat_map(|space| &space.fields);
        let mut columns = fields.flat_map(Field::columns);
        columns.any(|column| column.name == name && column.is_optional)
    }
}
