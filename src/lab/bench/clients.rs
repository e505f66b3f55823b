//! The clients that submit the load to a ledger. They use a few random keys, and verify the proof
//! of every result.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::{code_name, kv};
use consortium_blocks::Genesis;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_engine_client::committee::Height;
use consortium_engine_client::{Api, Client, ClientError, HttpTransport, Options, TrustRoot};
use tokio::sync::mpsc;

use crate::load::{IN_FLIGHT_MAX, Service};
use crate::workload::Workload;
use crate::{BenchError, Extension, Load, Pace, Payment, extension};

/// The maximum number of client keys.
const KEYS_MAX: u32 = 8;
/// The maximum number of requests in flight. It is a little below the number that one member
/// accepts.
const CONNECTIONS_MAX: usize = 192;

/// A transaction that the ledger has acknowledged.
pub(crate) struct Acknowledged {
    pub(crate) client: PublicKey,
    pub(crate) sequence: u64,
    pub(crate) height: Height,
}

/// The state that all clients of one measurement share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) genesis: Arc<Genesis>,
    pub(crate) workload: Workload,
    /// The number of transactions whose execution the members have proved.
    pub(crate) executed: Arc<AtomicU64>,
    /// How many of them were rejected.
    pub(crate) rejected: Arc<AtomicU64>,
    /// Ends the measurement if the members reject the credentials.
    pub(crate) denials: mpsc::Sender<ClientError>,
}

pub(crate) struct Clients {
    clients: Vec<Client>,
    shared: Shared,
    wait: Wait,
    /// Whether the application understands `put`, so that a result code other than 0 is a failure.
    has_put: bool,
    extension: Option<&'static dyn Extension>,
    /// The payments that the clients write instead of the usual values.
    payment: Option<Payment>,
}

impl Clients {
    /// Creates clients that can keep `load` in flight. They submit to the members at `apis`.
    pub(crate) fn new(shared: &Shared, load: &Load, apis: &[Api]) -> Result<Self, BenchError> {
        let rules = TrustRoot::of(&shared.genesis)?;
        let per_group = load.batch_signature;
        let (keys, in_flight) = match load.pace {
            Pace::Rate(_) => (KEYS_MAX, IN_FLIGHT_MAX),
            Pace::Closed(clients) => (clients.min(KEYS_MAX), clients as usize),
        };
        let options = Options {
            group_transactions_max: per_group,
            // The client signs several transactions together only if they queue up behind earlier
            // requests. Allow few requests in flight, so that such a queue forms.
            groups_under_way_max: match per_group {
                1 => in_flight
                    .div_ceil(keys as usize)
                    .min(CONNECTIONS_MAX / keys as usize),
                _ => (in_flight / (keys as usize * per_group)).clamp(1, 8),
            },
            limit: load.timeout,
            ..Options::default()
        };

        let transport = Arc::new(HttpTransport(apis.to_vec()));
        let parameters = &shared.genesis.parameters;
        let mut clients = Vec::new();
        for _ in 0..keys {
            let secret = SecretKey::from_seed(consortium_admin::random()?);
            let transport = transport.clone();
            let rules = rules.clone();
            let client = Client::new(transport, rules, parameters, secret, options.clone());
            let extensions = extension::registered();
            clients.push(extensions.fold(client, |client, extension| extension.guard(client)));
        }

        let name = parameters.application_name();
        let extension = extension::registered().find(|extension| extension.application() == name);
        Ok(Self {
            clients,
            shared: shared.clone(),
            wait: load.wait,
            has_put: name == kv::PLUGIN.name || extension.is_some(),
            extension,
            payment: None,
        })
    }

    /// Makes the clients write payments of this `kind`.
    pub(crate) fn paying(self, kind: Payment) -> Self {
        Self {
            payment: Some(kind),
            ..self
        }
    }

    fn payments(&self) -> &'static dyn Extension {
        self.extension
            .expect("only an application with an extension may be measured with payments")
    }

    /// Opens the accounts that payments refer to.
    pub(crate) async fn open_accounts(&self) -> Result<(), BenchError> {
        for operation in self.payments().openings() {
            self.submit(0, operation).await.map_err(BenchError::Fill)?;
        }
        Ok(())
    }

    /// Returns the next write of `writer`.
    pub(crate) fn next_operation(&self, writer: usize) -> Vec<u8> {
        let (key, value) = self.shared.workload.next();
        let Some(kind) = self.payment else {
            return put(&key, value);
        };

        // The key ends with a digit that counts up, so about every second payment is a refund.
        let is_refund = key[key.len() - 1].is_multiple_of(2);
        let (prefix, payment) = self.payments().payment(kind, writer, is_refund);
        put(&[prefix.as_bytes(), &key].concat(), payment.as_bytes())
    }

    async fn submit(&self, writer: usize, operation: Vec<u8>) -> Result<Submitted, String> {
        let client = &self.clients[writer % self.clients.len()];
        let submitted = client.submit(operation.into(), self.wait).await;
        let submitted = submitted.map_err(|error| {
            if error.is_access_denied() {
                // The first denial is enough, so a full channel does not matter.
                self.shared.denials.try_send(error.clone()).ok();
            }
            error.to_string()
        })?;

        if let Some(result) = &submitted.result {
            self.shared.executed.fetch_add(1, Ordering::Relaxed);
            if self.has_put && result.code != 0 {
                self.shared.rejected.fetch_add(1, Ordering::Relaxed);
                let code = result.code;
                let name = code_name(code).unwrap_or("unknown");
                return Err(format!("a write had the result code {code} ({name})"));
            }
        }

        Ok(submitted)
    }
}

impl Service for Clients {
    type Id = Acknowledged;

    async fn put(&self, writer: usize) -> Result<Acknowledged, String> {
        let submitted = self.submit(writer, self.next_operation(writer)).await?;
        Ok(Acknowledged {
            client: submitted.client,
            sequence: submitted.sequence,
            height: submitted.height,
        })
    }

    async fn fill(&self, writer: usize, numbers: Range<u64>) -> Result<(), String> {
        let value = self.shared.workload.fill_value();
        let keys = numbers.map(|number| self.shared.workload.fill_key(number));

        let Some(extension) = self.extension else {
            let puts = keys.map(|key| self.submit(writer, put(&key, value)));
            return futures_util::future::try_join_all(puts).await.map(drop);
        };

        let keys = keys.map(|key| Bytes::copy_from_slice(&key)).collect();
        let operation = extension.put_all(keys, Bytes::copy_from_slice(value))?;
        self.submit(writer, operation).await.map(drop)
    }
}

fn put(key: &[u8], value: &[u8]) -> Vec<u8> {
    let put = kv::Operation::Put { key, value };
    put.to_bytes().unwrap_or_default()
}
