//! Reads and sets the scopes with which a named client may use every member's API.
//!
//! The members' lists have no proofs, and a grant is signed on the basis of them. A faulty member
//! could, for example, report a future height, and later use the grant with that serial number to
//! undo a newer one. So a list counts only if a correct member is among those that report it.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use consortium_api::Scopes;
use consortium_api::statements::{ClientGrant, Directory, DirectoryClient, Statement, next_serial};
use consortium_blocks::WriteLimit;
use consortium_committee::{Height, Sizes};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::access::STATEMENTS_FILE;
use consortium_datadir::member_dir::{FileError, write_file};
use consortium_engine_client::{Api, AskError};
use tokio::time::{Instant, sleep};

use crate::ledger::{Ledger, RequestError};

/// How long to wait for connected members to receive a grant.
const SPREAD_MAX: Duration = Duration::from_secs(5);
/// How long to wait for a member that was just started to open its port.
const LISTEN_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("too few members confirm the client's scopes")]
    Unconfirmed,
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    File(#[from] FileError),
}

/// How far a grant has spread, as one member reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// Whether no member's API accepts keys, so that scopes have no effect.
    pub is_unused: bool,
    /// The members that accept keys, and have not confirmed the grant yet.
    pub late: Vec<String>,
}

impl Spread {
    fn of(directory: &Directory) -> Self {
        let accepting = directory
            .members
            .iter()
            .filter(|member| member.url.is_some());
        let late = accepting
            .clone()
            .filter(|member| member.is_in_sync != Some(true));
        Self {
            is_unused: accepting.count() == 0,
            late: late.map(|member| member.name.clone()).collect(),
        }
    }
}

/// Returns one member's list of addresses and scopes.
pub async fn directory(ledger: &Ledger) -> Result<Directory, RequestError> {
    ledger.first(ask).await
}

async fn ask(api: Api, limit: Duration) -> Result<Directory, AskError> {
    api.access(limit).await
}

