//! The options of `bench`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::shared::engines::EngineArgs;
use crate::shared::founding::Tables;
use crate::shell::options::WaitFor;

#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// Size of the ledger to start. Several sizes, separated by commas, are measured in turn.
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        default_value = "4",
        value_parser = clap::value_parser!(u16).range(1..=64)
    )]
    pub(crate) members: Vec<u16>,
    /// Application of the ledger to start.
    #[arg(long, default_value = "kv")]
    pub(crate) application: String,
    /// Size of each operation in bytes.
    #[arg(long, default_value_t = 512)]
    pub(crate) size: usize,
    /// Keys to write.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) keys: KeyOrder,
    /// Write this many records of 100 bytes under random keys before the measurement.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) fill: u32,
    /// Make the members read the records of --fill from disk. Those records then have --size bytes.
    #[arg(long)]
    pub(crate) cold: bool,
    /// Take a checkpoint after this many MiB of operations [default: 1024].
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) checkpoint_mib: Option<u32>,
    /// Delay the traffic between members, so that a round trip takes this many milliseconds.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) round_trip_ms: Option<u32>,
    /// Members that the clients submit to [default: any, or follower with --round-trip-ms].
    #[arg(long, value_enum, value_name = "MEMBER")]
    pub(crate) submit_to: Option<Receiver>,
    /// Kill one follower before the measurement.
    #[arg(long, conflicts_with_all = ["beside", "compare_tls"])]
    pub(crate) one_down: bool,
    /// Measure the load again while other clients keep this many transactions in flight.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) flood: Option<u32>,
    /// Measure typed puts, and then transfers into and out of one account that has a balance.
    #[arg(
        long,
        conflicts_with_all = [
            "application", "size", "keys", "fill", "flood", "beside", "baseline", "compare_tls",
        ]
    )]
    pub(crate) transfers: bool,
    /// Program that the members run [default: this program].
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
    /// Afterwards, measure the same load on members that run this program.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["compare_tls", "profile"])]
    pub(crate) baseline: Option<PathBuf>,
    /// Durability and signing mode. Only R, the mode of a real ledger, is supported.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) mode: BenchMode,
    /// Maximum number of transactions that share one signature.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) batch_signature: u16,
    /// Open loop: send this many transactions per second, without waiting for results.
    #[arg(long, conflicts_with = "clients")]
    pub(crate) rate: Option<f64>,
    /// Closed loop: keep this many transactions in flight [default: 64].
    #[arg(long)]
    pub(crate) clients: Option<u32>,
    /// Duration of the measurement.
    #[arg(long, default_value_t = 20.0)]
    pub(crate) seconds: f64,
    /// Guarantee that each transaction waits for.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) wait: WaitFor,
    /// Storage engine for each member's local database.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) tables: Tables,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    /// Afterwards, start this system on the same machine and measure the same load.
    #[arg(long, value_enum, value_name = "STORE")]
    pub(crate) beside: Option<Store>,
    /// Compare the processor time of TLS with a token to plain HTTP, in this many rounds.
    #[arg(
        long,
        value_name = "ROUNDS",
        conflicts_with_all = ["beside", "profile"],
        value_parser = clap::value_parser!(u16).range(1..=100)
    )]
    pub(crate) compare_tls: Option<u16>,
    /// Path of the etcd program.
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// Write a flame graph of the members to FILE as SVG (needs perf and inferno).
    #[arg(long, value_name = "FILE")]
    pub(crate) profile: Option<PathBuf>,
}

/// The order in which keys are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyOrder {
    /// Each key falls at a random place among the others.
    #[default]
    Random,
    /// Each key follows the previous one.
    Ascending,
    /// Each write replaces a random one of the records of --fill.
    Existing,
}

/// The members that the clients submit to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Receiver {
    /// The client library chooses among all members.
    Any,
    /// Only the member that leads at the start.
    Leader,
    /// Only one member that does not lead at the start.
    Follower,
}

/// A system to compare the ledger with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Store {
    /// An etcd cluster of three members.
    Etcd,
}

/// The guarantees of a benchmark run, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum BenchMode {
    /// Unsigned and in memory.
    U,
    /// On disk without signatures.
    D,
    /// Signed, in memory.
    S,
    /// Signed, on disk and certified, as the ledger always runs.
    #[default]
    R,
}
