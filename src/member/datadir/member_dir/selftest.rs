//! Measures the disk and the network to check that the configured timeouts can work.
//!
//! The time for one decision is estimated as the batch delay plus one round trip and one sync. The
//! test takes at most two seconds, and writes only a temporary file.
//!
//! `config check` is strict and uses the 99th percentile of the samples, because operators run it
//! when they choose the timeouts. A starting member is more lenient: it fails only if the timeout
//! would be too short even with an instant disk, and otherwise warns. Another process can keep a
//! disk busy for longer than the test lasts, which must not keep a member down, and the timeout
//! adapts at run time anyway.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use consortium_blocks::Genesis;
use consortium_committee::{MemberId, Sizes};
use consortium_replica::GATHER;
use serde::Serialize;

use crate::config::{CONFIG_FILE, Config, ConfigError, Timing};
use crate::error::NodeError;

/// The maximum number of syncs to measure.
const SYNCS_MAX: usize = 128;
/// No further sync is started after this time.
const SYNCS_TIME_MAX: Duration = Duration::from_millis(800);
/// The number of bytes written before each sync.
const WRITE_BYTES: usize = 4096;
/// The maximum number of members to probe.
const PEERS_MAX: usize = 16;
/// The number of round trips to each member.
const KNOCKS: usize = 4;
/// How long to wait for all probes.
const KNOCKS_TIME_MAX: Duration = Duration::from_millis(600);
/// The timeout of one round trip.
const KNOCK_MAX: Duration = Duration::from_millis(250);
/// The progress timeout must be at least this multiple of the decision time.
const TIMES_LEAST: u64 = 4;
/// There is no warning if the progress timeout is at least this multiple of the decision time.
const TIMES_CALM: u64 = 8;

/// A summary of measured durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Samples {
    /// The number of samples.
    pub count: usize,
    /// The shortest duration, in microseconds.
    pub fastest_us: u64,
    /// The 99th percentile, in microseconds.
    pub p99_us: u64,
}

/// The measurements of a self-test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Measured {
    /// The durations of syncing a file in `place`.
    pub sync: Samples,
    /// The data directory, or its parent if it does not exist yet.
    pub place: PathBuf,
    /// The round-trip times to the peer that would complete a quorum. For example, if a quorum
    /// needs two peers, this is the second fastest.
    pub round_trip: Samples,
    /// The number of members that responded. If it is 0, the round trips were measured on loopback.
    pub peers_answered: usize,
    /// How long a batch collects transactions, in microseconds.
    pub batch_us: u64,
}

/// The assessment of the `progress_timeout_least_ms` setting against the measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The timeout has a comfortable margin.
    Calm,
    /// The timeout works, but a brief delay may replace a healthy leader.
    Tight,
    /// The timeout is too short to work.
    Deadly,
}

impl Samples {
    /// Summarises `times`, or returns `None` if there are none.
    pub fn of(mut times: Vec<Duration>) -> Option<Self> {
        times.sort_unstable();
        let count = times.len();
        let us = |time: &Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);

        Some(Self {
            count,
            fastest_us: us(times.first()?),
            p99_us: us(times.get((count * 99).div_ceil(100) - 1)?),
        })
    }
}

impl Measured {
    /// Returns the time of one decision in microseconds, using the statistic that `pick` selects.
    fn decision_us(&self, pick: impl Fn(&Samples) -> u64) -> u64 {
        self.batch_us + pick(&self.round_trip) + pick(&self.sync)
    }

    /// Returns the lowest timeout in milliseconds that works at the 99th percentile.
    pub fn works_ms(&self) -> u64 {
        (TIMES_LEAST * self.decision_us(|samples| samples.p99_us)).div_ceil(1_000)
    }

    /// Returns the lowest timeout in milliseconds that has a comfortable margin.
    pub fn calm_ms(&self) -> u64 {
        (TIMES_CALM * self.decision_us(|samples| samples.p99_us)).div_ceil(1_000)
    }

