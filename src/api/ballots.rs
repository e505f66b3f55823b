//! The JSON types of `GET /v1/ballots`, which shows the ballots and the audit trail for people to
//! read: with names, times and descriptions.

use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::membership::{BallotEntry, HistoryEntry, MemberEntry, Membership};

/// The open ballots, and the audit trail if it was requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ballots {
    /// The height of the state that was read.
    pub height: Height,
    /// The number of approvals that a ballot needs to pass.
    pub votes_needed: u32,
    /// The open ballots, oldest first.
    pub ballots: Vec<OpenBallot>,
    /// The newest entries of the audit trail, oldest first. Empty unless they were requested.
    pub history: Vec<AuditEntry>,
    /// The newest changes of clients' names, which accompany `history`. Their `what` is
    /// `client_named KEY NAME` or `client_revoked KEY NAME`, and `place` counts within this list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<AuditEntry>,
    /// The first 1,024 changes of jointly owned spaces that wait for some of their owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owner_requests: Vec<OwnerRequest>,
}

/// An operation on a jointly owned space that takes effect once the other owners submit it too. The
/// ledger keeps only its digest, so it cannot be described.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OwnerRequest {
    /// The space's prefix, in hexadecimal.
    pub prefix: String,
    /// The names of the owners that have asked for the operation.
    pub asked_by: Vec<String>,
    /// The names of the other owners.
    pub waiting_for: Vec<String>,
}

/// A current, former or prospective member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NamedMember {
    /// The member's ID.
    pub id: MemberId,
    /// The name to show. It includes the start of the ID if the name alone does not identify the
    /// member.
    pub name: String,
}

/// A proposed change that is waiting for the members' votes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenBallot {
    /// The ID by which votes refer to the ballot.
    pub id: Digest,
    /// The kind of change, as in [`BallotEntry::kind`].
    pub kind: String,
    /// What happens if the ballot passes, in words. The wording may change between releases.
    pub description: String,
    /// The member that the ballot concerns.
    pub member: Option<NamedMember>,
    /// The member that proposed the change, or `None` for a request to join.
    pub proposer: Option<NamedMember>,
    /// The height at which the ballot was opened.
    pub opened: Height,
    /// The time of that block in ISO 8601 format (UTC), if the member knows it.
    pub opened_time: Option<String>,
    /// The last height at which a vote counts, if the member reports it and the format is below 4.
    pub expires: Option<Height>,
    /// From format 4, the block time from which no vote counts, in ISO 8601 format (UTC).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_time: Option<String>,
    /// The members that approved it.
    pub approvals: Vec<NamedMember>,
    /// The members that rejected it.
    pub rejections: Vec<NamedMember>,
    /// The members that may still vote.
    pub waiting_for: Vec<NamedMember>,
}

/// An entry of the audit trail of membership changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditEntry {
    /// The position of the entry in the whole trail, starting at 0.
    pub place: u64,
    /// The height of the block that made the change.
    pub height: Height,
    /// The time of that block in ISO 8601 format (UTC), if the member knows it.
    pub time: Option<String>,
    /// The member that signed the change, or `None` if the ledger made it automatically.
    pub by: Option<NamedMember>,
    /// The member that the change concerns.
    pub member: Option<NamedMember>,
    /// The change in the stable form of [`HistoryEntry::what`].
    pub what: String,
    /// The change in words. The wording may change between releases.
    pub description: String,
    /// The ballot that was opened, voted on or closed.
    pub ballot: Option<Digest>,
}

impl Ballots {
    /// Builds as much as `membership` alone shows: no times, and only current members' names.
    pub fn of(membership: &Membership) -> Self {
        Self::named(membership, |id| {
            let listed = membership.members.iter().find(|member| member.id == *id);
            let name = listed.map_or("", |member| &member.name);
            let is_namesake =
                |other: &MemberEntry| other.id != *id && other.name.eq_ignore_ascii_case(name);
            NamedMember::label(id, name, !membership.members.iter().any(is_namesake))
        })
    }

