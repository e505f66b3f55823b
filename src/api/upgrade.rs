//! The JSON types of `GET /v1/upgrade`, which shows the rules and the consents to new ones.

use consortium_blocks::LedgerRules;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Signature;
use serde::{Deserialize, Serialize};

/// The rules in effect, and the progress of an upgrade, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The member that responds.
    pub member: MemberId,
    /// The height of the state that was read.
    pub height: Height,
    /// The rules under which the next block executes.
    pub rules: LedgerRules,
    /// The first block under those rules, or 0 if the ledger was founded with them.
    pub since: Height,
    /// The newest rules that the member's running program supports.
    pub supported: LedgerRules,
    /// The number of consents that fit in one transaction.
    pub consents_max: u64,
    /// The members whose consent counts, in ascending order of ID.
    pub members: Vec<UpgradeMember>,
    /// The possible next steps: the next format, and the next revision of the application.
    pub steps: Vec<UpgradeStep>,
}

/// A member whose consent counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeMember {
    /// The member's ID.
    pub id: MemberId,
    /// The member's display name.
    pub name: String,
    /// The member's status, as in the membership list.
    pub status: String,
}

/// A possible upgrade, with the consents to it that the member has seen since it started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeStep {
    /// The rules after the upgrade.
    pub to: LedgerRules,
    /// The consents, in ascending order of member.
    pub consents: Vec<UpgradeConsent>,
    /// Whether these consents suffice for the upgrade.
    pub enough: bool,
}

/// One member's consent to an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeConsent {
    /// The member that consents.
    pub member: MemberId,
    /// The signature of its identity key.
    pub signature: Signature,
}

impl UpgradeStatus {
    /// Creates a status at height 0 without members or steps.
    pub fn new(member: MemberId, rules: LedgerRules, supported: LedgerRules) -> Self {
        Self {
            member,
            height: Height(0),
            rules,
            since: Height(0),
            supported,
            consents_max: 0,
            members: Vec::new(),
            steps: Vec::new(),
        }
    }
}

impl UpgradeMember {
    /// Creates the entry of one member.
    pub fn new(id: MemberId, name: &str, status: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            status: status.to_owned(),
        }
    }
}

impl UpgradeStep {
    /// Creates the step to the rules `to`.
    pub fn new(to: LedgerRules, consents: Vec<UpgradeConsent>, enough: bool) -> Self {
        Self {
            to,
            consents,
            enough,
        }
    }
}

impl UpgradeConsent {
    /// Creates the consent of `member`.
    pub fn new(member: MemberId, signature: Signature) -> Self {
        Self { member, signature }
    }
}
