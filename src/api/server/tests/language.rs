//! Registers a language that accepts every query and every party, because these tests have no
//! application with one of its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::queries::{Language, Outline, ProvedQuery, Registration, Reveals};
use consortium_application::{QueryError, VerifyError};
use consortium_crypto::Digest;

struct AcceptsAll;

inventory::submit!(Registration(&AcceptsAll));

impl Language for AcceptsAll {
    fn is_query(&self, _: &[u8]) -> bool {
        true
    }

    fn outline(&self, _: &str, _: &BTreeMap<String, String>) -> Result<Outline, QueryError> {
        Ok(Outline {
            reveals: Reveals::Anything,
            first_key: Bytes::new(),
        })
    }

    fn verify(&self, _: &Digest, _: &Bytes) -> Result<ProvedQuery, VerifyError> {
        Ok(ProvedQuery::default())
    }

    fn check_party(&self, _: &str) -> Result<(), QueryError> {
        Ok(())
    }

    fn concerns(&self, _: &str, _: &[u8], _: Option<&str>) -> bool {
        false
    }
}
