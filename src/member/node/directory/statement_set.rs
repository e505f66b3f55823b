//! Decides which addresses and grants a member keeps, and which keys they admit. It does no I/O.
//!
//! Each statement is replaced on its own by one with a higher serial number, so members that have
//! seen the same statements agree, in whatever order they saw them.
//!
//! Invariants:
//! - A statement is added only if the current identity of the company that it concerns signed it.
//!   Tested by `only_a_newer_grant_of_the_clients_own_member_changes_its_scopes`.
//! - There is at most one statement for each key that the ledger has named. Enforced by
//!   `StatementSet`.
//! - A grant counts only while its key has the name that it had when the grant was signed. Tested
//!   by `a_grant_does_not_outlive_its_naming_or_its_ledger`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use consortium_api::access::LedgerKey;
use consortium_api::statements::{
    ApiAddress, ClientGrant, SERIALS_PER_BLOCK, Statement, StatementError, Unverified, host_of,
    next_serial,
};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey};

use super::roster::Roster;

/// The scopes of a company's identity key. Every company reads all ordinary values.
const MEMBER_SCOPES: &str = "read,submit";

/// The reason why a statement was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejected {
    #[error("the statement {0}")]
    Invalid(#[from] StatementError),
    #[error("the statement is not about a key that its signer has named")]
    Unauthorized,
    #[error("a statement with a higher serial number has replaced this one")]
    Superseded,
    #[error("the statement's serial number is ahead of the ledger's height")]
    Early,
}

#[derive(Clone, Debug)]
pub(super) struct Signed<T> {
    issuer: PublicKey,
    pub(super) claims: T,
    pub(super) text: String,
}

impl<T: Statement> Signed<T> {
    fn new(claims: T, identity: &SecretKey, chain: &Digest) -> Self {
        Self {
            issuer: identity.public(),
            text: claims.sign(identity, chain),
            claims,
        }
    }

    fn of(parsed: Unverified<'_, T>, text: &str) -> Result<Self, StatementError> {
        parsed.verify()?;
        Ok(Self {
            issuer: parsed.issuer,
            claims: parsed.claims,
            text: text.into(),
        })
    }
}

/// The newest statements of all companies.
#[derive(Clone, Debug)]
pub(super) struct StatementSet {
    chain: Digest,
    addresses: BTreeMap<PublicKey, Signed<ApiAddress>>,
    grants: BTreeMap<PublicKey, Signed<ClientGrant>>,
    /// The number of changes since the set was loaded.
    version: u64,
}

