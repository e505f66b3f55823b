//! Decides whether the next write of a sequence must wait for the results of the earlier ones.
//!
//! `submit -` and the SQL outbox send many writes at once, but owe their users the results that the
//! writes would have one after another. A write with private or derived fields is planned from
//! reads, so it must wait if an earlier write can change what it reads. If either of two writes can
//! execute out of order, the same holds in both directions, and also for what the members read.
//!
//! The rulebook tells all this without any plan. It shows which spaces a rule reads, and a record's
//! references show whose totals it reads and changes. Whatever is not known counts as a conflict.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_records::Transaction;
use consortium_rulebook::unstable::{rule_reads, writer_reads};
use consortium_rulebook::{Field, Kind, Rulebook, Space, has_kind};

use super::object::Object;
use super::request::is_keyless;
use crate::confidential::{Form, split};
use crate::entries::Entries;

/// The most writes that are remembered. After more, any write that could conflict must wait.
const WRITES_MAX: usize = 4096;

/// Follows a whole key, so that `orders/1` is not taken for a prefix of `orders/10`.
const END: u8 = 0;

/// How a write gets into its block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// It has no private or derived fields.
    Plain,
    /// It is planned from reads, and then keeps its place in the order.
    Planned,
    /// It is planned from reads, and can execute out of order, for example after a lost race.
    Unordered,
}

/// The writes that may not have executed yet. Start with a new one once all have their results.
#[derive(Default)]
pub struct InFlight {
    count: usize,
    has_unordered: bool,
    /// A sequence of plain writes never needs their footprints, or the rulebook.
    unexamined: Vec<(Bytes, WriteKind)>,
    rulebook: Option<Arc<Rulebook>>,
    all: Footprint,
    unordered: Footprint,
}

/// The prefixes of some keys. A total is named by its own prefix and its record, without any cell.
type Keys = BTreeSet<Vec<u8>>;

/// The keys that writes can change and depend on.
#[derive(Default)]
struct Footprint {
    changes: Keys,
    /// The keys that the client reads before it signs.
    inputs: Keys,
    /// The keys that the client or the members read.
    reads: Keys,
}

/// One record that an operation changes.
struct Record<'a> {
    rulebook: &'a Rulebook,
    space: &'a Space,
    /// Its whole key, or as much as is known of one that the template gives.
    key: Vec<u8>,
    is_keyless: bool,
    /// The fields of a put. A set or a deletion has none.
    stated: Object,
}

impl InFlight {
    /// Returns whether the plain `operation` must wait until all these writes have their results.
    pub async fn holds_up(&mut self, entries: &Entries, operation: &[u8], kind: WriteKind) -> bool {
        if self.count == 0 || kind == WriteKind::Plain && !self.has_unordered {
            return false;
        }
        if self.count > WRITES_MAX {
            return true;
        }

        // A failure of these reads is reported by the write itself, when it has its turn.
        if self.rulebook.is_none() {
            self.rulebook = Box::pin(entries.rulebook()).await.ok().flatten();
        }
        let Some(rulebook) = self.rulebook.clone() else {
            return true;
        };
        let mut leaves_numbers = false;
        if let Some((form, all)) = split(operation) {
            let asked = Box::pin(entries.leaves_numbers(&rulebook, &form, &all)).await;
            leaves_numbers = asked.unwrap_or(false);
        }

        let next = Footprint::of(&rulebook, operation, leaves_numbers);
        self.conflicts_with(&rulebook, &next, kind)
    }

    /// Adds the plain `operation` of a write that is about to be sent.
    pub fn add(&mut self, operation: Bytes, kind: WriteKind) {
        self.count += 1;
        self.has_unordered |= kind == WriteKind::Unordered;
        if self.count <= WRITES_MAX {
            self.unexamined.push((operation, kind));
        }
    }

    /// Adds a write that can change anything.
    pub fn add_unknown(&mut self) {
        self.count += 1;
        self.all.add(&Footprint::unknown());
    }

    fn conflicts_with(&mut self, rulebook: &Rulebook, next: &Footprint, kind: WriteKind) -> bool {
        for (operation, kind) in self.unexamined.drain(..) {
            let earlier = Footprint::of(rulebook, &operation, false);
            self.all.add(&earlier);
            if kind == WriteKind::Unordered {
                self.unordered.add(&earlier);
            }
        }

        match kind {
            WriteKind::Plain => !self.unordered.commutes_with(next),
            WriteKind::Planned => {
                !self.unordered.commutes_with(next) || overlap(&self.all.changes, &next.inputs)
            }
            WriteKind::Unordered => !self.all.commutes_with(next),
        }
    }
}

impl Footprint {
    fn unknown() -> Self {
        let everything = Keys::from([Vec::new()]);
        Self {
            changes: everything.clone(),
            inputs: everything.clone(),
            reads: everything,
        }
    }

