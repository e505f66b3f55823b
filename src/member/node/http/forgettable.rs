//! Serves the HTTP routes that upload and download forgettable values.
//!
//! The values are stored by `node::forgettable`. Disk access runs on a blocking thread, so that it
//! does not stall the HTTP server.

use bytes::Bytes;
use consortium_api::{
    Answer, Encoding, ForgettableHost, ForgettableValue, Holding, Refusal, Upload,
};
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::Salted;

use super::custody::{self, disk_failure};
use super::readiness::refuse_if_removed;
use crate::forgettable::{Found, Holdings, Uploader};
use crate::handle::{Handle, Parts};

/// The pause for an uploader whose share is full. Room is freed as its transactions execute.
const FULL_RETRY_MS: u64 = 1000;

impl ForgettableHost for Handle {
    fn keep(
        &self,
        uploader: String,
        signer: Option<PublicKey>,
        values: Vec<Upload>,
    ) -> Answer<'_, Vec<Holding<Digest>>> {
        self.read(move |parts| keep(parts, &Uploader::Caller(uploader), signer, values))
    }

    fn give(&self, key: Bytes, digest: Digest) -> Answer<'_, Holding<ForgettableValue>> {
        Box::pin(async move {
            let read = |key: Bytes| self.read(move |parts| give(parts, &key, &digest));
            let holding = read(key.clone()).await?;

            // A value that other members have must not look lost only because we lag.
            if matches!(holding, Holding::Lacking)
                && custody::fetch(&self.parts, key.clone(), digest).await?
            {
                return read(key).await;
            }
            Ok(holding)
        })
    }
}

fn keep(
    parts: &Parts,
    uploader: &Uploader,
    signer: Option<PublicKey>,
    uploads: Vec<Upload>,
) -> Result<Vec<Holding<Digest>>, Refusal> {
    let holdings = holdings(parts)?;
    // A halted member would never learn that the values must be erased.
    if let Some(reason) = parts.shared_status.halted() {
        return Err(Refusal::NotCurrent { reason });
    }

    let state = holdings.state();
    let mut values = Vec::new();
    for (key, salt, value) in uploads.into_iter().map(Upload::into_parts) {
        let salted = Salted { key, salt, value };
        if holdings.is_unsealed(&*state, &salted) {
            let reason = "a confidential space accepts only envelopes, with a salt of zeros".into();
            return Err(Refusal::Invalid { reason });
        }
        values.push(salted);
    }

    let stored = holdings.upload(uploader, signer, &values);
    let stored = stored.map_err(disk_failure)?.ok_or(Refusal::Busy {
        retry_after_ms: FULL_RETRY_MS,
    })?;
    let each = stored.into_iter().zip(&values);
    each.map(|(found, salted)| to_response(found, |()| salted.digest()))
        .collect()
}

fn give(parts: &Parts, key: &Bytes, digest: &Digest) -> Result<Holding<ForgettableValue>, Refusal> {
    let found = holdings(parts)?.read_any(key, digest);
    let services = parts.services();
    match services.and_then(|(services, member)| services.forgettable(member, key, digest)) {
        Some(closed) => Ok(closed?.map(shown)),
        None => to_response(found.map_err(disk_failure)?, shown),
    }
}

fn shown(salted: Salted) -> ForgettableValue {
    let (value, encoding) = Encoding::write(&salted.value);
    ForgettableValue {
        salt: hex::encode(salted.salt),
        value,
        encoding,
    }
}

fn holdings(parts: &Parts) -> Result<&Holdings, Refusal> {
    refuse_if_removed(parts)?;
    let application = parts.who.genesis.parameters.application_name();
    let none = || Refusal::Invalid {
        reason: format!(
            "this ledger runs the application {application}, but only the records application has \
             forgettable values"
        ),
    };
    parts.forgettable.as_deref().ok_or_else(none)
}

fn to_response<T, U>(found: Found<T>, shown: impl FnOnce(T) -> U) -> Result<Holding<U>, Refusal> {
    match found {
        Found::Held(held) => Ok(Holding::Held(shown(held))),
        Found::Lacking => Ok(Holding::Lacking),
        Found::Forgotten => Ok(Holding::Forgotten),
        Found::Absent => Ok(Holding::Absent),
        Found::TooLong => Err(Refusal::Invalid {
            reason: "the value is longer than the size class that its transaction declared: write \
                     it again with a larger class"
                .into(),
        }),
    }
}
