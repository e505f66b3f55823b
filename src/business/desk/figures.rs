//! Adds the figures of records to the rows of a list, which then treats them like fields.
//!
//! The copy lacks closed records, so the sums and counts come from the members. The desk reads them
//! when a list first asks, and afterwards only those that the changes since then can have affected.
//!
//! Invariants:
//! - A current list has figures that include every write that had finished when it was requested.
//!   Enforced by `outdated_keys`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::entries::{Hidden, HiddenField, Periods};
use consortium_rulebook::{Figure, Month, Space, Tally, View};
use consortium_sheets::Json;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::actions::facts::only_fields;
use crate::desk::Desk;
use crate::mirror::copy::{Item, LocalCopy};
use crate::mirror::current::{Current, not_current};
use crate::mirror::row::{Body, Row};
use crate::mirror::table::KeyRange;
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;

/// How long a total stays unknown without being read again. No event says that the members have
/// finished counting it, or that they serve its closed records again.
const UNKNOWN_TIME: Duration = Duration::from_secs(10);

/// The tallies that lists have asked for, by their space and by whether they have months.
#[derive(Default)]
pub(crate) struct KeptTallies(Mutex<BTreeMap<(String, bool), Kept>>);

struct Kept {
    rulebook: Arc<ActiveRulebook>,
    by_key: Arc<BTreeMap<Bytes, Tally>>,
    /// The first transaction that they may lack.
    sequence: u64,
    /// When the unknown totals were last read.
    tried_at: Instant,
}

/// What one list needs in order to add the figures to its rows.
#[derive(Clone)]
pub(crate) struct ListFigures {
    pub(crate) month: Option<Month>,
    /// It is `None` if the members could not be asked, so that no figure is known.
    by_key: Option<Arc<BTreeMap<Bytes, Tally>>>,
    rulebook: Arc<ActiveRulebook>,
    company: String,
}

impl Kept {
    /// Returns the keys whose tallies may have changed, or `None` if any may have.
    fn outdated_keys(&self, copy: &LocalCopy, space: &Space) -> Option<BTreeSet<Bytes>> {
        let rulebook = self.rulebook.parsed.as_ref()?;
        let is_input = |name: &String| space.totals.iter().any(|total| total.source == *name);

        let mut keys = BTreeSet::new();
        for (_, item) in copy.since(self.sequence)? {
            match item {
                Item::Record { space: name, row } if is_input(name) => {
                    let record = row.outline().map(Json::to_string);
                    let record = record.as_ref().map(String::as_bytes);
                    keys.extend(rulebook.figures_changed_by(space, &row.key, record)?);
                }
                Item::Reload { space: name } | Item::Erasure { space: name, .. }
                    if is_input(name) =>
                {
                    return None;
                }
                Item::Record { .. }
                | Item::Reload { .. }
                | Item::Erasure { .. }
                | Item::Agreement => {}
            }
        }
        Some(keys)
    }
}

impl Desk {
    /// Returns the present figures of the space `name`, at the end of `month` if there is one.
    pub(crate) async fn list_figures(
        &self,
        current: Current,
        name: &str,
        month: Option<Month>,
    ) -> Result<ListFigures, Problem> {
        let mut figures = self.unknown_figures(month);
        let rulebook = Arc::clone(&figures.rulebook);
        let (Some(parsed), Some(space)) = (&rulebook.parsed, rulebook.named(name)) else {
            return Ok(figures);
        };

        // One read runs at a time, however many people ask.
        let mut all = self.tallies.0.lock().await;
        all.retain(|_, kept| Arc::ptr_eq(&kept.rulebook, &rulebook));
        let kept = all
            .entry((name.into(), month.is_some()))
            .or_insert_with(|| Kept {
                rulebook: Arc::clone(&rulebook),
                by_key: Arc::default(),
                sequence: 0,
                tried_at: Instant::now(),
            });

        let retries = kept.tried_at.elapsed() > UNKNOWN_TIME;
        let (keys, mut sequence) = self.keys_to_read(current, kept, space, retries)?;
        if !keys.is_empty() {
            let periods = month.map_or(Periods::None, |_| Periods::All);
            let read = self.entries.tallies(parsed, space, &keys, periods).await;
            let read = read.map_err(Problem::of_read)?;
            Arc::make_mut(&mut kept.by_key).extend(keys.into_iter().zip(read.of_keys));
            sequence = sequence.min(read.sequence);
        }
        kept.sequence = sequence;
        if retries {
            kept.tried_at = Instant::now();
        }

        figures.by_key = Some(Arc::clone(&kept.by_key));
        Ok(figures)
    }

