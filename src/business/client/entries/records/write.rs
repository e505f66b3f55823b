//! Makes the plan of a write from its facts, and tries plans without signing them.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use consortium_api::DryRun;
use consortium_crypto::{Digest, sha256};
use consortium_engine_client::unstable::{Attempt, random_bytes};
use consortium_records::Code;
use futures_util::FutureExt;
use futures_util::future::try_join;

use super::object::Object;
use super::open::Opening;
use super::plan::{Plan, plan};
use super::request::{Request, Terms, undeclared};
use super::rulebooks::FUTURE;
use super::rules::Pending;
use crate::confidential::{join, split};
use crate::entries::fields::unmet_index;
use crate::entries::reader::Fetching;
use crate::entries::retry::ROUNDS_MAX;
use crate::entries::{Checked, Entries, Error};

/// The bytes of the shortest envelope.
const PLACEHOLDER_BYTES: usize = 149;

/// The plan of one round of a write, as the path needs it.
pub(in crate::entries) struct Planned {
    /// The operation with its parts, which are not sealed yet.
    pub(in crate::entries) operation: Bytes,
    pub(in crate::entries) keys: Vec<Bytes>,
    pub(in crate::entries) guards: Range<usize>,
    /// The operation for a dry run that must pass first, with the record that needs it.
    pub(in crate::entries) trial: Option<(Bytes, Bytes)>,
}

impl Entries {
    /// Returns the result that an encoded write or proposal with plain values would have now.
    /// Nothing is signed, and no secret is sent.
    ///
    /// # Errors
    /// Fails like a [`PendingWrite`](crate::entries::PendingWrite), except that a rejection by the
    /// ledger is part of the result.
    pub async fn dry_run(&self, operation: Bytes) -> Result<DryRun, Error> {
        let mut has_expired = false;
        for round in 1.. {
            let entries = self.with_new_facts()?;
            let (sealed, guards) = entries.trial_of(operation.clone()).boxed().await?;
            let tried = Box::pin(entries.guard()?.dry_run_as_checked(&sealed)).await?;

            // A write would be built again after a new epoch or a lost race, so its dry run is too.
            let is_stale = tried.result.code == Code::StaleEpoch as u16 && !has_expired;
            if is_stale {
                entries.writer()?.expire_epochs();
                has_expired = true;
            }
            if !is_stale && !has_lost(&tried, &guards) || round == ROUNDS_MAX {
                return Ok(tried);
            }
        }
        unreachable!("the last round returns")
    }

    /// Returns `operation` with its confidential keys and values encrypted. Pass the result only to
    /// [`Client::dry_run`](crate::Client::dry_run), which checks it and salts its other values.
    pub async fn seal_for_dry_run(&self, operation: Bytes) -> Result<Bytes, Error> {
        let entries = self.with_new_facts()?;
        let (sealed, _) = entries.trial_of(operation).boxed().await?;
        Ok(sealed)
    }

    /// Returns the operation that a dry run tries, and the positions of the guards of its plan.
    async fn trial_of(&self, operation: Bytes) -> Result<(Bytes, Range<usize>), Error> {
        let merged = self.merge_secret_sets(operation).boxed().await?;
        let checked = self.check(merged.operation).boxed().await?;
        if !checked.needs_plan() {
            let operation = checked.operation().clone();
            return Ok((self.seal_values_for_dry_run(operation).await?, 0..0));
        }

        let plan = self.plan_of(&checked, Digest(random_bytes()?)).await?;

        // The ledger does not know which keys the user has accepted. A write checks that itself,
        // when it seals its parts.
        if !plan.parts.is_empty() {
            let accepted = self.writer()?.keyring()?.require_accepted(plan.readers());
            accepted.boxed().await?;
        }
        let guards = plan.guards.clone();
        Ok((self.with_placeholders(plan).await?, guards))
    }