impl StatementSet {
    /// Restores the [`StatementSet::texts`] that this member saved. It skips damaged statements and
    /// those of a predecessor ledger. Their issuers were checked when they were added.
    pub(super) fn load(chain: Digest, texts: &[String]) -> Self {
        fn valid<T: Statement>(text: &str, chain: &Digest) -> Option<Signed<T>> {
            Signed::of(Unverified::parse(text, chain).ok()?, text).ok()
        }

        let addresses = texts.iter().filter_map(|text| valid(text, &chain));
        let grants = texts
            .iter()
            .filter_map(|text| valid::<ClientGrant>(text, &chain));

        Self {
            chain,
            addresses: addresses.map(|address| (address.issuer, address)).collect(),
            grants: grants.map(|grant| (grant.claims.sub, grant)).collect(),
            version: 0,
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns each statement with its issuer.
    pub(super) fn texts(&self) -> impl Iterator<Item = (&PublicKey, &str)> {
        let grants = self
            .grants
            .values()
            .map(|grant| (&grant.issuer, &*grant.text));
        grants.chain(
            self.addresses
                .values()
                .map(|address| (&address.issuer, &*address.text)),
        )
    }

    pub(super) fn address(&self, identity: &PublicKey) -> Option<&Signed<ApiAddress>> {
        self.addresses.get(identity)
    }

    /// Returns the grant of the client that was named at the height `since`.
    pub(super) fn grant(&self, key: &PublicKey, since: Height) -> Option<&ClientGrant> {
        let grant = self.grants.get(key).map(|grant| &grant.claims);
        grant.filter(|grant| grant.since == since)
    }

    /// Adds a statement from any source. Adding the current statement again succeeds.
    pub(super) fn add(&mut self, text: &str, roster: &Roster) -> Result<(), Rejected> {
        if let Ok(new) = Unverified::<ApiAddress>::parse(text, &self.chain) {
            if !roster.is_voter(&new.issuer) {
                return Err(Rejected::Unauthorized);
            }
            if new
                .claims
                .url
                .as_ref()
                .is_some_and(|url| host_of(url).is_none())
            {
                return Err(StatementError::Malformed.into());
            }

            let old = self.addresses.get(&new.issuer);
            let old = old.map(|old| (old.claims.serial, &*old.text));
            if replaces(&(new.claims.serial, text), old.as_ref(), roster)? {
                self.addresses.insert(new.issuer, Signed::of(new, text)?);
                self.version += 1;
            }
            return Ok(());
        }

        let new = Unverified::<ClientGrant>::parse(text, &self.chain)?;
        if roster.issuer_of(&new.claims) != Some(new.issuer) {
            return Err(Rejected::Unauthorized);
        }

        // No serial number that a thief of the previous identity chose can outrank the current one.
        let old = self.grants.get(&new.claims.sub);
        let old =
            old.filter(|old| (old.issuer, old.claims.since) == (new.issuer, new.claims.since));
        let old = old.map(|old| (old.claims.serial, (narrowness(&old.claims), &*old.text)));
        let rank = (new.claims.serial, (narrowness(&new.claims), text));

        if replaces(&rank, old.as_ref(), roster)? {
            self.grants.insert(new.claims.sub, Signed::of(new, text)?);
            self.version += 1;
        }
        Ok(())
    }

    /// Signs a new address for the member with `identity`, if `url` differs from its current one.
    pub(super) fn publish(&mut self, url: Option<String>, identity: &SecretKey, height: Height) {
        let old = self
            .addresses
            .get(&identity.public())
            .map(|old| &old.claims);
        if old.and_then(|old| old.url.as_ref()) != url.as_ref() {
            let serial = next_serial(old.map_or(0, |old| old.serial), height);
            let signed = Signed::new(ApiAddress::new(url, serial), identity, &self.chain);
            self.addresses.insert(identity.public(), signed);
            self.version += 1;
        }
    }

    /// Signs again what the previous identity of this member granted. These copies get the lowest
    /// serial number, so they never replace a grant that the new identity has made. Returns the
    /// clients and their scopes, which the operator must review if the old key was stolen.
    pub(super) fn inherit(
        &mut self,
        identity: &SecretKey,
        roster: &Roster,
    ) -> Vec<(String, String)> {
        let me = identity.public();
        let mut kept = Vec::new();
        for grant in self.grants.values_mut() {
            if grant.issuer != me && roster.issuer_of(&grant.claims) == Some(me) {
                let mut claims = grant.claims.clone();
                claims.serial = 0;
                kept.push((
                    roster.clients[&claims.sub].name.clone(),
                    claims.scope.clone(),
                ));
                *grant = Signed::new(claims, identity, &self.chain);
                self.version += 1;
            }
        }

        kept
    }

    /// Drops the statements about keys that have lost their names. The grants of a replaced
    /// identity last until its successor has published something, so that clients notice no gap.
    pub(super) fn prune(&mut self, roster: &Roster) {
        let count = self.texts().count();
        self.addresses.retain(|key, _| roster.is_voter(key));

        let issuers: BTreeSet<_> = self.texts().map(|(issuer, _)| *issuer).collect();
        self.grants
            .retain(|_, grant| match roster.issuer_of(&grant.claims) {
                Some(current) => current == grant.issuer || !issuers.contains(&current),
                // A member that executes its blocks again may not have reached the naming yet.
                None => grant.claims.since > roster.height,
            });

        self.version += u64::from(count != self.texts().count());
    }

    /// Returns every key in `roster` with its scopes.
    pub(super) fn keys(&self, roster: &Roster) -> Vec<LedgerKey> {
        let members = roster.members.iter().map(|(key, member)| {
            let scopes = MEMBER_SCOPES.parse().ok();
            LedgerKey::new(*key, member.name.clone(), member.number, scopes)
        });
        let clients = roster.clients.iter().map(|(key, client)| {
            let company = roster.members[&client.member].number;
            let scopes = self.grant(key, client.since).and_then(ClientGrant::scopes);
            LedgerKey::new(*key, client.name.clone(), company, scopes)
        });

        clients.chain(members).collect()
    }
}

/// Ranks a grant without the scope `read` above one with it, and then fewer scopes above more.
fn narrowness(grant: &ClientGrant) -> Reverse<Option<(bool, usize)>> {
    let count = grant.scope.split(',').count();
    Reverse(grant.scopes().map(|scopes| (scopes.reads(b""), count)))
}

/// Compares serial numbers, each with a value that breaks a tie in the same way at every member.
/// A number from the future is rejected, because nothing could replace its statement.
fn replaces<T: Ord>(
    new: &(u64, T),
    old: Option<&(u64, T)>,
    roster: &Roster,
) -> Result<bool, Rejected> {
    if new.0 / SERIALS_PER_BLOCK > roster.height.0 {
        return Err(Rejected::Early);
    }
    if Some(new) < old {
        return Err(Rejected::Superseded);
    }

    Ok(Some(new) > old)
}
