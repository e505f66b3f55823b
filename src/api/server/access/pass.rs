//! Defines the scope that a route requires, and the permissions of one request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use consortium_blocks::SignedGroup;
use consortium_crypto::{Digest, PublicKey, SecretKey, sha256};

use super::grant::{Grant, Submission};
use crate::{Problem, Scopes, Settled};

/// The least that a caller needs to reach a route's handler.
///
/// If a route serves callers without the scope `read`, its handler must use the [`Pass`] to check
/// each key that the response reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Need {
    /// Nothing, not even a credential.
    Nothing,
    /// Nothing if the request has no query string, and otherwise the same as `Monitor`.
    MonitorForDetails,
    /// Any valid credential.
    Credential,
    /// `monitor` or `read`.
    Monitor,
    /// `read`.
    Read,
    /// `read` or any `read:PREFIX`.
    SomeKeys,
    /// Any scope except `monitor`.
    SomeKeysOrWrite,
    /// `submit` or `sign-as:NAME`.
    Write,
    /// `submit`.
    Submit,
}

impl Need {
    /// Returns whether `scopes` suffice, and the description of those that do.
    fn is_met(self, scopes: &Scopes) -> (bool, &'static str) {
        let some_keys = scopes.read || !scopes.prefixes.is_empty();
        match self {
            Self::Nothing | Self::Credential => (true, "a credential"),
            Self::Monitor | Self::MonitorForDetails => {
                (scopes.monitor || scopes.read, "the scope monitor or read")
            }
            Self::Read => (scopes.read, "the scope read"),
            Self::SomeKeys => (some_keys, "the scope read or read:PREFIX"),
            Self::SomeKeysOrWrite => (some_keys || scopes.writes(), "a scope to read or write"),
            Self::Write => (scopes.writes(), "the scope submit or sign-as:NAME"),
            Self::Submit => (scopes.submit, "the scope submit"),
        }
    }
}

/// The rights of one request.
#[derive(Clone, Debug)]
pub(in crate::server) struct Pass {
    /// `None` if the member requires no credentials, in which case everything is permitted.
    grant: Option<Arc<Grant>>,
    address: IpAddr,
    /// When the request's token expires, if one of the ledger's keys signed it.
    token_expiry: Option<SystemTime>,
}

impl Pass {
    pub(super) fn new(grant: Option<Arc<Grant>>, address: IpAddr) -> Self {
        Self {
            grant,
            address,
            token_expiry: None,
        }
    }

    pub(super) fn until(mut self, token_expiry: SystemTime) -> Self {
        self.token_expiry = Some(token_expiry);
        self
    }

    pub(super) fn token_expiry(&self) -> Option<SystemTime> {
        self.token_expiry
    }

    /// Returns the number of the member that the caller's key belongs to.
    pub(in crate::server) fn company(&self) -> Option<u32> {
        self.grant.as_ref()?.credential.company
    }

    /// Returns the name under which the caller's uploads are counted. A company's keys share one.
    pub(in crate::server) fn uploader(&self) -> String {
        match (self.company(), &self.grant) {
            (Some(company), _) => format!("company {company}"),
            (None, Some(grant)) => format!("credential {}", grant.credential.name),
            (None, None) => "anybody".into(),
        }
    }

    pub(super) fn grant(&self) -> Option<&Arc<Grant>> {
        self.grant.as_ref()
    }

    pub(super) fn address(&self) -> IpAddr {
        self.address
    }

    /// Checks that the credential is valid, meets `need`, and is within its rate limit.
    pub(in crate::server) fn check(&self, need: Need) -> Result<(), Problem> {
        let Some(grant) = &self.grant else {
            return Ok(());
        };

        grant.check_request()?;
        self.require(need)?;

        if let Some(rate) = &grant.rate {
            rate.take()
                .map_err(|wait| Problem::rate_limited(grant, wait))?;
        }
        Ok(())
    }

    /// Counts a request that carries `count` transactions as that many requests.
    pub(in crate::server) fn charge(&self, count: usize) -> Result<(), Problem> {
        if count > 1
            && let Some(grant) = &self.grant
            && let Some(rate) = &grant.rate
        {
            let taken = rate.raise_to(count as u64);
            taken.map_err(|wait| Problem::rate_limited(grant, wait))?;
        }
        Ok(())
    }

    /// Charges a request so much that the caller can send only `per_second` of its kind.
    pub(in crate::server) fn charge_fraction(&self, per_second: u32) -> Result<(), Problem> {
        let rate = self.grant.as_ref().and_then(|grant| grant.credential.rate);
        self.charge(rate.map_or(0, |rate| (rate.get() / per_second) as usize))
    }

