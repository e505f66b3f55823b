//! The commands' access to a member's directory: its keys, settings and genesis file.
//!
//! These functions wrap `node` and turn its errors into failures with advice.

pub(crate) mod archive;
mod data;
mod verify;

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Serialize;

pub(crate) use self::data::Data;
pub(crate) use self::verify::{verify_dir, verify_legacy, verify_snapshots};
use super::advice::REPLACE_DATA;
use super::failure::Failure;
use super::founding::is_folder_name;
use super::next_step::{next, on_member};
use crate::blocks::{Founder, Genesis, Parameters};
use crate::bootstrap::Pin;
use crate::committee::{KeyProof, MemberId, ViewId};
use crate::crypto::{Digest, SecretKey};
use crate::node::folder_access::{self, Purpose};
use crate::node::selftest::{self, Measured, Samples, Verdict};
use crate::node::shell_quoting::word;
use crate::node::{self, Config, NodeError, keys};
use crate::storage::{Store, StoreError, replace_file};

/// The description of a test ledger for `init --members` and `dev`.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) addresses: Vec<(SocketAddr, SocketAddr)>,
    /// The peer and HTTP address of each observer.
    pub(crate) observers: Vec<(SocketAddr, SocketAddr)>,
    pub(crate) parameters: Parameters,
    pub(crate) tables: &'static str,
    pub(crate) overlay: String,
    /// Whether members sign unsigned JSON operations, so that `curl` is enough to submit.
    pub(crate) signs_operations: bool,
    pub(crate) founding: node::init::Founding,
}

/// Returns the name of the default overlay.
pub(crate) fn default_overlay() -> String {
    node::Neighbours::default().overlay
}

/// Creates the keys, settings and genesis file of every member in `plan`.
pub(crate) fn make_cluster(dir: &Path, plan: &Plan) -> Result<Genesis, Failure> {
    let cluster = node::init::Cluster {
        name: plan.name.clone(),
        addresses: plan.addresses.clone(),
        observers: plan.observers.clone(),
        parameters: plan.parameters.clone(),
        config: Config {
            tables: plan.tables.into(),
            neighbours: node::Neighbours {
                overlay: plan.overlay.clone(),
                ..node::Neighbours::default()
            },
            signs_operations: plan.signs_operations,
            timing: node::Timing::sharing_a_machine(plan.addresses.len()),
            ..Config::default()
        },
    };
    Ok(node::init::found(dir, &cluster, &plan.founding)?)
}

/// Creates a member's keys and returns its public description (name, address and public keys).
pub(crate) fn generate_keys(dir: &Path, name: &str, address: &str) -> Result<Founder, Failure> {
    Ok(keys::generate(dir, name, address).map_err(NodeError::from)?)
}

/// Reads the identity key of the member in `dir`.
pub(crate) fn identity(dir: &Path) -> Result<SecretKey, Failure> {
    Ok(keys::identity(dir).map_err(NodeError::from)?)
}

/// Returns the proof that the member in `dir` owns its consensus key, for joining `chain`.
pub(crate) fn admission(dir: &Path, chain: &Digest) -> Result<KeyProof, Failure> {
    let consensus = keys::consensus(dir).map_err(NodeError::from)?;
    let (zero, identity) = (Digest::ZERO, identity(dir)?);
    let secret = &consensus.secret;
    Ok(KeyProof::make(chain, ViewId(0), &zero, &identity, secret))
}

