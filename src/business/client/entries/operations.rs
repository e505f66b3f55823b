//! Decrypts whole operations, for the callers that show events and agreements instead of entries.

use bytes::Bytes;
use consortium_api::Event;
use consortium_application::Application;
use consortium_crypto::PublicKey;
use consortium_records::{Agreement, Operation, Query, Records, Transaction};

use super::reader::Fetching;
use super::{Content, Entries, Error, StoredForm, Unreadable};
use crate::confidential::{ConfidentialError, is_private, private_keys};
use crate::feed::before_tag;
use crate::{AgreementEvent, AgreementStep};

impl Entries {
    /// Returns the part of `prefix` with which the members may filter events. If it is shorter,
    /// pass the whole prefix to [`Entries::open_event`].
    pub async fn public_prefix(&self, prefix: &Bytes) -> Result<Bytes, Error> {
        let place = self.reader.place(prefix).await?;
        self.public_prefix_at(&place, prefix)
    }

    /// Decrypts what it can of a verified `event`, and returns why the rest does not open. Returns
    /// `None` if the event is known to have no key under `prefix`.
    pub async fn open_event(
        &self,
        event: &mut Event,
        prefix: &[u8],
    ) -> Result<Option<Vec<ConfidentialError>>, Error> {
        let records = Records::new();
        let operation = match event.operation.as_str() {
            Some(digits) => hex::decode(digits).ok(),
            None => records.operation_from_json(&event.operation).ok(),
        };
        let Some(operation) = operation else {
            return Ok(Some(Vec::new()));
        };

        let Some(sealer) = self.sealer_of(&operation, event).await? else {
            let keys = records.keys(&operation);
            let may_match = keys.is_empty() || keys.iter().any(|key| may_concern(key, prefix));
            return Ok(may_match.then(Vec::new));
        };

        let opener = &self.reader.opener;
        let (opened, failures) = Box::pin(opener.open_partly(&operation, &sealer)).await?;
        let keys = private_keys(&opened);
        if failures.is_empty() && !keys.iter().any(|key| key.starts_with(prefix)) {
            return Ok(None);
        }

        event.operation = records.operation_to_json(&opened);
        let named = event.clone().described(0, &records.keys(&opened));
        event.subject = named.subject;

        let errors = failures.into_iter().map(ConfidentialError::without_request);
        errors.collect::<Result<_, _>>().map(Some)
    }

    /// Decrypts the transaction that `signer` has proposed. Fails if any of its values or hidden
    /// names does not open, because a party must know what it agrees to. A withheld value and a
    /// missing reader give [`Error::NoValue`], without a request.
    pub async fn open_transaction(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<Transaction, Error> {
        let sealed = &Box::pin(self.with_whole_records(sealed, signer)).await?;
        if !self.reader.has_spaces() || !has_private_key(sealed) {
            return Ok(sealed.clone());
        }
        self.reader.require_genesis()?;
        self.require_openable(sealed)?;

        Ok(Box::pin(self.reader.opener.open_transaction(sealed, signer)).await?)
    }

    /// Like [`Entries::open_transaction`], for the transaction or the update of `agreement`.
    pub async fn open_agreement(&self, agreement: &Agreement) -> Result<Agreement, Error> {
        let proposer = &agreement.proposer.client;
        let opened = self
            .open_transaction(agreement.ordinary_terms(), proposer)
            .await?;

        let mut plain = agreement.clone();
        match &mut plain.update {
            Some(update) => update.transaction = opened,
            None => plain.transaction = opened,
        }
        Ok(plain)
    }

    /// Fails if `sealed` has an encrypted value that must be withheld, or if it has a confidential
    /// key and there is no reader.
    fn require_openable(&self, sealed: &Transaction) -> Result<(), Error> {
        let no_value = |key: &Bytes, content| Error::NoValue {
            key: key.clone(),
            content,
        };

        for (key, value) in sealed.changes.iter().filter(|(key, _)| is_private(key)) {
            if self.fetching == Fetching::Nothing
                && let Some(value) = value
                && StoredForm::of(key, value) == StoredForm::Digest
            {
                return Err(no_value(key, Content::Withheld));
            }
        }

        if self.reader.secret.is_none()
            && let Some(key) = first_private_key(sealed)
        {
            return Err(no_value(key, Content::Unreadable(Unreadable::NoReader)));
        }
        Ok(())
    }

    /// Returns the key that sealed `operation`, or `None` if the reader cannot open any of it.
    ///
    /// An acceptance repeats what the proposer has sealed. Only the last one names the proposer, so
    /// the others can be opened only while the ledger keeps the agreement.
    async fn sealer_of(&self, operation: &[u8], event: &Event) -> Result<Option<PublicKey>, Error> {
        let reader = &self.reader;
        if reader.secret.is_none() || !reader.has_spaces() || private_keys(operation).is_empty() {
            return Ok(None);
        }

        // An older state could lack the event's space or epoch.
        self.include(event.height);

        let Ok(Operation::Accept(id, _) | Operation::AcceptUpdate(id, _)) =
            Operation::from_bytes(operation)
        else {
            return Ok(Some(event.client));
        };
        if let Some(AgreementStep::Executed { proposer, .. }) =
            AgreementEvent::of(event).map(|event| event.step)
        {
            return Ok(Some(proposer));
        }

        let page = reader.origin().page(Query::Agreement(id)).await?;
        let agreement = page.answer.agreements.first();
        Ok(agreement.map(|agreement| agreement.proposer.client))
    }
}

pub(super) fn has_private_key(transaction: &Transaction) -> bool {
    first_private_key(transaction).is_some()
}

fn first_private_key(transaction: &Transaction) -> Option<&Bytes> {
    transaction.keys().find(|key| is_private(key))
}

/// Returns whether `stored_key` is under `prefix`, may hide a name that is, or is the prefix of a
/// space around it.
fn may_concern(stored_key: &[u8], prefix: &[u8]) -> bool {
    stored_key.starts_with(prefix)
        || prefix.starts_with(before_tag(stored_key).unwrap_or(stored_key))
}
