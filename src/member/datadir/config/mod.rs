//! The settings of one member, which come from `member.toml` and the environment.
//!
//! Every setting has a default. An environment variable overrides the file, and an unknown key is
//! an error. Parameters that must be the same for all members are in `blocks::Genesis` instead.

mod api;
mod engine_name;
mod file;
mod memory;
mod text;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_bootstrap::Pin;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_fsm::PaceOptions;
use consortium_machine::Span;
use consortium_storage::unless_absent;
use consortium_util::fs::replace_file;
use consortium_util::text_file;
use serde::{Deserialize, Serialize};

pub use self::engine_name::is_engine_name;
pub use self::file::is_host_name;
pub use self::memory::{default_cache_bytes, memory_limit_bytes};

/// The name of the settings file in a member's directory.
pub const CONFIG_FILE: &str = "member.toml";
/// The prefix of the environment variables that override settings.
pub const VARIABLE_PREFIX: &str = "CONSORTIUM_";

/// The settings of one member. Every key has a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// Whether the API admits the keys of all members and of their named clients. The member then
    /// requires credentials, and creates a certificate unless it has one or is behind a proxy.
    pub api_ledger_keys: bool,
    /// The URL at which holders of those keys reach the API. If it is empty, it consists of the
    /// host of the member's address on the ledger and the port of `listen_api`.
    pub api_url: String,
    /// The file with the certificate of a proxy that terminates TLS at `api_url`, or `ca` if
    /// clients should verify the proxy with their certificate authorities.
    pub api_proxy_certificate: String,
    /// The requests or transactions per second that all keys of one company may send together, or
    /// 0 for no limit. Lower it if a partner's applications slow down your own.
    pub api_company_rate: u32,
    /// The PEM file with the API's certificate chain, relative to the member's directory. If it is
    /// empty, the API uses plain HTTP or an automatic certificate.
    pub api_certificate: PathBuf,
    /// The PEM file with the certificate's private key.
    pub api_key: PathBuf,
    /// The PEM file with the CAs that issue client certificates, or empty if there are none.
    pub api_client_ca: PathBuf,
    /// Whether other machines may reach the API although it lacks TLS or credentials.
    ///
    /// New member directories get `false`. If the key is absent, the member starts anyway and
    /// prints a warning.
    pub api_open: Option<bool>,
    /// The host names under which clients may reach the member.
    ///
    /// Omitting the key is not the same as giving an empty list. New member directories get
    /// `api_hosts = []`. A member without the key may be behind a proxy whose host name is not in
    /// any list. It therefore serves requests for unlisted host names, and only logs a warning.
    pub api_hosts: Option<Vec<String>>,
    /// The number of seconds after which an idle HTTP connection is closed.
    pub api_idle_seconds: u64,
    /// Whether the overlay may send small messages over UDP.
    pub datagrams: bool,
    /// The percentage of outgoing datagrams to drop deliberately, for testing.
    pub datagram_loss_percent: u8,
    /// The member warns if less than this many MiB are free on the disk of its data. Raise it if
    /// other programs can fill that disk quickly, and lower it if the disk is meant to be small.
    pub disk_free_min_mib: u32,
    /// With the overlays `hyparview`, `brahms` and `basalt`, a member that has more peers than this
    /// keeps links to only about half as many, and to the committee while it has a seat. Raise it
    /// above the number of members and observers to keep links to all of them.
    pub links_target: u16,
    /// The interval between log lines with the overlay's statistics, or 0 for none.
    pub statistics_seconds: u32,
    /// How long to keep blocks and events that no checkpoint needs any more. Raise it if an archive
    /// or a follower can be down for longer. If it is not set, but `keep_blocks` was raised or
    /// `keep_checkpoints` lowered, it is 0, because the operator has already chosen what to keep.
    pub keep_hours: u32,
    /// The maximum size of the log that is kept only because of `keep_hours`, in MiB. The member
    /// keeps less if its disk is short of space.
    pub keep_log_mib: u32,
    /// The age of a view at which this member requests a new one with fresh consensus keys, or 0 if
    /// it never does. The shortest period on the committee applies to all members. A shorter period
    /// makes stolen keys useless for more of the chain, but each view makes saved proofs larger.
    pub key_rotation_hours: u32,
    /// The memory in which `records` keeps recently written values, in MiB. With 0, it is an eighth
    /// of the memory that the process may use, up to 4 GiB. A larger cache reads and writes the
    /// disk less often if the state does not fit into it.
    pub state_cache_mib: u32,
    /// The name to display. If it is empty, the name in the genesis file is used.
    pub name: String,
    /// The path of the genesis file, relative to the member's directory.
    pub genesis: PathBuf,
    /// The directory for the log, the local database and snapshots, relative to the member's
    /// directory.
    pub data: PathBuf,
    /// The address on which to accept connections from other members. Port 0 selects a free port.
    pub listen_p2p: SocketAddr,
    /// The address of the HTTP API. Port 0 selects a free port.
    pub listen_api: SocketAddr,
    /// The storage engine of the local database, `redb` or `sled`.
    pub tables: String,
    /// The timeouts. In the file, these are top-level keys.
    #[serde(flatten)]
    pub timing: Timing,
    /// The limits on memory, disk, threads and bandwidth. In the file, these are top-level keys.
    #[serde(flatten)]
    pub resources: Resources,
    /// The log level, from `error` to `trace`, or a filter by module.
    pub log_level: String,
    /// Whether the member signs transactions on behalf of HTTP callers, using its own client key.
    /// Anyone who can reach the HTTP API can then submit unsigned JSON operations. This is meant
    /// for the `dev` command.
    pub signs_operations: bool,
    /// Whether this process starts outside the committee and follows the chain. It must be false
    /// for a founder (a member listed in the genesis file), and true for everyone else.
    pub observer: bool,
    /// A trusted view and the digest of the block that started it. The member follows only a chain
    /// that contains this block. In the file it is written as `VIEW:DIGEST`, or is empty.
    #[serde(with = "pin_text")]
    pub pin: Option<Pin>,
    /// The settings for the gossip overlay, the observers and the overrides of peers' addresses. In
    /// the file, these are top-level keys.
    #[serde(flatten)]
    pub neighbours: Neighbours,
}