/// Waits while the selected members start, because `systemctl restart` returns before they serve.
pub async fn until_serving(ledger: &Ledger) {
    let start = Instant::now();
    loop {
        let patience = match ledger.asks().ask(ask).await {
            Err(AskError::Broken(_)) => LISTEN_MAX.min(ledger.limit),
            Err(AskError::Problem(problem)) if problem.passes() => ledger.limit,
            Ok(_) | Err(_) => return,
        };

        if start.elapsed() >= patience {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Some clients as a member lists them, and its height.
#[derive(Debug, PartialEq, Eq)]
struct Listing {
    clients: Vec<DirectoryClient>,
    height: Height,
}

/// Returns how many of the selected members may lie. A single member has to be trusted.
fn faults(ledger: &Ledger) -> usize {
    let listed = ledger.apis().len().max(1);
    Sizes::of(listed).f.max(1).min(listed - 1)
}

/// Returns the only listing that more than `faults` members report, with a height that a correct
/// member has reached.
fn backed(mut listings: Vec<Listing>, faults: usize) -> Option<Listing> {
    listings.sort_by_key(|listing| Reverse(listing.height));
    let mut found = (0..listings.len()).filter(|&at| {
        let higher = listings[..at].iter();
        higher
            .filter(|listing| listing.clients == listings[at].clients)
            .count()
            == faults
    });

    let only = found.next()?;
    if found.next().is_some() {
        return None;
    }
    Some(listings.swap_remove(only))
}

/// Returns the clients that satisfy `is_wanted`.
async fn confirmed(
    ledger: &Ledger,
    is_wanted: impl Fn(&DirectoryClient) -> bool,
) -> Result<Listing, Error> {
    let deadline = Instant::now() + SPREAD_MAX;
    loop {
        let lists = ledger.responses(ledger.every(ask).await)?;
        let listings = Vec::from_iter(lists.into_iter().map(|list| Listing {
            clients: list.clients.into_iter().filter(&is_wanted).collect(),
            height: list.height,
        }));

        if let Some(listing) = backed(listings, faults(ledger)) {
            return Ok(listing);
        }

        if Instant::now() >= deadline {
            return Err(Error::Unconfirmed);
        }
        sleep(PAUSE).await;
    }
}

/// Returns the scopes of the client `name`, which has the form `MEMBER/CLIENT`.
pub async fn of(ledger: &Ledger, name: &str) -> Result<Option<Scopes>, Error> {
    let mut listing = confirmed(ledger, |client| client.name == name).await?;
    Ok(listing.clients.pop().and_then(|client| client.may))
}

/// Returns the limit of the client with `key`, as one member reports it.
pub async fn limit_of(ledger: &Ledger, key: &PublicKey) -> Option<WriteLimit> {
    let clients = directory(ledger).await.ok()?.clients;
    clients
        .into_iter()
        .find(|client| client.key == *key)?
        .writes
}

/// Returns the names and limits of the clients that have one, as one member reports them.
pub async fn limits(ledger: &Ledger) -> Vec<(String, WriteLimit)> {
    let Ok(listing) = directory(ledger).await else {
        return Vec::new();
    };
    let clients = listing.clients.into_iter();
    clients
        .filter_map(|client| Some((client.name, client.writes?)))
        .collect()
}

fn claims(client: &DirectoryClient, scopes: Option<&Scopes>, serial: u64) -> ClientGrant {
    let scope = scopes.map(ToString::to_string).unwrap_or_default();
    ClientGrant::new(client.key, client.since, scope, serial)
}

/// Returns the clients of `company` that have scopes.
async fn scoped_clients(ledger: &Ledger, company: &str) -> Result<Vec<DirectoryClient>, Error> {
    let prefix = format!("{company}/");
    let is_own =
        |client: &DirectoryClient| client.name.starts_with(&prefix) && client.may.is_some();
    Ok(confirmed(ledger, is_own).await?.clients)
}

/// Saves the current grants of the member with `identity` in the directory of its next identity,
/// which signs again whatever it finds there. Its peers do not send it those of a replaced key.
pub(crate) async fn hand_over(
    ledger: &Ledger,
    identity: &SecretKey,
    dir: &Path,
) -> Result<(), Error> {
    let named = ledger.signers().await?.signers;
    let Some(own) = named.iter().find(|signer| signer.key == identity.public()) else {
        return Ok(());
    };

    let clients = scoped_clients(ledger, &own.member).await?;

    let chain = ledger.chain().await?;
    let sign = |client: &DirectoryClient| {
        claims(client, client.may.as_ref(), client.serial).sign(identity, &chain)
    };
    let texts = serde_json::Value::from_iter(clients.iter().map(sign)).to_string();
    Ok(write_file(&dir.join(STATEMENTS_FILE), texts.as_bytes())?)
}

/// Signs the grants of the clients of `company` again with its new `identity`. A member does that
/// by itself, but a partner has no process that could.
pub(crate) async fn sign_again(
    ledger: &Ledger,
    identity: &SecretKey,
    company: &str,
) -> Result<(), Error> {
    for client in scoped_clients(ledger, company).await? {
        grant(ledger, identity, client.key, client.may).await?;
    }
    Ok(())
}

/// Gives `scopes` to the `client` of the member with `identity`, and waits until the connected
/// members have them.
pub async fn grant(
    ledger: &Ledger,
    identity: &SecretKey,
    client: PublicKey,
    scopes: Option<Scopes>,
) -> Result<Spread, Error> {
    let chain = ledger.chain().await?;
    let look = async || confirmed(ledger, |listed| listed.key == client).await;

    let deadline = Instant::now() + ledger.limit;
    loop {
        let before = look().await?;
        let mut failure = Error::Unconfirmed;
        if let Some(named) = before.clients.first() {
            let serial = next_serial(named.serial, before.height);
            let text = claims(named, scopes.as_ref(), serial).sign(identity, &chain);
            let send = async |api: Api, limit| api.add_grant(text.clone(), limit).await;
            let sent = ledger.every(send).await;

            let is_denied = sent
                .iter()
                .all(|response| response.as_ref().is_err_and(AskError::is_access_denied));
            match ledger.responses(sent) {
                Ok(_) => {
                    let spread = until_spread(ledger).await;
                    // A peer may have had a newer grant, which the selected members had lost.
                    let is_in_force =
                        |listed: &DirectoryClient| listed.serial == serial && listed.may == scopes;
                    if look().await?.clients.iter().any(is_in_force) {
                        return Ok(spread.as_ref().map(Spread::of).unwrap_or_default());
                    }
                }
                Err(denied) if is_denied => return Err(denied.into()),
                Err(other) => failure = other.into(),
            }
        }

        if Instant::now() >= deadline {
            return Err(failure);
        }
        sleep(PAUSE).await;
    }
}

/// Returns a member's list as soon as its peers have the same statements, or after [`SPREAD_MAX`].
async fn until_spread(ledger: &Ledger) -> Option<Directory> {
    let deadline = Instant::now() + SPREAD_MAX;
    loop {
        let list = directory(ledger).await.ok()?;
        if list
            .members
            .iter()
            .all(|member| member.is_in_sync != Some(false))
            || Instant::now() >= deadline
        {
            return Some(list);
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing((serial, height): (u64, u64)) -> Listing {
        let key = SecretKey::from_seed([1; 32]).public();
        let mut client = DirectoryClient::new("alice/billing".into(), key, Height(1));
        client.serial = serial;
        Listing {
            clients: vec![client],
            height: Height(height),
        }
    }

    #[test]
    fn one_member_cannot_choose_the_serial_number_of_a_grant() {
        for (reported, expected) in [
            (&[(7, 900), (7, 9), (7, 8)][..], Some((7, 9))),
            (&[(900_000, 9), (7, 9), (7, 9)], Some((7, 9))),
            (&[(7, 900)], None),
            (&[(6, 9), (6, 9), (7, 9), (7, 9)], None),
        ] {
            let listings = reported.iter().copied().map(listing).collect();
            assert_eq!(backed(listings, 1), expected.map(listing), "{reported:?}");
        }
    }
}
