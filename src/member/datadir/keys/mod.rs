//! Creates, reads and erases a member's key files.
//!
//! A member has a permanent identity key, and a consensus key that is replaced in each view. A
//! consensus key file contains the id of the *store* (data directory) whose log records the key's
//! votes. Before the key signs its first vote, it is marked as *bound*. From then on, the member
//! does not start without that log.
//!
//! Invariants:
//! - Key files are created with mode 0600, in a directory with mode 0700. Tested by
//!   `keys_are_private_and_read_back`.
//! - A key that other users could read or replace is rejected. With
//!   `CONSORTIUM_KEYS_OF_GROUP=true`, users in the file's Unix group may have such access. Enforced
//!   by `check_private`.
//! - An erased key has been overwritten, synced and unlinked, and its directory has been synced.
//!   Enforced by `erase`.

pub mod keyring_file;
pub mod protection;
pub mod seat_keys;
pub mod succession;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use consortium_blocks::{Call, Founder};
use consortium_committee::{KeyProof, MemberId, ViewId};
use consortium_crypto::{Digest, SecretKey};
use consortium_keyfiles::protected::{self, FILE_BYTES_MAX};
use consortium_storage::StoreId;
use consortium_util::fs::{FileMode, create_then_rename, lock_at, sync_parent, write_then_rename};
use rand::TryRng;
use rand::rngs::SysRng;
use zeroize::Zeroizing;

use crate::shell_quoting::word;

/// The file of the permanent key that identifies a member.
pub const IDENTITY_FILE: &str = "identity.key";
/// The file of the key that votes in the current view.
pub const CONSENSUS_FILE: &str = "consensus.key";
/// The file of the key for the next view. It replaces the consensus key when that view starts.
pub const NEXT_FILE: &str = "next.key";
/// The file of the client key that members share in order to sign operations on behalf of HTTP
/// callers.
const CLIENT_FILE: &str = "client.key";
/// The subdirectory that contains the client keys for the scope `sign-as`.
pub const CLIENTS_DIR: &str = "clients";
/// The extension of a key file while it is being written.
const DRAFT_EXTENSION: &str = "new";

/// If this environment variable is `true`, key files are accepted even if their Unix group can read
/// or replace them. That is needed for volumes whose file modes are reset at every mount.
const GROUP_VARIABLE: &str = "CONSORTIUM_KEYS_OF_GROUP";

const IDENTITY_HEAD: &str = "consortium identity key 1";
const CONSENSUS_HEAD: &str = "consortium consensus key 1";
/// The first line of the shared client key's file. A client's own key file starts with the same
/// line, so it can be copied into a member's directory.
const CLIENT_HEAD: &str = "consortium client key 1";

/// The reason why a key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file does not exist.
    #[error("{path} is missing")]
    Missing {
        /// The path of the file.
        path: PathBuf,
    },
    /// The file already exists, and was not changed.
    #[error("{path} already exists, and a member's keys are never overwritten")]
    Exists {
        /// The path of the file.
        path: PathBuf,
    },
    /// Other users could read or replace the key, so it was not loaded.
    #[error(
        "{path} has permissions {mode:04o}, so other users could read or replace it. Run: chmod \
         {want:o} {}{}",
        word(path),
        way_for_groups(*mode)
    )]
    Permissions {
        /// The path of the file or directory.
        path: PathBuf,
        /// Its current mode.
        mode: u32,
        /// The mode that it should have.
        want: u32,
    },
    /// The file is malformed.
    #[error("{path} is not a valid key file: {what}")]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// A file operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// A consensus key, and the data directory that it is tied to. Only that directory's log may record
/// the key's votes.
#[derive(Debug)]
pub struct Consensus {
    /// The secret key.
    pub secret: SecretKey,
    /// The id of the data directory that contains the log.
    pub store: StoreId,
    /// Whether the key may have signed a vote. If so, the key must not be used without the log that
    /// records its votes.
    pub is_bound: bool,
    /// Identifies the attempt to form a new committee that this key was generated for. It is `None`
    /// for the member's first key, with which it joined.
    pub call: Option<Call>,
}

/// Generates the keys of a new member in `dir`, and returns its public information.
///
/// # Errors
///
/// Returns [`KeyError::Exists`] if `dir` already has a key. It also fails if the directory's
/// permissions are too open or a file cannot be written.
pub fn generate(dir: &Path, name: &str, address: &str) -> Result<Founder, KeyError> {
    make_private(dir)?;

    let identity = fresh_secret(dir)?;
    let consensus = fresh_secret(dir)?;

    write_identity(dir, &identity)?;
    let store = fresh_store(dir)?;
    write_consensus(&dir.join(CONSENSUS_FILE), &consensus, store, None)?;

    Ok(founder(&identity, &consensus, name, address))
}

