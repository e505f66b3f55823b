//! Lets commands authenticate with a key that the ledger knows.
//!
//! A command tries its key if it has `https` addresses, a genesis file and no other credential. If
//! no address offers that, it continues with ordinary TLS and without a credential.

use std::time::Duration;

use consortium_api::ProblemCode;
use consortium_blocks::Genesis;
use consortium_crypto::SecretKey;
use consortium_datadir::member_dir::has_keys;
use consortium_engine_client::{Api, ClientError, Discovery, Keystore};

use crate::shell::connections::Connections;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::known_views;
use crate::shell::options::{Common, Signing};
use crate::shell::packaged::reading;
use crate::shell::runtime::runtime;
use crate::shell::signing::identity;
use crate::shell::values::seconds;

/// Returns the key with which the command authenticates. Unlike a signer, it is never created.
pub(crate) fn key(common: &Common) -> Result<SecretKey, Failure> {
    let Signing { key, member } = &common.caller;
    if member.is_some() {
        let signing = Signing {
            key: None,
            member: member.clone(),
        };
        return signing.secret(common);
    }
    if let Some(dir) = &common.dir
        && key.is_none()
        && has_keys(dir)
    {
        return identity(dir);
    }

    let keystore = Keystore::from_environment()?;
    let name = key.as_deref().unwrap_or("default");
    let path = keystore.key_path(name);
    let existing = reading([&path], || keystore.names());
    if existing.iter().any(|known| known == name) {
        return Ok(reading([&path], || keystore.key(name))?);
    }

    Err(Failure::refused(
        ErrorName::KeyNotFound,
        format!("the member requires a key that the ledger knows, but there is no key '{name}'"),
        "name a client key with --key NAME, or a member's directory with --dir. To create a client \
         key, run `consortium client consent MEMBER/NAME --genesis FILE`",
    ))
}

pub(crate) fn discovery(
    common: &Common,
    genesis: &Genesis,
    key: SecretKey,
) -> Result<Discovery, Failure> {
    let mut discovery =
        Discovery::new(genesis, key).with_limit(seconds(common.timeout, "--timeout")?);
    discovery = discovery.with_trust(known_views::remembered(genesis)?);
    if common.ca.is_some() {
        discovery = discovery.with_roots(Connections::of(common)?.roots()?.clone());
    }

    Ok(if common.no_discovery {
        discovery.only_listed()
    } else {
        discovery
    })
}

/// Returns the members that the command's key, or else the `chosen` one, reaches through `urls`.
/// Returns `None` if keys are not used there.
pub(crate) fn members(
    common: &Common,
    genesis: &Genesis,
    urls: &[String],
    chosen: Option<&SecretKey>,
) -> Result<Option<Vec<Api>>, Failure> {
    // A missing key is an error only if a member asks for one, which any other key can find out.
    let key = chosen.cloned().map_or_else(|| key(common), Ok);
    let used = match &key {
        Ok(key) => key.clone(),
        Err(_) => {
            let seed = consortium_datadir::keys::entropy().map_err(Failure::no_randomness)?;
            SecretKey::from_seed(seed)
        }
    };
    let discovery = discovery(common, genesis, used)?;

    let is_chosen = common.caller.name().is_some() || common.dir.is_some();
    let expects_keys = is_chosen && key.is_ok() && common.ca.is_none();
    match on_own_thread(discovery.connect(urls))? {
        Ok(apis) => Ok(Some(apis)),
        Err(ClientError::Refused { problem }) if problem.code == ProblemCode::KeysDisabled => {
            Ok(None)
        }
        Err(ClientError::Malformed { .. }) => Ok(None),
        Err(ClientError::Unreachable { .. } | ClientError::TimedOut { .. }) if !expects_keys => {
            Ok(None)
        }
        Err(error) if error.is_access_denied() => Err(key.err().unwrap_or_else(|| error.into())),
        Err(error) => Err(explain(error)),
    }
}

pub(crate) fn explain(error: ClientError) -> Failure {
    let is_down = matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::TimedOut { .. }
    );
    let failure = Failure::from(error);
    if !is_down {
        return failure;
    }

    let next = "check the address and the firewall, or give --api the address of another member";
    failure.with_next(next)
}

/// Runs `work` to its end, whether or not the calling thread is inside a runtime.
fn on_own_thread<T: Send>(work: impl Future<Output = T> + Send) -> Result<T, Failure> {
    let run = || {
        let runtime = runtime()?;
        let result = runtime.block_on(work);
        // Do not wait for the lookup of a name whose member was not needed.
        runtime.shutdown_timeout(Duration::from_millis(100));
        Ok(result)
    };

    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
