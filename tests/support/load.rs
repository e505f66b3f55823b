//! Clients that continuously write and read, and record a [`History`] for `judge`.
//!
//! A put is recorded before it is sent, and its response after it arrives, so the recorded interval
//! always contains the real one. Every put has a different value.

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium::api::{Submitted, Wait};
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, ClientError, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use tokio::time::{Interval, interval};

use super::history::{Acknowledgement, History, Place, Put, Read};

/// The number of keys that the clients overwrite.
const REGISTERS: usize = 16;
/// The number of puts for each read.
const READ_EVERY: usize = 8;
/// How long a client waits for a response.
const LIMIT: Duration = Duration::from_secs(60);

/// The concurrency and rate of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    pub(crate) clients: usize,
    /// The number of puts that each client has in flight.
    pub(crate) under_way: usize,
    /// The approximate limit on the puts of all clients in a second, if there is one.
    pub(crate) per_second: Option<NonZeroU32>,
}

/// Clients that run until they are told to finish.
pub(crate) struct Load {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

/// The timer that the clients share to limit their rate.
type Turns = tokio::sync::Mutex<Interval>;

struct Shared {
    name: String,
    began: Instant,
    stops: AtomicBool,
    number: AtomicUsize,
    seen: Mutex<Seen>,
    changed: Condvar,
}

#[derive(Default)]
struct Seen {
    history: History,
    acknowledged: usize,
}

impl Load {
    /// Starts clients of the members at `apis`. `name` makes the values of this run unique.
    pub(crate) fn start(name: &str, genesis: &Path, apis: &[String], size: Size) -> Self {
        let shared = Arc::new(Shared {
            name: name.into(),
            began: Instant::now(),
            stops: AtomicBool::new(false),
            number: AtomicUsize::new(0),
            seen: Mutex::default(),
            changed: Condvar::new(),
        });
        let text = std::fs::read_to_string(genesis).expect("a genesis document");
        let genesis = Genesis::from_json(&text).expect("a genesis document");
        let apis = apis.iter().map(|api| Api::new(api).expect("an address"));
        let (apis, run): (Vec<Api>, _) = (apis.collect(), Arc::clone(&shared));
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.expect("a runtime");
            runtime.block_on(run.clients(&genesis, &apis, size));
        });
        Self { shared, thread }
    }

    /// Waits until `more` further puts have been acknowledged.
    pub(crate) fn wait_for(&self, more: usize) {
        let seen = self.shared.seen();
        let wanted = seen.acknowledged + more;
        let waited = self
            .shared
            .changed
            .wait_timeout_while(seen, LIMIT, |seen| seen.acknowledged < wanted);
        let (seen, ended) = waited.unwrap_or_else(PoisonError::into_inner);
        let lacking = wanted.saturating_sub(seen.acknowledged);
        assert!(
            !ended.timed_out(),
            "{lacking} of {more} responses did not arrive"
        );
    }

    /// Waits for the requests in flight, stops the clients, and returns their history.
    pub(crate) fn finish(self) -> History {
        self.shared.stops.store(true, Ordering::Relaxed);
        self.thread.join().expect("clients do not panic");
        std::mem::take(&mut self.shared.seen().history)
    }
}

impl Shared {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("the time fits in 64 bits")
    }

    async fn clients(self: Arc<Self>, genesis: &Genesis, apis: &[Api], size: Size) {
        let rules = TrustRoot::of(genesis).expect("a valid genesis file");
        let mut tasks = tokio::task::JoinSet::new();
        let pace = size.per_second.map(|count| {
            // The timer catches up on missed ticks, so the average rate is the requested one.
            Arc::new(Turns::new(interval(Duration::from_secs(1) / count.get())))
        });
        for number in 0..size.clients {
            // Predictable keys are good enough for a test.
            let mut seed = [7; 32];
            seed[..8].copy_from_slice(&number.to_le_bytes());
            let options = Options {
                limit: LIMIT,
                ..Options::grouping()
            };
            let client = Client::new(
                Arc::new(HttpTransport(apis.to_vec())),
                rules.clone(),
                &genesis.parameters,
                SecretKey::from_seed(seed),
                options,
            )
            .without_lookups();
            for _ in 0..size.under_way {
                let (run, client, apis) = (Arc::clone(&self), client.clone(), apis.to_vec());
                let pace = pace.clone();
                tasks.spawn(async move { run.client(&client, &apis, pace.as_deref()).await });
            }
        }
        while let Some(ended) = tasks.join_next().await {
            ended.expect("a client does not panic");
        }
    }

    async fn client(&self, client: &Client, apis: &[Api], pace: Option<&Turns>) {
        while !self.stops.load(Ordering::Relaxed) {
            if let Some(pace) = pace {
                pace.lock().await.tick().await;
            }
            let number = self.number.fetch_add(1, Ordering::Relaxed);
            let key = format!("register-{}", number % REGISTERS);
            // A space with fields accepts this value too.
            let value = format!(r#"{{"mark":"{}-{number}"}}"#, self.name);
            let put = Operation::Put {
                key: key.as_bytes(),
                value: value.as_bytes(),
            };
            let operation = Bytes::from(put.to_bytes().expect("a short key and value"));
            let slot = self.note(key.clone(), value);
            self.answer(slot, client.submit(operation, Wait::Durable).await);
            if number.is_multiple_of(READ_EVERY) {
                let api = &apis[number / READ_EVERY % apis.len()];
                self.read(api, &key).await;
            }
        }
    }

    fn note(&self, key: String, value: String) -> usize {
        let mut seen = self.seen();
        // The time is read under the lock, so that the puts are recorded in order of time.
        let sent_us = self.now_us();
        let acknowledged = None;
        seen.history.puts.push(Put {
            key,
            value,
            sent_us,
            acknowledged,
        });
        seen.history.puts.len() - 1
    }

    fn answer(&self, slot: usize, answer: Result<Submitted, ClientError>) {
        let at_us = self.now_us();
        let mut seen = self.seen();
        match answer {
            Ok(submitted) if submitted.result.as_ref().is_some_and(|r| r.code == 0) => {
                let height = submitted.height.0;
                let index = submitted.index.map_or(u64::MAX, u64::from);
                let place = Place { height, index };
                seen.history.puts[slot].acknowledged = Some(Acknowledgement { at_us, place });
                seen.acknowledged += 1;
            }
            Ok(submitted) => seen.history.refused.push(format!("{submitted:?}")),
            // The outcome is unknown, so the put is allowed to execute or not.
            Err(ClientError::TimedOut { .. } | ClientError::Unreachable { .. }) => {}
            Err(error) => seen.history.refused.push(error.to_string()),
        }
        self.changed.notify_all();
    }

    async fn read(&self, api: &Api, key: &str) {
        // A member may be down or slow, so a failed read is not recorded.
        let Ok(value) = api.value(key.as_bytes(), false, LIMIT / 60).await else {
            return;
        };
        let bytes = value.value.and_then(|text| value.encoding.read(&text));
        let read = Read {
            key: key.into(),
            value: bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
            height: value.height.0,
        };
        self.seen().history.reads.push(read);
    }
}
