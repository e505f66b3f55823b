//! One credential, and the state that the server keeps for it.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use consortium_crypto::{Digest, PublicKey, SecretKey};

use super::audit;
use super::lock;
use super::rate::Rate;
use crate::{Problem, Scopes};

/// The number of [`Submission`]s that are remembered for a credential. That covers at least 4,096
/// transactions. Clients fetch a proof right after they submit, so only recent ones are needed.
const SUBMITTED_MAX: usize = 2 * 4096;
/// The number of verified tokens that are remembered for a key, which several processes may share.
const VERIFIED_MAX: usize = 64;

/// Something that a caller has submitted, and may look up without being able to read its keys.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Submission {
    /// The digest of a group together with its signature, whatever became of the request. Nobody
    /// can match another client's group by guessing, because that takes its signature.
    Group(Digest),
    /// A transaction whose result the caller got. It may have executed as part of another group.
    Answered { client: PublicKey, sequence: u64 },
}

/// The means by which a caller shows that it holds a credential.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Identity {
    /// It sends the secret that has this [digest](super::token_digest).
    Token(Digest),
    /// It presents a trusted client certificate with this name, which is in lower case.
    Certificate(String),
    /// It sends a short-lived token that it has signed with this key.
    Key(PublicKey),
}

impl Identity {
    pub(super) fn is_key(&self) -> bool {
        matches!(self, Self::Key(_))
    }
}

/// A token or a client certificate's name, with its rights.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Credential {
    /// The name that appears in logs and errors.
    pub name: String,
    /// How a caller shows that it holds this credential.
    pub identity: Identity,
    /// The caller's permissions.
    pub scopes: Arc<Scopes>,
    /// The time at which the credential was created, if that is known.
    pub issued: Option<SystemTime>,
    /// The time from which the credential is rejected.
    pub expires: Option<SystemTime>,
    /// The number of requests or transactions per second that the caller may send.
    pub rate: Option<NonZeroU32>,
    /// Whether the credential was revoked. It is kept so that a rejection can name it.
    pub is_revoked: bool,
    /// The client key for the scope `sign-as`.
    pub signer: Option<SecretKey>,
    /// Whether the caller may have operations signed under the setting `signs_operations`.
    pub(super) is_operator: bool,
    /// The number of the member that the key belongs to, if this is one of the ledger's keys.
    pub(super) company: Option<u32>,
}

impl Credential {
    /// Creates a credential that neither expires nor has a rate limit.
    pub fn new(name: String, identity: Identity, scopes: Scopes) -> Self {
        Self {
            name,
            identity,
            scopes: Arc::new(scopes),
            issued: None,
            expires: None,
            rate: None,
            is_revoked: false,
            signer: None,
            is_operator: false,
            company: None,
        }
    }

    /// Creates the credential of the member's operator, which has every right.
    pub fn operator(name: String, digest: Digest) -> Self {
        let scopes = Scopes {
            read: true,
            submit: true,
            ..Scopes::default()
        };
        Self {
            is_operator: true,
            ..Self::new(name, Identity::Token(digest), scopes)
        }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        let signer = |credential: &Self| credential.signer.as_ref().map(SecretKey::public);
        self.name == other.name
            && self.identity == other.identity
            && self.scopes == other.scopes
            && self.issued == other.issued
            && self.expires == other.expires
            && self.rate == other.rate
            && self.is_revoked == other.is_revoked
            && self.is_operator == other.is_operator
            && self.company == other.company
            && signer(self) == signer(other)
    }
}

/// A credential that is in force.
#[derive(Debug)]
pub(super) struct Grant {
    pub(super) credential: Credential,
    pub(super) name: Arc<str>,
    pub(super) rate: Option<Arc<Rate>>,
    /// Limits the log lines about this credential's rejected requests.
    pub(super) rejections: Rate,
    /// The client certificate of the latest request, if it was presented when due for renewal.
    pub(super) overdue_certificate: Mutex<Option<super::CertificateInfo>>,
    /// When a request was last rejected because the credential is no longer valid.
    pub(super) last_refused: Mutex<Option<SystemTime>>,
    /// Its newest submissions.
    submitted: Mutex<VecDeque<Submission>>,
    /// The digests of the newest tokens whose signatures were valid.
    verified: Mutex<VecDeque<Digest>>,
}

impl Grant {
    pub(super) fn new(credential: Credential) -> Self {
        Self {
            name: credential.name.as_str().into(),
            rate: credential.rate.map(Rate::per_second).map(Arc::new),
            rejections: audit::rejection_rate(),
            overdue_certificate: Mutex::default(),
            last_refused: Mutex::default(),
            submitted: Mutex::default(),
            verified: Mutex::default(),
            credential,
        }
    }

    /// Fails if the credential was revoked or has expired.
    pub(super) fn check_valid(&self) -> Result<(), Problem> {
        if self.credential.is_revoked {
            return Err(Problem::revoked_token(self));
        }

        match self.credential.expires {
            Some(at) if at <= SystemTime::now() => Err(Problem::expired_token(self, at)),
            Some(_) | None => Ok(()),
        }
    }

    /// Like [`Grant::check_valid`], but remembers that the holder was locked out.
    pub(super) fn check_request(&self) -> Result<(), Problem> {
        let checked = self.check_valid();
        if checked.is_err() {
            *lock(&self.last_refused) = Some(SystemTime::now());
        }
        checked
    }

    pub(super) fn has_verified(&self, token: &Digest) -> bool {
        lock(&self.verified).contains(token)
    }

    pub(super) fn note_verified(&self, token: Digest) {
        let mut verified = lock(&self.verified);
        verified.truncate(VERIFIED_MAX - 1);
        verified.push_front(token);
    }

    pub(super) fn remember(&self, submissions: impl IntoIterator<Item = Submission>) {
        let mut submitted = lock(&self.submitted);
        for submission in submissions {
            if submitted.len() == SUBMITTED_MAX {
                submitted.pop_front();
            }
            submitted.push_back(submission);
        }
    }

    pub(super) fn has_submitted(&self, submission: &Submission) -> bool {
        let submitted = lock(&self.submitted);
        submitted.iter().rev().any(|earlier| earlier == submission)
    }
}
