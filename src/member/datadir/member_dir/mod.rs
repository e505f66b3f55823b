//! Reads and prepares the directory of a member that is not running: its keys, settings, genesis
//! file and data. The commands that create, join and repair members are built on these functions.

mod data;
mod error;
pub mod folder_access;
pub mod selftest;
mod timing;
pub mod upgrade_files;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::{fs, io};

use consortium_blocks::{Founder, Genesis};
use consortium_committee::{KeyProof, MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_membership::register::is_signer_name;
use consortium_storage::{Store, StoreError, unless_absent};
use consortium_util::fs::replace_file;
use consortium_util::text_file;
use serde::Serialize;

pub use self::data::LockedData;
pub use self::error::{DirError, FileError};
use self::folder_access::Purpose;
pub use self::timing::CheckedTiming;
use crate::config::{CONFIG_FILE, Config};
use crate::contacts::has_joined;
use crate::predecessor_state::{PredecessorState, write_durably};
use crate::{init, keys, read_genesis as read_own_genesis};

/// The file with the address that was given to `key generate`.
const ADDRESS_FILE: &str = "address";

/// Returns the proof that the member in `dir` owns its consensus key, for joining `chain`.
pub fn admission(dir: &Path, chain: &Digest) -> Result<KeyProof, DirError> {
    let consensus = keys::consensus(dir)?;
    let identity = keys::identity(dir)?;
    Ok(KeyProof::make(
        chain,
        ViewId(0),
        &Digest::ZERO,
        &identity,
        &consensus.secret,
    ))
}

/// Like [`admission`], but first makes sure that the member's consensus key has never voted.
///
/// A key that has voted is replaced, because the record of its votes may be lost and the member
/// could then contradict them. An unused key from an earlier attempt to rejoin is reused. If the
/// data and the key are both intact, this function fails unless the flag `replaces` is set.
pub fn fresh_admission(dir: &Path, chain: &Digest, replaces: bool) -> Result<KeyProof, DirError> {
    check_ledger(dir, chain)?;
    let config = Config::load(dir)?;
    folder_access::check_keys(dir)?;
    folder_access::check_data(dir, &config, Purpose::Run)?;

    let data = dir.join(&config.data);
    let has_log = data.join("log").is_dir();
    let store = match Store::read_id(&data) {
        Err(source @ (StoreError::Damaged { .. } | StoreError::Missing { .. })) if has_log => {
            return Err(DirError::Damaged {
                dir: dir.into(),
                source,
            });
        }
        Err(StoreError::Missing { .. }) => None,
        store => Some(store?),
    };

    // Keep the data locked until the key is replaced, so that the member cannot start in between.
    let _lock = store.map(|id| Store::open(&data, id)).transpose()?;
    let [present, next] = keys::held(dir)?;
    let is_fresh = |key: &keys::Consensus| !key.is_bound && key.call.is_none();

    let is_intact = present
        .as_ref()
        .is_some_and(|key| key.is_bound && Some(key.store) == store);
    if is_intact && has_log && !replaces {
        return Err(DirError::Intact { dir: dir.into() });
    }

    if next.is_some() || !present.as_ref().is_some_and(is_fresh) {
        keys::rotate(dir, store)?;
    }

    admission(dir, chain)
}

/// Fails if the member in `dir` does not belong to `chain`.
pub fn check_ledger(dir: &Path, chain: &Digest) -> Result<(), DirError> {
    let own = read_own_genesis(dir, &Config::load(dir)?)?.chain();
    if own != *chain {
        return Err(DirError::OtherChain {
            dir: dir.into(),
            own,
            served: *chain,
        });
    }

    Ok(())
}

/// Fails if `dir` is not a directory, or contains a whole ledger instead of one member.
pub fn check_dir(dir: &Path) -> Result<(), DirError> {
    if !has_keys(dir) && !has_settings(dir) && first_member_dir(dir).is_dir() {
        return Err(DirError::WholeLedger { dir: dir.into() });
    }
    if !fs::metadata(dir).map_err(FileError::at(dir))?.is_dir() {
        return Err(DirError::NotADirectory { dir: dir.into() });
    }

    Ok(())
}

/// Returns whether `dir` contains an identity key.
pub fn has_keys(dir: &Path) -> bool {
    dir.join(keys::IDENTITY_FILE).exists()
}

/// Copies the `genesis` file to the member in `dir` if it has none.
pub fn install_genesis(dir: &Path, genesis: Option<&Path>) -> Result<(), DirError> {
    let document = genesis_file(dir)?;
    if let Some(genesis) = genesis
        && !document.exists()
    {
        let text = fs::read(genesis).map_err(FileError::at(genesis))?;

        // A ledger created by `restore` has a state file next to its genesis file. Copy the state
        // first, so that the genesis file never exists without it.
        copy_restored_files(genesis, &document)?;
        write_file(&document, &text)?;
    }

    Ok(())
}

/// Durably copies the files that `restore` wrote next to the genesis file `from`, if there are
/// any, to their places next to `to`. A different file in such a place is set aside, because it may
/// be all that is left of another ledger.
fn copy_restored_files(from: &Path, to: &Path) -> Result<(), FileError> {
    for path in [PredecessorState::path, PredecessorState::clients_path] {
        let from = path(from);
        let to = path(to);
        let opened = unless_absent(fs::File::open(&from)).map_err(FileError::at(&from))?;
        let Some(mut input) = opened else {
            continue;
        };

        if to.is_file() && has_same_bytes(&from, &to).map_err(FileError::at(&to))? {
            continue;
        }

        let copied = write_durably(&to, |out| {
            io::copy(&mut input, out)?;
            set_aside(&to).map(drop)
        });
        copied.map_err(FileError::at(&to))?;
    }
    Ok(())
}

fn has_same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    let mut one = BufReader::new(fs::File::open(one)?);
    let mut other = BufReader::new(fs::File::open(other)?);
    loop {
        let left = one.fill_buf()?;
        let right = other.fill_buf()?;
        let length = left.len().min(right.len());
        if length == 0 || left[..length] != right[..length] {
            return Ok(left.is_empty() && right.is_empty());
        }
        one.consume(length);
        other.consume(length);
    }
}

