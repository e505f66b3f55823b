//! Executes the plan of a write, and starts again if one of its records has changed meanwhile.
//!
//! With an id, each round has an id of its own. A retry skips the rounds that lost, and repeats the
//! one that took effect.
//!
//! Invariants:
//! - Concurrent writes of one record through the same entries keep their order. Enforced by
//!   `RecordLocks`, whose locks are fair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use consortium_api::{DryRun, Outcome, Problem, ProblemCode, Submitted, Wait};
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_engine_client::unstable::{
    ask_once, forget_answers, lock, random_bytes, sharing_facts, will_sign, withdraw_announcement,
};
use consortium_membership::register::LimitRefusal;
use consortium_records::Code;
use consortium_rulebook::Mismatch;
use futures_util::FutureExt;
use futures_util::future::try_join3;
use tokio::sync::OwnedMutexGuard;

use super::plan::{Plan, plan};
use super::read_ahead::{first_old_record, outline_of};
use super::request::{Request, Terms, is_marked, undeclared, written_keys};
use super::rules::Pending;
use crate::confidential::{join, split};
use crate::entries::error::describe_rejection;
use crate::entries::fields::{unmet_condition, unmet_index};
use crate::entries::retries::{ROUNDS_MAX, id_of_plan};
use crate::entries::{Checked, Entries, Error};
use crate::write::first_attempt::FirstAttempt;
use crate::write::questions::Question;
use crate::{ClientError, Keystore};

/// The bytes of the shortest envelope.
const PLACEHOLDER_BYTES: usize = 149;

/// An earlier attempt of a write, as it was signed.
#[derive(Clone, Copy)]
struct Earlier<'a> {
    operation: &'a [u8],
    signer: PublicKey,
}

/// A lock for each record that is being written.
#[derive(Default)]
pub(crate) struct RecordLocks(Mutex<BTreeMap<Bytes, Weak<tokio::sync::Mutex<()>>>>);

impl RecordLocks {
    /// Takes the locks in the order of the keys, so that no two writes wait for each other.
    #[crate::compiled_once]
    async fn acquire(&self, keys: BTreeSet<Bytes>) -> Vec<OwnedMutexGuard<()>> {
        let mut wanted = Vec::new();
        {
            let mut locks = lock(&self.0);
            locks.retain(|_, held| held.strong_count() > 0);
            for key in keys {
                let held = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
                locks.insert(key, Arc::downgrade(&held));
                wanted.push(held);
            }
        }

        let mut guards = Vec::new();
        for held in wanted {
            // Answers that were read ahead cannot include the write that this one waits for.
            let is_held = held.try_lock().is_err();
            if is_held {
                withdraw_announcement();
            }
            guards.push(held.lock_owned().await);
            if is_held {
                forget_answers();
            }
        }
        guards
    }
}

impl Entries {
    /// Returns the result that an encoded write or proposal with plain values would have now.
    /// Nothing is signed, and no secret is sent.
    ///
    /// # Errors
    /// Fails like a [`PendingWrite`](crate::entries::PendingWrite), except that a rejection by the
    /// ledger is part of the result.
    pub async fn dry_run(&self, operation: Bytes) -> Result<DryRun, Error> {
        let question = Question::DryRun(operation.clone());
        let steps = async {
            let writer = self.writer()?;
            let sealed = self.seal_for_dry_run(operation.clone()).await?;
            let tried = writer.client.dry_run(&sealed).await?;
            if tried.result.code != Code::StaleEpoch as u16 {
                return Ok(tried);
            }

            // A write would be sealed again for the new epoch, so its dry run must be too.
            writer.keyring()?.expire();
            let sealed = self.seal_for_dry_run(operation).await?;
            Ok(writer.client.dry_run(&sealed).await?)
        };
        sharing_facts(ask_once(question, steps.boxed()).boxed()).await
    }

    /// Returns the companies that can decrypt private fields of an encoded write or proposal as
    /// soon as it is sent, even if it never takes effect.
    ///
    /// # Errors
    /// Fails like [`Entries::dry_run`].
    pub async fn readers_of(&self, operation: Bytes) -> Result<BTreeSet<String>, Error> {
        let checked = Box::pin(self.check_for_trial(operation)).await?;
        if !checked.has_private_fields() {
            return Ok(BTreeSet::new());
        }

        let marked = &checked.with_private_fields;
        let plan = self.plan_write(checked.operation(), marked, Digest::ZERO, None);
        Ok(sharing_facts(plan.boxed()).await?.readers())
    }

