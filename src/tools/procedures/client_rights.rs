//! What a named client may read and write.
//!
//! Two mechanisms enforce this. Each member's API checks the client's scopes, and the ledger checks
//! its limit, however a transaction reaches it. [`Rights`] derives both from one description, so
//! that they cannot contradict each other.

use consortium_blocks::WriteLimit;
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use consortium_membership::register::{Act, Refusal};

use crate::ledger::{Ledger, RequestError};
use crate::upgrade::{StatusError, require_format};

/// The format that introduced limits.
const LIMITS_FORMAT: u8 = 4;

/// The keys that a client may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reads {
    All,
    /// The keys under these prefixes, which are none if the list is empty.
    Under(Vec<String>),
}

/// The keys that a client may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Writes {
    All,
    Limited(WriteLimit),
}

/// Everything that a client may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    reads: Reads,
    writes: Writes,
}

impl Rights {
    /// Returns the rights of a client. By default it writes nothing, and reads what it may write.
    pub fn new(reads: Option<Reads>, writes: Option<Writes>) -> Self {
        let writes = writes.unwrap_or(Writes::Limited(WriteLimit::READ_ONLY));
        let reads = reads.unwrap_or_else(|| match &writes {
            Writes::All => Reads::All,
            Writes::Limited(limit) => Reads::Under(limit.prefixes().to_vec()),
        });
        Self { reads, writes }
    }

    pub fn limit(&self) -> Option<WriteLimit> {
        match &self.writes {
            Writes::All => None,
            Writes::Limited(limit) => Some(limit.clone()),
        }
    }

    /// Returns the scopes as text, or `None` if the client has no access to the API.
    pub fn scopes(&self) -> Option<String> {
        let read = |prefix: &String| format!("read:{}", prefix.replace('%', "%25"));
        let mut items = match &self.reads {
            Reads::All => vec!["read".to_owned()],
            Reads::Under(prefixes) => prefixes.iter().map(read).collect(),
        };

        // Even a rejected transaction would stay in its block, and count against the company.
        if self.writes != Writes::Limited(WriteLimit::READ_ONLY) {
            items.push("submit".to_owned());
        }
        (!items.is_empty()).then(|| items.join(","))
    }
}

/// The reason why a limit was not set.
#[derive(Debug, thiserror::Error)]
pub enum LimitError {
    #[error(transparent)]
    Format(#[from] StatusError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the ledger refused the limit with the code {code}")]
    Refused { code: u16 },
    #[error("the response has no result")]
    Unreadable,
}

/// Sets or lifts the limit of the client `name` of the member with `identity`. The client need not
/// have a key yet. Returns the height of the transaction.
pub async fn set_limit(
    ledger: &Ledger,
    identity: &SecretKey,
    name: &str,
    limit: Option<WriteLimit>,
) -> Result<Height, LimitError> {
    require_format(ledger, LIMITS_FORMAT).await?;

    let operation = Act::LimitClient(name.into(), limit).to_bytes();
    let submitted = ledger.submit(identity.clone(), operation.into()).await?;
    match submitted.result.ok_or(LimitError::Unreadable)?.code {
        code if code == 0 || code == Refusal::NoChange.code() => Ok(submitted.height),
        code => Err(LimitError::Refused { code }),
    }
}

/// Sets or lifts the limit that `rights` describe. A ledger without limits has none to lift, so
/// there is no height then.
pub async fn apply_limit(
    ledger: &Ledger,
    identity: &SecretKey,
    name: &str,
    rights: &Rights,
) -> Result<Option<Height>, LimitError> {
    match set_limit(ledger, identity, name, rights.limit()).await {
        Err(LimitError::Format(StatusError::OldFormat { .. })) if rights.writes == Writes::All => {
            Ok(None)
        }
        set => set.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_description_gives_the_scopes_and_the_limit() {
        let list = |text: &str| Vec::from_iter(text.split_terminator(',').map(String::from));
        let reads = |text: &str| Some(Reads::Under(list(text)));
        let limit = |text: &str| WriteLimit::try_from(list(text)).ok();
        let writes = |text: &str| limit(text).map(Writes::Limited);

        for (reads, writes, scopes, limit) in [
            (Some(Reads::All), None, Some("read"), limit("")),
            (None, Some(Writes::All), Some("read,submit"), None),
            (None, writes("a%/"), Some("read:a%25/,submit"), limit("a%/")),
            (
                reads("b/"),
                writes("a/"),
                Some("read:b/,submit"),
                limit("a/"),
            ),
            (reads(""), writes("a/"), Some("submit"), limit("a/")),
            (None, writes(""), None, limit("")),
        ] {
            let rights = Rights::new(reads, writes);
            assert_eq!(rights.scopes().as_deref(), scopes, "{rights:?}");
            assert_eq!(rights.limit(), limit, "{rights:?}");
        }
    }
}
