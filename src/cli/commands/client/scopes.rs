//! Parses and prints the scopes with which a named client may use every member's API.

use consortium_api::{Scopes, Signers};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::shell_quoting::word;
use consortium_procedures::scopes::{self, Error, Spread, directory};

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, say, table};
use crate::shell::target::Targets;
use crate::shell::terminal;

pub(crate) use consortium_procedures::scopes::{limit_of, until_serving};

/// The maximum length of the scopes as JSON, with which a grant stays within its size limit.
const SCOPES_BYTES_MAX: usize = 2_500;

/// The value of `--may`. It is `None` for the word `none`.
#[derive(Clone, Debug)]
pub(crate) struct May(pub(crate) Option<Scopes>);

pub(crate) fn parse(text: &str) -> Result<May, String> {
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

/// Returns the scopes of the client `name`, which has the form `MEMBER/CLIENT`.
pub(crate) async fn of(targets: &Targets, name: &str) -> Result<Option<Scopes>, Failure> {
    Ok(scopes::of(targets, name).await?)
}

/// Grants the scopes `may` to a member's `client`, and reports which members lack the grant.
pub(crate) async fn grant(
    targets: &Targets,
    identity: &SecretKey,
    client: PublicKey,
    may: Option<Scopes>,
) -> Result<(), Failure> {
    report(&scopes::grant(targets, identity, client, may).await?);
    Ok(())
}

pub(crate) fn report(spread: &Spread) {
    if spread.is_unused {
        say("note: the scopes have no effect until members set api_ledger_keys = true");
    }

    if !spread.late.is_empty() {
        let late = terminal::line(&spread.late.join(", "));
        say(format!(
            "note: not yet confirmed by {late}. Members receive the scopes when they connect"
        ));
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Unconfirmed => Self::refused(
                ErrorName::TooFewResponses,
                error,
                "ask only your own member: omit --api, or give its address and add --no-discovery",
            ),
            Error::Request(error) => error.into(),
            Error::File(error) => error.into(),
        }
    }
}

/// Says that the new client `name` cannot use the API yet, if any member accepts keys.
pub(crate) async fn note_lack(targets: &Targets, name: &str) {
    let directory = directory(targets).await.ok();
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
pub(crate) async fn print_list(
    common: &Common,
    targets: &Targets,
    found: &Signers,
) -> Result<(), Failure> {
    let directory = directory(targets).await.ok();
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