/// Serialises the `pin` setting, with an empty string for `None`.
mod pin_text {
    use consortium_bootstrap::Pin;
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::ref_option, reason = "serde passes each field by reference")]
    pub(super) fn serialize<S: Serializer>(pin: &Option<Pin>, to: S) -> Result<S::Ok, S::Error> {
        match pin {
            Some(pin) => to.collect_str(pin),
            None => to.serialize_str(""),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Pin>, D::Error> {
        let text = String::deserialize(from)?;
        if text.is_empty() {
            return Ok(None);
        }

        let pin = text
            .parse()
            .map_err(|error| serde::de::Error::custom(format!("pin = {error}")))?;
        Ok(Some(pin))
    }
}

/// The limits on a member's use of its machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// The size of the local database's cache, in MiB. A larger cache speeds up reads of old blocks
    /// and results.
    pub tables_cache_mib: u32,
    /// The maximum size of a log file, in MiB. The log is pruned in whole files, so smaller files
    /// free space sooner.
    pub log_file_mib: u32,
    /// The number of threads that verify signatures. With 0, there is one per processor, up to 8.
    pub verify_threads: usize,
    /// Whether to delete the blocks below the oldest retained checkpoint.
    pub prune: bool,
    /// The number of checkpoints to retain and serve to new members. It must be at least 1.
    pub keep_checkpoints: u32,
    /// The number of blocks to retain below the oldest retained checkpoint.
    pub keep_blocks: u64,
    /// The total bandwidth for sending data to new members, in MiB per second. It must be at
    /// least 1. Existing members that are catching up share a separate budget of the same size.
    pub serve_mib_per_second: u32,
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            tables_cache_mib: 16,
            log_file_mib: 64,
            verify_threads: 0,
            prune: true,
            keep_checkpoints: 2,
            keep_blocks: 0,
            serve_mib_per_second: 256,
        }
    }
}

/// The timeouts after which a member replaces the leader or assumes that messages were lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    /// The initial progress timeout in milliseconds: how long the leader may make no progress
    /// before it is replaced. Once the member has measured how long blocks take, it adapts the
    /// timeout to those measurements.
    pub progress_timeout_first_ms: u64,
    /// The lower bound of the progress timeout. A lower value replaces a crashed leader sooner, but
    /// may also replace a healthy one.
    pub progress_timeout_least_ms: u64,
    /// The upper bound of the progress timeout.
    pub progress_timeout_most_ms: u64,
    /// How long the member waits without progress before it asks the other members for their state,
    /// in milliseconds.
    pub resend_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            progress_timeout_first_ms: 2_000,
            // 300 ms is long enough to tolerate a disk or scheduler stall of 200 ms. It is also
            // short enough that a crashed leader is replaced, and the next block decided, within
            // 400 ms.
            progress_timeout_least_ms: 300,
            progress_timeout_most_ms: 60_000,
            resend_ms: 250,
        }
    }
}