    /// Fails unless the scopes meet `need`.
    pub(in crate::server) fn require(&self, need: Need) -> Result<(), Problem> {
        let Some(grant) = &self.grant else {
            return Ok(());
        };
        let (is_met, needed) = need.is_met(&grant.credential.scopes);
        self.require_that(is_met, needed)
    }

    /// Fails unless the caller may read `key`, and thus all keys that start with it.
    pub(in crate::server) fn require_key(&self, key: &[u8]) -> Result<(), Problem> {
        let is_readable = self.limited().is_none_or(|scopes| scopes.reads(key));
        let needed = "the scope read, or read:PREFIX for the keys that it asks for";
        self.require_that(is_readable, needed)
    }

    /// Fails unless `holds`. `needed` completes the sentence "this request needs …".
    pub(in crate::server) fn require_that(&self, holds: bool, needed: &str) -> Result<(), Problem> {
        match &self.grant {
            Some(grant) if !holds => Err(Problem::forbidden(grant, needed)),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the caller's scopes, unless it may read everything.
    pub(in crate::server) fn limited(&self) -> Option<&Arc<Scopes>> {
        let scopes = &self.grant.as_ref()?.credential.scopes;
        (!scopes.read).then_some(scopes)
    }

    /// Returns whether the caller has presented a credential.
    pub(in crate::server) fn has_credential(&self) -> bool {
        self.grant.is_some()
    }

    /// Returns whether the caller has presented a credential that is still valid.
    pub(in crate::server) fn is_authenticated(&self) -> bool {
        let grant = self.grant.as_ref();
        grant.is_some_and(|grant| grant.check_valid().is_ok())
    }

    /// Returns the name and key of the client as which the caller writes. Returns `None` if the
    /// caller may use the member's own client key instead.
    pub(in crate::server) fn signer(&self) -> Result<Option<(&str, &SecretKey)>, Problem> {
        let grant = match &self.grant {
            Some(grant) if !grant.credential.is_operator => grant,
            Some(_) | None => return Ok(None),
        };

        let credential = &grant.credential;
        let Some(name) = credential.scopes.sign_as() else {
            let needed = "the scope sign-as:NAME, because its operation is not signed";
            return Err(Problem::forbidden(grant, needed));
        };

        let Some(key) = &credential.signer else {
            return Err(Problem::no_signer(name));
        };
        Ok(Some((name, key)))
    }

    /// Remembers the executed ones among `transactions`, so that the caller can look them up.
    pub(in crate::server) fn remember(&self, transactions: &[Settled]) {
        let Some(grant) = &self.grant else {
            return;
        };
        // A caller that may read everything can look up any transaction anyway.
        if self.limited().is_none() {
            return;
        }

        grant.remember(transactions.iter().filter_map(|settled| match settled {
            Settled::Done(done) if done.index.is_some() => Some(Submission::Answered {
                client: done.client,
                sequence: done.sequence,
            }),
            Settled::Done(_) | Settled::Refused(_) => None,
        }));
    }

    /// Returns whether this transaction was recently submitted with the caller's credential.
    pub(in crate::server) fn has_submitted(&self, client: PublicKey, sequence: u64) -> bool {
        let grant = self.grant.as_ref();
        grant.is_some_and(|grant| grant.has_submitted(&Submission::Answered { client, sequence }))
    }

    /// Remembers `group`, so that the caller can look up its transactions if it gets no response.
    pub(in crate::server) fn remember_group(&self, chain: &Digest, group: &SignedGroup) {
        if let Some(grant) = &self.grant {
            grant.remember([submission_of(chain, group)]);
        }
    }

    /// Returns whether exactly this group was recently submitted with the caller's credential.
    pub(in crate::server) fn has_submitted_group(
        &self,
        chain: &Digest,
        group: &SignedGroup,
    ) -> bool {
        let submission = submission_of(chain, group);
        let grant = self.grant.as_ref();
        grant.is_some_and(|grant| grant.has_submitted(&submission))
    }
}

/// Identifies `group` with its signature. The signature alone would also stand for the groups that
/// share it, which the caller may not be allowed to see.
fn submission_of(chain: &Digest, group: &SignedGroup) -> Submission {
    let signature = group.check(chain).name();
    Submission::Group(sha256(&[signature.as_bytes(), group.digest().as_bytes()]))
}
