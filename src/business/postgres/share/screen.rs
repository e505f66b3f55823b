//! Removes the rows and columns that are not shared from the replication stream.
//!
//! Only the server can evaluate the filter, and a query for each row would be slow. A filter is
//! immutable, so we remember its result for recent values. If a value is new, one query also
//! evaluates the rows that have already arrived after it.
//!
//! Invariants:
//! - A row passes only if the server has found the filter true for exactly its values.
//!   Enforced by `judge`.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use super::super::Halt;
use super::super::pgoutput::{Attribute, Cell, Change, Message, Tuple};
use super::super::replication::Replication;
use super::filter::{Filter, column_types};
use super::source::SourceSession;

/// The limit on the memory for remembered results, and what each one takes besides its values.
const RESULTS_BYTES_MAX: usize = 4 << 20;
const RESULT_BYTES: usize = 96;

/// The values of a row that the filter uses.
type Inputs = Vec<Option<String>>;

/// The restriction of one table, for the columns that the stream currently has.
pub(super) struct Screen {
    oid: u32,
    /// The places of the shared columns in the stream's rows.
    shared: Vec<usize>,
    /// The places of the filter's inputs.
    inputs: Vec<usize>,
    filter: Option<Filter>,
    /// Evaluates the filter, given a number of rows and an array for each input.
    query: String,
    results: RefCell<Results>,
}

#[derive(Default)]
struct Results {
    by_inputs: HashMap<Inputs, bool>,
    bytes: usize,
    /// The stream's [`Replication::reads_count`] at the last evaluation.
    reads_count: u64,
}

/// Whether a row belongs to the audience.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    Included,
    Excluded,
    /// The filter uses a long value that the stream has omitted.
    LacksValue,
    /// The server reports an error for the row, or the filter has changed its meaning.
    Failed,
}

impl Screen {
    /// `numbers` are those of `attributes`, and `listed` are those to share. Returns `None` if the
    /// stream's rows lack an input, or if its type has changed since they were written.
    pub(super) async fn new(
        client: &Client,
        oid: u32,
        filter: Option<&Filter>,
        attributes: &[Attribute],
        numbers: &[i16],
        listed: &[i16],
    ) -> Result<Option<Self>, Halt> {
        let shared = (0..numbers.len()).filter(|place| listed.contains(&numbers[*place]));
        let mut screen = Self {
            oid,
            shared: shared.collect(),
            inputs: Vec::new(),
            filter: filter.cloned(),
            query: String::new(),
            results: RefCell::default(),
        };

        let Some(filter) = filter else {
            return Ok(Some(screen));
        };

        let types = column_types(client, oid).await?;
        if !filter.is_parsed_for(&types) {
            return Ok(None);
        }

        let mut arrays = String::new();
        let mut names = String::new();
        let mut values = Vec::new();
        for (parameter, (number, _)) in (2..).zip(&filter.inputs) {
            let place = numbers.iter().position(|other| other == number);
            let Some((place, kind)) = place.zip(types.get(number)) else {
                return Ok(None);
            };
            let streamed = &attributes[place];
            if (streamed.type_oid, streamed.modifier) != (kind.id.type_oid, kind.id.modifier) {
                return Ok(None);
            }

            screen.inputs.push(place);
            arrays += &format!(", pg_catalog.unnest(${parameter})");
            names += &format!(", v{parameter}");
            values.push(kind.reading(&format!("u.v{parameter}")));
        }

        screen.query = format!(
            "SELECT pg_catalog.array_agg({} ORDER BY u.n) \
             FROM ROWS FROM (pg_catalog.generate_series(1, $1){arrays}) u(n{names})",
            filter.applied_to(values)
        );
        Ok(Some(screen))
    }

    /// Returns those of a row's `cells` that are shared.
    pub(super) fn project<T: Clone>(&self, cells: &[T]) -> Vec<T> {
        let shared = self.shared.iter().filter_map(|place| cells.get(*place));
        shared.cloned().collect()
    }

    /// Forgets all results, because a function that is declared immutable can still read a table.
    pub(super) fn forget(&self) {
        self.results.take();
    }

