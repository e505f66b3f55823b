//! Builds the response to `GET /v1/former-keys/{client}`.
//!
//! The ledger remembers an id under the key that signed it. A client whose key has just replaced
//! another one must therefore look each id up under the old key too. A key is listed only while its
//! ids are promised, because those lookups slow down the client's writes.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use consortium_api::{FormerKey, FormerKeys, Refusal};
use consortium_blocks::{Header, Signer};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::PublicKey;
use consortium_datadir::store::proofs::LookupError;
use consortium_datadir::store::view_chain::{self, Opened};
use consortium_membership::register::Register;

use super::retention;
use crate::handle::Parts;

/// How long a key is listed, in block time. The ledger keeps an id for as long.
const LISTED_US: u64 = 25 * 3_600 * 1_000_000;
/// The number of views before a replacement that are searched for earlier identity keys.
const VIEWS_MAX: usize = 16;

/// Returns the keys that have recently had the name that `key` has now.
pub(super) fn of(parts: &Parts, key: &PublicKey) -> Result<FormerKeys, Refusal> {
    let (height, register) = parts.shared_status.register();
    let signer = register.signer(key, height.next());
    let mut found = FormerKeys::default();
    found.name = signer.name();

    let missing = |error| retention::missing(parts, "a former key", height, error);
    let mut keys = if let Signer::Client { member, name, .. } = &signer {
        of_client(&register, member, name)
    } else if let Some(member) = signer.member() {
        of_member(parts, &register, key, member).map_err(missing)?
    } else {
        Vec::new()
    };
    keys.sort_by_key(|former| Reverse(former.until));

    // A key can have had the name several times.
    let mut seen = BTreeSet::from([*key]);
    keys.retain(|former| seen.insert(former.key));
    for former in keys.into_iter().take(FormerKeys::KEYS_MAX) {
        if !is_recent(parts, former.until).map_err(missing)? {
            break;
        }
        found.keys.push(former);
    }
    Ok(found)
}

fn of_client(register: &Register, member: &str, client: &str) -> Vec<FormerKey> {
    register
        .name_changes()
        .filter(|change| !change.is_named && change.member == member && change.client == client)
        .map(|change| FormerKey::new(*change.key, change.height))
        .collect()
}

/// Returns the former identity keys of `member`, whose current one is `key`. The register tells
/// only their ids, which are hashes, so the keys come from the views before the replacement.
fn of_member(
    parts: &Parts,
    register: &Register,
    key: &PublicKey,
    member: &str,
) -> Result<Vec<FormerKey>, LookupError> {
    let own_id = MemberId::of(key);
    let mut assigned = register.assigned_names();
    if !assigned.any(|(id, name)| name == member && id != own_id) {
        return Ok(Vec::new());
    }

    let mut named = register.named().into_iter();
    let own = named.find(|named| named.signer.key() == Some(key));
    let since = own.map_or(Height(0), |named| named.since);
    if !is_recent(parts, since)? {
        return Ok(Vec::new());
    }

    let header = header_at(parts, since.minus(1))?;
    let last = Opened::of(&header.unwrap_or_else(|| parts.shared_status.tip().header));
    let first = ViewId(last.view.0.saturating_sub(VIEWS_MAX as u64) + 1);
    let steps = view_chain::steps(&parts.index, first, last, (VIEWS_MAX, usize::MAX))?;

    let listed = steps.iter().flat_map(|step| &step.body.members);
    let founders = parts.who.genesis.founders.iter();
    let identities: BTreeSet<PublicKey> = listed
        .map(|listed| listed.identity)
        .chain(founders.map(|founder| founder.identity))
        .collect();

    let former = |identity: PublicKey| {
        let (signer, until) = register.lost_name(&identity)?;
        (signer.name()? == member).then(|| FormerKey::new(identity, until))
    };
    Ok(identities.into_iter().filter_map(former).collect())
}

/// Returns whether the block at `height` may be younger than [`LISTED_US`].
fn is_recent(parts: &Parts, height: Height) -> Result<bool, LookupError> {
    let tip = parts.shared_status.tip().header;
    if height >= tip.height {
        return Ok(true);
    }

    // A pruned block is at least as old as the oldest one that is retained.
    let time_us = match header_at(parts, height)? {
        Some(header) => Some(header.timestamp_us),
        None => retention::first_time_us(parts),
    };
    Ok(time_us.is_none_or(|time_us| tip.timestamp_us.saturating_sub(time_us) < LISTED_US))
}

fn header_at(parts: &Parts, height: Height) -> Result<Option<Header>, LookupError> {
    Ok(parts.index.block_at(height)?.map(|block| block.header))
}