    /// `leaves_numbers` says whether the members assign the next numbers where they can.
    fn of(rulebook: &Rulebook, operation: &[u8], leaves_numbers: bool) -> Self {
        let Some((form, all)) = split(operation) else {
            return Self::unknown();
        };
        if matches!(form, Form::Accept(..)) {
            return Self::unknown();
        }
        let Some(records) = records_of(rulebook, &form, &all) else {
            return Self::unknown();
        };

        let mut footprint = Self::default();
        let compared = all.conditions.iter().map(|(key, _)| whole(key));
        footprint.inputs.extend(compared);
        for record in &records {
            let space = record.space;
            footprint.changes.extend(record.changes());
            footprint.inputs.extend(record.narrow(&writer_reads(space)));
            footprint.reads.extend(record.narrow(&rule_reads(space)));

            // The next number depends on the keys with the same start.
            footprint.reads.insert(record.key.clone());
            if !(record.is_keyless && leaves_numbers && space.open_field().is_some()) {
                footprint.inputs.insert(record.key.clone());
            }
        }
        footprint.reads.extend(footprint.inputs.iter().cloned());

        // New or unnamed readers need a dry run, which must fail if the write will be rejected.
        let mut spaces = records.iter().map(|record| record.space);
        if spaces.any(Space::has_private_fields) {
            footprint.inputs.clone_from(&footprint.reads);
        }
        footprint
    }

    fn add(&mut self, other: &Self) {
        self.changes.extend(other.changes.iter().cloned());
        self.inputs.extend(other.inputs.iter().cloned());
        self.reads.extend(other.reads.iter().cloned());
    }

    /// Returns whether these writes and the `next` have the same results in either order.
    fn commutes_with(&self, next: &Self) -> bool {
        !overlap(&self.changes, &next.reads) && !overlap(&self.reads, &next.changes)
    }
}

/// Returns the records that an operation changes, unless one is outside the rulebook's spaces.
fn records_of<'a>(
    rulebook: &'a Rulebook,
    form: &Form,
    all: &Transaction,
) -> Option<Vec<Record<'a>>> {
    let mut records = Vec::new();
    for (key, value) in &all.changes {
        let stated = value.as_deref().and_then(Object::parse);
        records.push(Record::new(rulebook, key, stated.unwrap_or_default())?);
    }
    for key in form.sets().iter().flat_map(|set| &set.keys) {
        records.push(Record::new(rulebook, key, Object::default())?);
    }
    Some(records)
}

impl<'a> Record<'a> {
    fn new(rulebook: &'a Rulebook, key: &Bytes, stated: Object) -> Option<Self> {
        let space = rulebook.space_of(key)?;
        let is_keyless = is_keyless(key, space);

        let mut key = whole(key);
        if is_keyless && let Some(template) = &space.key {
            // The known start of the key ends at the first field that will be filled in.
            let gap = || char::from(END).to_string();
            let built = template.build(|name| Some(text_of(&stated, name).unwrap_or_else(gap)))?;
            key = match built.iter().position(|byte| *byte == END) {
                Some(length) => built[..length].to_vec(),
                None => whole(&built),
            };
        }

        Some(Self {
            rulebook,
            space,
            key,
            is_keyless,
            stated,
        })
    }

    /// Returns its own key, and the totals that it is part of.
    fn changes(&self) -> Keys {
        let mut keys = Keys::from([self.key.clone()]);
        for declared in self.rulebook.totals() {
            if declared.source == self.space.name {
                let group = self.target_of(&declared.reference);
                keys.insert([declared.total.key_prefix().into_bytes(), group].concat());
            }
        }
        keys
    }

    /// Returns the `prefixes` that its rules or formulas read, with each total limited to the
    /// records that they can reach.
    fn narrow(&self, prefixes: &Keys) -> Keys {
        let mut keys = prefixes.clone();
        for owner in self.rulebook.spaces() {
            for declared in &owner.totals {
                let total = declared.total.key_prefix().into_bytes();
                if !prefixes.iter().any(|prefix| prefix.starts_with(&total)) {
                    continue;
                }

                keys.retain(|key| !key.starts_with(&total));
                for group in self.reachable_in(owner, prefixes) {
                    keys.insert([total.clone(), group].concat());
                }
            }
        }
        keys
    }

    /// Returns the records of `owner` that an expression can reach if it reads these `prefixes`.
    /// Their keys lack the space's prefix.
    fn reachable_in(&self, owner: &Space, prefixes: &Keys) -> Keys {
        let is_target =
            |kind: &Kind| matches!(kind, Kind::Reference { space } if *space == owner.name);
        let refers = |field: &Field| has_kind(field, &is_target);

        // The reference of another record can lead to any of them.
        let mut spaces = self.rulebook.spaces().iter();
        if spaces.any(|other| covers(prefixes, &other.prefix) && other.fields.iter().any(refers)) {
            return Keys::from([Vec::new()]);
        }

        let references = self.space.fields.iter().filter(|field| refers(field));
        let mut groups = Keys::from_iter(references.map(|field| self.target_of(&field.name)));
        if self.space.name == owner.name {
            groups.insert(self.key[owner.prefix.len()..].to_vec());
        }
        groups
    }