    /// Returns the companies that can decrypt private fields of an encoded write or proposal as
    /// soon as it is sent, even if it never takes effect.
    ///
    /// # Errors
    /// Fails like [`Entries::dry_run`].
    pub async fn readers_of(&self, operation: Bytes) -> Result<BTreeSet<String>, Error> {
        let entries = self.with_new_facts()?;
        let merged = entries.merge_secret_sets(operation).boxed().await?;
        let checked = entries.check(merged.operation).boxed().await?;
        if !checked.has_private_fields() {
            return Ok(BTreeSet::new());
        }
        Ok(entries.plan_of(&checked, Digest::ZERO).await?.readers())
    }

    /// Plans a round of a write, whose parts follow from `id`. If it `is_tried_first`, any private
    /// record needs a dry run.
    pub(in crate::entries) async fn plan_round(
        &self,
        checked: &Checked,
        id: Option<&str>,
        is_tried_first: bool,
    ) -> Result<Planned, Error> {
        let seed = match id {
            Some(id) => seed_of(id),
            None => Digest(random_bytes()?),
        };
        let plan = self.plan_of(checked, seed).await?;
        let keys = plan.keys();

        let mut record = plan.needs_dry_run.clone();
        if is_tried_first && checked.has_private_fields() {
            record = record.or_else(|| keys.first().cloned());
        }
        let mut trial = None;
        if let Some(record) = record {
            for (key, _) in &plan.parts {
                self.writer()?.keyring()?.refresh_ahead(key);
            }
            trial = Some((self.with_placeholders(plan.clone()).await?, record));
        }

        Ok(Planned {
            keys,
            guards: plan.guards.clone(),
            trial,
            operation: plan.encode()?,
        })
    }

    /// Plans `checked` as the earlier `attempt` was planned, whose parts follow from `id`.
    pub(in crate::entries) async fn plan_like(
        &self,
        checked: &Checked,
        id: &str,
        attempt: &Attempt,
    ) -> Result<Planned, Error> {
        let marked = &checked.with_private_fields;
        let plan = self.make_plan(checked.operation(), marked, seed_of(id), Some(attempt));
        let plan = plan.boxed().await?;
        Ok(Planned {
            keys: plan.keys(),
            guards: plan.guards.clone(),
            trial: None,
            operation: plan.encode()?,
        })
    }

    /// Returns the fields that the client can read in the record that `key` has been signed with.
    pub(in crate::entries) async fn signed_fields(
        &self,
        key: &Bytes,
        value: &Bytes,
    ) -> Result<Object, Error> {
        let record = self.new_opening().record(key, value, FUTURE).await?;
        Ok(record.unwrap_or_default().fields)
    }

    /// Returns an opening for the plan of a write.
    pub(super) fn new_opening(&self) -> Opening {
        Opening::new(&Self {
            fetching: Fetching::All,
            ..self.clone()
        })
    }

    async fn plan_of(&self, checked: &Checked, seed: Digest) -> Result<Plan, Error> {
        let marked = &checked.with_private_fields;
        let plan = self.make_plan(checked.operation(), marked, seed, None);
        plan.boxed().await
    }

