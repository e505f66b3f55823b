//! Measures a ledger. The load is spread over a few clients with random keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_admin::ClusterMember;
use consortium_api::{Chosen, Wait};
use consortium_application::kv::Operation;
use consortium_blocks::Genesis;
use consortium_client::{Api, AskError, Client, ClientError, Doors, Members, Options, Rules};
use consortium_crypto::{PublicKey, SecretKey};
use futures_util::future::{LocalBoxFuture, join_all};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::load::{IN_FLIGHT_MAX, Records, Service, measure};
use crate::report::Report;
use crate::resource_usage::Gauge;
use crate::{BenchError, Load, Pace, Profile, Progress};

/// The timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for acknowledged transactions to appear in the event stream.
const READ_BACK: Duration = Duration::from_secs(10);
/// The maximum number of client keys.
const KEYS_MAX: u32 = 8;
/// The maximum number of requests in flight. It is a little below the number that one member
/// accepts.
const CONNECTIONS_MAX: usize = 192;

/// The running ledger to measure.
pub struct Ledger<'a> {
    pub apis: Vec<Api>,
    pub genesis: Option<&'a Genesis>,
    /// The members whose processes and directories are known to be on this machine.
    pub local: Vec<&'a ClusterMember>,
}

impl<'a> Ledger<'a> {
    /// Applies `load`, and then checks that each acknowledged transaction executed exactly once.
    pub fn measure(
        self,
        load: Load,
        profile: Option<&'a Profile>,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Report, BenchError>> {
        Box::pin(async move {
            let first = self.executed().await?;
            let genesis = self.genesis.ok_or(BenchError::NoGenesis)?;
            let (denials, mut denied) = mpsc::channel(1);
            let clients = Clients {
                denials,
                records: Records::new(load.size_bytes)?,
                clients: clients(&load, &self.apis, genesis)?,
                wait: load.wait,
            };
            let gauge = Gauge::of(&self);
            let measured = tokio::select! {
                measured = measure(&clients, &load, &gauge, profile, progress) => measured?,
                Some(error) = denied.recv() => return Err(error.into()),
            };
            let counts = self
                .read_back(first, &measured.outcome.committed, load.timeout)
                .await?;
            Ok(Report::of(
                self.apis.len(),
                load.size_bytes,
                &measured,
                &counts,
            ))
        })
    }

    /// Returns the highest count of executed transactions that any member reports.
    async fn executed(&self) -> Result<u64, BenchError> {
        let statuses = join_all(self.apis.iter().map(|api| api.status(STATUS_TIMEOUT))).await;
        if let Some(most) = statuses.iter().flatten().map(|it| it.tip.sequence).max() {
            return Ok(most);
        }
        let error = AskError::of_all(statuses.into_iter().filter_map(Result::err));
        let is_denied = error.is_access_denied();
        if let AskError::Problem(problem) = error
            && is_denied
        {
            return Err(ClientError::Refused { problem }.into());
        }
        Err(BenchError::NoMember)
    }

    /// Reads the ledger's events, starting at sequence number `first`, and returns how often each
    /// transaction in `committed` occurs in them.
    async fn read_back(
        &self,
        first: u64,
        committed: &[(PublicKey, u64)],
        limit: Duration,
    ) -> Result<Vec<u64>, BenchError> {
        let mut counts: BTreeMap<_, u64> = committed.iter().map(|id| (*id, 0)).collect();
        let deadline = Instant::now() + READ_BACK;
        let mut events = Members::new(self.apis.iter().cloned(), limit).events(first);
        loop {
            let end = self.executed().await?;
            while events.position() < end {
                let step = timeout(limit, events.step()).await;
                let step = step
                    .unwrap_or_else(|_| Err(events.trouble().cloned().unwrap_or(AskError::Silent)));
                if let Chosen::Event(it) = step.map_err(BenchError::ReadBack)? {
                    let id = (it.event.client, it.event.client_sequence);
                    counts.entry(id).and_modify(|count| *count += 1);
                }
            }
            if counts.values().all(|count| *count > 0) || Instant::now() > deadline {
                return Ok(counts.into_values().collect());
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}

/// The clients that submit to one ledger.
struct Clients {
    clients: Vec<Client>,
    records: Records,
    wait: Wait,
    /// Ends the measurement if the members reject the credentials.
    denials: mpsc::Sender<ClientError>,
}

impl Service for Clients {
    type Id = (PublicKey, u64);

    fn put(&self, number: u64) -> impl Future<Output = Result<Self::Id, String>> + Send + 'static {
        let index = usize::try_from(number).unwrap_or(0) % self.clients.len();
        let (client, wait) = (self.clients[index].clone(), self.wait);
        let (key, value) = self.records.get(number);
        let put = Operation::Put {
            key: key.as_bytes(),
            value: &value,
        };
        let operation = Bytes::from(put.to_bytes().unwrap_or_default());
        let denials = self.denials.clone();
        async move {
            let result = client.submit(operation, wait).await;
            if let Err(error) = &result
                && error.is_access_denied()
            {
                // The first denial is enough, so a full channel does not matter.
                denials.try_send(error.clone()).ok();
            }
            let id = result.map(|submitted| (submitted.client, submitted.sequence));
            id.map_err(|error| error.to_string())
        }
    }
}

fn clients(load: &Load, apis: &[Api], genesis: &Genesis) -> Result<Vec<Client>, BenchError> {
    let rules = Rules::of(genesis)?;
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
    let transport = Arc::new(Doors(apis.to_vec()));
    let mut clients = Vec::new();
    for _ in 0..keys {
        let secret = SecretKey::from_seed(consortium_admin::random()?);
        let rules = rules.clone();
        let client = Client::new(
            transport.clone(),
            rules,
            &genesis.parameters,
            secret,
            options.clone(),
        );
        clients.push(client);
    }
    Ok(clients)
}