    /// Returns figures that have no values, for a partial list.
    pub(crate) fn unknown_figures(&self, month: Option<Month>) -> ListFigures {
        ListFigures {
            month,
            by_key: None,
            rulebook: self.mirror.rulebook(),
            company: self.company.clone(),
        }
    }

    /// Returns the keys whose tallies are missing or outdated, and the first transaction that has
    /// not been considered. It also forgets the records that the copy no longer has.
    fn keys_to_read(
        &self,
        current: Current,
        kept: &mut Kept,
        space: &Space,
        retries: bool,
    ) -> Result<(Vec<Bytes>, u64), Problem> {
        let copy = self.mirror.read_current(current, &[&space.name])?;
        if !Arc::ptr_eq(&copy.rulebook, &kept.rulebook) {
            return Err(not_current("the rulebook has just changed"));
        }

        let table = &copy.tables[&space.name];
        let outdated = kept.outdated_keys(&copy, space);
        Arc::make_mut(&mut kept.by_key).retain(|key, tally| {
            outdated.as_ref().is_some_and(|keys| !keys.contains(key))
                && (tally.is_whole() || !retries)
                && table.get(key).is_some()
        });

        let keys = table.rows(KeyRange::default()).map(|row| &row.key);
        let missing = keys.filter(|key| !kept.by_key.contains_key(*key));
        Ok((missing.cloned().collect(), copy.next_sequence))
    }
}

impl ListFigures {
    /// Fails unless these figures are those of `rulebook`.
    pub(crate) fn require(&self, rulebook: &Arc<ActiveRulebook>) -> Result<(), Problem> {
        if !Arc::ptr_eq(&self.rulebook, rulebook) {
            return Err(not_current("the rulebook has just changed"));
        }
        Ok(())
    }

    /// Returns `row` with a field for each figure. `space` has those fields after its own.
    pub(crate) fn add_to(&self, row: &Row, space: &Space) -> Row {
        let mut row = row.clone();
        let Some(fields) = row.fields() else {
            return row;
        };

        let mut values = BTreeMap::new();
        if let Some(by_key) = &self.by_key {
            // Any other record has been created during this request, before all that refer to it.
            let new = Tally::default();
            let tally = by_key.get(&row.key).unwrap_or(&new);
            let inputs = space.figures.iter().flat_map(|figure| &figure.fields);
            let record = View::Value {
                json: only_fields(&row, BTreeSet::from_iter(inputs)).into(),
                hidden: BTreeSet::new(),
            };
            values.extend(space.figures_of(&record, tally, self.month));
        }

        // An old record can have a field whose name a figure has taken since.
        let mut fields = fields.fields().to_vec();
        fields.retain(|(name, _)| space.figure(name).is_none());
        for column in &space.fields {
            let Some(figure) = space.figure(&column.name) else {
                continue;
            };
            match values.remove(&column.name) {
                Some(Some(digits)) => {
                    fields.push((column.name.as_str().into(), Json::Number(digits.into())))
                }
                // The formula has no result, which is like an empty field.
                None if self.by_key.is_some() => {}
                Some(None) | None => {
                    let reason = self.why_unknown(figure, &row, space);
                    row.hidden_fields
                        .push(HiddenField::new(&column.name, reason));
                }
            }
        }
        row.body = Body::Fields(Json::Object(fields));
        row
    }

    fn why_unknown(&self, figure: &Figure, row: &Row, space: &Space) -> Hidden {
        let mut hidden = row.hidden_fields.iter();
        if let Some(field) = hidden.find(|field| figure.fields.contains(&field.name)) {
            return field.reason;
        }

        let is_us = |reader: &String| {
            let named = row.fields().and_then(|fields| fields.get(reader)?.text());
            named.unwrap_or(reader) == self.company
        };
        let mut private = space.totals_in(figure).filter(|total| total.is_private);
        if private.any(|total| !total.readers.iter().any(is_us)) {
            return Hidden::NotParty;
        }
        Hidden::Unavailable
    }
}
