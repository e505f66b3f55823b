//! The client's home directory, which stores its keys and the transactions that have an idempotency
//! id.
//!
//! A transaction with an id must be resent byte for byte, even by another process, so its signed
//! bytes are saved before it is first sent. See `docs/use/write-a-client.md`.
//!
//! Invariants:
//! - Key files have mode 0600 in a directory with mode 0700. Wider permissions are an error.
//!   Enforced by `read_key` and `make_private`.
//! - All processes that share the directory send the same bytes for one chain, client and id.
//!   Tested by `the_first_process_to_keep_an_id_decides_its_bytes`.

mod expiry_index;
mod id_store;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use crate::error::bad_file;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, Hasher, PublicKey, SecretKey, sha256};
use consortium_keyfiles::protected;
use consortium_util::fs::sync_parent;
use rand::TryRng;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::id_store::IdStore;
use super::ClientError;

/// The maximum length of a submission's id, in bytes.
pub const ID_BYTES_MAX: usize = 128;
/// The number of idempotency ids that are saved for one chain. From about this number on, each new
/// id replaces an old one whose transaction has expired.
pub const IDS_MAX: usize = 65_536;

const KEY_HEAD: &str = "consortium client key 1";
/// The first line of a member's `identity.key`.
const IDENTITY_HEAD: &str = "consortium identity key 1";

/// A directory that stores client keys and the signed transactions that have an id.
#[derive(Clone, Debug)]
pub struct Keystore {
    folder: PathBuf,
    id_store: Option<Arc<dyn IdStore>>,
}

/// A signed transaction that is saved under an id, so that a retry sends the same bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// The id that the user chose.
    pub id: String,
    /// The transaction's sequence, which is derived from the id by [`sequence_of`].
    pub sequence: u64,
    /// The last height at which the transaction may execute.
    pub expiry: Height,
    /// The digest of the operation, used to detect that the id is reused for a different one.
    pub operation: Digest,
    /// The signed transaction, which every attempt sends unchanged.
    pub group: SignedGroup,
}

