//! The authenticated origin of each operation, which the ledger passes to the application.
//!
//! The ledger looks up each signing key in the member register (`membership::register`). The result
//! depends only on the decided prefix, so it is the same on all members. A member's name is never
//! reused, so an application can safely grant rights to names.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use consortium_crypto::PublicKey;

use super::genesis::Parameters;
use super::ledger_rules::LedgerRules;
use super::quota::{Division, Resource, Shares, UNNAMED};
use super::sponsors::Sponsors;
use super::write_limit::{WriteLimit, WriteLimits};

/// The origin of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signer {
    /// A key that no member has registered.
    Key(PublicKey),
    /// A company that signed with its identity key. It may be a partner, which has no vote.
    Member {
        /// The identity key.
        key: PublicKey,
        /// The member's name.
        member: Arc<str>,
    },
    /// A client key that a member has registered as its own.
    Client {
        /// The client's key.
        key: PublicKey,
        /// The name of the member that registered it.
        member: Arc<str>,
        /// The name that the member gave the client.
        name: Arc<str>,
    },
    /// No single key signed the operation. The members approved it by vote.
    Vote,
}

impl Signer {
    /// Returns the signing key, or `None` if the members approved the operation by vote.
    pub fn key(&self) -> Option<&PublicKey> {
        match self {
            Self::Key(key) | Self::Member { key, .. } | Self::Client { key, .. } => Some(key),
            Self::Vote => None,
        }
    }

    /// Returns the name of the member that is responsible for the signer, if there is one.
    pub fn member(&self) -> Option<&str> {
        match self {
            Self::Member { member, .. } | Self::Client { member, .. } => Some(member),
            Self::Key(_) | Self::Vote => None,
        }
    }

    /// Returns the account to which the signer's use of shared resources is charged.
    pub fn account(&self) -> &str {
        self.member().unwrap_or(UNNAMED)
    }

    /// Returns `alice` for a member, `alice/billing` for one of its clients, and `None` otherwise.
    pub fn name(&self) -> Option<String> {
        match self {
            Self::Member { member, .. } => Some(member.to_string()),
            Self::Client { member, name, .. } => Some(format!("{member}/{name}")),
            Self::Key(_) | Self::Vote => None,
        }
    }
}

/// The signers of a block's operations, the names of the voting members, and the rules under which
/// the block executes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signers {
    each: Vec<Signer>,
    members: Arc<BTreeSet<Arc<str>>>,
    newcomers: Arc<BTreeSet<Arc<str>>>,
    sponsors: Arc<Sponsors>,
    rules: LedgerRules,
    shares: Arc<Shares>,
    limits: Arc<WriteLimits>,
    names: Names,
    is_business_ledger: bool,
}

type NameLookup = dyn Fn(&PublicKey) -> Signer + Send + Sync + RefUnwindSafe;

/// Access to the names in the member register. It is ignored when [`Signers`] are compared.
#[derive(Clone, Default)]
struct Names(Option<Arc<NameLookup>>);

impl PartialEq for Names {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Names {}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

impl Signers {
    /// Creates the list from one signer for each operation, in order, and the names of the voting
    /// members. The rules are those of format 2.
    pub fn new(each: Vec<Signer>, members: Arc<BTreeSet<Arc<str>>>) -> Self {
        Self {
            each,
            members,
            ..Self::default()
        }
    }

    /// Sets the rules under which the block executes.
    #[must_use]
    pub fn under(self, rules: LedgerRules) -> Self {
        Self { rules, ..self }
    }

    /// Returns the rules under which the block executes. They can rise between two blocks, so an
    /// application should ask for each block.
    pub fn rules(&self) -> LedgerRules {
        self.rules
    }

    /// Says that the block belongs to a ledger that was founded with `parameters`. Without this,
    /// the ledger counts as a scratch pad.
    #[must_use]
    pub fn founded_with(self, parameters: &Parameters) -> Self {
        Self {
            is_business_ledger: !parameters.is_scratch_pad(),
            ..self
        }
    }

    /// Returns [`Parameters::is_scratch_pad`] for the block's ledger.
    pub fn is_scratch_pad(&self) -> bool {
        !self.is_business_ledger
    }

