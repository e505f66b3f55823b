//! Passes the private fields that a company reads on to a key that replaces one of its own.
//!
//! Field spaces are not repaired one by one, because writers correct their readers before each use.
//! The company's list of readers is an ordinary confidential space. Once that has the new key, the
//! company's identity key gives it the past of all field spaces, without the help of any partner.

use std::collections::BTreeSet;

use consortium_client::confidential::{ConfidentialError, PRIVATE};
use consortium_crypto::SecretKey;
use consortium_records::{FieldSpace, Who};

use crate::home::{self, Home};
use crate::ledger::{Ledger, RequestError, Scan};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Confidential(#[from] ConfidentialError),
}

impl Error {
    /// Returns whether this may be the work of a partner that has spoilt one of its field spaces.
    /// All other spaces have been served then.
    pub(crate) fn is_about_one_space(&self) -> bool {
        let Self::Confidential(error) = self else {
            return false;
        };
        error.is_about_content() || matches!(error, ConfidentialError::Invalid { .. })
    }
}

/// Returns the companies that share a field space with `company`, including itself if it has any.
pub(crate) async fn companies_with(
    ledger: &Ledger,
    company: &str,
) -> Result<BTreeSet<String>, RequestError> {
    let mut found = BTreeSet::new();
    for space in Scan::start(ledger).await?.spaces(PRIVATE).await? {
        if let Some((space, _)) = FieldSpace::of(&space.prefix)
            && space.companies().contains(company)
        {
            found.extend(space.companies().into_iter().map(str::to_owned));
        }
    }
    Ok(found)
}

/// Gives the keys that read for `company`, and those in `added`, all that `identity` can read. It
/// changes nothing if the company has no field space.
pub(crate) async fn share(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    company: &str,
    added: &[Who],
) -> Result<(), Error> {
    if companies_with(ledger, company).await?.is_empty() {
        return Ok(());
    }

    let keyring = home::keyring(home, ledger, identity).await?;
    Ok(keyring.change_company_readers(added, &[]).await?)
}