/// Generates only an identity key in `dir`, for a company that runs no member.
///
/// # Errors
///
/// Fails for the same reasons as [`generate`].
pub fn generate_identity(dir: &Path) -> Result<(), KeyError> {
    make_private(dir)?;
    write_identity(dir, &fresh_secret(dir)?)
}

/// Returns the public information of the member in `dir`.
///
/// # Errors
///
/// Fails for the same reasons as [`identity`] and [`consensus`].
pub fn show(dir: &Path, name: &str, address: &str) -> Result<Founder, KeyError> {
    let identity = identity(dir)?;
    let consensus = consensus(dir)?;
    Ok(founder(&identity, &consensus.secret, name, address))
}

/// Erases the consensus keys and generates a fresh one. The new key is tied to the data directory
/// with the id `store`, or to a new data directory if `store` is `None`.
///
/// The ledger must certify the new key before it can vote.
///
/// # Errors
///
/// Fails if the directory's permissions are too open, or a file cannot be erased or written.
pub fn rotate(dir: &Path, store: Option<StoreId>) -> Result<Consensus, KeyError> {
    check_folder(dir)?;

    for name in [NEXT_FILE, CONSENSUS_FILE] {
        erase_if_present(&dir.join(name))?;
    }

    let store = match store {
        Some(store) => store,
        None => fresh_store(dir)?,
    };
    write_consensus(&dir.join(CONSENSUS_FILE), &fresh_secret(dir)?, store, None)?;
    consensus(dir)
}

/// Generates this member's key for the next view. `call` identifies the attempt to form that view,
/// and `store` is the data directory whose log will record the key's votes.
///
/// If an earlier attempt left a key, that key is erased, because the committee of that attempt will
/// never take office.
///
/// # Errors
///
/// Fails if a file cannot be erased or written.
pub fn make_next(dir: &Path, store: StoreId, call: Call) -> Result<SecretKey, KeyError> {
    let path = dir.join(NEXT_FILE);
    erase_if_present(&path)?;

    let secret = fresh_secret(dir)?;
    write_consensus(&path, &secret, store, Some(call))?;
    Ok(secret)
}

/// Erases the consensus key, and replaces it with the key for the next view.
///
/// # Errors
///
/// Fails if a file cannot be erased or renamed.
pub fn take_next(dir: &Path) -> Result<(), KeyError> {
    erase_if_present(&dir.join(CONSENSUS_FILE))?;
    rename(dir, NEXT_FILE, CONSENSUS_FILE)
}

fn erase_if_present(path: &Path) -> Result<(), KeyError> {
    if path.exists() {
        erase(path)?;
    }
    Ok(())
}

/// Durably renames a file within `dir`.
fn rename(dir: &Path, from: &str, to: &str) -> Result<(), KeyError> {
    let from = dir.join(from);
    let renamed = fs::rename(&from, dir.join(to)).and_then(|()| sync_parent(&from));
    renamed.map_err(failed(&from))
}

fn founder(identity: &SecretKey, consensus: &SecretKey, name: &str, address: &str) -> Founder {
    // A founding member signs its key proof with a zero chain id. The real chain id cannot be used,
    // because it is a digest of the genesis file, which contains these proofs.
    let proof = KeyProof::make(&Digest::ZERO, ViewId(0), &Digest::ZERO, identity, consensus);
    Founder {
        name: name.into(),
        identity: identity.public(),
        consensus: Some(proof),
        address: address.into(),
    }
}

/// Reads the identity key in `dir`.
///
/// # Errors
///
/// Fails if the file is missing, unreadable, malformed or accessible to other users.
pub fn identity(dir: &Path) -> Result<SecretKey, KeyError> {
    check_folder(dir)?;

    read_key(&dir.join(IDENTITY_FILE), IDENTITY_HEAD)
}

/// Reads the shared client key in `dir`, or returns `None` if there is none.
pub fn client(dir: &Path) -> Result<Option<SecretKey>, KeyError> {
    check_folder(dir)?;
    read_optional_key(&dir.join(CLIENT_FILE), CLIENT_HEAD)
}

/// Reads a client's key file.
pub fn read_client(path: &Path) -> Result<SecretKey, KeyError> {
    read_key(path, CLIENT_HEAD)
}

