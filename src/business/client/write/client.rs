//! [`Client`], which adds the checks and calls of the business ledger to the engine's client.
//!
//! Invariants:
//! - The engine's client inside has the checks as its safeguard, so no call through `Deref` and no
//!   conversion skips them. Tested by
//!   `a_client_keeps_its_checks_when_it_is_converted`.

use std::ops::Deref;
use std::sync::Arc;

use consortium_blocks::{Genesis, Parameters};
use consortium_crypto::SecretKey;
use consortium_engine_client as engine;
use consortium_engine_client::unstable::{STALE_EPOCH_CODE, shared_of, with_safeguard};
use consortium_records::Code;

use super::guard::{Checks, Guard, Policy};
use super::uploads;
use crate::read::shared_queries::SharedQueries;
use crate::{AskError, ClientError, Members, Options, Transport, TrustRoot};

// The engine's client looks for this code when it follows the attempts of a former key.
const _: () = assert!(Code::StaleEpoch as u16 == STALE_EPOCH_CODE);

/// The state that a client's clones share, in addition to that of the engine's client.
pub(crate) struct Shared {
    engine: Arc<engine::unstable::Shared>,
    pub(super) uploads: uploads::Queue,
    pub(crate) queries: SharedQueries,
    pub(super) guard: Guard,
}

impl Deref for Shared {
    type Target = Arc<engine::unstable::Shared>;

    fn deref(&self) -> &Self::Target {
        &self.engine
    }
}

/// A client that signs transactions with one key, and verifies results and reads.
///
/// It dereferences to the [engine's client](engine::Client), which has `submit`, `put` and the
/// other calls that every ledger supports. Those calls refuse an operation that would publish a
/// secret, even after a conversion with `From`.
///
/// Clones are cheap and share one submission queue, so concurrent submissions are batched.
#[derive(Clone)]
pub struct Client {
    engine: engine::Client,
    pub(crate) shared: Arc<Shared>,
    pub(super) checks: Arc<Checks>,
}

impl Client {
    /// Creates a client that signs with `secret` for the ledger that `rules` describes.
    /// `parameters` must come from that ledger's genesis file.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime, because it spawns a background task.
    pub fn new(
        transport: Arc<dyn Transport>,
        rules: TrustRoot,
        parameters: &Parameters,
        secret: SecretKey,
        options: Options,
    ) -> Self {
        engine::Client::new(transport, rules, parameters, secret, options).into()
    }

    /// Creates a client that finds the members through one of `urls`, and that uses `key` both to
    /// sign and to authenticate. It needs no token and no certificate.
    ///
    /// # Errors
    ///
    /// Fails like [`Discovery::connect`](crate::Discovery::connect).
    pub async fn connect(
        urls: &[impl AsRef<str>],
        genesis: &Genesis,
        key: SecretKey,
        options: Options,
    ) -> Result<Self, ClientError> {
        let client = engine::Client::connect(urls, genesis, key, options).await?;
        Ok(client.into())
    }

    fn with_checks(engine: &engine::Client, shared: Arc<Shared>, policy: Policy) -> Self {
        let checks = Arc::new(Checks {
            shared: Arc::clone(&shared),
            policy,
        });
        Self {
            engine: with_safeguard(engine, checks.clone()),
            shared,
            checks,
        }
    }

    pub(super) fn with_policy(&self, policy: Policy) -> Self {
        Self::with_checks(&self.engine, Arc::clone(&self.shared), policy)
    }

    /// Returns a reader for the same members, with the same timeout.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the transport has no HTTP addresses.
    pub fn members(&self) -> Result<Members, ClientError> {
        self.engine.members().map(Members::from)
    }

    pub(crate) fn failed(&self, error: AskError) -> ClientError {
        self.shared.failed(error)
    }
}

impl Deref for Client {
    type Target = engine::Client;

    fn deref(&self) -> &Self::Target {
        &self.engine
    }
}

/// The result has the same key and queue, and new checks that have not cached any space yet.
impl From<engine::Client> for Client {
    fn from(client: engine::Client) -> Self {
        let engine = Arc::clone(shared_of(&client));
        let shared = Arc::new(Shared {
            uploads: uploads::Queue::new(),
            queries: SharedQueries::new(),
            guard: Guard::new(&engine.rules, &engine.parameters),
            engine,
        });
        Self::with_checks(&client, shared, Policy::default())
    }
}

impl From<Client> for engine::Client {
    fn from(client: Client) -> Self {
        client.engine
    }
}

#[cfg(test)]
mod tests {
    use consortium_api::{ProblemCode, Wait};
    use consortium_application::kv;
    use consortium_crypto::Digest;

    use super::*;
    use crate::HttpTransport;

    #[tokio::test]
    async fn a_client_keeps_its_checks_when_it_is_converted() {
        let parameters = Parameters {
            application: "records".into(),
            ..Parameters::default()
        };
        let client = engine::Client::from(Client::new(
            Arc::new(HttpTransport(Vec::new())),
            TrustRoot::unchecked(Digest::ZERO, 1),
            &parameters,
            SecretKey::from_seed([9; 32]),
            Options::default(),
        ));
        let submit = async |key: &[u8]| {
            let put = kv::Operation::Put { key, value: b"1" }.to_bytes().unwrap();
            client.submit(put.into(), Wait::Durable).await.unwrap_err()
        };

        let secret = submit(b"_private/pay/ann").await;
        assert!(secret.has_code(ProblemCode::Invalid), "{secret}");

        // This write passes the checks that need no request, and then finds no member.
        let public = submit(b"orders/1").await;
        let is_unreachable = matches!(public, ClientError::Unreachable { .. });
        assert!(is_unreachable, "{public}");
    }
}
