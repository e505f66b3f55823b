//! Reads and sets the scopes with which a named client may use every member's API.
//!
//! The members' lists have no proofs, and a grant is signed on the basis of them. A faulty member
//! could, for example, report a future height, and later use the grant with that serial number to
//! undo a newer one. So a list counts only if a correct member is among those that report it.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use consortium_api::statements::{ClientGrant, Directory, DirectoryClient, Statement, next_serial};
use consortium_api::{Scopes, Signers};
use consortium_datadir::shell_quoting::word;
use consortium_node::access::STATEMENTS_FILE;
use consortium_util::fs::replace_file;
use tokio::time::{Instant, sleep};

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::output::{Output, or_dash, say, table};
use super::super::target::Targets;
use super::super::terminal;
use crate::blocks::WriteLimit;
use crate::client::{Api, AskError};
use crate::committee::{Height, Sizes};
use crate::crypto::{PublicKey, SecretKey};

/// How long to wait for connected members to receive a grant.
const SPREAD_MAX: Duration = Duration::from_secs(5);
/// How long to wait for a member that was just started to open its port.
const LISTEN_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum length of the scopes as JSON, with which a grant stays within its size limit.
const SCOPES_BYTES_MAX: usize = 2_500;

/// The value of `--may`. It is `None` for the word `none`.
#[derive(Clone, Debug)]
pub(crate) struct May(pub(crate) Option<Scopes>);

pub(super) fn parse(text: &str) -> Result<May, String> {
    if text == "none" {
        return Ok(May(None));
    }

    let scopes = text.parse::<Scopes>().map_err(|error| error.to_string())?;
    if scopes.sign_as().is_some() {
        return Err("a client signs for itself, so sign-as is only for `token add`".into());
    }
    if serde_json::json!(scopes).to_string().len() > SCOPES_BYTES_MAX {
        return Err(format!(
            "the scopes are longer than {SCOPES_BYTES_MAX} bytes"
        ));
    }

    Ok(May(Some(scopes)))
}

/// Returns one member's list of addresses and scopes, or `None` if its release has none.
pub(crate) async fn directory(targets: &Targets) -> Result<Option<Directory>, Failure> {
    targets.first(ask).await
}

async fn ask(api: Api, limit: Duration) -> Result<Option<Directory>, AskError> {
    match api.access(limit).await {
        Err(AskError::Problem(problem)) if problem.status == 404 => Ok(None),
        response => response.map(Some),
    }
}