/// Reads a key file whose first line must be `head`.
fn read_key(path: &Path, head: &str) -> Result<SecretKey, KeyError> {
    Fields::of(path, &read_secret(path)?, head)?.secret()
}

fn read_optional_key(path: &Path, head: &str) -> Result<Option<SecretKey>, KeyError> {
    match read_key(path, head) {
        Err(KeyError::Missing { .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns the text of a client's key file.
pub fn client_text(secret: &SecretKey) -> io::Result<Zeroizing<String>> {
    protected::new_file(CLIENT_HEAD, secret)
}

/// Generates one client key, and writes it to each of the existing directories in `dirs`. Fails if
/// one of them already has a client key.
pub(crate) fn share_client(dirs: &[PathBuf]) -> Result<(), KeyError> {
    let Some(first) = dirs.first() else {
        return Ok(());
    };

    let text = client_text(&fresh_secret(first)?).map_err(failed(first))?;
    let write = |dir: &PathBuf| write_secret(&dir.join(CLIENT_FILE), text.clone());
    dirs.iter().try_for_each(write)
}

/// Returns the member id of the identity key in `dir`.
///
/// # Errors
///
/// Fails for the same reasons as [`identity`].
pub fn member(dir: &Path) -> Result<MemberId, KeyError> {
    check_folder(dir)?;

    // A protected key need not be decrypted for this.
    match protected::public_key(&read_secret(&dir.join(IDENTITY_FILE))?) {
        Some(public) => Ok(MemberId::of(&public)),
        None => identity(dir).map(|secret| MemberId::of(&secret.public())),
    }
}

/// Reads the consensus key in `dir`.
///
/// # Errors
///
/// Fails for the same reasons as [`identity`].
pub fn consensus(dir: &Path) -> Result<Consensus, KeyError> {
    check_folder(dir)?;
    read_consensus(dir.join(CONSENSUS_FILE))
}

/// Reads the current and the next consensus key in `dir`, and completes any erasure that a crash
/// interrupted.
///
/// # Errors
///
/// Fails for the same reasons as [`identity`], except that a missing key is `None`.
pub fn held(dir: &Path) -> Result<[Option<Consensus>; 2], KeyError> {
    check_folder(dir)?;
    let read = |name: &str| read_remains(&dir.join(name));
    Ok([read(CONSENSUS_FILE)?, read(NEXT_FILE)?])
}

fn read_remains(path: &Path) -> Result<Option<Consensus>, KeyError> {
    let key = read_unless_erased(path)?;
    if key.is_some() || !matches!(is_erased(path), Ok(true)) {
        return Ok(key);
    }

    match erase(path) {
        // A running member has completed the erasure itself.
        Err(KeyError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        erased => erased.map(|()| None),
    }
}

/// Reads a consensus key, or returns `None` if it is missing or has been overwritten.
fn read_unless_erased(path: &Path) -> Result<Option<Consensus>, KeyError> {
    // A running member can erase the key at any moment, so an earlier check would prove nothing.
    let error = match read_consensus(path.into()) {
        Ok(key) => return Ok(Some(key)),
        Err(KeyError::Missing { .. }) => return Ok(None),
        Err(error) => error,
    };

    match is_erased(path) {
        Err(KeyError::Missing { .. }) | Ok(true) => Ok(None),
        Err(other) => Err(other),
        Ok(false) => Err(error),
    }
}

/// Returns whether a key file was overwritten but not yet unlinked before a crash.
fn is_erased(path: &Path) -> Result<bool, KeyError> {
    let text = fs::read(path).map(Zeroizing::new);
    let text = text.map_err(missing_or_failed(path))?;
    Ok(text.iter().all(|byte| *byte == 0))
}

/// Returns the current and the next consensus key, if they exist, without changing any file.
pub fn read_held(dir: &Path) -> Result<Vec<Consensus>, KeyError> {
    let mut held = Vec::new();
    for name in [CONSENSUS_FILE, NEXT_FILE] {
        held.extend(read_unless_erased(&dir.join(name))?);
    }

    Ok(held)
}

fn read_consensus(path: PathBuf) -> Result<Consensus, KeyError> {
    let text = read_secret(&path)?;
    let fields = Fields::of(&path, &text, CONSENSUS_HEAD)?;

    let mut store = [0; 16];
    hex::decode_to_slice(fields.get("store")?.trim(), &mut store)
        .map_err(|_| damaged(&path, "'store' is not 32 hex digits"))?;

    let is_bound = match fields.get("bound")? {
        "yes" => true,
        "no " => false,
        // The file must contain "no " with a trailing space, because `bind` overwrites these three
        // bytes in place with "yes".
        "no" => {
            let what = "the line 'bound no' must end with a space. Add it back";
            return Err(KeyError::Damaged { path, what });
        }
        _ => {
            let what = "'bound' is neither yes nor no";
            return Err(KeyError::Damaged { path, what });
        }
    };

    Ok(Consensus {
        secret: fields.secret()?,
        store: StoreId(store),
        is_bound,
        call: fields.call()?,
    })
}

/// Durably records in the key file that the consensus key may have voted, so that it is never used
/// again without its log. The key must not vote before this returns.
///
/// # Errors
///
/// Fails if the key file cannot be read or written.
pub fn bind(dir: &Path) -> Result<(), KeyError> {
    let path = dir.join(CONSENSUS_FILE);
    let text = read_secret(&path)?;
    let mark = "\nbound no ";
    let Some(place) = text.find(mark) else {
        return Ok(());
    };

    // An editor may have changed the encoding, and with it the position of the mark.
    let is_reencoded = *Zeroizing::new(fs::read(&path).map_err(failed(&path))?) != text.as_bytes();
    if is_reencoded {
        replace_secret(&path, text)?;
    }

    let at = (place + mark.len() - 3) as u64;
    let write = || {
        let file = OpenOptions::new().write(true).open(&path)?;
        // Writing in place avoids another copy of the secret. A torn write is detected when the
        // file is read.
        file.write_all_at(b"yes", at)?;
        file.sync_all()
    };
    write().map_err(failed(&path))
}

/// Overwrites the file at `path` with zeros, syncs it, unlinks it and syncs its directory.
///
/// # Errors
///
/// Returns [`KeyError::Io`] if any of these steps fails.
pub fn erase(path: &Path) -> Result<(), KeyError> {
    let wipe = || {
        let file = OpenOptions::new().write(true).open(path)?;
        // A command completes any erasure that it finds, even one that the member is still working
        // on. The slower of the two must not remove the name, which a new key may have by then.
        if !lock_at(&file, path)? {
            return Ok(());
        }

        let length = usize::try_from(file.metadata()?.len().min(FILE_BYTES_MAX));
        file.write_all_at(&vec![0; length.unwrap_or_default()], 0)?;
        file.sync_all()?;

        fs::remove_file(path)?;
        sync_parent(path)
    };

    wipe().map_err(failed(path))
}

/// Returns 32 random bytes from the operating system, for keys and seeds.
///
/// # Errors
///
/// Fails if the operating system's random number generator is unavailable.
pub fn entropy() -> io::Result<[u8; 32]> {
    let mut bytes = [0; 32];
    let drawn = SysRng.try_fill_bytes(&mut bytes);
    drawn.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

fn fresh_secret(dir: &Path) -> Result<SecretKey, KeyError> {
    let seed = entropy().map(Zeroizing::new).map_err(failed(dir))?;
    Ok(SecretKey::from_seed(*seed))
}

fn fresh_store(dir: &Path) -> Result<StoreId, KeyError> {
    let bytes = entropy().map_err(failed(dir))?;
    Ok(StoreId(std::array::from_fn(|index| bytes[index])))
}

fn write_identity(dir: &Path, secret: &SecretKey) -> Result<(), KeyError> {
    let text = protected::new_file(IDENTITY_HEAD, secret).map_err(failed(dir))?;
    write_secret(&dir.join(IDENTITY_FILE), text)
}

/// Writes a consensus key file. `call` is set if a running member created the key for the next
/// view. Such a key is marked as bound from the start, which means that it must not be used without
/// the member's log.
fn write_consensus(
    path: &Path,
    secret: &SecretKey,
    store: StoreId,
    call: Option<Call>,
) -> Result<(), KeyError> {
    let bound = match call {
        Some(Call { next, assemble }) => format!("bound yes\ncall {} {assemble}", next.0),
        None => "bound no ".into(),
    };
    let head = format!("{CONSENSUS_HEAD}\nstore {store}\n{bound}");
    write_secret(path, protected::plain_file(&head, secret))
}

/// Creates a key file atomically. A temporary file that a crash leaves behind is overwritten by the
/// next attempt.
fn write_secret(path: &Path, text: Zeroizing<String>) -> Result<(), KeyError> {
    if path.exists() {
        return Err(KeyError::Exists { path: path.into() });
    }

    let draft = path.with_extension(DRAFT_EXTENSION);
    match create_then_rename(&draft, path, text.as_bytes(), FileMode::OwnerOnly) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            Err(KeyError::Exists { path: path.into() })
        }
        created => created.map_err(failed(path)),
    }
}

/// Like [`write_secret`], but replaces an existing file.
fn replace_secret(path: &Path, text: Zeroizing<String>) -> Result<(), KeyError> {
    let draft = path.with_extension(DRAFT_EXTENSION);
    write_then_rename(&draft, path, text.as_bytes(), FileMode::OwnerOnly).map_err(failed(path))
}

/// Reads a text file that holds a secret, and rejects it if other users could read it.
pub fn read_secret(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let file = File::open(path).map_err(missing_or_failed(path))?;
    check_private(path, 0o600, 0o600)?;

    match protected::read_text(file) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(damaged(path, "it is not a text file"))
        }
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(damaged(path, "it is too large"))
        }
        Err(source) => Err(failed(path)(source)),
    }
}

/// Creates `dir` with mode 0700, or checks the permissions of an existing directory.
fn make_private(dir: &Path) -> Result<(), KeyError> {
    if dir.is_dir() {
        return check_folder(dir);
    }

    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(failed(dir))
}

/// Checks that other users cannot write to `dir`. They may list it, because the file names are not
/// secret.
fn check_folder(dir: &Path) -> Result<(), KeyError> {
    check_private(dir, 0o700, 0o755)
}

/// Fails if `path` has permission bits outside the mask `most`. The error suggests mode `want`.
fn check_private(path: &Path, want: u32, most: u32) -> Result<(), KeyError> {
    let found = fs::metadata(path).map_err(missing_or_failed(path))?;
    let mode = found.permissions().mode() & 0o777;

    let is_of_group = std::env::var(GROUP_VARIABLE).is_ok_and(|given| given == "true");
    let group = if is_of_group { 0o070 } else { 0 };

    if mode & !(most | group) != 0 {
        let path = path.into();
        return Err(KeyError::Permissions { path, mode, want });
    }
    Ok(())
}

/// Returns additional advice for the error message if only the file's Unix group has too many
/// permissions.
fn way_for_groups(mode: u32) -> String {
    match mode & 0o007 {
        0 => format!(", or allow access for the file's group with {GROUP_VARIABLE}=true"),
        _ => String::new(),
    }
}

fn missing_or_failed(path: &Path) -> impl FnOnce(io::Error) -> KeyError {
    let path = path.to_owned();
    move |source| {
        if source.kind() == io::ErrorKind::NotFound {
            return KeyError::Missing { path };
        }
        KeyError::Io { path, source }
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> KeyError {
    let path = path.to_owned();
    move |source| KeyError::Io { path, source }
}

fn damaged(path: &Path, what: &'static str) -> KeyError {
    KeyError::Damaged {
        path: path.into(),
        what,
    }
}

/// The lines of a key file after its first line, each of the form `name value`.
struct Fields<'a> {
    path: &'a Path,
    text: &'a str,
    lines: Vec<(&'a str, &'a str)>,
}

impl<'a> Fields<'a> {
    fn of(path: &'a Path, text: &'a str, head: &str) -> Result<Self, KeyError> {
        let mut lines = text.lines();
        if lines.next().map(str::trim_end) != Some(head) {
            return Err(damaged(
                path,
                "its first line does not name the expected kind of key",
            ));
        }

        let lines = lines.filter_map(|line| line.split_once(' ')).collect();
        Ok(Self { path, text, lines })
    }

    fn get(&self, name: &str) -> Result<&'a str, KeyError> {
        match self.lines.iter().find(|(key, _)| *key == name) {
            Some((_, value)) => Ok(value),
            None => Err(damaged(self.path, "a line is missing")),
        }
    }

    fn call(&self) -> Result<Option<Call>, KeyError> {
        let Ok(text) = self.get("call") else {
            return Ok(None);
        };

        let read = || {
            let (next, assemble) = text.split_once(' ')?;
            Some(Call {
                next: ViewId(next.parse().ok()?),
                assemble: assemble.parse().ok()?,
            })
        };
        read().map(Some).ok_or_else(|| {
            damaged(
                self.path,
                "the 'call' line must contain a view number and a digest",
            )
        })
    }

    fn secret(&self) -> Result<SecretKey, KeyError> {
        if let Some(key) = protected::decrypt(self.text).map_err(failed(self.path))? {
            return Ok(key);
        }

        let mut seed = Zeroizing::new([0; 32]);
        let digits = self.get("secret")?.trim();
        hex::decode_to_slice(digits, &mut *seed)
            .map_err(|_| damaged(self.path, "'secret' is not 64 hex digits"))?;
        Ok(SecretKey::from_seed(*seed))
    }
}