impl Keystore {
    /// Returns the keystore in `$CONSORTIUM_HOME`, or by default in `$HOME/.consortium`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if neither variable is set.
    pub fn from_environment() -> Result<Self, ClientError> {
        let given = std::env::var_os("CONSORTIUM_HOME").map(PathBuf::from);
        let usual = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".consortium"));
        match given
            .filter(|path| !path.as_os_str().is_empty())
            .or_else(usual)
        {
            Some(folder) => Ok(Self::at(folder)),
            None => Err(bad_file(
                Path::new("~/.consortium"),
                "neither CONSORTIUM_HOME nor HOME is set",
            )),
        }
    }

    /// Returns the keystore in the directory `folder`, which is created on first use.
    pub fn at(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: folder.into(),
            id_store: None,
        }
    }

    /// Returns the key called `name`, and creates it if it does not exist. Concurrent processes get
    /// the same key.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the name is invalid, or the file is inaccessible, damaged or
    /// readable by other users.
    pub fn key(&self, name: &str) -> Result<SecretKey, ClientError> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@".contains(letter);
        if name.is_empty()
            || name.len() > 64
            || name.starts_with('.')
            || !name.chars().all(is_allowed)
        {
            let reason =
                "a key name must have 1 to 64 letters, digits or - _ . @, and not begin with a dot";
            return Err(bad_file(Path::new(name), reason));
        }

        make_private(&self.folder)?;
        let path = self.key_path(name);
        if !path.exists() {
            let mut seed = Zeroizing::new([0; 32]);
            let drawn = SysRng.try_fill_bytes(&mut *seed);
            drawn.map_err(|error| bad_file(&path, error))?;
            let text = protected::new_file(KEY_HEAD, &SecretKey::from_seed(*seed));
            create_if_absent(&path, text.map_err(failed(&path))?.as_bytes())?;
        }

        read_key(&path, &[KEY_HEAD])
    }

    /// Returns the directory, which may not exist yet.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the file of the key called `name`.
    pub fn key_path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.key"))
    }

    /// Returns the names of the existing keys in alphabetical order, or none if the directory
    /// cannot be read.
    pub fn names(&self) -> Vec<String> {
        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        let files = files.filter_map(|file| file.file_name().into_string().ok());
        let names = files.filter_map(|file| file.strip_suffix(".key").map(str::to_owned));
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    /// Returns the transaction that is saved under `id`, if there is one.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be read or is damaged.
    pub fn kept(
        &self,
        chain: &Digest,
        client: &PublicKey,
        id: &str,
    ) -> Result<Option<Kept>, ClientError> {
        if let Some(store) = &self.id_store {
            let found = store.get(&name_in_store(chain, client, id));
            return found.map_err(store_failed);
        }

        let path = self.id_path(chain, client, id);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(bad_file(&path, error)),
        };

        let damaged = |error| bad_file(&path, format!("the file is damaged: {error}"));
        serde_json::from_str(&text).map(Some).map_err(damaged)
    }

    /// Returns when a transaction was saved in this directory under `id`, if there is one.
    pub(crate) fn saved_at(
        &self,
        chain: &Digest,
        client: &PublicKey,
        id: &str,
    ) -> Option<SystemTime> {
        let file = fs::metadata(self.id_path(chain, client, id)).ok()?;
        file.modified().ok()
    }

    /// Returns the chains for which a transaction is saved under `id`.
    pub fn chains_with(&self, client: &PublicKey, id: &str) -> Vec<Digest> {
        let directories = fs::read_dir(self.folder.join("ids")).into_iter().flatten();
        directories
            .filter_map(|directory| directory.ok()?.file_name().to_str()?.parse().ok())
            .filter(|chain| self.id_path(chain, client, id).exists())
            .collect()
    }

    /// Saves the transaction `fresh` under its id, unless another one is already saved there.
    /// Returns whichever transaction is saved under that id afterwards.
    ///
    /// `height` is the chain's current height. If the directory is full, the height is used to find
    /// expired transactions to delete.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be written, or if the directory already holds
    /// several times [`IDS_MAX`] unexpired transactions.
    pub fn keep(
        &self,
        chain: &Digest,
        client: &PublicKey,
        fresh: Kept,
        height: Height,
    ) -> Result<Kept, ClientError> {
        make_private(&self.folder)?;
        let path = self.id_path(chain, client, &fresh.id);
        let folder = path
            .parent()
            .expect("the file of a saved transaction id must have a parent directory");
        make_private(folder)?;

        let index = self.folder.join("ids-by-expiry").join(chain.to_string());
        let digest = id_digest(client, &fresh.id);
        expiry_index::add(&index, folder, &digest, fresh.expiry, height)?;

        let text = serde_json::to_string_pretty(&fresh);
        let text = text.expect("a saved transaction should serialize to JSON") + "\n";
        create_if_absent(&path, text.as_bytes())?;
        let kept = self.kept(chain, client, &fresh.id)?;
        Ok(kept.unwrap_or(fresh))
    }

    /// Like [`Keystore::keep`] for each of `fresh`, but uses the program's own store if it has
    /// given one.
    pub(crate) async fn save_all(
        &self,
        chain: &Digest,
        client: &PublicKey,
        fresh: Vec<Kept>,
        height: Height,
    ) -> Result<Vec<Kept>, ClientError> {
        let Some(store) = &self.id_store else {
            let keep = |fresh| self.keep(chain, client, fresh, height);
            return fresh.into_iter().map(keep).collect();
        };

        let with_name = |kept: Kept| (name_in_store(chain, client, &kept.id), kept);
        let batch = Vec::from_iter(fresh.into_iter().map(with_name));
        store.put_all(&batch).await.map_err(store_failed)?;
        Ok(batch.into_iter().map(|(_, kept)| kept).collect())
    }

    /// Returns whether `other` saves its transactions in the same place.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (&self.id_store, &other.id_store) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (None, None) => self.folder == other.folder,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// Returns the private directory for files of one `kind` about `chain`, which it creates.
    pub fn directory(&self, kind: &str, chain: &Digest) -> Result<PathBuf, ClientError> {
        let directory = self.folder.join(kind).join(chain.to_string());
        make_private(&self.folder)?;
        make_private(&directory)?;
        Ok(directory)
    }

    fn id_path(&self, chain: &Digest, client: &PublicKey, id: &str) -> PathBuf {
        let name = id_digest(client, id);
        let ids = self.folder.join("ids").join(chain.to_string());
        ids.join(format!("{name}.json"))
    }
}

/// Returns a keystore like `keystore` that saves the transactions with an id in `store`.
pub fn with_id_store(keystore: Keystore, store: Arc<dyn IdStore>) -> Keystore {
    Keystore {
        id_store: Some(store),
        ..keystore
    }
}

