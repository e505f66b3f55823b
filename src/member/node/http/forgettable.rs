//! Serves the HTTP routes that upload and download forgettable values.
//!
//! The values are stored by `node::forgettable`. Disk access runs on a blocking thread, so that it
//! does not stall the HTTP server.

use std::io;

use bytes::Bytes;
use consortium_api::{Answer, Encoding, ForgettableHost, ForgettableValue, Holding, Refusal};
use consortium_crypto::Digest;
use consortium_datadir::forgettable::Salted;

use super::readiness::refuse_if_removed;
use crate::forgettable::{Found, Holdings};
use crate::handle::{Handle, Parts};

impl ForgettableHost for Handle {
    fn keep(&self, key: Bytes, salt: [u8; 32], value: Bytes) -> Answer<'_, Holding<Digest>> {
        let salted = Salted { key, salt, value };
        self.read(move |parts| {
            let holdings = holdings(parts)?;
            // A halted member would never learn that the value must be erased.
            if let Some(reason) = parts.shared_status.halted() {
                return Err(Refusal::NotCurrent { reason });
            }
            if holdings.is_unsealed(&*holdings.state(), &salted) {
                let reason = "a confidential space accepts only envelopes, with a salt of zeros";
                return Err(Refusal::Invalid {
                    reason: reason.into(),
                });
            }

            to_response(holdings.take_any(&salted), |()| salted.digest())
        })
    }

    fn give(&self, key: Bytes, digest: Digest) -> Answer<'_, Holding<ForgettableValue>> {
        self.read(move |parts| {
            let found = holdings(parts)?.read_any(&key, &digest);
            let services = parts.services();
            let closed =
                services.and_then(|(services, member)| services.forgettable(member, &key, &digest));
            match closed {
                Some(holding) => Ok(holding?.map(shown)),
                None => to_response(found, shown),
            }
        })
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

fn to_response<T, U>(
    found: io::Result<Found<T>>,
    shown: impl FnOnce(T) -> U,
) -> Result<Holding<U>, Refusal> {
    match found {
        Ok(Found::Held(held)) => Ok(Holding::Held(shown(held))),
        Ok(Found::Lacking) => Ok(Holding::Lacking),
        Ok(Found::Forgotten) => Ok(Holding::Forgotten),
        Ok(Found::Absent) => Ok(Holding::Absent),
        Ok(Found::TooLong) => Err(Refusal::Invalid {
            reason: "the value is longer than the size class that its transaction declared: write \
                     it again with a larger class"
                .into(),
        }),
        Err(error) => {
            tracing::error!(%error, "cannot read or write data/forgettable");
            let reason = "its forgettable values cannot be read or written".into();
            Err(Refusal::Failed { reason })
        }
    }
}