    /// Plans `operation`, whose spaces in `marked` have private fields, and checks their private
    /// rules. The same `seed` and the `earlier` attempt give the same plan again.
    async fn make_plan(
        &self,
        operation: &[u8],
        marked: &BTreeSet<Bytes>,
        seed: Digest,
        earlier: Option<&Attempt>,
    ) -> Result<Plan, Error> {
        let (rulebook, writer) = try_join(self.rulebook(), self.writer()?.own_name()).await?;
        let rulebook = rulebook.ok_or_else(|| undeclared(&Bytes::new()))?;

        let terms = Terms {
            rulebook: &rulebook,
            marked,
        };
        let request = Request::new(
            operation,
            terms,
            seed,
            earlier.map(|earlier| &earlier.operation[..]),
        )?;

        let opening = self.new_opening();
        opening.load_sums(&rulebook);
        if let Some(known) = &self.facts {
            for key in request.records(terms) {
                if let Some(record) = known.records.get(&key) {
                    opening.supply(record.clone());
                }
            }
        }

        // Erasing its type keeps the futures of callers within the compiler's recursion limit.
        let mut facts = opening.facts(&request, terms, writer).boxed().await?;
        self.writer()?.planned_spaces.remember(&facts);

        let mut pending = Pending::new(&rulebook);
        if earlier.is_none() {
            let leaves_numbers =
                self.leaves_numbers(&rulebook, &request.form, &request.transaction);
            pending.leaves_numbers = leaves_numbers.await?;
        }
        facts.completed = match (&request.earlier, earlier) {
            (Some(terms), Some(Attempt { signer, .. })) => {
                opening
                    .repeat_derived(&request, &facts, terms, signer, &pending)
                    .boxed()
                    .await?
            }
            _ => {
                opening
                    .derive(&request, &facts, &mut pending)
                    .boxed()
                    .await?
            }
        };
        let mut plan = plan(&request, &facts)?;
        if earlier.is_some() {
            plan.add_guards(pending.guards());
            return Ok(plan);
        }

        if !plan.form.sets().is_empty() {
            let check =
                opening.check_sets_after_erasures(plan.form.sets(), &plan.transaction, terms);
            check.boxed().await?;
        }

        // A rule can read any key, so what it needs is known only while it runs.
        let mut effects = std::mem::take(&mut plan.effects);
        effects.extend(opening.effects_of_sets(&rulebook, &request.sets).await?);
        let signers = std::iter::once(&facts.writer).chain(&request.cosigners);
        let signers = Vec::from_iter(signers.map(ToString::to_string));
        opening
            .check_pending(&mut pending, effects, &plan.transaction, &signers)
            .await?;
        opening.save_sums(&pending).await;
        plan.add_guards(pending.guards());
        Ok(plan)
    }

    /// Returns the operation that a dry run tries for `plan`. Its parts are only placeholders, so
    /// it needs no field space and contains no secret.
    async fn with_placeholders(&self, mut plan: Plan) -> Result<Bytes, Error> {
        let parts = std::mem::take(&mut plan.parts);

        let sealed = self.seal_values_for_dry_run(plan.encode()?).await?;
        let (form, mut all) = split(&sealed).expect("a split operation must have changes");
        for (key, _) in parts {
            all = all.put(key, placeholder());
        }
        Ok(join::<Error>(form, all)?)
    }

    /// Returns `operation` with public records, parts and conditions on the records' versions, for
    /// [`Keyring::prepare`](crate::confidential::Keyring::prepare).
    pub(super) async fn split_for_outbox(
        &self,
        operation: Bytes,
        seed: &[u8],
    ) -> Result<Bytes, Error> {
        let client = &self.writer()?.client;
        let inspected = client.inspect_fully(&operation).await?;
        if !inspected.needs_plan() {
            return Ok(operation);
        }

        let seed = sha256(&[b"parts", seed]);
        let marked = &inspected.with_private_fields;
        for round in 1.. {
            let entries = self.with_new_facts()?;
            let plan = entries.make_plan(&operation, marked, seed, None);
            let plan = plan.boxed().await?;
            let Some(record) = &plan.needs_dry_run else {
                return plan.encode();
            };

            // A rejected write stays in its block, where all its readers can decrypt it.
            let sealed = entries.with_placeholders(plan.clone()).await?;
            let tried = Box::pin(entries.guard()?.dry_run_as_checked(&sealed)).await?;
            if tried.result.code == 0 {
                return plan.encode();
            }
            if !has_lost(&tried, &plan.guards) || round == ROUNDS_MAX {
                return Err(Error::of_failed_trial(record, &tried.result));
            }
        }
        unreachable!("the last round returns")
    }
}

fn seed_of(id: &str) -> Digest {
    sha256(&[id.as_bytes()])
}

/// Returns whether a record has changed since it was read for a plan with these `guards`. The dry
/// run then says nothing about the rest of the write.
fn has_lost(tried: &DryRun, guards: &Range<usize>) -> bool {
    unmet_index(&tried.result).is_some_and(|index| guards.contains(&index))
}

/// Returns bytes with the form of an envelope of epoch 1 with visible names.
fn placeholder() -> Vec<u8> {
    let mut envelope = vec![0; PLACEHOLDER_BYTES];
    envelope[..2].copy_from_slice(&[1, 1]);
    envelope
}
