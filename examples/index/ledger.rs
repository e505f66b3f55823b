//! The client side of the example: loads entries with concurrent clients, reads them back with
//! proofs, and compares the members' states.
//!
//! The ledger is found through the `cluster.json` that `consortium dev` writes, and all proofs are
//! verified against its genesis file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use rand::TryRng;
use rand::rngs::SysRng;

use super::Failed;

/// The number of concurrent clients.
const CLIENTS: usize = 8;
/// The number of keys that a client reads at once.
const READS: usize = 1024;
/// The timeout for a request.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the path of the `consortium` binary in the same target directory as this example.
pub(crate) fn program() -> Result<PathBuf, Failed> {
    let here = std::env::current_exe()?;
    let folder = here.parent().and_then(Path::parent);
    let program = folder.map(|folder| folder.join("consortium"));
    let program = program.filter(|path| path.exists());
    program.ok_or_else(|| "build it first: cargo build --release --bin consortium".into())
}

/// A running ledger with its clients.
pub(crate) struct Ledger {
    folder: PathBuf,
    pub(crate) doors: Vec<Api>,
    dirs: Vec<PathBuf>,
    clients: Vec<Client>,
    /// The longest latency of any submission, in microseconds.
    slowest_us: AtomicU64,
}

impl Ledger {
    /// Connects to the ledger that `consortium dev` runs in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Self, Failed> {
        let cluster = fs::read_to_string(dir.join("cluster.json"))?;
        let cluster: serde_json::Value = serde_json::from_str(&cluster)?;
        let genesis = cluster["genesis"]
            .as_str()
            .ok_or("cluster.json has no genesis file")?;
        let genesis = Genesis::from_json(&fs::read_to_string(genesis)?)?;
        let members = cluster["members"]
            .as_array()
            .ok_or("cluster.json lists no members")?;
        let text = |member: &serde_json::Value, field: &str| -> Result<String, Failed> {
            Ok(member[field]
                .as_str()
                .ok_or("a member in cluster.json lacks a field")?
                .to_owned())
        };
        let mut doors = Vec::new();
        let mut dirs = Vec::new();
        for member in members {
            doors.push(Api::new(&text(member, "api")?)?);
            dirs.push(PathBuf::from(text(member, "dir")?));
        }
        let rules = TrustRoot::of(&genesis)?;
        let mut run = [0; 8];
        SysRng.try_fill_bytes(&mut run)?;
        let clients = (0..CLIENTS).map(|number| {
            // These keys are weak, which is acceptable only because they protect nothing.
            let mut seed = [0; 32];
            seed[..8].copy_from_slice(&run);
            seed[8] = u8::try_from(number).unwrap_or(u8::MAX);
            let options = Options {
                limit: LIMIT,
                ..Options::grouping()
            };
            let transport = Arc::new(HttpTransport(doors.clone()));
            let secret = SecretKey::from_seed(seed);
            Client::new(
                transport,
                rules.clone(),
                &genesis.parameters,
                secret,
                options,
            )
        });
        let clients = clients.collect();
        Ok(Self {
            folder: dir.to_owned(),
            doors,
            dirs,
            clients,
            slowest_us: AtomicU64::new(0),
        })
    }

    /// Returns the longest latency of any submission.
    pub(crate) fn slowest(&self) -> Duration {
        Duration::from_micros(self.slowest_us.load(Ordering::Relaxed))
    }

    /// Submits all `puts`, divided evenly between the clients. Each client has up to `under_way`
    /// outstanding.
    pub(crate) async fn load(
        &self,
        puts: &[(String, String)],
        under_way: usize,
    ) -> Result<(), Failed> {
        let share = puts.len().div_ceil(CLIENTS).max(1);
        let loads = puts
            .chunks(share)
            .zip(&self.clients)
            .map(|(puts, client)| async move {
                let puts = stream::iter(puts).map(Ok::<_, Failed>);
                puts.try_for_each_concurrent(under_way, |(key, value)| async move {
                    let put = Operation::Put {
                        key: key.as_bytes(),
                        value: value.as_bytes(),
                    };
                    let put = Bytes::from(put.to_bytes()?);
                    let start = Instant::now();
                    let told = client.submit(put, Wait::Durable).await;
                    let told = told.map_err(|error| format!("{key}: {error}"))?;
                    let took = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
                    self.slowest_us.fetch_max(took, Ordering::Relaxed);
                    match told.result.map(|outcome| outcome.code) {
                        Some(0) => Ok(()),
                        other => Err(format!("{key}: code {other:?}").into()),
                    }
                })
                .await
            });
        futures_util::future::try_join_all(loads).await?;
        Ok(())
    }

    /// Compares the members' states, reads back `wanted`, and verifies the members' directories.
    pub(crate) async fn check(&self, wanted: &BTreeMap<String, String>) -> Result<(), Failed> {
        // Compare first, because a member that lags would still return the old values.
        self.compare().await?;
        let start = Instant::now();
        let count = self.read_all(wanted).await?;
        let seconds = start.elapsed().as_secs_f64();
        println!("read certified    {count} in {seconds:.1} s");
        self.verify()
    }

    /// Reads every key with its proof, divided evenly between the clients.
    async fn read_all(&self, wanted: &BTreeMap<String, String>) -> Result<usize, Failed> {
        let entry = |(key, value): (&String, &String)| (key.clone().into(), value.clone().into());
        let entries: Vec<(Bytes, Bytes)> = wanted.iter().map(entry).collect();
        let shares = entries.chunks(entries.len().div_ceil(CLIENTS).max(1));
        let reads = shares.zip(&self.clients).map(|(share, client)| {
            let (share, client) = (share.to_vec(), client.clone());
            tokio::spawn(async move { read_back(&client, &share).await })
        });
        for read in reads.collect::<Vec<_>>() {
            read.await??;
        }
        Ok(wanted.len())
    }

    /// Waits until all members are at the same height, and compares their state digests.
    async fn compare(&self) -> Result<(), Failed> {
        let start = Instant::now();
        loop {
            let mut tips = BTreeSet::new();
            for door in &self.doors {
                let status = door.status(LIMIT).await;
                let status = status.map_err(|error| format!("{}: {error}", door.base()))?;
                tips.insert((status.tip.height, status.tip.state_digest));
            }
            let heights: BTreeSet<_> = tips.iter().map(|(height, _)| *height).collect();
            if let ([(height, digest)], 1) =
                (tips.iter().collect::<Vec<_>>().as_slice(), heights.len())
            {
                println!("state digest      {digest} at height {height}, at every member");
                return Ok(());
            }
            if heights.len() == 1 {
                return Err(format!("members differ at one height: {tips:?}").into());
            }
            if start.elapsed() > LIMIT {
                return Err(format!("members did not reach the same height: {tips:?}").into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Runs `consortium verify` on each member's directory.
    fn verify(&self) -> Result<(), Failed> {
        let program = program()?;
        for member in &self.dirs {
            let mut command = Command::new(&program);
            command
                .args(["verify", "--genesis"])
                .arg(self.folder.join("genesis.json"));
            let output = command.arg("--dir").arg(member).output()?;
            match output.status.code() {
                Some(0) => println!("verified          {}", member.display()),
                Some(4) => {
                    let found = String::from_utf8_lossy(&output.stderr);
                    return Err(format!("{}: {found}", member.display()).into());
                }
                _ => {
                    let said = String::from_utf8_lossy(&output.stderr);
                    return Err(format!("{} not verified: {said}", member.display()).into());
                }
            }
        }
        Ok(())
    }
}

/// Checks with proofs that the ledger contains `entries`.
async fn read_back(client: &Client, entries: &[(Bytes, Bytes)]) -> Result<(), Failed> {
    for entries in entries.chunks(READS) {
        let reads = entries.iter().map(|(key, _)| client.get(key));
        let values = futures_util::future::try_join_all(reads).await?;
        for ((key, want), found) in entries.iter().zip(values) {
            if found.value.as_ref() != Some(want) {
                return Err(format!("{key:?}: the proof shows {:?}", found.value).into());
            }
        }
    }
    Ok(())
}
