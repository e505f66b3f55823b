//! Adds a timeout and a helpful error to the credential providers of `object_store`.
//!
//! Without configured credentials, the crate queries the cloud's instance metadata service. Outside
//! that cloud, the query may never be answered.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use object_store::{CredentialProvider, Error, Result};
use tokio::time::timeout;

use super::error_text;
use super::refusal::{Retry, StoreRefusal};

/// The time limit for obtaining credentials, including retries.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A credential provider whose errors list the places in which it looked.
#[derive(Debug)]
pub(super) struct ExplainedProvider<C> {
    pub(super) inner: Arc<dyn CredentialProvider<Credential = C>>,
    /// A description of the settings that can provide credentials.
    pub(super) places: &'static str,
}

impl<C: std::fmt::Debug + Send + Sync> CredentialProvider for ExplainedProvider<C> {
    type Credential = C;

    fn get_credential<'a, 'b>(&'a self) -> Pin<Box<dyn Future<Output = Result<Arc<C>>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let what = match timeout(ANSWER_TIMEOUT, self.inner.get_credential()).await {
                Ok(Ok(credential)) => return Ok(credential),
                Ok(Err(error)) => error_text(&error),
                Err(_) => format!("no response within {} s", ANSWER_TIMEOUT.as_secs()),
            };

            // Retry later, because the service may still be starting after a boot.
            let refusal = StoreRefusal {
                retry: Retry::Later,
                ..StoreRefusal::no_credentials(&what, self.places)
            };
            Err(Error::Generic {
                store: "credentials",
                source: refusal.into(),
            })
        })
    }
}
