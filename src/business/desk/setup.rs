//! Gives a desk's key the access that its company has, so that only `desk.toml` limits people. The
//! exception is a confidential space, whose readers only the rulebook can change.
//!
//! Each step is skipped if it has been done, so a repetition finishes an interrupted setup. A
//! limit on what the key writes stays as it is.

use consortium_business_procedures::clients::{self, Member};
use consortium_business_procedures::name_request::{AnnounceError, ClientNameRequest};
use consortium_business_procedures::{Ledger, scopes};
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_membership::register::Act;
use consortium_records::{Query, Who};

use crate::mirror::rulebook_in;

/// The reason why a step has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The key cannot get its name.
    #[error(transparent)]
    Name(#[from] clients::Error),
    /// The key cannot get access to the members' APIs.
    #[error(transparent)]
    Scopes(#[from] scopes::Error),
    /// The reading key in the name request cannot be announced.
    #[error("the desk's reading key is not announced, because {0}")]
    Announcement(#[from] AnnounceError),
    /// The rulebook cannot be read.
    #[error("{0}")]
    Rulebook(String),
    /// The key cannot become a reader.
    #[error(transparent)]
    Readers(#[from] ConfidentialError),
}

/// Sets up the client `name` of `member`, whose identity key `keyring` has. Returns the names of
/// the confidential spaces that the company reads, and the desk does not.
///
/// # Errors
///
/// Fails if a step does, for example because another key has the name.
///
/// # Panics
///
/// Panics if the name has no key, and `name_request` is missing.
pub async fn run(
    ledger: &Ledger,
    member: &Member,
    keyring: &Keyring,
    name: &str,
    name_request: Option<&ClientNameRequest>,
) -> Result<Vec<String>, Error> {
    let named = member.key_of(name);
    if let Some(line) = name_request
        && named != Some(line.name_request.key)
    {
        member
            .submit(
                ledger,
                &Act::ListClient(name.into(), line.name_request),
                name,
            )
            .await?;
    }

    let key = name_request.map(|line| line.name_request.key).or(named);
    let key = key.expect("a new name needs a name request");
    let all = "read,submit".parse().expect("these scopes should be valid");
    scopes::grant(ledger, &member.identity, key, Some(all)).await?;
    if let Some(line) = name_request {
        line.announce_reading_key(ledger).await?;
    }

    let desk = Who::Client(member.name.clone(), name.to_owned());
    keyring
        .change_company_readers(std::slice::from_ref(&desk), &[])
        .await?;

    let page = keyring.client().query(Query::rulebook()).await;
    let rulebook = rulebook_in(page.map_err(ConfidentialError::Client)?);
    let rulebook = rulebook.map_err(|problem| Error::Rulebook(problem.message))?;

    let company = Who::Member(member.name.clone());
    let is_ours = |reader: &Who| [&company, &desk].contains(&reader);
    let mut missing = Vec::new();
    for space in rulebook.spaces() {
        if space.readers.iter().flatten().any(is_ours)
            && let Some(stored) = keyring.space(&space.prefix).await?
            && !stored.readers.contains_key(&key)
        {
            missing.push(space.name.clone());
        }
    }
    Ok(missing)
}
