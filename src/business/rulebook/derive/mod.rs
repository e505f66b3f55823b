//! Derived values: the fields that writers fill in, and the totals of a record.
//!
//! Nothing here is a second mechanism on the ledger. `names` turns short names such as
//! `order.payer` into ordinary lookups, and `rules` generates the rules that check each computed
//! field and each limit on a total. `privacy` decides who may read the results. `complete` fills a
//! record in with the same expressions that check it.
//!
//! Invariants:
//! - A completed record meets the rules of its computed fields. Tested by
//!   `every_completed_record_meets_its_rules`.
//! - A value that is computed from a private one has no further reader, unless the rulebook states
//!   its readers. Enforced by `infer_readers`.

mod absence;
pub(crate) mod cells;
mod complete;
mod formulas;
mod names;
pub(crate) mod privacy;
pub(crate) mod rules;

use bytes::Bytes;
use consortium_records::unstable::{Measure, Total};

pub use self::complete::{Completed, Incomplete};
pub(crate) use self::complete::{Fields, is_same};
pub(crate) use self::formulas::Formula;
pub(crate) use self::names::{Input, Names, Purpose};
use crate::rulebook::Rulebook;
use crate::space::Space;

/// The sum or the count of the records that refer to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceTotal {
    /// The name, which no field of the space has.
    pub name: String,
    /// The fields whose values choose one of its cells.
    pub per: Vec<String>,
    /// The values that each of those fields can have, if it has `one_of`.
    pub choices: Vec<Vec<String>>,
    /// The date whose month divides each cell further.
    pub month: Option<String>,
    /// The total's definition, and the keys under which rules find the results.
    pub total: Total,
    /// Whether it needs a private field, so that readers work it out instead of the members.
    pub is_private: bool,
    /// The name of the space whose records are added up.
    pub source: String,
    /// Their field that refers to the record. That of a line has a name such as `lines.product`.
    pub reference: String,
    /// All their fields on which the total depends.
    pub inputs: Vec<String>,
    /// The record's fields and the companies that can read a private total.
    pub readers: Vec<String>,
    /// Whether a record may lack the field that is added up.
    pub(crate) is_amount_optional: bool,
}

impl SpaceTotal {
    /// Returns the field that it adds up, as [`Space::field_at`] takes it, unless it is a count.
    pub fn summed(&self) -> Option<&str> {
        if let Measure::Cells(cells) = &self.total.measure {
            return cells.summed.as_deref();
        }
        let Measure::Sum { field, .. } = &self.total.measure else {
            return None;
        };
        Some(field)
    }

    /// Returns whether it adds up lines or has cells.
    pub fn has_lines_or_cells(&self) -> bool {
        matches!(self.total.measure, Measure::Cells(_))
    }

    /// Returns the public counter that rises whenever this total may have changed.
    pub fn counter(&self) -> Total {
        Total {
            source: self.total.source.clone(),
            measure: Measure::Writes {
                reference: self.reference.clone(),
            },
        }
    }
}

/// The location of the records of one private total.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PrivateTotal<'a> {
    /// The total.
    pub declared: &'a SpaceTotal,
    /// The key of the record that has the total, without its prefix.
    pub group: Bytes,
    /// The prefix of the records' keys. Records of other groups can have it too.
    pub prefix: Bytes,
    /// The key of the group's counter.
    pub counter_key: Bytes,
}

impl Rulebook {
    /// Returns the private total that rules read under `key`, if it is one.
    pub fn private_total(&self, key: &[u8]) -> Option<PrivateTotal<'_>> {
        let totals = self.spaces.iter().flat_map(|space| &space.totals);
        totals
            .filter(|declared| declared.is_private)
            .find_map(|declared| {
                let group = key.strip_prefix(declared.total.key_prefix().as_bytes())?;
                let source = self.space_of(&declared.total.source)?;
                let separator = separator_after(source, &declared.reference)?;
                let counter = declared.counter().key_prefix();
                Some(PrivateTotal {
                    declared,
                    group: Bytes::copy_from_slice(group),
                    prefix: [&source.prefix, group, separator.as_bytes()]
                        .concat()
                        .into(),
                    counter_key: [counter.as_bytes(), group].concat().into(),
                })
            })
    }
}

/// Returns the text that follows `reference` in the keys of `space`, if they begin with that field.
fn separator_after<'a>(space: &'a Space, reference: &str) -> Option<&'a str> {
    let [first, second, ..] = &space.key.as_ref()?.parts[..] else {
        return None;
    };
    (first.field == reference && first.before.is_empty()).then_some(&second.before)
}

/// An error in one field or total.
pub(crate) struct Flaw {
    pub(crate) space: String,
    pub(crate) name: String,
    pub(crate) message: String,
}

impl Flaw {
    fn new(space: &Space, name: &str, message: String) -> Self {
        Self {
            space: space.name.clone(),
            name: name.into(),
            message,
        }
    }
}
