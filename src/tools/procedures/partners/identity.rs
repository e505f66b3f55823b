//! Replaces the identity key of a partner that still has it.
//!
//! The files of `keys::succession` record the progress, as they do for a member. No process runs in
//! a partner's directory, so this procedure also takes the member's steps.

use std::path::{Path, PathBuf};

use consortium_committee::{Height, MemberId};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::keys::{self, KeyError, succession};
use consortium_membership::register::PartnerAct;

use super::{Error, find, own_name, submit};
use crate::handover::{Handover, Successor};
use crate::ledger::{Ledger, RequestError};
use crate::procedure::Reporter;
use crate::scopes;

/// A finished replacement.
#[derive(Clone, Debug)]
pub struct Replaced<T> {
    pub key: PublicKey,
    /// A height at which the ledger has the new key.
    pub height: Height,
    /// The file that now has the old key.
    pub retired: PathBuf,
    pub handed_over: T,
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError<E> {
    #[error("{reason}")]
    NotConnected { reason: String },
    #[error("{0}")]
    Handover(E),
    #[error(transparent)]
    Partner(#[from] Error),
    #[error(transparent)]
    Scopes(#[from] scopes::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Gives the partner in `dir` a new identity key, or finishes an earlier attempt. `connect` opens a
/// connection that authenticates with the given key, because the members admit only the key that
/// has the name.
pub async fn replace_identity<H: Handover>(
    dir: &Path,
    connect: &dyn Fn(&SecretKey) -> Result<Ledger, String>,
    handover: &H,
    report: Reporter<'_, H::Event>,
) -> Result<Replaced<H::Outcome>, IdentityError<H::Error>> {
    let connect = |key: &SecretKey| {
        connect(key).map_err(|reason| IdentityError::<H::Error>::NotConnected { reason })
    };

    let previous = succession::previous(dir)?;
    if previous.is_none() {
        let old = keys::identity(dir)?;
        let earlier = succession::next(dir)?;
        let has_name = match earlier.as_ref().map(|key| (key, connect(key))) {
            Some((key, Ok(ledger))) => own_name(&ledger, key).await.is_ok(),
            Some((_, Err(_))) | None => false,
        };

        if !has_name {
            // The key is on the disk before the ledger learns of it.
            let new = succession::offer(dir)?;
            succession::accept(dir)?;

            let ledger = connect(&old)?;
            let name = own_name(&ledger, &old).await?;
            let prepared = handover.prepare(&ledger, &old, &old, &new, report).await;
            prepared.map_err(IdentityError::Handover)?;

            let name_request = PartnerAct::key_request(&ledger.chain().await?, &name, &new);
            submit(&ledger, &old, PartnerAct::ReplaceKey { name_request }).await?;
        }
    }

    let old = previous.map_or_else(|| keys::identity(dir), Ok)?.public();
    if succession::next(dir)?.is_some() {
        succession::switch(dir)?;
    }

    let new = keys::identity(dir)?;
    let ledger = connect(&new)?;
    let name = own_name(&ledger, &new).await?;
    let (height, _) = find(&ledger, &name).await?;
    scopes::sign_again(&ledger, &new, &name).await?;

    let withdrawn = handover.withdraw(&ledger, &new, &old, report).await;
    withdrawn.map_err(IdentityError::Handover)?;

    let successor = Successor {
        client: None,
        key: new.public(),
        secret: Some(&new),
        file: None,
    };
    let finished = handover.finish(&ledger, &new, Some(old), successor, report);
    let handed_over = finished.await.map_err(IdentityError::Handover)?;

    Ok(Replaced {
        key: new.public(),
        height,
        retired: succession::retire(dir, &MemberId::of(&old))?,
        handed_over,
    })
}
