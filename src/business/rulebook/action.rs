//! Actions, which name what a company does next with a record.
//!
//! An action is only a prepared write, so it compiles to no rule and the members never see it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::time;
use consortium_rules::unstable::Scalar;

use crate::private::{Missing, PrivateRule, PrivateWrite};

const DAY_S: i64 = 86_400;

/// A write that some companies are offered on a record.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Action {
    /// The name in the file.
    pub name: String,
    /// The text of its button.
    pub label: String,
    /// The fields and the companies to which it is offered.
    pub by: Vec<Expression>,
    /// The condition under which it is open.
    pub when: Option<Expression>,
    /// Its deadline.
    pub due: Option<Expression>,
    /// Whether it appears in an inbox while it is open.
    pub is_task: bool,
    /// The name of the space that it writes.
    pub target: String,
    /// If it creates a record, the field with which that record refers to this one.
    pub reference: Option<String>,
    /// The fields whose values its caller gives.
    pub asks: Vec<String>,
    /// The JSON object with the values that it always writes.
    pub sets: String,
    /// The fields on which its expressions depend, by the names of their spaces.
    pub inputs: BTreeMap<String, BTreeSet<String>>,
    /// The spaces in which its expressions read other records, or add them up.
    pub looks_up: BTreeSet<String>,
    /// All that `by` and `when` can read, apart from the fields that never change.
    pub premises: BTreeSet<Premise>,
    pub(crate) today: PrivateRule,
    pub(crate) line: usize,
}

/// A record or a total whose change can close an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Premise {
    /// The references that lead from the action's record to this one, if it is another.
    pub references: Vec<String>,
    /// The name of one of that record's totals, or `None` for the record itself.
    pub total: Option<String>,
}

/// An expression of an [`Action`].
#[derive(Clone, Debug)]
pub struct Expression {
    /// The text as its author wrote it.
    pub source: String,
    /// It is `None` if the text is the name of a company.
    pub(crate) formula: Option<PrivateRule>,
}

/// The state of an [`Action`] for one record and one company.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Availability {
    /// It is not offered, or the company cannot read what decides that.
    Unavailable,
    /// It is offered, even if its deadline has passed.
    Open(Option<Deadline>),
}

/// The time by which an [`Action`] should be performed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deadline {
    /// The last second, counted from the Unix epoch.
    pub time_s: i64,
    /// The date, if the deadline is the end of a day in the rulebook's time zone.
    pub date: Option<String>,
}

impl Expression {
    /// Returns null if the expression fails, for example because an optional field is absent.
    fn value(&self, record: &PrivateWrite) -> Result<Scalar, Bytes> {
        let Some(formula) = &self.formula else {
            return Ok(Scalar::Text(self.source.clone()));
        };
        match formula.value(record) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(_)) | Err(Missing::Field) => Ok(Scalar::Null),
            Err(Missing::Key(key)) => Err(key),
        }
    }
}

impl Action {
    /// Decides whether this is open to `company`. `record` has its value as both `old` and `new`.
    ///
    /// # Errors
    ///
    /// Returns a key that it reads. Add it to [`PrivateWrite::others`], and try again.
    pub fn availability(
        &self,
        company: &str,
        record: &PrivateWrite,
    ) -> Result<Availability, Bytes> {
        let mut is_offered = false;
        for party in &self.by {
            is_offered |= party.value(record)? == Scalar::Text(company.into());
        }
        if !is_offered {
            return Ok(Availability::Unavailable);
        }
        if let Some(condition) = &self.when
            && condition.value(record)? != Scalar::Bool(true)
        {
            return Ok(Availability::Unavailable);
        }

        if let Some(due) = &self.due
            && let Scalar::Text(text) = due.value(record)?
        {
            return Ok(Availability::Open(self.deadline(text)));
        }
        Ok(Availability::Open(None))
    }

    fn deadline(&self, text: String) -> Option<Deadline> {
        let time_s = i64::try_from(time::read(&text)? / 1_000_000).ok()?;
        if text.contains(':') {
            return Some(Deadline { time_s, date: None });
        }

        // Searching with `today` makes the day end exactly when it does for the rules.
        let mut last = time_s - DAY_S;
        let mut late = time_s + 3 * DAY_S;
        let mut moment = PrivateWrite::default();
        while late - last > 1 {
            moment.now = last.midpoint(late);
            match self.today.value(&moment) {
                Ok(Ok(Scalar::Text(today))) if today <= text => last = moment.now,
                Ok(_) | Err(_) => late = moment.now,
            }
        }
        Some(Deadline {
            time_s: last,
            date: Some(text),
        })
    }
}