    /// Returns the lowest timeout in milliseconds that could work if every sync and round trip were
    /// as fast as the fastest one measured.
    pub fn floor_ms(&self) -> u64 {
        (TIMES_LEAST * self.decision_us(|samples| samples.fastest_us)).div_ceil(1_000)
    }

    /// Assesses the configured timeouts strictly, as `config check` does.
    pub fn judge(&self, timing: &Timing) -> Verdict {
        self.verdict(timing, self.works_ms())
    }

    /// Assesses the configured timeouts leniently, as a starting member does.
    pub fn judge_start(&self, timing: &Timing) -> Verdict {
        let without_disk_us = self.batch_us + self.round_trip.fastest_us;
        self.verdict(timing, (TIMES_LEAST * without_disk_us).div_ceil(1_000))
    }

    fn verdict(&self, timing: &Timing, works_ms: u64) -> Verdict {
        match timing.progress_timeout_least_ms {
            least if least < works_ms => Verdict::Deadly,
            least if least < self.calm_ms() => Verdict::Tight,
            _ => Verdict::Calm,
        }
    }

    /// Explains why the timeout in `timing` is too short or has too little margin. The text
    /// includes the measurements and the values that would work.
    pub fn explain(&self, timing: &Timing, works_ms: u64) -> String {
        let least = timing.progress_timeout_least_ms;
        let calm = self.calm_ms();
        let ms = |us: u64| format!("{}.{:03} ms", us / 1_000, us % 1_000);
        let samples =
            |samples: &Samples| format!("{} to {}", ms(samples.fastest_us), ms(samples.p99_us));

        format!(
            "progress_timeout_least_ms = {least}: collecting a batch takes {}, a round trip with \
             {} takes {}, and a sync in {} takes {}. Use at least {works_ms}, or {calm} for a safe \
             margin",
            ms(self.batch_us),
            self.with(),
            samples(&self.round_trip),
            self.place.display(),
            samples(&self.sync),
        )
    }

    /// Describes the peers to which the round trips were measured.
    pub fn with(&self) -> String {
        match self.peers_answered {
            0 => "this machine itself (no member answered)".into(),
            1 => "1 member".into(),
            count => format!("{count} members"),
        }
    }
}

/// Measures syncs in `data`, or in its parent if it does not exist, and round trips to `peers`. The
/// peers are given as `host:port`, and a quorum needs `needed` of them.
///
/// # Errors
///
/// Fails if the temporary file cannot be written.
pub fn measure(data: &Path, peers: &[String], needed: usize) -> io::Result<Measured> {
    let parent = data.parent().unwrap_or(data);
    let place = if data.is_dir() { data } else { parent };
    let (round_trip, peers_answered) = round_trips(peers, needed)?;

    Ok(Measured {
        sync: syncs(place)?,
        place: place.to_owned(),
        round_trip,
        peers_answered,
        batch_us: GATHER.0,
    })
}

/// Runs the self-test at startup. Fails if the timeouts cannot work, and warns if they have too
/// little margin.
pub fn try_timing(
    dir: &Path,
    config: &Config,
    genesis: &Genesis,
    me: &MemberId,
) -> Result<(), NodeError> {
    let measured = run(dir, config, genesis, me).map_err(|source| {
        let what = format!("self-test in {}", dir.join(&config.data).display());
        NodeError::System { what, source }
    })?;

    match measured.judge_start(&config.timing) {
        Verdict::Calm => {}
        Verdict::Tight => {
            let why = measured.explain(&config.timing, measured.works_ms());
            tracing::warn!("timeouts are tight: {why}");
        }
        Verdict::Deadly => {
            let place = dir.join(CONFIG_FILE).display().to_string();
            let reason = measured.explain(&config.timing, measured.floor_ms());
            return Err(ConfigError::Refused { place, reason }.into());
        }
    }

    Ok(())
}

