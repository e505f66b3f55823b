//! A person or a program, whose rights `rights` decides.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::sessions::Session;
use crate::config::Grant;

/// Names a person or a program. It has no rights in it, so it can be stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// Tells callers apart, and never changes for one of them.
    pub(crate) subject: String,
    /// The name or pseudonym on the ledger.
    pub(crate) person: String,
}

impl Identity {
    /// Returns whether both have signed in at the same provider, or both with links. Otherwise,
    /// different subjects can be one person.
    pub(crate) fn is_comparable_with(&self, other: &Self) -> bool {
        self.issuer() == other.issuer()
    }

    pub(crate) fn issuer(&self) -> Option<&str> {
        self.subject.strip_prefix("provider ")?.split(' ').next()
    }
}

/// What must stay valid for a caller to keep their rights.
#[derive(Clone)]
pub(super) enum Credential {
    Token(String),
    Session(Session),
    /// Only the person's record, as for an approval, which outlasts its session.
    Record,
}

/// A reading of the record of a person or a token. It must not outlive its request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) identity: Identity,
    /// The name within the company.
    pub(crate) name: String,
    pub(crate) groups: BTreeSet<String>,
    /// How often the operator has signed the person out.
    pub(crate) sign_outs: u64,
    pub(super) credential: Credential,
    pub(super) grant: Grant,
}

impl Caller {
    /// A token is not a person, so it never counts as one of two.
    pub(crate) fn is_person(&self) -> bool {
        !matches!(self.credential, Credential::Token(_))
    }

    pub(crate) fn session(&self) -> Option<&Session> {
        match &self.credential {
            Credential::Session(session) => Some(session),
            Credential::Token(_) | Credential::Record => None,
        }
    }

    pub(crate) fn grant(&self) -> &Grant {
        &self.grant
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.grant.administer
    }
}

pub(crate) fn provider_subject_start(issuer: &str) -> String {
    format!("provider {issuer} ")
}

pub(crate) fn token_subject(name: &str) -> String {
    format!("token {name}")
}