/// Renames whatever is at `path` to the first free `PATH.replaced-N`, and returns that name.
pub fn set_aside(path: &Path) -> io::Result<Option<PathBuf>> {
    let is_taken = |path: &Path| path.symlink_metadata().is_ok();
    if !is_taken(path) {
        return Ok(None);
    }

    if path.file_name().is_none() {
        return Err(io::Error::other("it has no name"));
    }

    let mut number = 1;
    loop {
        let aside = path.with_added_extension(format!("replaced-{number}"));
        if !is_taken(&aside) {
            fs::rename(path, &aside)?;
            return Ok(Some(aside));
        }
        number += 1;
    }
}

/// Gives the member in `dir` whichever it lacks of the `genesis` file, settings and a consensus
/// key. For example, a member that left earlier has erased its key.
pub fn prepare_to_join(dir: &Path, genesis: Option<&Path>) -> Result<(), DirError> {
    install_genesis(dir, genesis)?;
    let settings = settings_of_new_member(dir)?;

    if keys::held(dir)?.iter().all(Option::is_none) {
        let store = Store::read_id(&dir.join(&settings.data)).ok();
        keys::rotate(dir, store)?;
    }

    Ok(())
}

/// Returns the settings in `dir`, and creates their file if there is none. Call it before any other
/// change of a new member's settings, because a file without the API's restrictions only warns.
pub fn settings_of_new_member(dir: &Path) -> Result<Config, DirError> {
    let mut settings = Config::load(dir)?;
    if !has_settings(dir) {
        settings.api_hosts.get_or_insert_default();
        settings.api_open.get_or_insert(false);
        settings.api_ledger_keys = true;
        write_file(&dir.join(CONFIG_FILE), settings.to_toml().as_bytes())?;
    }
    Ok(settings)
}

/// Returns the path of the genesis file of the member in `dir`.
pub fn genesis_file(dir: &Path) -> Result<PathBuf, DirError> {
    Ok(dir.join(Config::load(dir)?.genesis))
}

/// Reads a text file, accepting a byte order mark, UTF-16 and any line endings.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    let text = text_file::read(path, text_file::BYTES_MAX).map_err(|error| error.cause);
    text.map_err(FileError::at(path))
}

/// Reads and validates the genesis file at `path`.
pub fn read_genesis(path: &Path) -> Result<Genesis, DirError> {
    let text = read_text(path)?;
    Genesis::from_json(&text).map_err(|source| DirError::Genesis {
        path: path.into(),
        text,
        source,
    })
}

/// Durably creates or replaces a file.
pub fn write_file(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    replace_file(path, bytes).map_err(FileError::at(path))
}

fn founder(genesis: &Genesis, member: MemberId) -> Option<&Founder> {
    let mut founders = genesis.founders.iter();
    founders.find(|founder| MemberId::of(&founder.identity) == member)
}

/// Returns whether `dir` contains a `member.toml`.
pub fn has_settings(dir: &Path) -> bool {
    dir.join(CONFIG_FILE).exists()
}

/// Returns the name in the settings of the member in `dir`, or else the name of that directory.
pub fn member_name(dir: &Path) -> Result<String, DirError> {
    let name = if has_settings(dir) {
        Config::load(dir)?.name
    } else {
        String::new()
    };
    if !name.is_empty() {
        return Ok(name);
    }

    let last = dir.file_name().map(|name| name.to_string_lossy());
    Ok(last.map_or_else(|| "member".into(), |name| name.into_owned()))
}

/// Returns whether the member in `dir` has a data directory, which its first start creates.
pub fn has_started(dir: &Path) -> bool {
    Config::load(dir).is_ok_and(|config| dir.join(config.data).join("log").exists())
}

