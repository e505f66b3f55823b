//! Decides whether changes stay within the amount up to which one person may act.
//!
//! An old amount counts only if the terms themselves fix it, with a version or an expected value.
//! The ledger then rejects them if it has changed, and every attempt gets the same decision.

use std::collections::{BTreeMap, BTreeSet};

use consortium_client::entries::Content;
use consortium_records::{Condition, Mode, Update};
use consortium_rulebook::{Field, Space};
use consortium_sheets::Json;

use crate::decimal::Decimal;
use crate::desk::Desk;
use crate::problem::{Problem, unless_refused};
use crate::spaces::is_keyless;

/// A partner chooses how many records its terms name, so beyond this two people must approve.
const READS_MAX: usize = 100;

/// A record's amounts before and after a change, as far as they are known. A new record had 0.
#[derive(Clone, Copy)]
struct Amounts {
    old: Option<Decimal>,
    new: Option<Decimal>,
}

impl Desk {
    /// Returns whether the changes of `terms` in `space` are known to keep `field` within `limit`.
    pub(super) async fn is_within(
        &self,
        terms: &Update,
        space: &Space,
        field: &str,
        limit: Decimal,
    ) -> Result<bool, Problem> {
        let conditions = BTreeMap::from_iter(terms.transaction.conditions.iter().cloned());
        let mut changes = Vec::new();
        for (key, value) in &terms.transaction.changes {
            changes.push((key, value.as_deref().unwrap_or_default(), None));
        }
        for set in &terms.sets {
            for key in &set.keys {
                changes.push((key, set.fields.as_bytes(), Some(set.expected.as_bytes())));
            }
        }
        changes.retain(|(key, ..)| key.starts_with(&space.prefix));

        let mut total = Decimal::default();
        let mut keys = BTreeSet::new();
        let mut reads = 0;
        for (key, given, expected) in changes {
            let old = match (conditions.get(key), expected) {
                (Some(Condition::Absent | Condition::Version(0)), _) => Some(Decimal::default()),
                (_, None) if is_keyless(space, key) => Some(Decimal::default()),
                (Some(Condition::Version(number)), _) if reads < READS_MAX => {
                    reads += 1;
                    self.amount_at(key, *number, field).await?
                }
                (_, Some(expected)) => amount_in(expected, field),
                (_, None) => (space.settings.mode == Mode::Once).then(Decimal::default),
            };

            let is_computed = space.field(field).is_some_and(Field::is_computed);
            let may_change =
                |name: &str| name == field || is_computed && space.affects_computed(name);
            let is_kept = expected.is_some()
                && Json::parse(given)
                    .is_some_and(|set| !set.fields().iter().any(|(name, _)| may_change(name)));
            let new = if is_kept {
                old
            } else {
                amount_in(given, field)
            };
            match add(total, Amounts { old, new }, limit) {
                Some(sum) if keys.insert(key) => total = sum,
                Some(_) | None => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn amount_at(
        &self,
        key: &[u8],
        number: u64,
        field: &str,
    ) -> Result<Option<Decimal>, Problem> {
        let Some(entry) = unless_refused(self.version(key, number).await)?.flatten() else {
            return Ok(None);
        };

        if let Content::Value(value) = &entry.content {
            return Ok(amount_in(value, field));
        }
        Ok((entry.content == Content::Absent).then(Decimal::default))
    }
}

fn amount_in(record: &[u8], field: &str) -> Option<Decimal> {
    let record = Json::parse(record)?;
    let Json::Number(digits) = record.get(field)? else {
        return None;
    };
    Decimal::parse(digits)
}

/// Returns the new total, unless an amount is unknown, negative or lowered, or it exceeds `limit`.
fn add(total: Decimal, amounts: Amounts, limit: Decimal) -> Option<Decimal> {
    let total = total.checked_add(amounts.new?)?;
    let ascending = [Decimal::default(), amounts.old?, amounts.new?, total, limit];
    ascending
        .is_sorted_by_key(|amount| amount.sort_key())
        .then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_amount_that_does_not_fall_can_be_within_the_limit() {
        let amount = |json: &str| amount_in(format!(r#"{{"sum":{json}}}"#).as_bytes(), "sum");
        for (total, old, new, is_within) in [
            ("0", "0", "100", true),
            ("0", "50", "50.0", true),
            ("0", "0", "100.01", false),
            ("0", "0", "1e3", false),
            ("0", "0", "1e99", false),
            ("60", "0", "60", false),
            ("0", "0", "-1", false),
            ("0", "-500", "1", false),
            ("0", "50", "49", false),
            ("0", "500", "1", false),
            ("0", "null", "1", false),
            ("0", "1", "null", false),
            ("0", "0", "\"1\"", false),
            ("0", "0", "1,\"sum\":500", false),
        ] {
            let amounts = Amounts {
                old: amount(old),
                new: amount(new),
            };
            let sum = add(amount(total).unwrap(), amounts, amount("100").unwrap());
            assert_eq!(sum.is_some(), is_within, "{old} to {new} after {total}");
        }
    }
}
