//! Shows the terms of an agreement with whole records, and checks them before a party accepts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_records::{
    Agreement, FieldSet, Mode, Operation, Stamp, Transaction, Update, record_of_part,
};
use consortium_rulebook::{Group, Mismatch, Rulebook, Space};

use super::checkers::affects_limit;
use super::may_have_parts;
use super::open::{Opening, Record};
use super::pending::{Current, Effect};
use super::rulebooks::FUTURE;
use super::rules::Pending;
use super::seen::Seen;
use super::together::in_batches;
use crate::entries::reader::Stored;
use crate::entries::{Entries, Error, Hidden, HiddenField};

impl Entries {
    /// Returns the private fields in the terms of `agreement` that the reader cannot see, each with
    /// the key of its record.
    pub async fn hidden_in(
        &self,
        agreement: &Agreement,
    ) -> Result<Vec<(Bytes, HiddenField)>, Error> {
        self.hidden_in_terms(agreement.ordinary_terms(), &agreement.proposer.client)
            .await
    }

    /// Like [`Entries::hidden_in`], for the transaction that `signer` has `sealed`.
    pub async fn hidden_in_terms(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<Vec<(Bytes, HiddenField)>, Error> {
        let records = Opening::new(self).proposed(sealed, signer).await?;

        let mut hidden = Vec::new();
        for (key, record) in records {
            let fields = record.hidden_fields().into_iter();
            hidden.extend(fields.map(|field| (key.clone(), field)));
        }
        Ok(hidden)
    }

    /// Returns the transaction that `signer` has `sealed` with whole records, and without parts.
    pub(crate) async fn with_whole_records(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<Transaction, Error> {
        let records = Opening::new(self).proposed(sealed, signer).await?;

        let mut whole = sealed.clone();
        if !records.is_empty() {
            whole
                .changes
                .retain(|(key, _)| record_of_part(key).is_none());
        }
        for (key, value) in &mut whole.changes {
            if let Some(record) = records.get(key) {
                *value = Some(record.fields.to_json());
            }
        }
        Ok(whole)
    }

    /// Fails with [`Error::Record`] if the terms of `agreement` would restore an erased value.
    pub async fn refuse_erased_terms(&self, agreement: &Agreement) -> Result<(), Error> {
        self.refuse_erased(agreement.ordinary_terms()).await
    }

    /// Fails if the terms of `agreement` break a private rule, would restore an erased value, or
    /// have a part for the reader's company that does not open. `opened` has them in plain text.
    /// Returns the keys and versions on which the result depends.
    #[crate::compiled_once]
    pub(crate) async fn acceptance_guards(
        &self,
        agreement: &Agreement,
        opened: &Transaction,
    ) -> Result<Vec<(Bytes, u64)>, Error> {
        let opening = self.with_new_facts()?.new_opening();
        let terms = agreement.ordinary_terms();
        let records = opening.proposed(terms, &agreement.proposer.client).await?;
        self.refuse_erased(terms).await?;

        let sets = agreement
            .update
            .as_ref()
            .map_or(&[][..], |update| &update.sets);
        if records.is_empty() && sets.is_empty() {
            return Ok(Vec::new());
        }
        let rulebook = match opening.ledger.rulebook().await {
            Err(Error::Read(error)) if error.is_beyond_scopes() && records.is_empty() => {
                Box::pin(self.require_public_spaces(sets)).await?;
                return Ok(Vec::new());
            }
            rulebook => rulebook?,
        };
        let Some(rulebook) = rulebook else {
            return Ok(Vec::new());
        };

        opening.load_sums(&rulebook);
        let mut writes = opening.effects_of_sets(&rulebook, sets).await?;
        let mut limited = Vec::new();
        for Effect { key, old, new, .. } in &writes {
            if affects_some_limit(&rulebook, key, old, new) {
                limited.push((key.clone(), opening.current(key, None).await?.record));
            }
        }

        let mut reads = Vec::new();
        for (key, record) in &records {
            reads.push(opening.replaced_by(key, record, &agreement.proposer));
        }
        for ((key, record), current) in records.iter().zip(in_batches(reads).await?) {
            let is_rewritten = record.references != current.record.references;
            if is_rewritten || affects_some_limit(&rulebook, key, &current.seen(), &record.seen()) {
                limited.push((key.clone(), record.clone()));
            }
            writes.push(current.effect(key, record.seen()));
        }

        let mut signers = Vec::from_iter(agreement.proposer.signer.clone());
        signers.push(self.writer()?.own_name().await?.to_string());
        signers.extend(agreement.parties.iter().map(|party| party.who.to_string()));

        let mut pending = Pending::new(&rulebook);
        opening
            .check_pending(&mut pending, writes, opened, &signers)
            .await?;
        opening.save_sums(&pending).await;
        opening
            .guard_unseen_totals(&limited, agreement, &pending)
            .await?;
        Ok(pending.guards())
    }

    /// Fails if `sets` change a record with private fields. It is for a token that cannot read the
    /// rulebook, because even a public field can break a private rule.
    async fn require_public_spaces(&self, sets: &[FieldSet]) -> Result<(), Error> {
        let update = Update::new(Transaction::default(), sets.to_vec());
        let operation = Operation::Update(update).to_bytes();
        let operation = Bytes::from(operation.expect("a part of decoded terms must encode"));

        let client = &self.writer()?.client;
        let inspected = client.inspect_fully(&operation).await?;
        if inspected.with_private_fields.is_empty() {
            return Ok(());
        }
        Err(Error::unsupported(
            "checking private rules needs a token that may read the whole ledger, so nothing was \
             sent",
        ))
    }
}

impl Opening {
    /// Returns the record that the `proposal` replaces with `new`. Fails if the new parts have the
    /// wrong groups or do not open.
    #[crate::compiled_once]
    async fn replaced_by(
        &self,
        key: &Bytes,
        new: &Record,
        proposal: &Stamp,
    ) -> Result<Current, Error> {
        let current = self.current(key, None).await?;
        let old = &current.record;
        if new.references != old.references {
            self.require_same_groups(key, proposal, old).await?;
            self.require_readable(key, new, old).await?;
        }
        Ok(current)
    }

    /// Keeps a party that cannot read a private total from executing terms whose limits were
    /// checked against an earlier one. That party can see only whether their inputs were written.
    async fn guard_unseen_totals(
        &self,
        records: &[(Bytes, Record)],
        agreement: &Agreement,
        pending: &Pending<'_>,
    ) -> Result<(), Error> {
        let mut unseen = Vec::new();
        let mut reads = Vec::new();
        for (key, record) in records {
            for (name, input) in unseen_inputs(pending.rulebook, key, record) {
                if !pending.changes.contains_key(&input) {
                    unseen.push((key, record, name));
                    reads.push(self.entry_of(input));
                }
            }
        }
        let inputs = in_batches(reads).await?;
        if inputs.is_empty() {
            return Ok(());
        }

        // The caller's copy can be older than a reader's acceptance. The agreement is read after
        // the counters, so a reader that signs later checks at least these versions of the totals.
        let page = Box::pin(self.ledger.writer()?.client.agreement(agreement.id)).await?;
        let latest = page.answer.agreements.first().unwrap_or(agreement);

        for ((key, record, name), entry) in unseen.into_iter().zip(inputs) {
            pending.rely_on(entry.version.map(|version| (entry.key.clone(), version)));
            if entry.time_us >= Some(last_check_us(record, latest)) {
                let message = format!(
                    "the total {name} or its limit has changed since a reader has signed, and this \
                     key cannot check it. Have the terms proposed again, and let a reader accept \
                     last"
                );
                return Err(Error::whole_record(key, message));
            }
        }
        Ok(())
    }

    /// Fails if a rulebook has moved or removed a private field of `key` since the `proposal`, or
    /// has declared one again that a part of `old` may have. The new parts would be read with the
    /// new groups, although they were made for others.
    async fn require_same_groups(
        &self,
        key: &Bytes,
        proposal: &Stamp,
        old: &Record,
    ) -> Result<(), Error> {
        let block = (proposal.time_us, proposal.height);
        let Some((_, before)) = self.ledger.groups_before(key, block).await? else {
            return Ok(());
        };
        let now = self.ledger.groups_before(key, FUTURE).await?;
        let now = now.map(|(_, groups)| groups).unwrap_or_default();
        if before == now {
            return Ok(());
        }

        // A field that the record cannot have yet may be added without harm.
        let mut relevant =
            BTreeSet::from_iter(before.iter().flat_map(|group| group.fields.clone()));
        for name in old.references.keys() {
            relevant.extend(self.fields_ever_in(key, name, block).await?);
        }

        for name in relevant {
            if group_of(&before, &name) != group_of(&now, &name) {
                let message = format!(
                    "the rulebook has changed the readers of {name} since these terms were \
                     proposed, so reject them and have them proposed again"
                );
                return Err(Error::record(key, Mismatch::new(Some(name), message)));
            }
        }
        Ok(())
    }

    /// Fails if `new` has a field for the reader's company that it cannot read. A field does not
    /// count if it was already erased in `old`, or is hidden only by a part that the terms keep.
    async fn require_readable(&self, key: &Bytes, new: &Record, old: &Record) -> Result<(), Error> {
        let mut new_reasons = Vec::new();
        for (group, reference) in &new.references {
            if old.references.get(group) != Some(reference) {
                let (part, _) = Box::pin(self.part(key, reference)).await?;
                new_reasons.extend(part.err());
            }
        }

        for (name, reason) in &new.hidden {
            let was_hidden_alike = old.hidden.get(name) == Some(reason);
            let is_in_kept_part = !new_reasons.contains(reason);
            let is_unchanged = if *reason == Hidden::Forgotten {
                was_hidden_alike || is_in_kept_part
            } else {
                was_hidden_alike && is_in_kept_part
            };
            if *reason != Hidden::NotParty && !is_unchanged {
                return Err(Error::Record {
                    key: key.clone(),
                    field: Some(name.clone()),
                    message: format!("{name} cannot be checked, because {reason}"),
                    is_unchecked: true,
                });
            }
        }
        Ok(())
    }

    /// Opens the records in a transaction that `signer` has sealed, with the parts that it has.
    #[crate::compiled_once]
    async fn proposed(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<BTreeMap<Bytes, Record>, Error> {
        let written = || {
            let changes = sealed.changes.iter();
            changes.filter_map(|(key, value)| Some((key, value.as_ref()?)))
        };

        let mut records = BTreeMap::new();
        if !written().any(|(key, value)| may_have_parts(key, value)) {
            return Ok(records);
        }

        let mut parts = Vec::new();
        for (key, value) in written().filter(|(key, _)| record_of_part(key).is_some()) {
            let stored = Stored {
                key,
                value,
                client: Some(*signer),
                height: Height(0),
            };
            parts.push(self.ledger.reader.open(stored, self.ledger.fetching));
        }
        for part in in_batches(parts).await? {
            self.supply(part);
        }

        // Each question about `FUTURE` would list the rulebooks again. The block after the newest
        // one has the same answers.
        let Some(((time_us, height), rulebook)) = self.ledger.rulebook_before(FUTURE).await? else {
            return Ok(records);
        };
        let block = (time_us, height + 1);

        let mut keys = Vec::new();
        let mut reads = Vec::new();
        for (key, value) in written().filter(|(key, value)| may_have_parts(key, value)) {
            let space = rulebook.space_of(key);
            if space.is_some_and(Space::has_private_fields) {
                keys.push(key);
                reads.push(self.record(key, value, block));
            }
        }
        for (key, record) in keys.into_iter().zip(in_batches(reads).await?) {
            records.extend(record.map(|record| (key.clone(), record)));
        }
        Ok(records)
    }
}

/// Returns the name of the group that has `field`.
fn group_of<'a>(groups: &'a [Group], field: &String) -> Option<&'a str> {
    let group = groups.iter().find(|group| group.fields.contains(field))?;
    Some(&group.name)
}

fn affects_some_limit(rulebook: &Rulebook, key: &[u8], old: &Seen, new: &Seen) -> bool {
    let space = rulebook.space_of(key);
    let mut rules = space.into_iter().flat_map(|space| &space.private_rules);
    rules.any(|rule| affects_limit(rule, old, new))
}

/// Returns the keys on which the limits of `record` depend, if it hides an amount or a limit. Each
/// comes with the name of its total.
fn unseen_inputs<'b>(rulebook: &'b Rulebook, key: &[u8], record: &Record) -> Vec<(&'b str, Bytes)> {
    let json = record.fields.to_json();
    let is_hidden = |name: &str| record.hidden.contains_key(name);

    let mut inputs = Vec::new();
    for space in rulebook.spaces() {
        let limits = Vec::from_iter(space.private_rules.iter().filter(|rule| rule.reads_total()));
        for total in space.totals.iter().filter(|total| total.is_private) {
            let counter = total.counter();
            let mut add = |prefix: &[u8], group: &[u8]| {
                inputs.push((total.name.as_str(), Bytes::from([prefix, group].concat())));
            };

            if let Some((group, _)) = counter.contribution(key, &json)
                && total.inputs.iter().any(|name| is_hidden(name))
            {
                add(counter.key_prefix().as_bytes(), &group);
                if !limits.is_empty() && space.settings.mode != Mode::Once {
                    add(&space.prefix, &group);
                }
            }
            if let Some(group) = key.strip_prefix(&space.prefix[..])
                && limits.iter().any(|rule| rule.used_fields().any(is_hidden))
            {
                add(counter.key_prefix().as_bytes(), group);
            }
        }
    }
    inputs
}

/// Returns when a reader of `record` has last signed `agreement`. It is the end of time if one
/// has yet to sign.
fn last_check_us(record: &Record, agreement: &Agreement) -> u64 {
    let is_reader = |company: &str| {
        let mut references = record.references.values();
        references.all(|reference| reference.space.parties.contains(company))
    };

    // A proposer that can read none of the private fields has checked nothing.
    let signer = agreement.proposer.signer.as_deref().unwrap_or_default();
    let company = signer.split('/').next().unwrap_or_default();
    let mut references = record.references.values();
    let mut last_us = 0;
    if references.any(|reference| reference.space.companies().contains(company)) {
        last_us = agreement.proposer.time_us;
    }

    for party in &agreement.parties {
        if party.who.member().is_some_and(is_reader) {
            let accepted = party.acceptance.as_ref();
            last_us = last_us.max(accepted.map_or(u64::MAX, |stamp| stamp.time_us));
        }
    }
    last_us
}