/// Like [`admission`], but first makes sure that the member's consensus key has never voted.
///
/// A key that has voted is replaced, because the record of its votes may be lost and the member
/// could then contradict them. An unused key from an earlier attempt to rejoin is reused. If the
/// data and the key are both intact, this fails unless `replaces` is set.
pub(crate) fn fresh_admission(
    dir: &Path,
    chain: &Digest,
    replaces: bool,
) -> Result<KeyProof, Failure> {
    check_ledger(dir, chain)?;
    let config = load(dir)?;
    folder_access::check_keys(dir)?;
    folder_access::check_data(dir, &config, Purpose::Run)?;
    let (place, data) = (dir.display(), dir.join(&config.data));
    let has_log = data.join("log").is_dir();
    let store = match Store::read_id(&data) {
        Err(error @ (StoreError::Damaged { .. } | StoreError::Missing { .. })) if has_log => {
            return Err(Failure::refused(
                format!("the data in {place} is damaged: {error}"),
                next![
                    "move it aside and download it again from the other members with ",
                    REPLACE_DATA
                ],
            ));
        }
        Err(StoreError::Missing { .. }) => None,
        store => Some(store.map_err(NodeError::from)?),
    };
    // Keep the data locked until the key is replaced, so that the member cannot start in between.
    let held = store.map(|id| Store::open(&data, id)).transpose();
    let _held = held.map_err(NodeError::from)?;
    let [present, next] = keys::held(dir).map_err(NodeError::from)?;
    let is_fresh = |key: &keys::Consensus| !key.is_bound && key.call.is_none();
    let is_whole = present
        .as_ref()
        .is_some_and(|key| key.is_bound && Some(key.store) == store);
    if is_whole && has_log && !replaces {
        return Err(Failure::refused(
            format!("{place} still has its data and its consensus key, so nothing was changed"),
            next![
                "start it normally with ",
                on_member("start"),
                ". If it then reports 'wiped', or if data/ is an older copy, repeat this command \
                 with --replace-key. If its data is damaged or differs from the other members', \
                 use --replace-data"
            ],
        ));
    }
    if next.is_some() || !present.as_ref().is_some_and(is_fresh) {
        keys::rotate(dir, store).map_err(NodeError::from)?;
    }
    admission(dir, chain)
}

/// Fails if the member in `dir` does not belong to `chain`.
pub(crate) fn check_ledger(dir: &Path, chain: &Digest) -> Result<(), Failure> {
    let genesis = node::read_genesis(dir, &load(dir)?).map_err(NodeError::from)?;
    let (place, own) = (dir.display(), genesis.chain());
    if own == *chain {
        Ok(())
    } else {
        Err(Failure::refused(
            format!(
                "{place} belongs to chain {own}, but the contacted members serve chain {chain}"
            ),
            "set --api to the addresses of members that are in the same ledger as this one",
        ))
    }
}

/// Fails if `dir` is not a directory, or contains a whole ledger instead of one member.
pub(crate) fn check_folder(dir: &Path) -> Result<(), Failure> {
    let first = first_member_dir(dir);
    if !has_keys(dir) && !has_settings(dir) && first.is_dir() {
        let (whole, one) = (word(dir), word(&first));
        return Err(Failure::usage(
            format!("{} contains a whole ledger, not one member", dir.display()),
            format!(
                "choose one member, as in --dir {one}, or start all of them with `consortium dev \
                 --dir {whole}`"
            ),
        ));
    }
    match fs::metadata(dir) {
        Ok(found) if !found.is_dir() => Err(Failure::refused(
            format!("'{}' is not a directory", dir.display()),
            "give --dir the directory that contains the member's member.toml",
        )),
        Ok(_) => Ok(()),
        Err(error) => Err(Failure::file(dir, &error)),
    }
}

/// Returns whether `dir` contains an identity key.
pub(crate) fn has_keys(dir: &Path) -> bool {
    dir.join(keys::IDENTITY_FILE).exists()
}

/// Prepares the member in `dir` to join, and copies the `genesis` file there if it has none.
///
/// The member is configured as an observer unless it is a founder. A member that left earlier has
/// no consensus key any more, so it gets a new one.
pub(crate) fn make_newcomer(dir: &Path, genesis: Option<&Path>) -> Result<(), Failure> {
    let mut settings = load_settings(dir)?;
    let config = &mut settings.config;
    let document = dir.join(&config.genesis);
    if let Some(genesis) = genesis.filter(|_| !document.exists()) {
        let text = std::fs::read(genesis).map_err(|error| Failure::file(genesis, &error))?;
        // A ledger created by `restore` has a state file next to its genesis file. Copy the state
        // first, so that the genesis file never exists without it.
        let state = state_file(genesis);
        match std::fs::read(&state) {
            Ok(bytes) => write_whole(&state_file(&document), &bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::file(&state, &error)),
        }
        write_whole(&document, &text)?;
    }
    let me = keys::member(dir).map_err(NodeError::from)?;
    let is_founder = node::read_genesis(dir, config).is_ok_and(|genesis| {
        let mut founders = genesis.founders.iter();
        founders.any(|founder| MemberId::of(&founder.identity) == me)
    });
    if !config.observer && !is_founder {
        config.observer = true;
        let path = dir.join(node::config::CONFIG_FILE);
        if !has_settings(dir) {
            settings.api_hosts.get_or_insert_default();
        }
        write_whole(&path, settings.to_toml().as_bytes())?;
    }
    if keys::held(dir)
        .map_err(NodeError::from)?
        .iter()
        .all(Option::is_none)
    {
        let store = Store::read_id(&dir.join(&settings.config.data)).ok();
        keys::rotate(dir, store).map_err(NodeError::from)?;
    }
    Ok(())
}

