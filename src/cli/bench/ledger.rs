//! Submits the benchmark's load to the ledger, spread over a few clients with random keys.

use std::sync::Arc;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::load::{Pace, Records, Service, UNDER_WAY_MAX, draw};
use crate::api::Wait;
use crate::application::kv::Operation;
use crate::blocks::Genesis;
use crate::cli::args::BenchArgs;
use crate::cli::failure::Failure;
use crate::cli::target::Targets;
use crate::client::{Client, Doors, Options, Rules};
use crate::crypto::{PublicKey, SecretKey};

/// The maximum number of client keys.
const KEYS_MAX: u32 = 8;
/// The maximum number of requests in flight. It is a little below the number that one member
/// accepts.
const CONNECTIONS_MAX: usize = 192;

/// The clients that submit to one ledger.
pub(crate) struct Ledger {
    clients: Vec<Client>,
    records: Records,
    wait: Wait,
}

impl Ledger {
    pub(crate) fn new(args: &BenchArgs, targets: &Targets, pace: Pace) -> Result<Self, Failure> {
        let Some(genesis) = &targets.genesis else {
            let what = "'bench' needs the genesis file to verify transaction results";
            return Err(Failure::usage(what, "add --genesis FILE"));
        };
        Ok(Self {
            records: Records::new(args.size)?,
            clients: clients(args, targets, pace, genesis)?,
            wait: args.wait.into(),
        })
    }
}

impl Service for Ledger {
    const NAME: &'static str = "bench";
    type Named = (PublicKey, u64);

    fn put(
        &self,
        number: u64,
    ) -> impl Future<Output = Result<Self::Named, String>> + Send + 'static {
        let index = usize::try_from(number).unwrap_or(0) % self.clients.len();
        let (client, wait) = (self.clients[index].clone(), self.wait);
        let (key, value) = self.records.get(number);
        let put = Operation::Put {
            key: key.as_bytes(),
            value: &value,
        };
        let operation = Bytes::from(put.to_bytes().unwrap_or_default());
        async move {
            let told = client.submit(operation, wait).await;
            let named = told.map(|submitted| (submitted.client, submitted.sequence));
            named.map_err(|error| error.to_string())
        }
    }
}

fn clients(
    args: &BenchArgs,
    targets: &Targets,
    pace: Pace,
    genesis: &Genesis,
) -> Result<Vec<Client>, Failure> {
    let rules = Rules::of(genesis)?;
    let per_group = usize::from(args.batch_signature);
    let (keys, under_way) = match pace {
        Pace::Rate(_) => (KEYS_MAX, UNDER_WAY_MAX),
        Pace::Closed(clients) => (clients.min(KEYS_MAX), clients as usize),
    };
    let options = Options {
        group_transactions_max: per_group,
        // The client signs several transactions together only if they queue up behind earlier
        // requests. Allow few requests in flight, so that such a queue forms.
        groups_under_way_max: match per_group {
            1 => under_way
                .div_ceil(keys as usize)
                .min(CONNECTIONS_MAX / keys as usize),
            _ => (under_way / (keys as usize * per_group)).clamp(1, 8),
        },
        limit: targets.limit,
        ..Options::default()
    };
    let doors = Arc::new(Doors(targets.doors()));
    let mut clients = Vec::new();
    for _ in 0..keys {
        let mut seed = Zeroizing::new([0; 32]);
        draw(&mut *seed)?;
        let secret = SecretKey::from_seed(*seed);
        let (doors, rules) = (Arc::clone(&doors), rules.clone());
        let client = Client::new(doors, rules, &genesis.parameters, secret, options.clone());
        clients.push(client);
    }
    Ok(clients)
}
