//! The keystores of this machine, which hold client keys and what clients remember of ledgers.

use std::path::Path;

use consortium_crypto::SecretKey;
use consortium_engine_client::{ClientError, Keystore};

use crate::rights::{self, SERVICE_HOME, ServiceUser};

/// The start of the name under which a client's replaced key is kept.
pub const REVOKED_PREFIX: &str = "revoked-";

/// A key in the keystore.
#[derive(Clone)]
pub struct LocalKey {
    pub file: String,
    pub secret: SecretKey,
}

impl LocalKey {
    /// Returns whether the key has been replaced. It may have leaked, so nothing may name or trust
    /// it again unless the operator asks for just that key.
    pub fn is_revoked(&self) -> bool {
        self.file.starts_with(REVOKED_PREFIX)
    }
}

/// The keystores that a procedure uses. A missing one is an error only when it is needed, because
/// many procedures never use it.
pub struct Home {
    /// The keystore with the user's client keys.
    keys: Result<Keystore, ClientError>,
    /// The keystore of the user as whom the process runs.
    own: Result<Keystore, ClientError>,
    /// The keystore of the package's services, if root acts for their member.
    services: Option<Keystore>,
}

impl Home {
    /// Returns the keystores of a command that acts for the member in `dir`, if for any.
    pub fn from_environment(dir: Option<&Path>) -> Self {
        let keys = Keystore::from_environment();
        let services = services_keystore();
        let is_packaged = dir.and_then(ServiceUser::controlling).is_some();
        let has_services = is_packaged && services.folder().is_dir();

        Self {
            keys,
            own: own_keystore(),
            services: has_services.then_some(services),
        }
    }

    /// Returns a home whose only keystore is in `folder`.
    pub fn at(folder: &Path) -> Self {
        Self {
            keys: Ok(Keystore::at(folder)),
            own: Ok(Keystore::at(folder)),
            services: None,
        }
    }

    pub fn keystore(&self) -> Result<&Keystore, ClientError> {
        self.own.as_ref().map_err(Clone::clone)
    }

    pub fn services(&self) -> Option<&Keystore> {
        self.services.as_ref()
    }

    /// Returns the client keys, and reports why each of the others cannot be read.
    pub fn keys(&self, mut report: impl FnMut(ClientError)) -> Vec<LocalKey> {
        let Ok(keystore) = &self.keys else {
            return Vec::new();
        };

        let read = |file: String| {
            let secret = keystore.key(&file).map_err(&mut report).ok()?;
            Some(LocalKey { file, secret })
        };
        rights::reading([keystore.key_path("default")], || {
            keystore.names().into_iter().filter_map(read).collect()
        })
    }
}

/// Returns the keystore of the user as whom the process runs.
pub fn own_keystore() -> Result<Keystore, ClientError> {
    if rights::has_changed_user() {
        return Ok(services_keystore());
    }
    Keystore::from_environment()
}

fn services_keystore() -> Keystore {
    Keystore::at(Path::new(SERVICE_HOME).join(".consortium"))
}