    /// Plans `operation`, whose spaces in `marked` have private fields, and checks their private
    /// rules. The same `seed` and the `earlier` attempt give the same plan again.
    async fn plan_write(
        &self,
        operation: &[u8],
        marked: &BTreeSet<Bytes>,
        seed: Digest,
        earlier: Option<Earlier<'_>>,
    ) -> Result<Plan, Error> {
        let make = self.make_plan(operation, marked, seed, earlier).boxed();
        if earlier.is_some() {
            return make.await;
        }

        // A write shares its facts with its dry run, so planning it again would change nothing.
        let question = Question::Plan {
            seed,
            operation: Bytes::copy_from_slice(operation),
            marked: marked.clone(),
        };
        ask_once(question, make).await
    }

    async fn make_plan(
        &self,
        operation: &[u8],
        marked: &BTreeSet<Bytes>,
        seed: Digest,
        earlier: Option<Earlier<'_>>,
    ) -> Result<Plan, Error> {
        // Reading ahead lets the first record share a round trip with the rulebook.
        let opening = async {
            if earlier.is_some() {
                return Ok(Arc::new(self.new_opening()));
            }
            let first = first_old_record(&outline_of(operation), |key| is_marked(marked, key));
            self.shared_opening(first).await
        };
        let own_name = self.writer()?.own_name();
        let (book, writer, opening) = try_join3(self.rulebook(), own_name, opening).await?;
        let book = book.ok_or_else(|| undeclared(&Bytes::new()))?;

        let terms = Terms {
            book: &book,
            marked,
        };
        let request = Request::new(
            operation,
            terms,
            seed,
            earlier.map(|earlier| earlier.operation),
        )?;

        // Erasing its type keeps the futures of callers within the compiler's recursion limit.
        let mut facts = opening.facts(&request, terms, writer).boxed().await?;
        self.writer()?.planned_spaces.remember(&facts);

        let mut pending = Pending::new(&book);
        facts.completed = match (&request.earlier, earlier) {
            (Some(terms), Some(Earlier { signer, .. })) => {
                opening
                    .repeat_derived(&request, &facts, terms, &signer, &pending)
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

        // A rule can read any key, so what it needs is known only while it runs.
        let mut effects = std::mem::take(&mut plan.effects);
        effects.extend(opening.effects_of_sets(&book, &request.sets).await?);
        let signers = std::iter::once(&facts.writer).chain(&request.cosigners);
        let signers = Vec::from_iter(signers.map(ToString::to_string));
        opening
            .check_pending(&mut pending, effects, &plan.transaction, &signers)
            .await?;
        plan.add_guards(pending.guards());

        for (key, _) in &plan.parts {
            self.writer()?.keyring()?.refresh_ahead(key);
        }
        Ok(plan)
    }

    /// Like [`Entries::plan_write`], but also fails if the plan needs a dry run and the ledger
    /// would reject it. A rejected write stays in its block, where all its readers can decrypt it.
    async fn tried_plan(
        &self,
        operation: &[u8],
        marked: &BTreeSet<Bytes>,
        seed: Digest,
        earlier: Option<Earlier<'_>>,
    ) -> Result<Plan, Error> {
        let mut rounds = 0;
        loop {
            rounds += 1;
            let plan = Box::pin(self.plan_write(operation, marked, seed, earlier)).await?;
            let (Some(key), None) = (&plan.needs_dry_run, earlier) else {
                return Ok(plan);
            };

            // If the caller has just tried this operation, its plan had the same facts.
            let question = Question::DryRun(Bytes::copy_from_slice(operation));
            let try_plan = async {
                let sealed = self.with_placeholders(plan.clone()).await?;
                Ok::<_, Error>(self.writer()?.client.dry_run(&sealed).await?)
            };
            let result = ask_once(question, try_plan.boxed()).await?.result;
            if result.code == 0 {
                return Ok(plan);
            }

            // If a record has just changed, the dry run says nothing about the rest of the write.
            let has_lost = unmet_index(&result).is_some_and(|index| plan.guards.contains(&index));
            if !has_lost || rounds == ROUNDS_MAX {
                return Err(refusal(key, &result));
            }
            forget_answers();
        }
    }

    /// Like [`Entries::submit`], for an operation that needs a plan. It always waits until the
    /// write is durable, so that the next one can read it. It also returns the keys that it wrote.
    pub(crate) async fn submit_records(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        let writer = self.writer()?;
        let operation = checked.operation();
        let marked = &checked.with_private_fields;
        let _alone = writer.record_locks.acquire(written_keys(operation)).await;

        for round in 1..=ROUNDS_MAX {
            let round_id = id.map(|(_, id)| id_of_plan(id, round));
            let named = id.map(|(keystore, _)| keystore).zip(round_id.as_deref());
            let (seed, earlier) = match named {
                Some(named) => {
                    let earlier = writer.client.first_attempt(named, Vec::new());
                    (seed_of(named.1), Box::pin(earlier).await?)
                }
                None => (Digest(random_bytes()?), None),
            };

            let signed = earlier.as_ref().map(|earlier| Earlier {
                operation: &earlier.operation,
                signer: earlier.signer,
            });
            let plan = Box::pin(self.tried_plan(operation, marked, seed, signed)).await?;
            let guards = plan.guards.clone();
            let keys = plan.keys();

            // Only the result says which condition failed, but a later round may have succeeded.
            let is_last = round == ROUNDS_MAX;
            let is_pruned = |attempt: &FirstAttempt| {
                matches!(attempt.outcome, Some(Err(_))) && attempt.has_failed()
            };
            if !is_last && earlier.as_ref().is_some_and(is_pruned) {
                continue;
            }

            let planned = checked.with_operation(plan.encode()?);
            let submitted = writer.submit(&planned, named, Wait::Durable).await?;
            let has_lost = unmet_condition(&submitted).is_some_and(|index| guards.contains(&index));
            if submitted.result.is_some() {
                self.include(submitted.height);
            }
            if is_last || !has_lost {
                return Ok((submitted, keys));
            }
        }
        unreachable!("the last round returns")
    }

    /// Returns the operation that a dry run tries for one with whole records. Its parts are only
    /// placeholders, so it needs no field space and contains no secret.
    pub(crate) async fn split_for_dry_run(&self, checked: &Checked) -> Result<Bytes, Error> {
        let random = async { random_bytes().map(Digest) };
        let seed = ask_once(Question::Seed, random.boxed()).await?;
        let marked = &checked.with_private_fields;
        let plan = self.plan_write(checked.operation(), marked, seed, None);
        let plan = Box::pin(plan).await?;

        // The ledger does not know which keys the user has accepted. A write checks that itself,
        // when it seals its parts.
        if !plan.parts.is_empty() && !will_sign() {
            let accepted = self.writer()?.keyring()?.require_accepted(plan.readers());
            accepted.boxed().await.map_err(Error::of_confidential)?;
        }
        self.with_placeholders(plan).await
    }

    async fn with_placeholders(&self, mut plan: Plan) -> Result<Bytes, Error> {
        let parts = std::mem::take(&mut plan.parts);

        let sealed = self.seal_values_for_dry_run(plan.encode()?).await?;
        let (form, mut all) = split(&sealed).expect("a split operation must have changes");
        for (key, _) in parts {
            all = all.put(key, placeholder());
        }
        join::<Error>(form, all).map_err(Error::of_confidential)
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
        let plan = self.tried_plan(&operation, &inspected.with_private_fields, seed, None);
        Box::pin(plan).await?.encode()
    }
}

pub(super) fn seed_of(id: &str) -> Digest {
    sha256(&[id.as_bytes()])
}

/// Returns the error for a write of the record `key` whose dry run has this `result`.
fn refusal(key: &Bytes, result: &Outcome) -> Error {
    if result.code == LimitRefusal::Limited.code() {
        let message = "this key is read-only, or is limited to other prefixes";
        let help = "use a key that may write the record, or ask its member to change the limit \
                    with `consortium client allow`";
        let problem = Problem::new(422, ProblemCode::Limited, message, help);
        return ClientError::Refused { problem }.into();
    }

    let why = describe_rejection(result.code, &result.value);
    let message = format!("the ledger would reject it: {why}");
    Error::record(key, Mismatch::new(None, message))
}

/// Returns bytes with the form of an envelope of epoch 1 with visible names.
fn placeholder() -> Vec<u8> {
    let mut envelope = vec![0; PLACEHOLDER_BYTES];
    envelope[..2].copy_from_slice(&[1, 1]);
    envelope
}
