//! The scopes of a credential, and the rules for what they permit.
//!
//! A credential without the scope `read` must not learn other keys and values. That concerns more
//! than the read routes, because the result of an operation can reveal a value too. The
//! application therefore declares the keys of each operation. An operation that it does not declare
//! could reveal anything, so only a credential that may read everything can submit or see it.

use std::fmt::{self, Write};
use std::str::FromStr;

use bytes::Bytes;
use consortium_application::{Application, KeyAccess, Reader};
use consortium_membership::register::{Act, is_own};
use serde::{Deserialize, Serialize};

/// The maximum number of `read:PREFIX` scopes of one credential, which bounds the work per key.
const PREFIXES_MAX: usize = 64;
/// The maximum length of the name in `sign-as:NAME`, which is also that of a client's key file.
const NAME_BYTES_MAX: usize = 64;

/// The permissions of a credential. As text, they are a list such as `read:invoices/,submit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Scopes {
    pub(crate) monitor: bool,
    pub(crate) read: bool,
    pub(crate) prefixes: Vec<Vec<u8>>,
    pub(crate) submit: bool,
    pub(crate) sign_as: Option<String>,
}

/// The reason why a list of scopes is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScopeError {
    /// The list contains something that is not a scope.
    #[error(
        "{scope:?} is not a scope. The scopes are monitor, read, read:PREFIX, submit and \
         sign-as:NAME, and a comma in a prefix is written as %2C"
    )]
    Unknown {
        /// The item of the list.
        scope: String,
    },
    /// A prefix is empty or has an invalid escape sequence.
    #[error(
        "{scope:?} has an invalid prefix. A prefix must not be empty, and a % in it must be \
         followed by two hexadecimal digits (%25 is a percent sign)"
    )]
    Prefix {
        /// The item of the list.
        scope: String,
    },
    /// There are more prefixes than a credential may have.
    #[error("a token can have at most {PREFIXES_MAX} prefixes")]
    TooManyPrefixes,
    /// The name in `sign-as:NAME` cannot be the name of a key file.
    #[error(
        "{scope:?} has an invalid client name. Give the name without the member, as in \
         sign-as:billing, and use 1 to {NAME_BYTES_MAX} letters, digits or - _ . @"
    )]
    Name {
        /// The item of the list.
        scope: String,
    },
    /// There are two `sign-as` scopes, so it is unclear which key should sign.
    #[error("a token can have only one sign-as scope")]
    TwoSigners,
}

impl Scopes {
    /// Returns the client name in the scope `sign-as:NAME`.
    pub fn sign_as(&self) -> Option<&str> {
        self.sign_as.as_deref()
    }

    /// Returns whether the credential may write in some way.
    pub fn writes(&self) -> bool {
        self.submit || self.sign_as.is_some()
    }

    /// Returns whether the credential may read `key`, and thus all keys that start with it.
    pub fn reads(&self, key: &[u8]) -> bool {
        self.read || self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns whether the credential may read any key that starts with `prefix`.
    pub fn reads_some_of(&self, prefix: &[u8]) -> bool {
        self.reads(prefix) || self.prefixes.iter().any(|own| own.starts_with(prefix))
    }

    /// Returns whether the credential may read every key that `operation` names. An operation
    /// without keys is visible only with the scope `read`.
    pub fn sees(&self, application: &dyn Application, operation: &[u8]) -> bool {
        let is_visible = |KeyAccess { reads, writes, .. }| {
            reads.len() + writes.len() > 0 && self.reads_all(&reads) && self.reads_all(&writes)
        };
        self.read || key_access(application, operation).is_some_and(is_visible)
    }

    /// Returns whether the credential may learn why `operation` is rejected in `state`.
    pub fn sees_rejection(
        &self,
        application: &dyn Application,
        state: &dyn Reader,
        operation: &[u8],
    ) -> bool {
        let is_visible =
            |access: KeyAccess| self.reads_all(&state.revealed_by_writes(&access.writes));
        self.read || key_access(application, operation).is_some_and(is_visible)
    }

    /// Checks that submitting `operations` reveals only what the credential may read.
    ///
    /// # Errors
    ///
    /// Returns the end of the sentence "this request needs …". It names no key, because the keys in
    /// a space's rules may be hidden from the caller too.
    pub fn check_submission<'a>(
        &self,
        application: &dyn Application,
        state: &dyn Reader,
        operations: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(), &'static str> {
        const READS: &str = "the scope read, or read:PREFIX for the keys that its operations \
                             read, compare or manage";
        const LATER_READS: &str =
            "the scope read, or read:PREFIX for all keys that its rules can read with get or after";
        const REVEALED: &str =
            "the scope read, or read:PREFIX for the keys whose values the space's rules can reveal";
        let require = |keys: &[Bytes], needed| {
            if self.reads_all(keys) {
                Ok(())
            } else {
                Err(needed)
            }
        };

        let mut writes = Vec::new();
        for operation in operations {
            let access = key_access(application, operation).ok_or(READS)?;
            require(&access.reads, READS)?;
            require(&access.later_reads, LATER_READS)?;
            writes.extend(access.writes);
        }

        require(&state.revealed_by_writes(&writes), REVEALED)
    }