    /// Evaluates the filter for `row`, which `stream` has just delivered.
    pub(super) async fn judge(
        &self,
        source: &SourceSession,
        row: &Tuple<'_>,
        stream: &Replication,
    ) -> Result<Ruling, Halt> {
        let Some(filter) = &self.filter else {
            return Ok(Ruling::Included);
        };
        let Some(inputs) = self.inputs_of(row) else {
            return Ok(Ruling::LacksValue);
        };

        // A row that has arrived since the last evaluation may follow a migration of a function.
        if filter.has_dependencies() && self.results.borrow().reads_count != stream.reads_count() {
            self.forget();
        }

        let known = || self.results.borrow().by_inputs.get(&inputs).copied();
        let mut result = known();
        if result.is_none() {
            if self.results.borrow().bytes > RESULTS_BYTES_MAX {
                self.forget();
            }

            let mut batch = self.upcoming(stream);
            batch.insert(inputs.clone());
            // An error for a later row must not affect this one.
            if !self.evaluate(source, filter, Vec::from_iter(batch)).await? {
                self.evaluate(source, filter, vec![inputs.clone()]).await?;
            }
            self.results.borrow_mut().reads_count = stream.reads_count();
            result = known();
        }

        Ok(match result {
            Some(true) => Ruling::Included,
            Some(false) => Ruling::Excluded,
            None => Ruling::Failed,
        })
    }

    fn inputs_of(&self, row: &Tuple<'_>) -> Option<Inputs> {
        let input = |place: &usize| match row.get(*place)? {
            Cell::Null => Some(None),
            Cell::Text(text) => Some(Some((*text).to_owned())),
            Cell::Unchanged => None,
        };
        self.inputs.iter().map(input).collect()
    }

    /// Returns the inputs without a result among the table's rows that `stream` has buffered.
    fn upcoming(&self, stream: &Replication) -> HashSet<Inputs> {
        let mut all = HashSet::new();
        for message in stream
            .buffered()
            .map_while(|bytes| Message::read(bytes).ok())
        {
            if matches!(message, Message::Relation(oid, _) if oid == self.oid) {
                break;
            }
            if let Message::Change(Change::Insert(oid, row) | Change::Update(oid, _, row)) = message
                && oid == self.oid
            {
                all.extend(self.inputs_of(&row));
            }
        }

        let results = self.results.borrow();
        all.retain(|inputs| !results.by_inputs.contains_key(inputs));
        all
    }

    /// Stores the result for each of `batch`. Returns false if there are no valid results.
    async fn evaluate(
        &self,
        source: &SourceSession,
        filter: &Filter,
        batch: Vec<Inputs>,
    ) -> Result<bool, Halt> {
        let column = |at: usize| Vec::from_iter(batch.iter().map(|row| row[at].as_deref()));
        let arrays: Vec<_> = (0..self.inputs.len()).map(column).collect();
        let count = batch.len() as i64;
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = vec![(&count, Type::INT8)];
        parameters.extend(arrays.iter().map(|array| (array as _, Type::TEXT_ARRAY)));

        let client = &source.client;
        let begin = format!("BEGIN; {}", filter.settings());
        client.batch_execute(&begin).await?;
        let row = client.query_typed_one(&self.query, &parameters).await;
        client.batch_execute("ROLLBACK").await?;

        // Any condition can get a dependency, because a new function can hide a built-in one.
        if !filter.is_current(source).await? {
            return Ok(false);
        }
        let found: Vec<bool> = match row.map_err(Halt::from) {
            Ok(row) => row.get(0),
            Err(Halt::Stop(..)) => return Ok(false),
            Err(passing @ Halt::Passing(_)) => return Err(passing),
        };

        let mut results = self.results.borrow_mut();
        for (inputs, is_included) in batch.into_iter().zip(found) {
            results.bytes += RESULT_BYTES + inputs.iter().flatten().map(String::len).sum::<usize>();
            results.by_inputs.insert(inputs, is_included);
        }
        Ok(true)
    }
}