/// Waits while the selected members start, because `systemctl restart` returns before they serve.
pub(super) async fn until_serving(targets: &Targets) {
    let start = Instant::now();
    loop {
        let patience = match targets.asks().ask(ask).await {
            Err(AskError::Broken(_)) => LISTEN_MAX.min(targets.limit),
            Err(AskError::Problem(problem)) if problem.passes() => targets.limit,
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
fn faults(targets: &Targets) -> usize {
    let listed = targets.members.len().max(1);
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

/// Returns the clients that satisfy `is_wanted`, or `None` if no member's release has scopes.
async fn confirmed(
    targets: &Targets,
    is_wanted: impl Fn(&DirectoryClient) -> bool,
) -> Result<Option<Listing>, Failure> {
    let deadline = Instant::now() + SPREAD_MAX;
    loop {
        let lists = targets.responses(targets.every(ask).await)?;
        let listings = Vec::from_iter(lists.into_iter().flatten().map(|list| Listing {
            clients: list.clients.into_iter().filter(&is_wanted).collect(),
            height: list.height,
        }));

        if listings.is_empty() {
            return Ok(None);
        }
        if let Some(listing) = backed(listings, faults(targets)) {
            return Ok(Some(listing));
        }

        if Instant::now() >= deadline {
            return Err(unconfirmed());
        }
        sleep(PAUSE).await;
    }
}

fn unconfirmed() -> Failure {
    Failure::refused(
        "too few members confirm the client's scopes",
        "ask only your own member: omit --api, or give its address and add --no-discovery",
    )
}

/// Returns the scopes of the client `name`, which has the form `MEMBER/CLIENT`.
pub(crate) async fn of(targets: &Targets, name: &str) -> Result<Option<Scopes>, Failure> {
    let listing = confirmed(targets, |client| client.name == name).await?;
    Ok(listing.and_then(|mut listing| listing.clients.pop()?.may))
}

/// Returns the limit of the client with `key`, as one member reports it.
pub(super) async fn limit_of(targets: &Targets, key: &PublicKey) -> Option<WriteLimit> {
    let clients = directory(targets).await.ok()??.clients;
    clients
        .into_iter()
        .find(|client| client.key == *key)?
        .writes
}

fn claims(client: &DirectoryClient, scopes: Option<&Scopes>, serial: u64) -> ClientGrant {
    let scope = scopes.map(ToString::to_string).unwrap_or_default();
    ClientGrant::new(client.key, client.since, scope, serial)
}

/// Saves the current grants of the member with `identity` in the directory of its next identity,
/// which signs again whatever it finds there. Its peers do not send it those of a replaced key.
pub(super) async fn hand_over(
    targets: &Targets,
    identity: &SecretKey,
    dir: &Path,
) -> Result<(), Failure> {
    let named = super::clients::signers(targets).await?.signers;
    let Some(own) = named.iter().find(|signer| signer.key == identity.public()) else {
        return Ok(());
    };

    let prefix = format!("{}/", own.member);
    let is_own =
        |client: &DirectoryClient| client.name.starts_with(&prefix) && client.may.is_some();
    let Some(Listing { clients, .. }) = confirmed(targets, is_own).await? else {
        return Ok(());
    };

    let chain = *targets.rules().await?.chain();
    let sign = |client: &DirectoryClient| {
        claims(client, client.may.as_ref(), client.serial).sign(identity, &chain)
    };
    let texts = serde_json::Value::from_iter(clients.iter().map(sign)).to_string();
    let path = dir.join(STATEMENTS_FILE);
    replace_file(&path, texts.as_bytes()).map_err(|error| Failure::file(&path, &error))
}

/// Gives `scopes` to the `client` of the member with `identity`, and waits until the connected
/// members have them.
pub(crate) async fn grant(
    targets: &Targets,
    identity: &SecretKey,
    client: PublicKey,
    scopes: Option<Scopes>,
) -> Result<(), Failure> {
    let chain = *targets.rules().await?.chain();
    let look = async || {
        let lacking = || {
            Failure::refused(
                "the scopes were not set, because the member runs an earlier release",
                "upgrade and restart it, and then run `consortium client allow`",
            )
        };
        confirmed(targets, |listed| listed.key == client)
            .await?
            .ok_or_else(lacking)
    };

    let deadline = Instant::now() + targets.limit;
    loop {
        let before = look().await?;
        let mut failure = unconfirmed();
        if let Some(named) = before.clients.first() {
            let serial = next_serial(named.serial, before.height);
            let text = claims(named, scopes.as_ref(), serial).sign(identity, &chain);
            let send = async |api: Api, limit| api.add_grant(text.clone(), limit).await;
            let sent = targets.every(send).await;

            let is_denied = sent
                .iter()
                .all(|response| response.as_ref().is_err_and(AskError::is_access_denied));
            match targets.responses(sent) {
                Ok(_) => {
                    let spread = until_spread(targets).await;
                    // A peer may have had a newer grant, which the selected members had lost.
                    let is_in_force =
                        |listed: &DirectoryClient| listed.serial == serial && listed.may == scopes;
                    if look().await?.clients.iter().any(is_in_force) {
                        spread.iter().for_each(report);
                        return Ok(());
                    }
                }
                Err(denied) if is_denied => return Err(denied),
                Err(other) => failure = other,
            }
        }

        if Instant::now() >= deadline {
            return Err(failure);
        }
        sleep(PAUSE).await;
    }
}

/// Returns a member's list as soon as its peers have the same statements, or after [`SPREAD_MAX`].
async fn until_spread(targets: &Targets) -> Option<Directory> {
    let deadline = Instant::now() + SPREAD_MAX;
    loop {
        let list = directory(targets).await.ok()??;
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

fn report(directory: &Directory) {
    let accepting = directory
        .members
        .iter()
        .filter(|member| member.url.is_some());
    if accepting.clone().next().is_none() {
        say("note: the scopes have no effect until members set api_ledger_keys = true");
    }

    let late = accepting.filter(|member| member.is_in_sync != Some(true));
    let late = Vec::from_iter(late.map(|member| member.name.as_str())).join(", ");
    if !late.is_empty() {
        let late = terminal::line(&late);
        say(format!(
            "note: not yet confirmed by {late}. Members receive the scopes when they connect"
        ));
    }
}

/// Says that the new client `name` cannot use the API yet, if any member accepts keys.
pub(super) async fn note_lack(targets: &Targets, name: &str) {
    let directory = directory(targets).await.ok().flatten();
    if directory
        .is_some_and(|directory| directory.members.iter().any(|member| member.url.is_some()))
    {
        say(format!(
            "note: the key has no access to the API until you run `consortium client allow {} \
             --reads PREFIXES --writes PREFIXES`",
            word(name.as_ref())
        ));
    }
}

/// Prints the output of `client list`. It has the scopes and limits as one member reports them.
pub(super) async fn print_list(
    common: &Common,
    targets: &Targets,
    found: &Signers,
) -> Result<(), Failure> {
    let directory = directory(targets).await.ok().flatten();
    let mut clients = directory
        .map(|directory| directory.clients)
        .unwrap_or_default();
    clients.retain(|client| client.may.is_some() || client.writes.is_some());
    let has_limits = clients.iter().any(|client| client.writes.is_some());
    let columns = 3 + usize::from(!clients.is_empty()) + usize::from(has_limits);

    let mut document = serde_json::json!(found);
    let mut rows = Vec::new();
    for (index, signer) in found.signers.iter().enumerate() {
        let client = clients.iter().find(|client| client.key == signer.key);
        let may = client.and_then(|client| client.may.as_ref());
        let writes = client.and_then(|client| client.writes.as_ref());
        if let Some(writes) = writes {
            document["signers"][index]["writes"] = serde_json::json!(writes);
        }
        if let Some(may) = may {
            document["signers"][index]["may"] = may.to_string().into();
        }

        let key = signer.key.to_string();
        let since = signer.since.to_string();
        let row = [
            signer.name.clone(),
            key,
            since,
            or_dash(may),
            or_dash(writes),
        ];
        rows.push(row[..columns].to_vec());
    }

    let heads = &["name", "key", "since", "may", "writes"][..columns];
    Output::new(common).document(&document, |_| table(heads, &rows))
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
