//! Derives what makes a proposal unique from its intent.
//!
//! An agreement can execute weeks after it was proposed, and must not overwrite what has changed
//! since. Its terms therefore require the present version of each key that they change, unless the
//! proposer has stated a condition on that key.
//!
//! A proposal without an id gets one from those terms, so that repeating it returns the agreement
//! that is still open. The versions are part of the id, so the same change to a newer record is a
//! new proposal. If the earlier agreement has ended or is encrypted for a past epoch, the next id
//! of a short series is tried.
//!
//! Invariants:
//! - No id depends on a secret value, because it could confirm a guess after an erasure. Enforced
//!   by `intent_of`.

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_engine_client::unstable::{Trace, in_doubt, invalid};
use consortium_records::{
    Agreement, AgreementState, Condition, ConfidentialSpace, Operation, Proposal, Query,
    Transaction, Who, is_for_fields, sealed_epoch,
};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::unsaved::without_saving;
use crate::confidential::{ConfidentialError, Form, is_private, join, split};
use crate::entries::fields::end_of_conditions;
use crate::entries::listing::FETCHES_MAX;
use crate::entries::path::{Executed, Request};
use crate::entries::write::Action;
use crate::entries::{Content, Entries, Error, PendingWrite};
use crate::{Client, ClientError, Keystore};

/// The most conditions and changes of an agreement.
const TERMS_MAX: usize = 256;
/// How many ids are derived from one intent. After that, the proposal is made without an id, which
/// is safe because only one agreement can find the versions that it requires.
const SERIES_MAX: u32 = 8;

/// A proposal, taken apart.
struct Terms {
    form: Form,
    transaction: Transaction,
}

impl Terms {
    fn of(operation: &[u8]) -> Option<Self> {
        let (form, transaction) = split(operation)?;
        matches!(form, Form::Propose(_)).then_some(Self { form, transaction })
    }

    /// Returns the keys that the terms would change whatever those hold by then.
    fn unconditional_keys(&self) -> Vec<Bytes> {
        let changed = self.transaction.changed_keys();

        // The expected values are a JSON object, which has a colon unless it is empty.
        let sets = self.form.sets().iter();
        let sets = sets.filter(|set| !set.expected.contains(':'));
        let keys = changed.chain(sets.flat_map(|set| &set.keys));

        // A part is written only with its record, and its key is new.
        let conditions = &self.transaction.conditions;
        let has_condition = |key: &Bytes| conditions.iter().any(|(other, _)| other == key);
        let keys = keys.filter(|key| !has_condition(key) && !is_for_fields(key));
        keys.cloned().collect()
    }

    fn encode_with(mut self, conditions: Vec<(Bytes, Condition)>) -> Result<Bytes, Error> {
        let end = end_of_conditions(&self.transaction);
        self.transaction.conditions.splice(end..end, conditions);
        Ok(join::<Error>(self.form, self.transaction)?)
    }
}

impl Client {
    /// Like [`Entries::propose`], but a rejection is not an error. If the result's code is 0, its
    /// value is the agreement's id in hex.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::transact`].
    pub async fn propose(&self, proposal: Proposal) -> Result<Submitted, ClientError> {
        let operation = Operation::Propose(proposal).to_bytes();
        let operation = Bytes::from(operation.map_err(invalid)?);
        self.require_plain(&operation).await?;

        match self.entries().submit(operation, None, Wait::Durable).await {
            Ok((submitted, _)) => Ok(submitted),
            Err(Error::Client(error)) => Err(error),
            Err(Error::Read(error)) => Err(self.failed(error)),
            Err(error) => Err(invalid(error)),
        }
    }
}

impl Entries {
    /// Proposes an agreement, whose id is the result in [`Written::submitted`].
    ///
    /// The agreement requires the present version of each key that it changes without a condition.
    /// Unless you give the proposal an id, repeating it returns the agreement that is still open.
    ///
    /// [`Written::submitted`]: crate::entries::Written::submitted
    pub fn propose(&self, proposal: Proposal) -> PendingWrite {
        let operation = Operation::Propose(proposal).to_bytes();
        let action = operation.map(|operation| Action::Encoded(operation.into()));
        self.pending(action.map_err(Error::invalid))
    }