    /// Sets the names of the members that have joined, but have no vote yet.
    #[must_use]
    pub fn with_newcomers(self, newcomers: Arc<BTreeSet<Arc<str>>>) -> Self {
        Self { newcomers, ..self }
    }

    /// Sets the partners, which are the companies without a member.
    #[must_use]
    pub fn with_partners(self, sponsors: Arc<Sponsors>) -> Self {
        Self { sponsors, ..self }
    }

    /// Sets the shares that the members have voted for.
    #[must_use]
    pub fn with_shares(self, shares: Arc<Shares>) -> Self {
        Self { shares, ..self }
    }

    /// Sets the limits that members have put on their clients.
    #[must_use]
    pub fn with_limits(self, limits: Arc<WriteLimits>) -> Self {
        Self { limits, ..self }
    }

    /// Returns the limit that `signer` had at the start of the block, if any. The ledger checks it
    /// before an operation reaches the application.
    pub fn limit_of(&self, signer: &Signer) -> Option<&WriteLimit> {
        match signer {
            Signer::Client { member, name, .. } => self.limit_of_client(member, name),
            Signer::Key(_) | Signer::Member { .. } | Signer::Vote => None,
        }
    }

    /// Like [`Signers::limit_of`], for the client `name` of `member`.
    pub fn limit_of_client(&self, member: &str, name: &str) -> Option<&WriteLimit> {
        self.limits.get(member)?.get(name)
    }

    /// Sets the function that answers [`Signers::name_of`].
    #[must_use]
    pub fn with_names(
        self,
        name_of: impl Fn(&PublicKey) -> Signer + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        let names = Names(Some(Arc::new(name_of)));
        Self { names, ..self }
    }

    /// Returns the name that `key` had at the start of the block, or [`Signer::Key`] if it had
    /// none. With it, an application can tell whether an earlier signer has been revoked since.
    pub fn name_of(&self, key: &PublicKey) -> Signer {
        let name_of = self.names.0.as_ref();
        name_of.map_or(Signer::Key(*key), |name_of| name_of(key))
    }

    /// Returns the division of `resource` between the accounts, if the ledger has `limit` of it.
    pub fn division(&self, resource: Resource, limit: u64) -> Division<'_> {
        Division::new(limit, &self.members).voted(&self.shares, resource)
    }

    /// Returns the names of the voting members.
    pub fn members(&self) -> &BTreeSet<Arc<str>> {
        &self.members
    }

    /// Returns the signer of the operation at `index`, or an all-zero key if none was supplied.
    pub fn of(&self, index: usize) -> &Signer {
        static NOBODY: Signer = Signer::Key(PublicKey(consortium_crypto::Digest::ZERO));
        self.each.get(index).unwrap_or(&NOBODY)
    }

    /// Returns a copy that has only the signers of the operations at `indexes`.
    pub fn only(&self, indexes: impl Iterator<Item = usize>) -> Self {
        let mut only = self.clone();
        only.each = indexes.map(|index| self.of(index).clone()).collect();
        only
    }

    /// Returns whether `name` is the name of a voting member.
    pub fn is_member(&self, name: &str) -> bool {
        self.members.contains(name)
    }

    /// Returns whether `name` is the name of a partner.
    pub fn is_partner(&self, name: &str) -> bool {
        self.sponsors.sponsor_of(name).is_some()
    }

    /// Returns whether a company can sign under `name`, whether or not it has a vote.
    pub fn is_company(&self, name: &str) -> bool {
        self.is_member(name) || self.newcomers.contains(name) || self.is_partner(name)
    }

    /// Returns whether `signer` belongs to a partner whose sponsor has suspended it or has left.
    pub fn lacks_sponsor(&self, signer: &Signer) -> bool {
        let company = signer.account();
        self.sponsors.sponsor_of(company).is_some_and(|sponsor| {
            let has_left = !self.is_member(sponsor) && !self.newcomers.contains(sponsor);
            has_left || self.sponsors.is_suspended(company)
        })
    }

    /// Returns the partners with their sponsors.
    pub fn sponsors(&self) -> &Sponsors {
        &self.sponsors
    }

    /// Returns the account whose share `account` uses, which is its own unless it is a partner.
    pub fn payer<'a>(&'a self, account: &'a str) -> &'a str {
        self.sponsors.payer(account)
    }
}