impl Timing {
    /// Returns longer timeouts for a ledger whose members all run on one machine. The work per
    /// block grows with the square of the number of members, and resending messages too early would
    /// add more work.
    pub fn sharing_a_machine(members: usize) -> Self {
        let usual = Self::default();
        let most = usual.progress_timeout_most_ms;
        let times =
            ((members * members / 512) as u64).clamp(1, most / usual.progress_timeout_first_ms);

        Self {
            progress_timeout_first_ms: usual.progress_timeout_first_ms * times,
            progress_timeout_least_ms: usual.progress_timeout_least_ms * times,
            resend_ms: usual.resend_ms * times,
            ..usual
        }
    }

    /// Returns the bounds of the progress timeout in the form that `fsm` uses.
    pub fn pace(&self) -> PaceOptions {
        PaceOptions {
            first: Span::from_ms(self.progress_timeout_first_ms),
            least: Span::from_ms(self.progress_timeout_least_ms),
            most: Span::from_ms(self.progress_timeout_most_ms),
        }
    }

    /// Returns [`Timing::resend_ms`] as a span.
    pub fn resend(&self) -> Span {
        Span::from_ms(self.resend_ms)
    }

    /// Rejects values that cannot work on any machine. The error gives the valid range.
    fn check(&self) -> Result<(), String> {
        let first = self.progress_timeout_first_ms;
        let least = self.progress_timeout_least_ms;
        let most = self.progress_timeout_most_ms;
        let resend = self.resend_ms;

        let rules = [
            (
                "progress_timeout_least_ms",
                least,
                least > 0,
                "at least 1".to_owned(),
            ),
            (
                "progress_timeout_most_ms",
                most,
                (least..=TIMEOUT_MS_MAX).contains(&most),
                format!("between progress_timeout_least_ms ({least}) and {TIMEOUT_MS_MAX}"),
            ),
            (
                "progress_timeout_first_ms",
                first,
                (least..=most).contains(&first),
                format!("between progress_timeout_least_ms and _most_ms ({least} to {most})"),
            ),
            // A lost message must be resent before the progress timeout expires, or the loss would
            // cause a leader change.
            (
                "resend_ms",
                resend,
                resend > 0 && resend < least,
                format!("at least 1 and less than progress_timeout_least_ms ({least})"),
            ),
        ];

        match rules.into_iter().find(|(_, _, holds, _)| !holds) {
            None => Ok(()),
            Some((key, value, _, works)) => Err(format!("{key} = {value}: it must be {works}")),
        }
    }
}

/// The longest permitted timeout, which is one hour.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The settings for communicating with peers: the gossip overlay, the observers, and overrides for
/// the addresses that the ledger lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Neighbours {
    /// The name of the gossip overlay, optionally followed by parameters as `:NAME=VALUE,…`.
    pub overlay: String,
    /// The observers that may connect, at most [`OBSERVERS_MAX`].
    pub observers: Vec<Observer>,
    /// Overrides for members' addresses. Each maps a member's name or id to `host:port`.
    pub peers: BTreeMap<String, String>,
}

impl Default for Neighbours {
    fn default() -> Self {
        Self {
            overlay: "full-gossip".into(),
            observers: Vec::new(),
            peers: BTreeMap::new(),
        }
    }
}

impl Neighbours {
    /// Returns the override for a member's address if there is one, and otherwise `address`.
    pub fn address_of<'a>(&'a self, id: &MemberId, name: &str, address: &'a str) -> &'a str {
        let other = self.peers.get(name);
        let other = other.or_else(|| self.peers.get(&id.to_string()));
        other.map_or(address, |other| other)
    }
}

/// An observer: a process that may follow the chain although it is not a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Observer {
    /// The observer's public identity key.
    pub key: PublicKey,
    /// The name to display.
    pub name: String,
    /// The address on which the observer listens, as `host:port`.
    pub address: String,
}

/// The maximum number of observers per member. Each uses connections and a share of the transaction
/// pool.
pub const OBSERVERS_MAX: usize = 64;

