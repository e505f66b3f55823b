//! Finds out whether a prefix of keys can be mistaken for one that ends after a field.
//!
//! With the template `{order}/{number}`, the prefix `HQ/` has the records of the order `HQ`, but
//! also those of `HQ/2027/01`. The prefix does not say which were meant. Only a key tells the two
//! apart, because the second kind has more slashes after the prefix.

use crate::compile::key_fields;
use crate::kind::Form;
use crate::rulebook::Rulebook;

/// A prefix that may end at a slash within the values of a field.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Nesting<'a> {
    /// The name of the field.
    pub field: &'a str,
    prefix: &'a [u8],
    /// The number of slashes that the template has after the field.
    slashes_after: usize,
}

impl Nesting<'_> {
    /// Returns whether the field continues after the prefix in `key`. If several fields of a key
    /// have slashes, this can also be true because of a later one.
    pub fn has(&self, key: &[u8]) -> bool {
        let rest = key.strip_prefix(self.prefix);
        rest.is_some_and(|rest| slashes_in(rest) >= self.slashes_after)
    }
}

impl Rulebook {
    /// Returns the last field that `prefix` may end within, although it looks as if it ended after
    /// that field.
    pub fn nesting<'a>(&'a self, prefix: &'a [u8]) -> Option<Nesting<'a>> {
        let space = self.space_of(prefix)?;
        let template = space.key.as_ref()?;
        let fields = key_fields(&self.spaces, space, template);
        let prefix_slashes = slashes_in(&prefix[space.prefix.len()..]);

        let mut found = None;
        let mut slashes_before = 0;
        let template_slashes = slashes_in(template.to_string().as_bytes());
        for (part, (field, separator)) in template.parts.iter().zip(fields) {
            slashes_before += slashes_in(part.before.as_bytes());
            let slashes_after = template_slashes - slashes_before;

            let is_text = !matches!(Form::of(&field.kind), Form::Integer | Form::Date);
            let may_have_slash = is_text && separator != Some('/');
            if may_have_slash && prefix_slashes > slashes_before && slashes_after > 0 {
                found = Some(Nesting {
                    field: &field.name,
                    prefix,
                    slashes_after,
                });
            }
        }
        found
    }
}

fn slashes_in(text: &[u8]) -> usize {
    text.split(|byte| *byte == b'/').count() - 1
}