    /// Like [`Ballots::of`], but takes the members' names from the callback `name`.
    pub fn named(membership: &Membership, name: impl Fn(&MemberId) -> String) -> Self {
        let named = |id: &MemberId| NamedMember {
            id: *id,
            name: name(id),
        };
        let sorted = |ids: &[MemberId]| {
            let mut all: Vec<NamedMember> = ids.iter().map(named).collect();
            all.sort_by(|a, b| a.name.cmp(&b.name));
            all
        };

        let has_vote = |member: &&MemberEntry| {
            matches!(&*member.status, "joining" | "caught_up" | "seated") && !member.newcomer
        };
        let ballot = |ballot: &BallotEntry| {
            let voters = membership
                .members
                .iter()
                .filter(has_vote)
                .map(|member| member.id);
            let missing: Vec<_> = voters
                .filter(|id| !ballot.approvals.contains(id) && !ballot.rejections.contains(id))
                .collect();
            OpenBallot {
                id: ballot.id,
                kind: ballot.kind.clone(),
                description: ballot.what.clone(),
                member: ballot.member.as_ref().map(named),
                proposer: None,
                opened: ballot.opened,
                opened_time: None,
                expires: None,
                expires_time: None,
                approvals: sorted(&ballot.approvals),
                rejections: sorted(&ballot.rejections),
                waiting_for: sorted(&missing),
            }
        };

        let entry = |entry: &HistoryEntry| AuditEntry {
            place: entry.place,
            height: entry.height,
            time: None,
            by: entry.by.as_ref().map(named),
            member: entry.member.as_ref().map(named),
            what: entry.what.clone(),
            description: entry.what.clone(),
            ballot: None,
        };

        let mut ballots: Vec<OpenBallot> = membership.ballots.iter().map(ballot).collect();
        ballots.sort_by_key(|ballot| (ballot.opened, ballot.id));

        Self {
            height: membership.height,
            votes_needed: membership.votes_needed,
            ballots,
            history: membership.history.iter().map(entry).collect(),
            clients: Vec::new(),
            owner_requests: Vec::new(),
        }
    }

    /// Records that the client `key` received or lost `name`, and returns the new entry.
    pub fn add_client(
        &mut self,
        height: Height,
        key: &PublicKey,
        name: &str,
        is_named: bool,
    ) -> &mut AuditEntry {
        let place = self.clients.len();
        let verb = if is_named { "named" } else { "revoked" };

        self.clients.push(AuditEntry {
            place: place as u64,
            height,
            time: None,
            by: None,
            member: None,
            what: format!("client_{verb} {key} {name}"),
            description: format!("the client {name:?} is {verb}, with the key {key}"),
            ballot: None,
        });

        &mut self.clients[place]
    }

    /// Returns whether the newest entry about the client `key` is the loss of its name.
    pub fn shows_revoked(&self, key: &PublicKey) -> bool {
        let key = key.to_string();
        let mut entries = self.clients.iter();
        let newest = entries.rfind(|entry| entry.what.split(' ').nth(1) == Some(&key));
        newest.is_some_and(|entry| entry.what.starts_with("client_revoked "))
    }
}

impl NamedMember {
    /// Creates the entry for the member `id`.
    pub fn new(id: MemberId, name: String) -> Self {
        Self { id, name }
    }

    /// Returns the name to show for the member `id`, which calls itself `name`. Members choose
    /// their own names, so the start of the ID is added unless the name `is_own`. A name that
    /// could pass for a list, an ID or a part of a sentence is quoted.
    pub fn label(id: &MemberId, name: &str, is_own: bool) -> String {
        let is_simple = |letter: char| letter.is_alphanumeric() || "-_.#".contains(letter);
        let name = if name.chars().all(is_simple) {
            name.to_owned()
        } else {
            format!("{name:?}")
        };

        if name.is_empty() {
            id.to_string()[..12].to_owned()
        } else if is_own {
            name
        } else {
            format!("{name} ({})", &id.to_string()[..12])
        }
    }
}
