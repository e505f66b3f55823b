//! Opens the keyring of a reader of confidential spaces, and explains the state of those spaces.

pub(crate) mod accept;
pub(crate) mod advice;
pub(crate) mod blocked;
pub(crate) mod repair;

use std::path::Path;

use consortium_admin::Cluster;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{packaged, signing};
use consortium_client::Client;
use consortium_client::confidential::Keyring;
use consortium_crypto::SecretKey;
use consortium_records::Who;

use crate::shared::explain::Explained;

/// Returns the keyring of `client`, which remembers spaces in `$CONSORTIUM_HOME`.
pub(crate) fn keyring(client: &Client) -> Result<Keyring, Failure> {
    Ok(Keyring::new(client, Some(packaged::keystore()?)))
}

pub(crate) async fn keyring_of(targets: &Targets, secret: SecretKey) -> Result<Keyring, Failure> {
    targets.need_genesis()?;
    keyring(&targets.records_client(secret).await?)
}

/// Announces the reading key of each member in `readers` whose identity key is in `--dir`, or in
/// the same `dev` ledger. Others have to announce theirs themselves.
pub(crate) async fn announce_local(
    common: &Common,
    targets: &Targets,
    readers: &[Who],
) -> Result<(), Failure> {
    let parent = common.dir.as_deref().unwrap_or(Path::new(".")).join("..");
    let is_in_test_ledger = Cluster::read(&parent).is_ok_and(|cluster| cluster.is_some());
    let ledger = is_in_test_ledger.then(|| Common {
        dir: Some(parent),
        ..common.clone()
    });

    for (name, folder) in signing::members(ledger.as_ref().unwrap_or(common))? {
        if readers.contains(&Who::Member(name))
            && let Ok(secret) = signing::identity(&folder)
        {
            announce(targets, secret).await?;
        }
    }

    Ok(())
}

/// Announces the reading key of `secret`, and returns whether that is new.
pub(crate) async fn announce(targets: &Targets, secret: SecretKey) -> Result<bool, Failure> {
    let keyring = keyring_of(targets, secret).await?;
    keyring.announce().await.explained()
}