impl Default for Config {
    fn default() -> Self {
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            api_ledger_keys: false,
            api_url: String::new(),
            api_proxy_certificate: String::new(),
            api_company_rate: 10_000,
            api_certificate: PathBuf::new(),
            api_key: PathBuf::new(),
            api_client_ca: PathBuf::new(),
            api_open: Some(false),
            api_hosts: Some(Vec::new()),
            api_idle_seconds: consortium_api::Limits::default().idle.as_secs(),
            datagrams: true,
            datagram_loss_percent: 0,
            disk_free_min_mib: 1 << 10,
            links_target: 25,
            statistics_seconds: 60,
            keep_hours: 7 * 24,
            keep_log_mib: 32 << 10,
            key_rotation_hours: 30 * 24,
            state_cache_mib: 0,
            name: String::new(),
            genesis: "genesis.json".into(),
            data: "data".into(),
            listen_p2p: loopback(7100),
            listen_api: loopback(7200),
            tables: "redb".into(),
            timing: Timing::default(),
            resources: Resources::default(),
            log_level: "info".into(),
            signs_operations: false,
            observer: false,
            pin: None,
            neighbours: Neighbours::default(),
        }
    }
}

/// An error in the settings file or the environment.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or written.
    #[error("{path}: {source}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A key is unknown, or its value is invalid.
    #[error("{place}: {reason}")]
    Refused {
        /// The file or environment variable that contains the error.
        place: String,
        /// The key and what is wrong with it.
        reason: String,
    },
}

impl Config {
    /// Returns [`Config::api_idle_seconds`] as a duration.
    pub fn api_idle(&self) -> Duration {
        Duration::from_secs(self.api_idle_seconds)
    }