/// Returns whether `dir` has an identity key but no consensus key and no data, as a backup does.
pub fn is_from_backup(dir: &Path) -> bool {
    let has = |name| dir.join(name).exists();
    has_keys(dir) && !has(keys::CONSENSUS_FILE) && !has(keys::NEXT_FILE) && !has_started(dir)
}

/// Installs the `genesis` file of a new ledger in the directory of one of its founders. Settings
/// from a backup may describe the member's place in an earlier ledger, so those are reset.
pub fn prepare_to_found(dir: &Path, genesis: &Path) -> Result<(), DirError> {
    let mut config = settings_of_new_member(dir)?;
    if config.observer || config.pin.is_some() {
        config.observer = false;
        config.pin = None;
        write_file(&dir.join(CONFIG_FILE), config.to_toml().as_bytes())?;
    }

    prepare_to_join(dir, Some(genesis))
}

/// Saves the address that a new member will announce, because `listen_p2p` has only its port.
pub fn save_address(dir: &Path, address: &str) -> Result<(), DirError> {
    Ok(write_file(&dir.join(ADDRESS_FILE), address.as_bytes())?)
}

/// Returns the saved address of a new member, or else its `listen_p2p`. Returns an empty string if
/// it has no settings file.
pub fn p2p_address(dir: &Path) -> Result<String, DirError> {
    if !has_settings(dir) {
        return Ok(String::new());
    }

    let listen = Config::load(dir)?.listen_p2p;
    // A member that has run may have announced another address since.
    let is_new = listen.ip().is_unspecified() && !has_started(dir);
    if is_new && let Ok(saved) = read_text(&dir.join(ADDRESS_FILE)) {
        return Ok(saved.trim().into());
    }

    Ok(listen.to_string())
}

/// The identity of a member whose keys, settings and genesis file are consistent.
#[derive(Clone, Debug, Serialize)]
pub struct MemberInfo {
    /// The member's id.
    pub member: MemberId,
    /// Its name, from the genesis file if it is a founder and otherwise from the settings.
    pub name: String,
    /// The chain id of its ledger.
    pub chain: Digest,
    /// The address on which it listens for other members.
    pub p2p: String,
    /// The URL on which it listens for HTTP requests.
    pub api: String,
    /// Its settings.
    #[serde(skip)]
    pub config: Config,
    /// Its genesis file.
    #[serde(skip)]
    pub genesis: Genesis,
}

/// Identifies the member in `dir` from its files.
pub fn identify(dir: &Path) -> Result<MemberInfo, DirError> {
    identify_with(dir, Config::load(dir)?)
}

/// Like [`identify`], with settings that are already loaded.
pub fn identify_with(dir: &Path, config: Config) -> Result<MemberInfo, DirError> {
    let is_plain = config.api_tls_files().is_none();
    let scheme = if is_plain { "http" } else { "https" };
    let member = keys::member(dir)?;
    let genesis = read_own_genesis(dir, &config)?;

    let dir = dir.to_owned();
    let name = match (founder(&genesis, member), config.observer) {
        (Some(founder), false) => founder.name.clone(),
        (None, true) => config.name.clone(),
        (None, false) if has_joined(&dir, &genesis.chain()) => config.name.clone(),
        (Some(_), true) => return Err(DirError::FounderAsObserver { dir, member }),
        (None, false) => return Err(DirError::NotAFounder { dir, member }),
    };

    Ok(MemberInfo {
        member,
        name,
        chain: genesis.chain(),
        p2p: config.listen_p2p.to_string(),
        api: format!("{scheme}://{}", config.listen_api),
        config,
        genesis,
    })
}

/// Returns whether `name` is a valid member name that cannot clash with other files in a ledger's
/// directory.
pub fn is_dir_name(name: &str) -> bool {
    let is_reserved =
        name.starts_with('.') || name.starts_with("observer-") || name.ends_with(".json");
    is_signer_name(name) && !is_reserved
}

/// Returns the founders' directories under `dir`. Each directory has the founder's name or a
/// number.
pub fn founder_dirs(dir: &Path, genesis: &Genesis) -> Vec<PathBuf> {
    let folder = |(number, founder): (usize, &Founder)| {
        let named = dir.join(&founder.name);
        if is_dir_name(&founder.name) && has_settings(&named) {
            named
        } else {
            init::member_dir(dir, number)
        }
    };
    genesis.founders.iter().enumerate().map(folder).collect()
}

/// Returns the first member's subdirectory of `dir`, assuming that `dir` contains all members of a
/// test ledger.
pub fn first_member_dir(dir: &Path) -> PathBuf {
    let genesis = read_genesis(&dir.join(init::GENESIS_FILE)).ok();
    let first = genesis.and_then(|genesis| founder_dirs(dir, &genesis).into_iter().next());
    first.unwrap_or_else(|| init::member_dir(dir, 0))
}