    /// Returns the open agreements that the client's company has proposed, without their updates.
    /// There are none if its key has no name. Unstable.
    ///
    /// # Errors
    /// Fails like [`Entries::list`].
    pub async fn own_proposals(&self) -> Result<Vec<Agreement>, Error> {
        let name = match Box::pin(self.writer()?.own_name()).await {
            Err(Error::Confidential(ConfidentialError::UnknownName { .. })) => {
                return Ok(Vec::new());
            }
            name => name?,
        };
        let Some(company) = name.member() else {
            return Ok(Vec::new());
        };

        let mut own = self.open_agreements(company).await?;
        own.retain(|agreement| {
            let proposer = agreement.proposer.signer.as_deref().unwrap_or_default();
            proposer.split('/').next() == Some(company)
        });
        Ok(own)
    }

    /// Returns the agreement that the proposal with `id` has opened, without its update, or `None`
    /// if it is no longer open. Use it if the proposal's result has been pruned or lost in a
    /// restore. Unstable.
    ///
    /// # Errors
    /// Fails like [`Entries::list`], and with an error that [is in doubt](Error::is_in_doubt) if
    /// the keystore lacks the proposal.
    #[crate::compiled_once]
    pub async fn agreement_opened_with(&self, id: &str) -> Result<Option<Agreement>, Error> {
        let keystore = self.writer()?.keystore()?;
        let (_, Trace::Found(attempt)) = self.last_round((&keystore, id)).await? else {
            return Err(in_doubt().into());
        };
        let Some((Form::Propose(proposal), _)) = split(&attempt.operation) else {
            return Err(ClientError::Conflict.into());
        };

        // The agreement's id depends on the proposal's height, which a successor does not know.
        let party = proposal.parties.iter().find_map(Who::member);
        let open = self.open_agreements(party.ok_or_else(in_doubt)?).await?;
        Ok(open.into_iter().find(|agreement| {
            let height = agreement.proposer.height;
            agreement.id == Agreement::id_of(&attempt.signer, height, &attempt.operation)
        }))
    }

    /// Returns the open agreements in which `company` or one of its clients takes part.
    async fn open_agreements(&self, company: &str) -> Result<Vec<Agreement>, Error> {
        let query = Query::Agreements {
            member: company.to_owned(),
            from: Bytes::new(),
            limit: consortium_records::LIMIT_MAX,
        };

        let origin = self.ledger_reader().origin();
        let mut open = Vec::new();
        let mut next = Some(origin.page(query).await?);
        while let Some(page) = next {
            for agreement in &page.answer.agreements {
                if agreement.state_at(page.time_us) == AgreementState::Open {
                    open.push(agreement.clone());
                }
            }
            next = origin.page_after(&page).await?;
        }
        Ok(open)
    }

    /// Makes a proposal require the present versions of the keys that it changes without a
    /// condition. Any other `operation` is returned as it is.
    ///
    /// It must have passed the guard, because its keys are read. It must also have been planned,
    /// because a plan takes a version as proof that the caller knows the record's readers.
    #[crate::compiled_once]
    pub(in crate::entries) async fn with_versions(&self, operation: Bytes) -> Result<Bytes, Error> {
        let Some(terms) = Terms::of(&operation) else {
            return Ok(operation);
        };
        let keys = terms.unconditional_keys();
        if keys.is_empty() {
            return Ok(operation);
        }

        let stated = terms.transaction.conditions.len() + terms.transaction.changes.len();
        if stated + keys.len() > TERMS_MAX {
            return Err(Error::invalid(format!(
                "an agreement needs a condition for each record that it changes, and can have only \
                 {TERMS_MAX} conditions and changes, so nothing was proposed; split it, or set \
                 fields and state the values that they must have before"
            )));
        }

        let reads = Vec::from_iter(keys.into_iter().map(|key| self.as_seen(key)));
        let reads = stream::iter(reads).buffered(FETCHES_MAX);
        let conditions: Vec<Option<(Bytes, Condition)>> = reads.try_collect().await?;
        terms.encode_with(conditions.into_iter().flatten().collect())
    }

