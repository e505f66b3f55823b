//! The calls that write entries. Each only encodes its operation, and hands that to the `path`.

use std::collections::BTreeSet;
use std::pin::Pin;

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_application::kv;
use consortium_committee::Height;
use consortium_records::{FieldSet, Operation, Query, Transaction, Update};
use serde::Serialize;

use super::fields::require_sets;
use super::path::Request;
use super::reader::Fetching;
use super::source::Origin;
use super::{Checked, Entries, Error};
use crate::ClientError;

/// A write that begins when it is awaited, and ends when it is durable.
///
/// If its space is forgettable, enough members have also stored its value by then.
///
/// # Errors
///
/// - [`Error::Rejected`] if the ledger has rejected it.
/// - [`Error::Client`] if it would publish a secret (see `docs/use/safeguards.md`), or if its
///   outcome is unknown. In that case, only a write with an id is safe to repeat.
/// - [`Error::Record`] if a record breaks a rule or a field's type that the ledger cannot check.
/// - [`Error::WrongValue`] if it states another value than the rulebook computes.
/// - [`Error::Erased`] if it could bring back a private field that has been erased.
/// - [`Error::Confidential`] if a key under `_private/` is in no space that the client may read.
#[must_use = "a write does nothing until it is awaited"]
pub struct PendingWrite {
    entries: Entries,
    action: Result<Action, Error>,
    id: Option<String>,
    is_tried_first: bool,
}

pub(super) enum Action {
    /// A value for the key, or `None` to delete it.
    Set(Bytes, Option<Bytes>),
    Transact(Transaction),
    Update(Update),
    Forget(Bytes),
    Encoded(Bytes),
}

/// A write that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// The height of its block. It is `None` if an earlier attempt with the same id has succeeded
    /// so long ago that the members have pruned its result.
    pub height: Option<Height>,
    /// The transaction, for [`prove`](consortium_engine_client::Client::prove). It is `None` in the
    /// same case.
    pub submitted: Option<Submitted>,
    /// Whether this is the erasure of a key that could not be looked up first. That happens if the
    /// key is closed and no member serves its book, or if a token for a prefix finds no value for
    /// it. The ledger accepts the erasure of any closed key, so check in an archive that it was not
    /// mistyped.
    pub is_key_unchecked: bool,
    /// If this is an erasure of private fields, the companies that must repeat it, because some
    /// versions are only theirs. It is complete if there are none.
    pub unerased_by: BTreeSet<String>,
    /// The keys that it has changed. If a key was only a space's prefix, this has the one that the
    /// record got. It is empty if `height` is `None`.
    pub keys: Vec<Bytes>,
}

impl Written {
    fn of(submitted: Option<Submitted>, is_key_unchecked: bool) -> Self {
        Self {
            height: submitted.as_ref().map(|submitted| submitted.height),
            submitted,
            is_key_unchecked,
            unerased_by: BTreeSet::new(),
            keys: Vec::new(),
        }
    }
}