/// Calls [`measure`] with the data directory of member `me` and the other founders' addresses.
///
/// # Errors
///
/// Fails if the temporary file cannot be written.
pub fn run(dir: &Path, config: &Config, genesis: &Genesis, me: &MemberId) -> io::Result<Measured> {
    let mut addresses = Vec::new();
    for founder in &genesis.founders {
        let id = MemberId::of(&founder.identity);
        if id != *me {
            let address = config
                .neighbours
                .address_of(&id, &founder.name, &founder.address);
            addresses.push(address.to_owned());
        }
    }

    let needed = Sizes::of(genesis.founders.len().max(1)).q - 1;
    measure(&dir.join(&config.data), &addresses, needed)
}

fn syncs(place: &Path) -> io::Result<Samples> {
    let path = place.join(format!("selftest.{}.tmp", std::process::id()));
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).open(&path);
    let measured = file.and_then(|mut file| time_syncs(&mut file));

    // Remove the file even if the measurement has failed.
    let removed = fs::remove_file(&path);
    let times = measured?;
    removed?;
    Samples::of(times).ok_or_else(|| io::Error::other("no sync was measured"))
}

/// Times syncs with the same pattern as the log, which overwrites a preallocated file sequentially.
fn time_syncs(file: &mut File) -> io::Result<Vec<Duration>> {
    file.write_all(&vec![0; SYNCS_MAX * WRITE_BYTES])?;
    file.sync_all()?;
    file.seek(SeekFrom::Start(0))?;

    let start = Instant::now();
    let mut times = Vec::new();
    while times.len() < SYNCS_MAX && (times.is_empty() || start.elapsed() < SYNCS_TIME_MAX) {
        file.write_all(&[1; WRITE_BYTES])?;
        let before = Instant::now();
        file.sync_data()?;
        times.push(before.elapsed());
    }

    Ok(times)
}

/// Measures the round trips to `peers`. Returns the samples of the slowest among the `needed`
/// fastest peers, and the number of peers that responded.
fn round_trips(peers: &[String], needed: usize) -> io::Result<(Samples, usize)> {
    let (sender, receiver) = sync_channel(PEERS_MAX);
    for peer in peers.iter().filter(|peer| !peer.is_empty()).take(PEERS_MAX) {
        let sender = sender.clone();
        let peer = peer.clone();
        // Resolving a name can take long, so the thread is detached and we wait only until a
        // deadline.
        let time_connects = move || sender.send(Samples::of(time_connects(&peer)));
        thread::Builder::new()
            .name("knock".into())
            .spawn(time_connects)?;
    }
    drop(sender);

    let deadline = Instant::now() + KNOCKS_TIME_MAX;
    let mut answers: Vec<Samples> = Vec::new();
    while let Ok(answer) = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()))
    {
        answers.extend(answer);
    }

    answers.sort_by_key(|samples| samples.p99_us);
    let slowest = needed.clamp(1, answers.len().max(1)) - 1;
    match answers.get(slowest) {
        Some(samples) => Ok((*samples, answers.len())),
        None => Ok((loopback()?, 0)),
    }
}

fn loopback() -> io::Result<Samples> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let times = time_connects(&listener.local_addr()?.to_string());
    Samples::of(times)
        .ok_or_else(|| io::Error::other("cannot connect to this machine over loopback"))
}

/// Times TCP connections to the first responding address of the peer `name` (`host:port`).
fn time_connects(name: &str) -> Vec<Duration> {
    let found = name.to_socket_addrs().into_iter().flatten();
    time_connects_to(found)
}

/// Times TCP connections to the first of the given addresses that responds.
pub fn time_connects_to(found: impl Iterator<Item = SocketAddr>) -> Vec<Duration> {
    let mut timed = found.map(time_connects_at);
    let answered = timed.find(|times| !times.is_empty());
    answered.unwrap_or_default()
}

fn time_connects_at(address: SocketAddr) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..KNOCKS {
        let before = Instant::now();
        match TcpStream::connect_timeout(&address, KNOCK_MAX) {
            Ok(_) => times.push(before.elapsed()),
            Err(_) => break,
        }
    }
    times
}