    /// Returns the condition that `key` is as it is now, or `None` if it cannot be written.
    #[crate::compiled_once]
    async fn as_seen(&self, key: Bytes) -> Result<Option<(Bytes, Condition)>, Error> {
        let entry = self.withholding().read(&key).await?;
        if let Some(version) = entry.version {
            return Ok(Some((key, Condition::Version(version))));
        }

        // A token for a prefix does not learn the version. Any other content means that the key is
        // closed or not the client's to write, which a later step reports.
        if entry.content == Content::Absent {
            return Ok(Some((key, Condition::Absent)));
        }
        let Content::Value(value) = entry.content else {
            return Ok(None);
        };
        Ok(Some((key, Condition::Value(value))))
    }

    /// Submits the proposal in `request` with an id that follows from it. Returns `None` if no such
    /// id is free, so that it must be submitted without one.
    #[crate::compiled_once]
    pub(in crate::entries) async fn propose_once(
        &self,
        request: &Request,
    ) -> Result<Option<Executed>, Error> {
        let entries = self.with_new_facts()?;
        let Some(intent) = entries.intent_of(&request.operation).await? else {
            return Ok(None);
        };

        // Terms that the rulebook refuses now could not be accepted, even if they are still open.
        Box::pin(self.readers_of(request.operation.clone())).await?;

        // The ledger recognises the repetition, so the client needs no home directory.
        let writer = self.writer()?;
        let keystore = without_saving(writer.keystore().unwrap_or_else(|_| Keystore::at("")));
        writer.client.shared.refresh_height().await?;
        let current = self.await_current_state().await?;
        let began_at = writer.client.shared.known_height().max(current);

        for number in 1..=SERIES_MAX {
            let named = Request {
                id: Some((keystore.clone(), format!("proposal {number} of {intent}"))),
                wait: Wait::Durable,
                ..request.clone()
            };
            match named.execute().await {
                Ok(executed) => {
                    let submitted = &executed.submitted;
                    if submitted.height > began_at || self.is_open(submitted).await? {
                        return Ok(Some(executed));
                    }
                }
                Err(error) if is_used_up(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns a digest that repetitions of the proposal `operation` share, or `None` if nothing
    /// but its secret values could tell it from other proposals.
    #[crate::compiled_once]
    async fn intent_of(&self, operation: &Bytes) -> Result<Option<Digest>, Error> {
        let merged = self.merge_secret_sets(operation.clone()).await?;
        let checked = self.check(merged.operation).await?;
        let operation = self.with_versions(checked.operation().clone()).await?;
        let Some(terms) = Terms::of(&operation) else {
            return Ok(None);
        };

        // The secret key keeps others from confirming a guess of a hidden name.
        let mut hasher = Hasher::new(Domain::Operation);
        hasher.update(b"proposal\0");
        hasher.update(self.writer()?.client.shared.secret.seed());

        if !checked.has_private_fields() && checked.confidential_keys().is_empty() {
            hasher.update(&operation);
            return Ok(Some(hasher.finish()));
        }

        // Other values for the same versions get a conflict, and then the next id of the series. A
        // record that is given only its space's prefix has no version.
        let mut has_versions = false;
        for (key, condition) in &terms.transaction.conditions {
            if let Condition::Version(number) = condition
                && !key.ends_with(b"/")
            {
                hasher.update(&(key.len() as u64).to_le_bytes()).update(key);
                hasher.update(&number.to_le_bytes());
                has_versions = true;
            }
        }
        Ok(has_versions.then(|| hasher.finish()))
    }

    /// Returns whether an earlier proposal has opened an agreement that can still be accepted.
    async fn is_open(&self, proposed: &Submitted) -> Result<bool, Error> {
        let result = proposed.result.as_ref().filter(|result| result.code == 0);
        let text = result.and_then(|result| result.encoding.read(&result.value));
        let Some(id) = text.and_then(|text| str::from_utf8(&text).ok()?.parse().ok()) else {
            return Ok(false);
        };

        let page = match self.writer()?.client.query(Query::AgreementTerms(id)).await {
            // A token for a prefix gets no proof, and a second agreement does no harm.
            Err(error) if error.has_code(ProblemCode::ProofWithheld) => return Ok(false),
            page => page?,
        };
        match page.answer.agreements.first() {
            Some(agreement) if agreement.state_at(page.time_us) == AgreementState::Open => {
                self.has_current_epochs(agreement).await
            }
            Some(_) | None => Ok(false),
        }
    }

    /// Returns whether every encrypted value of `agreement` is for its space's current epoch. If
    /// not, the agreement stays open, but the ledger rejects its last acceptance.
    #[crate::compiled_once]
    async fn has_current_epochs(&self, agreement: &Agreement) -> Result<bool, Error> {
        let mut space: Option<ConfidentialSpace> = None;
        for (key, value) in &agreement.ordinary_terms().changes {
            if !is_private(key) {
                continue;
            }
            let Some(epoch) = value.as_deref().and_then(sealed_epoch) else {
                continue;
            };

            if !space
                .as_ref()
                .is_some_and(|space| key.starts_with(&space.prefix))
            {
                let query = Query::confidential(key.clone());
                space = self
                    .writer()?
                    .client
                    .query(query)
                    .await?
                    .answer
                    .confidential;
            }
            if space.as_ref().is_some_and(|space| space.epoch != epoch) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub(in crate::entries) fn is_proposal(operation: &[u8]) -> bool {
    Operation::has_agreement_tag(operation) && Terms::of(operation).is_some()
}

/// Returns `operation` with the versions that the `first` attempt has required, if it is a
/// proposal.
pub(super) fn with_versions_of(operation: Bytes, first: &[u8]) -> Result<Bytes, Error> {
    let (Some(terms), Some(first)) = (Terms::of(&operation), Terms::of(first)) else {
        return Ok(operation);
    };

    let added = first.transaction.conditions.iter();
    let mut added = added.skip(end_of_conditions(&terms.transaction)).peekable();
    let mut conditions = Vec::new();
    for key in terms.unconditional_keys() {
        // A confidential key may have been signed as a hidden name.
        let is_on_key = |signed: &Bytes| *signed == key || is_private(signed) && is_private(&key);
        if let Some((_, condition)) = added.next_if(|(signed, _)| is_on_key(signed)) {
            conditions.push((key, condition.clone()));
        }
    }
    terms.encode_with(conditions)
}

/// Returns whether `error` says that an id cannot lead to an open agreement with these terms.
fn is_used_up(error: &Error) -> bool {
    let is_pruned = |error: &ClientError| {
        error.has_code(ProblemCode::AlreadyExecuted) || error.has_code(ProblemCode::AlreadyRejected)
    };
    error.is_conflict() || error.is_in_doubt() || error.client_error().is_some_and(is_pruned)
}

#[cfg(test)]
mod tests {
    use consortium_records::{FieldSet, Update};

    use super::*;

    fn proposal(transaction: Transaction) -> Bytes {
        let unconditional = FieldSet::new(["packs/1"], r#"{"holder":"bob"}"#);
        let conditional = FieldSet::new(["packs/2"], r#"{"holder":"bob"}"#);
        let sets = vec![unconditional, conditional.only_if(r#"{"holder":"alice"}"#)];
        let parties = ["bob".parse().unwrap()].into();
        let proposal = Proposal::of_update(parties, 60, Update::new(transaction, sets));
        let operation = Operation::Propose(proposal.with_title("Pallet 17").unwrap());
        operation.to_bytes().unwrap().into()
    }

    #[test]
    fn a_retry_takes_the_versions_of_its_first_attempt_for_the_keys_without_a_condition() {
        let stated = Transaction::default()
            .only_if("orders/1", Condition::Absent)
            .put("orders/1", "new")
            .delete("orders/2");
        let request = proposal(stated.clone());
        let keys = Terms::of(&request).unwrap().unconditional_keys();
        assert_eq!(keys, ["orders/2", "packs/1"]);

        let first = proposal(
            stated
                .only_if("orders/2", Condition::Version(3))
                .only_if("packs/1", Condition::Version(7)),
        );
        assert_eq!(with_versions_of(request.clone(), &first).unwrap(), first);

        // An earlier release has added no versions.
        let unchanged = with_versions_of(request.clone(), &request).unwrap();
        assert_eq!(unchanged, request);
    }
}