/// Returns the path of the genesis file of the member in `dir`.
pub(crate) fn genesis_file(dir: &Path) -> Result<PathBuf, Failure> {
    Ok(dir.join(load(dir)?.genesis))
}

/// Replaces a file atomically and durably.
fn write_whole(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    replace_file(path, bytes).map_err(|error| Failure::file(path, &error))
}

/// Returns whether `dir` contains a `member.toml`.
pub(crate) fn has_settings(dir: &Path) -> bool {
    dir.join(node::config::CONFIG_FILE).exists()
}

/// Returns the name in the settings of the member in `dir`, or else the name of that directory.
pub(crate) fn member_name(dir: &Path) -> Result<String, Failure> {
    let name = if has_settings(dir) {
        load(dir)?.name
    } else {
        String::new()
    };
    if !name.is_empty() {
        return Ok(name);
    }
    let last = dir.file_name().map(|name| name.to_string_lossy());
    Ok(last.map_or_else(|| "member".into(), |name| name.into_owned()))
}

/// Writes the settings of a new member with the peer and HTTP addresses in `listen`.
pub(crate) fn write_settings(
    dir: &Path,
    name: &str,
    listen: (SocketAddr, SocketAddr),
) -> Result<(), Failure> {
    let config = Config {
        name: name.into(),
        listen_p2p: listen.0,
        listen_api: listen.1,
        ..Config::default()
    };
    let path = dir.join(node::config::CONFIG_FILE);
    let text = node::config::Settings::from(config).to_toml();
    write_whole(&path, text.as_bytes())
}

/// Saves `pin` in the settings of the member in `dir`.
pub(crate) fn settle_pin(dir: &Path, pin: &Pin) -> Result<(), Failure> {
    Ok(Config::settle_pin(dir, pin).map_err(NodeError::from)?)
}

/// Returns the default `listen_api` address.
pub(crate) fn default_api() -> SocketAddr {
    Config::default().listen_api
}

/// Returns the member's `listen_p2p`, or an empty string if it has no settings file.
pub(crate) fn p2p_address(dir: &Path) -> Result<String, Failure> {
    if has_settings(dir) {
        Ok(load(dir)?.listen_p2p.to_string())
    } else {
        Ok(String::new())
    }
}

/// Returns the ports that members in sibling directories of `dir` are configured to use.
pub(crate) fn ports_beside(dir: &Path) -> BTreeSet<u16> {
    let beside = match dir.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    let folders = fs::read_dir(beside).into_iter().flatten().flatten();
    // Skip directories that are not a member's or cannot be read.
    let settings = folders.filter_map(|folder| Config::load(&folder.path()).ok());
    settings
        .flat_map(|config| [config.listen_p2p.port(), config.listen_api.port()])
        .collect()
}

/// Returns the public description (name, address and public keys) of the member in `dir`.
pub(crate) fn show_keys(dir: &Path, name: &str, address: &str) -> Result<Founder, Failure> {
    Ok(keys::show(dir, name, address).map_err(NodeError::from)?)
}

/// A member's settings in both output formats.
pub(crate) struct Settings {
    pub(crate) as_toml: String,
    pub(crate) as_json: serde_json::Value,
}

/// Returns every setting of the member in `dir`, or the defaults if `dir` is `None`.
pub(crate) fn settings(dir: Option<&Path>) -> Result<Settings, Failure> {
    let settings = dir.map(load_settings).transpose()?.unwrap_or_default();
    Ok(Settings {
        as_toml: settings.explained(),
        as_json: serde_json::to_value(&settings).expect("the settings should serialize to JSON"),
    })
}