    /// Returns the record that `reference` names both before and after the write, or else the empty
    /// prefix, which stands for any record.
    fn target_of(&self, reference: &str) -> Vec<u8> {
        // A field with lines can refer to many records, and is not a string.
        let json = self.stated.filled(reference);
        match json.and_then(|json| serde_json::from_str::<String>(json).ok()) {
            Some(text) if self.is_keyless || self.space.keeps(reference) => whole(text.as_bytes()),
            Some(_) | None => Vec::new(),
        }
    }
}

/// Returns the field `name` as it appears in a key.
fn text_of(record: &Object, name: &str) -> Option<String> {
    let json = record.filled(name)?;
    Some(serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))
}

fn whole(key: &[u8]) -> Vec<u8> {
    [key, &[END]].concat()
}

fn overlap(many: &Keys, few: &Keys) -> bool {
    few.iter().any(|prefix| covers(many, prefix))
}

/// Returns whether any of `keys` can begin with `prefix`.
fn covers(keys: &Keys, prefix: &[u8]) -> bool {
    let following = keys.range(prefix.to_vec()..).next();
    following.is_some_and(|key| key.starts_with(prefix))
        || (0..prefix.len()).any(|length| keys.contains(&prefix[..length]))
}

#[cfg(test)]
mod tests {
    use consortium_application::kv;

    use super::WriteKind::{Plain, Planned, Unordered};
    use super::*;

    const RULEBOOK: &str = r#"
        edition = 2
        [spaces.customers]
        owner = "alice"
        fields.name = "text"
        totals.ordered = { sum = "orders.quantity" }

        [spaces.orders]
        owner = "alice"
        fields.customer = { refers_to = "customers", fixed = true }
        fields.quantity = "integer"
        fields.limit = { type = "integer", readers = ["alice"] }
        totals.delivered = { sum = "deliveries.quantity" }
        totals.claimed = { sum = "claims.amount" }
        rules = { delivered = "delivered <= quantity", claimed = "claimed <= limit" }

        [spaces.deliveries]
        owner = "alice"
        key = "{order}/{number}"
        fields.order = { refers_to = "orders" }
        fields.number = { type = "integer", default = "next" }
        fields.quantity = "integer"
        fields.share = { type = "integer", computed = "order.quantity - quantity" }

        [spaces.claims]
        owner = "alice"
        key = "{order}/{number}"
        deletable = false
        fields.order = { refers_to = "orders" }
        fields.number = "integer"
        fields.amount = { type = "integer", readers = ["alice"] }

        [spaces.offers]
        owner = "alice"
        fields.order = { refers_to = "orders", fixed = true }
        fields.price = { type = "integer", readers = ["alice"] }
        rules = { ordered = "order.quantity > 0" }

        [spaces.reports]
        owner = "alice"
        fields.order = { refers_to = "orders", fixed = true }
        fields.delivered = { type = "integer", computed = "order.delivered" }
    "#;

    /// Returns the operation for `KEY` or `KEY ORDER`, which puts a record that has that order.
    fn put(write: &str) -> Bytes {
        let (key, value) = match write.split_once(' ') {
            Some((key, order)) => (key, format!(r#"{{"order":"{order}"}}"#)),
            None => (write, "{}".to_owned()),
        };
        let put = kv::Operation::Put {
            key: key.as_bytes(),
            value: value.as_bytes(),
        };
        put.to_bytes().expect("a put").into()
    }

    #[test]
    fn a_write_waits_only_for_one_that_can_change_its_result() {
        let rulebook = Rulebook::parse(RULEBOOK).expect("a rulebook");
        let waits = |earlier: &str, earlier_kind, next: &str, kind| {
            let mut in_flight = InFlight::default();
            in_flight.add(put(earlier), earlier_kind);
            let next = Footprint::of(&rulebook, &put(next), true);
            in_flight.conflicts_with(&rulebook, &next, kind)
        };

        // The last columns say whether the second write waits if the order is kept, and if not.
        for (earlier, next, in_order, out_of_order) in [
            ("reports/1 A", "reports/10 A", false, false),
            ("reports/1 A", "reports/1 A", true, true),
            ("orders/A", "deliveries/ A", true, true),
            ("orders/A", "reports/1 A", false, true),
            ("reports/1 A", "orders/A", false, true),
            ("customers/A", "reports/1 A", false, false),
            ("elsewhere", "reports/1 A", true, true),
            ("deliveries/ A", "reports/1 A", true, true),
            ("deliveries/ A", "reports/1 AB", false, false),
            ("deliveries/A/1", "reports/1 B", true, true),
            ("deliveries/ A", "deliveries/ B", false, false),
            ("deliveries/ A", "deliveries/ A", false, true),
            ("deliveries/A/1 A", "deliveries/A/2 A", false, true),
            ("claims/A/1 A", "claims/A/2 A", true, true),
            ("claims/A/1 A", "claims/B/1 B", false, false),
            ("orders/A", "offers/1 A", true, true),
        ] {
            let found = [
                waits(earlier, Planned, next, Planned),
                waits(earlier, Plain, next, Unordered),
                waits(earlier, Unordered, next, Plain),
            ];
            let expected = [in_order, out_of_order, out_of_order];
            assert_eq!(found, expected, "{earlier}, and then {next}");
        }
    }
}
