//! The file beside a successor's genesis file that lists the old ledger's named clients.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use consortium_blocks::{Signer, WriteLimit};
use consortium_crypto::PublicKey;
use consortium_datadir::access::AccessError;
use consortium_datadir::access::files::replace_with_mode;
use consortium_datadir::member_dir::{FileError, set_aside};
use consortium_membership::register::Register;
use consortium_util::text_file;
use serde::{Deserialize, Serialize};

/// The clients that do not have their names back yet, by `MEMBER/NAME`.
pub(super) struct FormerClients(pub(super) BTreeMap<String, FormerClient>);

/// The stored form of a client, which is its bare key unless it has a limit.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum FormerClient {
    Unlimited(PublicKey),
    Limited { key: PublicKey, writes: WriteLimit },
}

#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error("cannot read the old ledger's clients from {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Unwritable(#[from] AccessError),
    #[error(transparent)]
    Unmovable(#[from] FileError),
}

impl FormerClient {
    fn of(register: &Register, key: PublicKey) -> Self {
        Self::new(key, register.write_limit(&key).cloned())
    }

    pub(super) fn new(key: PublicKey, limit: Option<WriteLimit>) -> Self {
        match limit {
            Some(writes) => Self::Limited { key, writes },
            None => Self::Unlimited(key),
        }
    }

    pub(super) fn key(&self) -> &PublicKey {
        let (Self::Unlimited(key) | Self::Limited { key, .. }) = self;
        key
    }

    pub(super) fn limit(&self) -> Option<&WriteLimit> {
        match self {
            Self::Unlimited(_) => None,
            Self::Limited { writes, .. } => Some(writes),
        }
    }
}

impl FormerClients {
    pub(super) fn of(register: &Register) -> Self {
        let signers = register.named().into_iter().map(|named| named.signer);
        let clients = signers.filter(|signer| matches!(signer, Signer::Client { .. }));
        Self(
            clients
                .filter_map(|signer| {
                    Some((signer.name()?, FormerClient::of(register, *signer.key()?)))
                })
                .collect(),
        )
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    fn to_json(&self) -> String {
        serde_json::to_string_pretty(&self.0).expect("keys should serialize to JSON")
    }

    /// Writes the list to `path`. If that has other contents, they get a new name, which is
    /// returned. They may be all that is known of another ledger's clients, but they must not be
    /// merged with this list, because that could bring back a revoked client.
    pub(super) fn write_keeping(&self, path: &Path) -> Result<Option<PathBuf>, ListError> {
        let is_repeated = path.is_file()
            && text_file::read(path, text_file::BYTES_MAX)
                .is_ok_and(|text| text.trim_end() == self.to_json());
        let aside = if is_repeated {
            None
        } else {
            set_aside(path).map_err(FileError::at(path))?
        };

        self.write(path)?;
        Ok(aside)
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), ListError> {
        // Root may run this in the service user's directory, so it must follow no symbolic link.
        Ok(replace_with_mode(path, &(self.to_json() + "\n"), 0o644)?)
    }

    pub(super) fn read(path: &Path) -> Result<Self, ListError> {
        let text = text_file::read(path, text_file::BYTES_MAX).map_err(|error| error.cause);
        let list = text.and_then(|text| Ok(serde_json::from_str(&text)?));
        list.map(Self).map_err(|source| ListError::Unreadable {
            path: path.into(),
            source,
        })
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;

    use super::*;

    #[test]
    fn another_list_of_clients_is_set_aside_and_the_same_list_is_not() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("genesis.clients");
        let key = SecretKey::from_seed([1; 32]).public();
        let list = |name: &str| FormerClients([(name.into(), FormerClient::Unlimited(key))].into());
        let write = |name: &str| list(name).write_keeping(&path).expect("it is writable");
        let names = |path: &Path| FormerClients::read(path).expect("a list").names();

        assert_eq!(write("alice/first"), None);
        assert_eq!(write("alice/first"), None);
        let first = write("alice/second").expect("the first list is kept");
        let second = write("alice/third").expect("the second list is kept");

        assert_eq!(names(&first), ["alice/first"]);
        assert_eq!(names(&second), ["alice/second"]);
        assert_eq!(names(&path), ["alice/third"]);
    }
}