fn load_settings(dir: &Path) -> Result<node::config::Settings, Failure> {
    Ok(node::config::Settings::load(dir).map_err(NodeError::from)?)
}

fn load(dir: &Path) -> Result<Config, Failure> {
    Ok(Config::load(dir).map_err(NodeError::from)?)
}

/// The identity of a member whose keys, settings and genesis file are consistent.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Known {
    pub(crate) member: MemberId,
    pub(crate) name: String,
    pub(crate) chain: Digest,
    pub(crate) p2p: String,
    pub(crate) api: String,
}

/// The output of `config check`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Checked {
    #[serde(flatten)]
    pub(crate) known: Known,
    pub(crate) timing: CheckedTiming,
}

/// The maximum number of attempts to measure disk and network latency. The configured timeout is
/// rejected as too short only after all attempts, because one measurement can be slow by chance.
const SELFTESTS_MAX: usize = 3;

/// The measured disk and network latency, and whether `progress_timeout_least_ms` is long enough
/// for it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CheckedTiming {
    pub(crate) measured: Measured,
    pub(crate) progress_timeout_least_ms: u64,
    /// The lowest timeout that is accepted.
    pub(crate) works_ms: u64,
    /// The lowest timeout that leaves a safety margin.
    pub(crate) calm_ms: u64,
    pub(crate) verdict: Verdict,
}

impl CheckedTiming {
    /// Measures this machine and fails if the configured timeout is too short for it.
    fn of(
        dir: &Path,
        config: &Config,
        genesis: &Genesis,
        member: &MemberId,
    ) -> Result<Self, Failure> {
        let mut measured = Self::measure(dir, config, genesis, member)?;
        for _ in 1..SELFTESTS_MAX {
            if measured.judge(&config.timing) != Verdict::Deadly {
                break;
            }
            let again = Self::measure(dir, config, genesis, member)?;
            if again.works_ms() < measured.works_ms() {
                measured = again;
            }
        }
        let verdict = measured.judge(&config.timing);
        if verdict == Verdict::Deadly {
            let path = dir.join(node::config::CONFIG_FILE);
            let why = measured.explain(&config.timing, measured.works_ms());
            let next =
                "set progress_timeout_least_ms to the value above, or remove it from the file";
            return Err(Failure::refused(format!("{}: {why}", path.display()), next));
        }
        Ok(Self {
            progress_timeout_least_ms: config.timing.progress_timeout_least_ms,
            works_ms: measured.works_ms(),
            calm_ms: measured.calm_ms(),
            verdict,
            measured,
        })
    }

    fn measure(
        dir: &Path,
        config: &Config,
        genesis: &Genesis,
        member: &MemberId,
    ) -> Result<Measured, Failure> {
        let measured = selftest::run(dir, config, genesis, member);
        measured.map_err(|error| Failure::file(&dir.join(&config.data), &error))
    }

    /// Formats the verdict on the timeout.
    pub(crate) fn line(&self) -> String {
        let word = match self.verdict {
            Verdict::Calm => "calm",
            Verdict::Tight => "tight",
            Verdict::Deadly => "deadly",
        };
        let (least, works) = (self.progress_timeout_least_ms, self.works_ms);
        format!(
            "{least} ({word}); the minimum is {works}, and {} is recommended",
            self.calm_ms
        )
    }

    /// Formats the measured duration of a disk sync.
    pub(crate) fn sync(&self) -> String {
        let place = self.measured.place.display();
        format!("{}, in {place}", samples(&self.measured.sync))
    }

    /// Formats the measured network round trip.
    pub(crate) fn round_trip(&self) -> String {
        let with = self.measured.with();
        format!("{}, with {with}", samples(&self.measured.round_trip))
    }
}

fn samples(samples: &Samples) -> String {
    let Samples {
        count,
        fastest_us,
        p99_us,
    } = samples;
    format!("fastest {fastest_us} µs, p99 {p99_us} µs, {count} samples")
}