impl Entries {
    /// Sets `key` to `value`, and fills in the rulebook's computed fields and defaults. If the
    /// space has those, `key` can be only its prefix. That creates a record, whose key follows from
    /// its fields and is in [`Written::keys`].
    pub fn write(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PendingWrite {
        self.pending(Ok(Action::Set(copy(key), Some(copy(value)))))
    }

    /// Sets `key` to the JSON of `value`. A retry with an id needs the same JSON, so use a
    /// `BTreeMap` instead of a `HashMap`.
    pub fn write_json(
        &self,
        key: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> PendingWrite {
        let key = copy(key);
        self.pending(match serde_json::to_vec(value) {
            Ok(json) => Ok(Action::Set(key, Some(json.into()))),
            Err(source) => Err(Error::Json { key, source }),
        })
    }

    /// Sets the top-level `fields` of the JSON record at `key`, and leaves its other bytes as they
    /// are. Use [`update`](Self::update) for many records, for expected values, or to give the
    /// fields as text.
    pub fn set(&self, key: impl AsRef<[u8]>, fields: &(impl Serialize + ?Sized)) -> PendingWrite {
        let key = copy(key);
        self.pending(match serde_json::to_string(fields) {
            Ok(json) => Ok(Action::Update(FieldSet::new([key], json).into())),
            Err(source) => Err(Error::Json { key, source }),
        })
    }

    /// Sets fields of records, atomically with the update's ordinary conditions and changes.
    ///
    /// The members do this for the records that they can read. The client reads
    /// each confidential or forgettable record, writes it on the condition that it has not
    /// changed, and starts again if it has. An update can have 100 such records.
    pub fn update(&self, update: impl Into<Update>) -> PendingWrite {
        self.pending(Ok(Action::Update(update.into())))
    }

    /// Deletes `key`, whose history stays. The ledger rejects this if the key is absent, which it
    /// does not in a [`transact`](Self::transact).
    pub fn delete(&self, key: impl AsRef<[u8]>) -> PendingWrite {
        self.pending(Ok(Action::Set(copy(key), None)))
    }

    /// Erases all past and current values of `key`, which must be in a forgettable space that this
    /// client owns. For a record with erasable private fields, any of their readers can erase
    /// those. A record without any fails with [`Error::NothingToErase`].
    pub fn forget(&self, key: impl AsRef<[u8]>) -> PendingWrite {
        self.pending(Ok(Action::Forget(copy(key))))
    }

    /// Makes all changes of `transaction` if all its conditions hold. Its keys can lie in any kinds
    /// of space, and a condition on a secret value does not reveal that value.
    pub fn transact(&self, transaction: Transaction) -> PendingWrite {
        self.pending(Ok(Action::Transact(transaction)))
    }

    /// Submits any encoded operation of the ledger's application, such as a proposal. Its keys and
    /// values are plain, as in all other calls.
    pub fn submit_operation(&self, operation: Bytes) -> PendingWrite {
        self.pending(Ok(Action::Encoded(operation)))
    }

    /// Accepts `agreement`, after checking that its confidential values open and that it breaks no
    /// private rule. Show the user its terms first, which `open_agreement` decrypts.
    ///
    /// # Errors
    ///
    /// Fails like a [`PendingWrite`], and with [`Error::Record`] for a private rule.
    pub async fn accept(
        &self,
        agreement: &consortium_records::Agreement,
    ) -> Result<Written, Error> {
        let plain = self.open_agreement(agreement).await?;
        let acceptance = self
            .check_acceptance(agreement, plain.ordinary_terms())
            .await?;

        let submitted = unless_rejected(acceptance.submit(None).await?)?;
        Ok(Written::of(Some(submitted), false))
    }

    /// Returns the checked operation that forgets `key`, and [`Written::is_key_unchecked`].
    pub async fn check_forget(&self, key: &Bytes) -> Result<(Checked, bool), Error> {
        let writer = self.writer()?;
        let stored_key = writer.key_to_forget(key).await?;
        let operation = Operation::Forget(stored_key.clone()).to_bytes();

        let checked = self
            .with_current_facts()?
            .check(operation.map_err(Error::invalid)?.into())
            .await?;
        if !self.reader.has_spaces() {
            return Ok((checked, false));
        }

        // An agreement can have a forgettable value only in a confidential space. The erasure of
        // a part has warned already, and a failure must not stop an erasure.
        if crate::confidential::is_private(&stored_key)
            && !consortium_records::is_for_fields(&stored_key)
        {
            Box::pin(self.warn_of_agreements(&stored_key)).await.ok();
        }

        // Once the members have dropped a closed key, the ledger cannot tell whether it existed.
        // A lookup that fails must not stop an erasure, so only a proof leads to a refusal.
        let origin = self.reader.origin();
        let query = Query::Get(stored_key.clone(), None);
        let page = match origin.page(query.clone()).await {
            Ok(page) if page.answer.entries.is_empty() => page,
            Ok(_) => return Ok((checked, false)),
            Err(Error::Read(error)) if error.is_proof_withheld() => {
                let value = origin.value(&stored_key).await;
                if let Origin::Members(live) = origin
                    && value.is_err_and(|error| error.claims_closed())
                {
                    // An absent key may have been deleted, and still have values to erase.
                    let closed = live.closed_value(&stored_key).await;
                    return Ok((checked, closed.is_none_or(|closed| closed.stored.is_none())));
                }
                return Ok((checked, false));
            }
            Err(error) => {
                let is_closed = error.claims_closed() || origin.closing_at(&query).await.is_some();
                return Ok((checked, is_closed));
            }
        };

        match origin.closing_at(&query).await {
            Some((closing, _)) if page.time_us < closing.closed_by.time_us => Ok((checked, true)),
            Some((closing, _)) if closing.is_forgettable => {
                Err(Error::NeverWritten { key: key.clone() })
            }
            Some(_) | None => Ok((checked, false)),
        }
    }

    pub(super) fn pending(&self, action: Result<Action, Error>) -> PendingWrite {
        PendingWrite {
            // What a write reads must be current and complete.
            entries: Self {
                at: None,
                fetching: Fetching::All,
                ..self.clone()
            },
            action,
            id: None,
            is_tried_first: false,
        }
    }

    /// Takes `action` through the path.
    pub(super) async fn execute(
        &self,
        action: Action,
        id: Option<&str>,
        is_tried_first: bool,
    ) -> Result<Written, Error> {
        let writer = self.writer()?;
        let mut request = Request {
            is_plain: true,
            is_tried_first,
            ..Request::new(self, self.encode(action)?, Wait::Durable)
        };
        if let Some(id) = id {
            request.id = Some((writer.keystore()?, id.to_owned()));
        }

        match request.execute().await {
            Ok(executed) => {
                let submitted = unless_rejected(executed.submitted)?;
                Ok(Written {
                    keys: executed.keys,
                    ..Written::of(Some(submitted), executed.is_key_unchecked)
                })
            }
            Err(Error::Client(ClientError::Refused { problem }))
                if id.is_some() && problem.code == ProblemCode::AlreadyExecuted =>
            {
                Ok(Written::of(None, false))
            }
            Err(error) => Err(error),
        }
    }

    fn encode(&self, action: Action) -> Result<Bytes, Error> {
        let operation = match action {
            Action::Encoded(operation) => return Ok(operation),
            Action::Set(key, value) => {
                self.require_entries()?;
                let key = &key;
                let operation = match &value {
                    Some(value) => kv::Operation::Put { key, value },
                    None => kv::Operation::Delete { key },
                };
                return Ok(operation.to_bytes().map_err(Error::invalid)?.into());
            }
            Action::Transact(transaction) => Operation::Transact(transaction),
            Action::Update(update) => Operation::Update(update),
            Action::Forget(key) => Operation::Forget(key),
        };

        self.require_records()?;
        if let Operation::Update(update) = &operation {
            require_sets(update)?;
        }
        Ok(operation.to_bytes().map_err(Error::invalid)?.into())
    }
}

impl PendingWrite {
    /// Gives the write an idempotency id of 1 to 128 bytes.
    ///
    /// Repeating the write with the same id executes nothing new, and returns the first result.
    /// `docs/use/clients.md` says for how long that holds.
    pub fn with_id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Makes a write with private fields pass a dry run before it is signed, or else fail with
    /// [`Error::WouldBeRejected`].
    ///
    /// The parties that a write names can decrypt it even if the ledger rejects it. Use this if
    /// they should not, for example because the write may turn out to need their approval. It
    /// costs a round trip. Parties that the write does not name are always protected in this way.
    pub fn tried_first(mut self) -> Self {
        self.is_tried_first = true;
        self
    }
}

impl IntoFuture for PendingWrite {
    type Output = Result<Written, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self {
            entries,
            action,
            id,
            is_tried_first,
        } = self;
        Box::pin(async move {
            let action = action?;
            let id = id.as_deref();

            if let Action::Forget(key) = &action
                && let Some(parts) = Box::pin(entries.parts_to_forget(key)).await?
            {
                return Box::pin(entries.forget_parts(key, parts, id)).await;
            }
            entries.execute(action, id, is_tried_first).await
        })
    }
}

fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

fn unless_rejected(submitted: Submitted) -> Result<Submitted, Error> {
    match &submitted.result {
        Some(result) if result.code != 0 => Err(Error::Rejected {
            code: result.code,
            reason: result.value.clone(),
            submitted: Box::new(submitted),
        }),
        Some(_) | None => Ok(submitted),
    }
}