    fn reads_all(&self, keys: &[Bytes]) -> bool {
        keys.iter().all(|key| self.reads(key))
    }
}

/// Returns the keys of an operation of the ledger or of `application`, if they are known.
fn key_access(application: &dyn Application, operation: &[u8]) -> Option<KeyAccess> {
    if !is_own(operation) {
        return application.key_access(operation);
    }

    // The ledger's own operations name no keys, except for a vote on an application's operation.
    if let Ok(Act::MoveApplication(moved)) = Act::from_bytes(operation) {
        application.key_access(&moved)
    } else {
        Some(KeyAccess::default())
    }
}

impl FromStr for Scopes {
    type Err = ScopeError;
    fn from_str(text: &str) -> Result<Self, ScopeError> {
        let mut scopes = Self::default();
        for item in text.split(',').map(str::trim_ascii_start) {
            let scope = item.to_owned();
            match (item, item.split_once(':')) {
                ("monitor", _) => scopes.monitor = true,
                ("read", _) => scopes.read = true,
                ("submit", _) => scopes.submit = true,
                (_, Some(("read", prefix))) => {
                    let prefix = unescape(prefix).filter(|prefix| !prefix.is_empty());
                    let prefix = prefix.ok_or(ScopeError::Prefix { scope })?;
                    scopes.prefixes.push(prefix);
                }
                (_, Some(("sign-as", name))) if !is_key_name(name) => {
                    return Err(ScopeError::Name { scope });
                }
                (_, Some(("sign-as", name))) => {
                    if scopes.sign_as.replace(name.into()).is_some() {
                        return Err(ScopeError::TwoSigners);
                    }
                }
                _ => return Err(ScopeError::Unknown { scope }),
            }
        }

        if scopes.prefixes.len() > PREFIXES_MAX {
            return Err(ScopeError::TooManyPrefixes);
        }
        Ok(scopes)
    }
}

impl fmt::Display for Scopes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut items = Vec::new();
        if self.monitor {
            items.push("monitor".to_owned());
        }
        if self.read {
            items.push("read".to_owned());
        }

        for prefix in &self.prefixes {
            let mut item = String::from("read:");
            for &byte in prefix {
                if byte.is_ascii_graphic() && !matches!(byte, b',' | b'%') {
                    item.push(byte.into());
                } else {
                    write!(item, "%{byte:02X}")?;
                }
            }
            items.push(item);
        }

        if self.submit {
            items.push("submit".to_owned());
        }
        if let Some(name) = &self.sign_as {
            items.push(format!("sign-as:{name}"));
        }

        f.write_str(&items.join(","))
    }
}

impl TryFrom<String> for Scopes {
    type Error = ScopeError;
    fn try_from(text: String) -> Result<Self, ScopeError> {
        text.parse()
    }
}

impl From<Scopes> for String {
    fn from(scopes: Scopes) -> Self {
        scopes.to_string()
    }
}

/// Decodes `%XX` sequences. Unlike a URL decoder it rejects a stray `%`, so that a typing error
/// cannot grant a different prefix.
fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.extend(hex::decode(digits).ok()?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

fn is_key_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@".contains(letter);
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with('.')
        && name.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn an_invalid_scope_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("", "\"\" is not a scope"),
            ("write", "\"write\" is not a scope"),
            ("read:a,b/", "\"b/\" is not a scope"),
            ("read:", "must not be empty"),
            ("read:100%", "two hexadecimal digits"),
            ("read:%é", "two hexadecimal digits"),
            ("sign-as:alice/billing", "without the member"),
            ("sign-as:..", "invalid client name"),
            ("sign-as:a,sign-as:b", "only one"),
        ] {
            let error = text.parse::<Scopes>().expect_err(text).to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(32),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_prefix_reads_back(prefix in prop::collection::vec(any::<u8>(), 1..8)) {
            let scopes = Scopes { prefixes: vec![prefix], submit: true, ..Scopes::default() };
            prop_assert_eq!(scopes.to_string().parse(), Ok(scopes));
        }

        #[test]
        fn text_is_rejected_or_reads_back(text in "(read:|sign-as:|submit|[,%2Cé ]){0,6}") {
            if let Ok(scopes) = text.parse::<Scopes>() {
                prop_assert_eq!(scopes.to_string().parse(), Ok(scopes));
            }
        }
    }
}
