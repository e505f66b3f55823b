//! The title of an agreement, which its proposer writes and every party signs.
//!
//! The title travels as a last condition that the key `_title/TEXT` is absent. From format 5, an
//! agreement never evaluates it.

use super::form::{FormError, require};
use super::transaction::{Condition, Transaction};

/// The maximum length of an agreement's title in UTF-8.
pub const TITLE_BYTES_MAX: usize = 200;

/// The start of the condition's key.
const START: &str = "_title/";

impl Transaction {
    /// Returns the title that this transaction has as the terms of an agreement. It is the
    /// proposer's text, which need not be true and can contain control characters.
    pub fn title(&self) -> Option<&str> {
        let (key, Condition::Absent) = self.conditions.last()? else {
            return None;
        };

        let title = str::from_utf8(key.strip_prefix(START.as_bytes())?).ok()?;
        is_valid(title).then_some(title)
    }

    /// Returns the transaction without the condition that carries its [title](Self::title).
    #[must_use]
    pub fn without_title(mut self) -> Self {
        if self.title().is_some() {
            self.conditions.pop();
        }
        self
    }

    /// Adds or replaces the title.
    pub(crate) fn with_title(self, title: &str) -> Result<Self, FormError> {
        require(is_valid(title), "a title must have 1 to 200 bytes")?;
        Ok(self.without_title().with_title_condition(title))
    }

    pub(super) fn with_title_condition(self, title: &str) -> Self {
        self.only_if(format!("{START}{title}"), Condition::Absent)
    }
}

fn is_valid(title: &str) -> bool {
    (1..=TITLE_BYTES_MAX).contains(&title.len())
}