    /// Returns the effective size of [`Config::state_cache_mib`] in bytes.
    pub fn state_cache_bytes(&self) -> usize {
        let bytes = match self.state_cache_mib {
            0 => default_cache_bytes(1),
            mib => u64::from(mib) << 20,
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns a warning if other machines can write to the ledger in this member's name.
    pub fn exposure(&self) -> Option<String> {
        let address = self.listen_api;
        let is_exposed = self.signs_operations && !address.ip().is_loopback();
        is_exposed.then(|| {
            format!(
                "signs_operations = true, and {address} is not a loopback address, so anyone who \
                 can reach it can write to the ledger in this member's name without a key. If you \
                 do not want that, set signs_operations = false or listen_api = \
                 \"127.0.0.1:{port}\". In a container, publish the port to the host only, as in \
                 docker run -p 127.0.0.1:{port}:{port}",
                port = address.port()
            )
        })
    }

    /// Saves the trusted block `pin` in the settings file in `dir`, and changes no other line.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Read`] if the file cannot be read or written.
    pub fn settle_pin(dir: &Path, pin: &Pin) -> Result<(), ConfigError> {
        let path = dir.join(CONFIG_FILE);

        let (_, text) = text_in(dir)?;
        let text = text::with_pin(&text, pin);
        replace_file(&path, text.as_bytes()).map_err(|source| ConfigError::Read { path, source })
    }

    /// Returns the effective number of threads that verify signatures.
    pub fn verify_threads(&self) -> usize {
        let found = std::thread::available_parallelism().map_or(2, |count| count.get());
        match self.resources.verify_threads {
            0 => found.min(8),
            count => count,
        }
    }

    fn check(&self, place: &str) -> Result<(), ConfigError> {
        let rules: [(bool, &str); 7] = [
            (
                (8..=1024).contains(&self.resources.log_file_mib),
                "log_file_mib must be between 8 and 1024",
            ),
            (
                self.resources.verify_threads <= 64,
                "verify_threads must be at most 64",
            ),
            (
                (1..=65_536).contains(&self.resources.tables_cache_mib),
                "tables_cache_mib must be between 1 and 65536",
            ),
            (
                self.resources.keep_checkpoints > 0,
                "keep_checkpoints must be at least 1, because new members start from a checkpoint, \
                 and so does this member once it has pruned blocks",
            ),
            (
                self.resources.serve_mib_per_second > 0,
                "serve_mib_per_second must be at least 1, because new members fetch their state \
                 from the others",
            ),
            (
                self.neighbours.observers.len() <= OBSERVERS_MAX,
                "the list of observers can have at most 64 entries",
            ),
            (
                !self.data.as_os_str().is_empty(),
                "data must be the path of a directory",
            ),
        ];

        if let Some((_, reason)) = rules.into_iter().find(|(holds, _)| !holds) {
            return Err(text::refused(place, reason.to_owned()));
        }

        self.timing
            .check()
            .map_err(|reason| text::refused(place, reason))
    }
}

/// Returns the path and the text of the settings file in `dir`. The text is empty if the file does
/// not exist.
fn text_in(dir: &Path) -> Result<(String, String), ConfigError> {
    let path = dir.join(CONFIG_FILE);
    let text = read_optional(&path)?.unwrap_or_default();
    Ok((path.display().to_string(), text))
}

/// Reads a file of settings, if it exists.
pub(crate) fn read_optional(path: &Path) -> Result<Option<String>, ConfigError> {
    let text = text_file::read(path, text_file::BYTES_MAX).map_err(|error| error.cause);
    unless_absent(text).map_err(|source| ConfigError::Read {
        path: path.into(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    pub(super) fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse("member.toml", text, |_| None)
    }

    #[test]
    fn many_members_on_one_machine_get_longer_timeouts_that_work() {
        for (members, resend_ms) in [(1, 250), (31, 250), (32, 500), (100, 4_750), (256, 7_500)] {
            let timing = Timing::sharing_a_machine(members);
            assert_eq!((timing.resend_ms, timing.check()), (resend_ms, Ok(())));
        }
        assert_eq!(Timing::sharing_a_machine(31), Timing::default());
    }

    fn pin() -> Pin {
        format!("7:{}", "ab".repeat(32)).parse().expect("a pin")
    }

    #[test]
    fn a_pin_reads_back_as_it_is_printed() {
        let pin = pin();
        let config = Config {
            pin: Some(pin),
            ..Config::default()
        };
        assert_eq!(parse(&config.to_toml()).expect("settings"), config);
        assert_eq!(parse("pin = \"\"").expect("settings").pin, None);
        assert_eq!(pin.to_string().parse(), Ok(pin));
    }

    #[test]
    fn who_signs_for_others_is_warned_where_others_reach_it() {
        for (signs, address, is_warned) in [
            (true, "0.0.0.0:7200", true),
            (true, "203.0.113.7:7200", true),
            (true, "[::]:7200", true),
            (true, "127.0.0.1:7200", false),
            (true, "127.8.9.1:7200", false),
            (true, "[::1]:7200", false),
            (false, "0.0.0.0:7200", false),
        ] {
            let text = format!("signs_operations = {signs}\nlisten_api = \"{address}\"");
            let warning = parse(&text).expect("settings of today work").exposure();
            assert_eq!(warning.is_some(), is_warned, "{text}: {warning:?}");
            let ways = [
                "signs_operations = false",
                "127.0.0.1:7200:7200",
                "listen_api = ",
            ];
            let names = |warning: String| ways.iter().all(|way| warning.contains(way));
            assert!(warning.is_none_or(names), "{text}");
        }
    }

    #[test]
    fn what_is_no_pin_is_refused_with_the_form_of_one() {
        let digits = "ab".repeat(32);
        for text in [
            "7".to_owned(),
            digits.clone(),
            format!("0:{digits}"),
            format!("-1:{digits}"),
            format!("7:{digits}00"),
            format!("7;{digits}"),
        ] {
            let refused = parse(&format!("pin = \"{text}\""))
                .expect_err(&text)
                .to_string();
            assert!(
                refused.contains("pin = ") && refused.contains("VIEW:DIGEST"),
                "{refused}"
            );
        }
    }

    #[test]
    fn a_pin_is_settled_in_a_file_that_another_program_saved() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join(CONFIG_FILE);
        let text = "name = \"delta\"\r\n";
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(wide).collect(),
        ] {
            fs::write(&path, bytes).expect("written");
            Config::settle_pin(dir.path(), &pin()).expect("settled");
            let config = Config::load(dir.path()).expect("settings");
            assert_eq!((config.name.as_str(), config.pin), ("delta", Some(pin())));
        }
    }

    #[test]
    fn settling_a_pin_leaves_every_other_line() {
        let before = "name = \"delta\"\npin = \"\"\n\n[peers]\npin = \"203.0.113.7:7100\"\n";
        let after = text::with_pin(before, &pin());
        let (config, old) = (
            parse(&after).expect("settings"),
            parse(before).expect("settings"),
        );
        assert_eq!(
            config,
            Config {
                pin: Some(pin()),
                ..old
            }
        );
        assert_eq!(text::with_pin(&after, &pin()), after);
        assert_eq!(
            parse(&text::with_pin("", &pin())).expect("settings").pin,
            Some(pin())
        );
    }
}
