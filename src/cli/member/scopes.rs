//! Reads and sets the scopes with which a named client may use every member's API.

use std::time::Duration;

use consortium_api::statements::{ClientGrant, Directory, Statement, next_serial};
use consortium_api::{Scopes, Signers};
use tokio::time::{Instant, sleep};

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::output::{Output, or_dash, say, table};
use super::super::target::Targets;
use super::super::terminal;
use crate::client::{Api, AskError};
use crate::crypto::{PublicKey, SecretKey};
use crate::node::shell_quoting::word;

/// How long to wait for connected members to receive a grant.
const SPREAD_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);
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

/// Returns the scopes of the client `name`, which has the form `MEMBER/CLIENT`. Callers grant them
/// again, so f + 1 of the selected members must report them, and none may differ.
pub(crate) async fn of(targets: &Targets, name: &str) -> Result<Option<Scopes>, Failure> {
    let lists = targets.responses(targets.every(ask).await)?;
    let clients = lists.into_iter().flatten().flat_map(|it| it.clients);
    let mut reported: Vec<_> = clients
        .filter(|it| it.name == name)
        .map(|it| it.may)
        .collect();
    let is_doubtful = (1..targets.members.len().div_ceil(3)).contains(&reported.len());
    reported.dedup();
    if is_doubtful || reported.len() > 1 {
        let next = "ask only your own member, by giving --dir without --api";
        return Err(Failure::refused(
            format!("the members do not confirm the scopes of {name}"),
            next,
        ));
    }
    Ok(reported.pop().flatten())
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
    let scope = scopes.map(|it| it.to_string()).unwrap_or_default();
    let send = async |api: Api, limit| {
        let knows = |it: &Directory| it.clients.iter().any(|it| it.key == client);
        let before = poll(&api, limit, knows).await?;
        let named = before.clients.iter().find(|it| it.key == client);
        let named = named.ok_or_else(|| AskError::Broken("it does not list the client".into()))?;
        let grant = ClientGrant {
            sub: client,
            since: named.since,
            scope: scope.clone(),
            serial: next_serial(named.serial, before.height),
        };
        api.add_grant(grant.sign(identity, &chain), limit).await?;
        Ok(api)
    };
    let api = targets.first(send).await?;
    let is_spread = |it: &Directory| it.members.iter().all(|it| it.is_in_sync != Some(false));
    let after = poll(&api, targets.limit, is_spread).await;
    report(&after.map_err(|error| targets.request_failed(&error))?);
    Ok(())
}

/// Returns the member's list as soon as it satisfies `is_done`, or after [`SPREAD_MAX`].
async fn poll(
    api: &Api,
    limit: Duration,
    is_done: impl Fn(&Directory) -> bool,
) -> Result<Directory, AskError> {
    let deadline = Instant::now() + SPREAD_MAX;
    loop {
        let directory = api.access(limit).await?;
        if is_done(&directory) || Instant::now() >= deadline {
            return Ok(directory);
        }
        sleep(PAUSE).await;
    }
}

fn report(directory: &Directory) {
    let accepting = directory.members.iter().filter(|it| it.url.is_some());
    if accepting.clone().next().is_none() {
        say("note: the scopes have no effect until members set api_ledger_keys = true");
    }
    let late = accepting.filter(|it| it.is_in_sync != Some(true));
    let late = Vec::from_iter(late.map(|it| it.name.as_str())).join(", ");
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
    if directory.is_some_and(|it| it.members.iter().any(|it| it.url.is_some())) {
        say(format!(
            "note: the key has no access to the API until you run `consortium client allow {} \
             --may SCOPES`",
            word(name.as_ref())
        ));
    }
}

/// Prints the output of `client list`. It has the scopes as one member reports them, if any.
pub(super) async fn print_list(
    common: &Common,
    targets: &Targets,
    found: &Signers,
) -> Result<(), Failure> {
    let directory = directory(targets).await.ok().flatten();
    let mut clients = directory.map(|it| it.clients).unwrap_or_default();
    clients.retain(|it| it.may.is_some());
    let columns = if clients.is_empty() { 3 } else { 4 };
    let (mut document, mut rows) = (serde_json::json!(found), Vec::new());
    for (index, signer) in found.signers.iter().enumerate() {
        let may = clients
            .iter()
            .find(|it| it.key == signer.key)
            .and_then(|it| it.may.as_ref());
        if let Some(may) = may {
            document["signers"][index]["may"] = may.to_string().into();
        }
        let (key, since) = (signer.key.to_string(), signer.since.to_string());
        rows.push([signer.name.clone(), key, since, or_dash(may)][..columns].to_vec());
    }
    let heads = &["name", "key", "since", "may"][..columns];
    Output::new(common).document(&document, |_| table(heads, &rows))
}
