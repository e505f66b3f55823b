//! Gathers the records and totals that decide whether an action is open.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_rulebook::{Action, Availability, PrivateWrite, View};
use consortium_sheets::Json;

use crate::desk::Desk;
use crate::mirror::row::Row;
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;

pub(super) struct Facts<'a> {
    action: &'a Action,
    rulebook: &'a ActiveRulebook,
    pub(super) known: PrivateWrite,
}

impl<'a> Facts<'a> {
    /// Returns `None` if `row` has no readable record, or one that is in breach.
    pub(super) fn of(
        action: &'a Action,
        row: &Row,
        rulebook: &'a ActiveRulebook,
        now_s: u64,
    ) -> Option<Self> {
        row.fields()?;

        let mut facts = Self {
            action,
            rulebook,
            known: PrivateWrite::default(),
        };
        facts.add_record(row.key.clone(), Some(row));

        let known = &mut facts.known;
        (known.old, known.new) = known.others.remove(&row.key)?;
        known.key = row.key.clone();
        known.now = now_s.cast_signed();
        Some(facts)
    }

    pub(super) fn add_record(&mut self, key: Bytes, row: Option<&Row>) {
        let mut view = View::Unknown;
        if let Some(row) = row
            && !row.is_in_breach()
            && let Some(inputs) = self.action.inputs.get(self.rulebook.name_for(&key))
        {
            view = View::Value {
                json: only_fields(row, inputs).into(),
                hidden: row
                    .hidden_fields
                    .iter()
                    .map(|field| field.name.clone())
                    .collect(),
            };
            if let Some(time_us) = row.time_us {
                self.known
                    .written
                    .insert(key.clone(), (time_us / 1_000_000).cast_signed());
            }
        }
        self.known.others.insert(key, (view.clone(), view));
    }

    pub(super) fn add_total(&mut self, key: Bytes, value: Option<Bytes>) {
        let view = value.map_or(View::Unknown, |json| View::Value {
            json,
            hidden: [].into(),
        });
        self.known.others.insert(key, (view.clone(), view));
    }
}

/// Returns the JSON of some fields, because a whole record can have hundreds of lines.
pub(crate) fn only_fields<'n>(row: &Row, names: impl IntoIterator<Item = &'n String>) -> String {
    let field = |name: &String| Some((name.as_str().into(), row.fields()?.get(name)?.clone()));
    Json::Object(names.into_iter().filter_map(field).collect()).to_string()
}

impl Desk {
    /// Decides whether `action` is open on `row`, and asks the members for all else that it needs.
    pub(super) async fn availability(
        &self,
        action: &Action,
        row: &Row,
        rulebook: &ActiveRulebook,
    ) -> Result<Availability, Problem> {
        let Some(mut facts) = Facts::of(action, row, rulebook, self.store.corrected_now_s()) else {
            return Ok(Availability::Unavailable);
        };
        loop {
            let key = match action.availability(&self.company, &facts.known) {
                Ok(availability) => return Ok(availability),
                Err(key) => key,
            };

            if let Some(space) = rulebook.space_of(&key) {
                let entry = Box::pin(self.read_existing(&key)).await?;
                facts.add_record(key, entry.map(|entry| Row::of(entry, space)).as_ref());
            } else {
                let value = Box::pin(self.read_total(&key, rulebook)).await?;
                facts.add_total(key, value);
            }
        }
    }

    /// Returns the value that rules find under the `key` of a total.
    async fn read_total(
        &self,
        key: &[u8],
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Bytes>, Problem> {
        for space in rulebook.spaces() {
            for declared in &space.totals {
                if let Some(group) = key.strip_prefix(declared.total.key_prefix().as_bytes()) {
                    let all = self.entries.totals([&space.prefix, group].concat()).await?;
                    let number = BTreeMap::from_iter(all).remove(&declared.name).flatten();
                    return Ok(number.map(|number| format!(r#"{{"total":{number}}}"#).into()));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_in_breach_opens_no_action_and_gives_none_its_values() {
        let text = r#"
            [spaces.bills]
            owner = "alice"
            fields.status = { one_of = ["due", "paid"] }
            actions.pay = { by = ["alice"], when = 'status == "due"', sets.status = "paid" }
        "#;
        let rulebook = ActiveRulebook::parse(text).unwrap();
        let pay = &rulebook.spaces()[0].actions[0];
        let row = Row::with_fields("bills/1", r#"{"status":"due"}"#);
        let mut facts = Facts::of(pay, &row, &rulebook, 0).unwrap();

        let row = Row::in_breach("bills/1", r#"{"status":"due"}"#);
        assert!(Facts::of(pay, &row, &rulebook, 0).is_none());
        facts.add_record("bills/2".into(), Some(&row));
        assert_eq!(facts.known.others[&b"bills/2"[..]].1, View::Unknown);
    }
}