/// Returns the name under which an [`IdStore`] gets the transaction with `id`.
pub fn name_in_store(chain: &Digest, client: &PublicKey, id: &str) -> Digest {
    sha256(&[chain.as_bytes(), id_digest(client, id).as_bytes()])
}

fn store_failed(reason: String) -> ClientError {
    bad_file(Path::new("the store of signed transactions"), reason)
}

/// Derives a transaction's sequence number from a hash of the client's key and the idempotency
/// `id`.
pub fn sequence_of(client: &PublicKey, id: &str) -> u64 {
    let digest = id_digest(client, id);
    let (first, _) = digest.as_bytes().split_at(8);
    u64::from_le_bytes(first.try_into().expect("the slice must have eight bytes"))
}

fn id_digest(client: &PublicKey, id: &str) -> Digest {
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"id\0").update(client.as_bytes());
    hasher.update(id.as_bytes()).finish()
}

/// Returns random bytes from the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], ClientError> {
    let mut bytes = [0; N];
    let drawn = SysRng.try_fill_bytes(&mut bytes);
    drawn.map_err(|error| bad_file(Path::new("random numbers"), error))?;
    Ok(bytes)
}

impl Kept {
    /// Creates the keystore entry for `transaction`. `group` is the signed batch of transactions
    /// that contains it.
    pub fn new(id: &str, transaction: &Transaction, group: SignedGroup) -> Self {
        Self {
            id: id.into(),
            sequence: transaction.sequence,
            expiry: transaction.expiry,
            operation: transaction.digest(),
            group,
        }
    }
}

/// Reads the key file of a client, or the identity key of a member.
pub fn read_any_key(path: &Path) -> Result<SecretKey, ClientError> {
    read_key(path, &[KEY_HEAD, IDENTITY_HEAD])
}

/// Reads a key file whose first line is one of `heads`.
fn read_key(path: &Path, heads: &[&str]) -> Result<SecretKey, ClientError> {
    let damaged = |reason: &str| bad_file(path, reason);

    let file = File::open(path).map_err(failed(path))?;
    let mode = file.metadata().map_err(failed(path))?.permissions().mode() & 0o777;
    if mode & !0o600 != 0 {
        return Err(damaged(&format!(
            "mode {mode:04o} is too permissive for a key; run: chmod 600 {}",
            path.display()
        )));
    }

    let text = protected::read_text(file).map_err(failed(path))?;
    let mut lines = text.lines();
    if !lines.next().is_some_and(|head| heads.contains(&head)) {
        return Err(damaged("not a client key file (unexpected first line)"));
    }

    if let Some(key) = protected::decrypt(&text).map_err(failed(path))? {
        return Ok(key);
    }

    let digits = lines.next().and_then(|line| line.strip_prefix("secret "));
    let mut seed = Zeroizing::new([0; 32]);
    match digits.map(|digits| hex::decode_to_slice(digits, &mut *seed)) {
        Some(Ok(())) => Ok(SecretKey::from_seed(*seed)),
        Some(Err(_)) | None => Err(damaged("the secret in the key file is not 64 hex digits")),
    }
}

/// Atomically creates a file at `path`. An existing file is left unchanged.
fn create_if_absent(path: &Path, bytes: &[u8]) -> Result<(), ClientError> {
    let number = u64::from_le_bytes(random_bytes()?);
    let draft = path.with_extension(format!("{number:016x}.draft"));
    let write = || {
        let opened = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&draft);
        let mut file = opened?;
        file.write_all(bytes)?;
        file.sync_all()?;

        // Unlike a rename, a link never replaces a file. If two processes race, one wins and both
        // then read its file.
        match fs::hard_link(&draft, path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    };

    let written = write();
    let removed = fs::remove_file(&draft);
    let synced = written.and(removed).and_then(|()| sync_parent(path));
    synced.map_err(failed(path))
}

/// Creates `folder` with access for its owner only. Fails if it exists with wider permissions.
pub(super) fn make_private(folder: &Path) -> Result<(), ClientError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(failed(folder))?;

    let found = fs::metadata(folder).map_err(failed(folder))?;
    let mode = found.permissions().mode() & 0o777;
    if mode & !0o700 != 0 {
        let reason = format!(
            "mode {mode:04o} lets other users access the keys; run: chmod 700 {}",
            folder.display()
        );
        return Err(bad_file(folder, reason));
    }
    Ok(())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> ClientError {
    move |error| bad_file(path, error)
}