/// Checks the settings, keys and genesis file of the member in `dir`, and whether this machine can
/// meet its timeouts.
pub(crate) fn check_member(dir: &Path) -> Result<Checked, Failure> {
    check_folder(dir)?;
    let (known, config, genesis) = read_member(dir)?;
    keys::check_held(dir).map_err(NodeError::from)?;
    let overlay = super::tools::specimen(&config.neighbours.overlay)?;
    node::overlay::prepare(dir, &config, &*overlay)?;
    folder_access::check_keys(dir)?;
    folder_access::check_data(dir, &config, Purpose::Run)?;
    let timing = CheckedTiming::of(dir, &config, &genesis, &known.member)?;
    Ok(Checked { known, timing })
}

/// Identifies the member in `dir` from its files.
pub(crate) fn known_member(dir: &Path) -> Result<Known, Failure> {
    read_member(dir).map(|(known, ..)| known)
}

fn read_member(dir: &Path) -> Result<(Known, Config, Genesis), Failure> {
    let config = load(dir)?;
    let member = keys::member(dir).map_err(NodeError::from)?;
    let genesis = node::read_genesis(dir, &config).map_err(NodeError::from)?;
    let founder = genesis
        .founders
        .iter()
        .find(|f| MemberId::of(&f.identity) == member);
    let place = dir.display();
    let name = match (founder, config.observer) {
        (Some(founder), false) => founder.name.clone(),
        (None, true) => config.name.clone(),
        (Some(_), true) => {
            return Err(Failure::refused(
                format!("{place} belongs to the founder {member}, which cannot be an observer"),
                "remove 'observer = true' from member.toml",
            ));
        }
        (None, false) => {
            return Err(Failure::refused(
                format!("{place} belongs to {member}, which is not a founder of this ledger"),
                "include its public file in `consortium init --founder`, or set 'observer = true' \
                 in member.toml to follow the ledger without voting",
            ));
        }
    };
    let known = Known {
        member,
        name,
        chain: genesis.chain(),
        p2p: config.listen_p2p.to_string(),
        api: format!("http://{}", config.listen_api),
    };
    Ok((known, config, genesis))
}

/// Returns the HTTP address and the genesis file of the member in `folder`, or `None` if there is
/// no member.
pub(crate) fn door_of(folder: &Path) -> Result<Option<(String, Option<Genesis>)>, Failure> {
    if !folder.join(node::config::CONFIG_FILE).exists() {
        return Ok(None);
    }
    let config = load(folder)?;
    let genesis = node::read_genesis(folder, &config).ok();
    Ok(Some((format!("http://{}", config.listen_api), genesis)))
}

/// Returns the path of a restored ledger's initial state file. `restore` writes it next to the
/// genesis file, whose path is `document`.
pub(crate) fn state_file(document: &Path) -> PathBuf {
    node::PredecessorState::path(document)
}

/// Writes the initial state of a successor, which is a new ledger that continues a stopped one.
pub(crate) fn write_state(carried: &node::PredecessorState, path: &Path) -> Result<(), Failure> {
    Ok(carried.write(path).map_err(NodeError::from)?)
}

/// Returns the founders' directories under `dir`. Each directory has the founder's name or a
/// number.
pub(crate) fn founder_dirs(dir: &Path, genesis: &Genesis) -> Vec<PathBuf> {
    let folder = |(number, founder): (usize, &Founder)| {
        let named = is_folder_name(&founder.name).then(|| dir.join(&founder.name));
        let named = named.filter(|named| has_settings(named));
        named.unwrap_or_else(|| node::init::member_dir(dir, number))
    };
    genesis.founders.iter().enumerate().map(folder).collect()
}

/// Returns the first member's subdirectory of `dir`, assuming that `dir` contains all members of a
/// test ledger.
pub(crate) fn first_member_dir(dir: &Path) -> PathBuf {
    let genesis = super::target::read_genesis(&dir.join(node::init::GENESIS_FILE)).ok();
    let first = genesis.and_then(|genesis| founder_dirs(dir, &genesis).into_iter().next());
    first.unwrap_or_else(|| node::init::member_dir(dir, 0))
}

/// Returns the directory of observer `number` under `dir`.
pub(crate) fn observer_dir(dir: &Path, number: usize) -> PathBuf {
    node::init::observer_dir(dir, number)
}
