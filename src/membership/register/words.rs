//! Describes motions, ledger operations and audit entries in words.
//!
//! The callers supply the members' names, because they know them from different sources. The
//! wording is for people and may change between releases, unlike the `Display` forms, which the API
//! returns in the field `what`.

use consortium_blocks::Clients;
use consortium_blocks::quota::UNNAMED;
use consortium_committee::MemberId;

use super::{Act, Deed, Entry, Motion, Operation, PartnerEvent, Say, ShareChange, Status};

/// Returns the name to show for a member, or `None` if it is unknown.
pub type NameOf<'a> = &'a dyn Fn(&MemberId) -> Option<String>;

fn name(id: &MemberId, name_of: NameOf<'_>) -> String {
    name_of(id).unwrap_or_else(|| format!("the member {id}"))
}

/// Describes `motion` in the imperative. `invited` is the name that an invitation fixes.
pub fn motion(motion: &Motion, invited: Option<&str>, name_of: NameOf<'_>) -> String {
    let newcomer = |key| match (invited, name_of(&MemberId::of(key))) {
        (Some(name), _) => format!("the holder of the key {key} under the name {name:?}"),
        (None, Some(name)) => name,
        (None, None) => format!("the holder of the key {key} under any name"),
    };

    match motion {
        Motion::Invite(key) => format!("admit {}", newcomer(key)),
        Motion::Exclude(id) => format!("remove {}", name(id, name_of)),
        Motion::Replace(old, key) => {
            format!("replace {} with {}", name(old, name_of), newcomer(key))
        }
        Motion::Weight(id, weight) => {
            format!("set the weight of {} to {weight}", name(id, name_of))
        }
        Motion::Client(Clients::MEMBERS, true) => {
            "let the members' named clients submit, and close the ledger to unlisted keys".into()
        }
        Motion::Client(Clients::MEMBERS, false) => {
            "stop the members' named clients from submitting".into()
        }
        Motion::Client(key, true) => format!("let the key {key} submit"),
        Motion::Client(key, false) => format!("stop the key {key} from submitting"),
        Motion::Rules(_) => format!("change the rules for views to {motion}"),
    }
}

/// Describes a change of shares in the imperative.
pub fn shares(change: &ShareChange) -> String {
    let shares = change.shares.iter().map(|(resource, share)| match share {
        Some(share) => format!("{} {share}", resource.name()),
        None => format!("{} default", resource.name()),
    });
    let whose = match &change.account[..] {
        UNNAMED => "the keys without a name".to_owned(),
        member => format!("the member {member}"),
    };
    let shares: Vec<String> = shares.collect();
    format!("shares of {whose}: {}", shares.join(", "))
}

/// Describes one of the ledger's own operations in the imperative, or returns `None` if it is
/// malformed. `moved` describes an operation of the application that is put to a vote.
pub fn operation(
    bytes: &[u8],
    name_of: NameOf<'_>,
    moved: impl Fn(&[u8]) -> String,
) -> Option<String> {
    let vote = |words: String| format!("vote to {words}");
    if let Ok(act) = Act::from_bytes(bytes) {
        return Some(match act {
            Act::ListClient(name, name_request) => {
                format!(
                    "register the key {} as the client {name:?}",
                    name_request.key
                )
            }
            Act::StrikeClient(name) => format!("revoke the client {name:?}"),
            Act::LimitClient(name, Some(limit)) => format!("limit the client {name:?}: {limit}"),
            Act::LimitClient(name, None) => format!("lift the limit of the client {name:?}"),
            Act::Partner(act) if act.is_motion() => vote(act.to_string()),
            Act::Partner(act) => act.to_string(),
            Act::MoveApplication(operation) => vote(moved(&operation)),
            Act::MoveAbsence(absence) => {
                let member = name(&absence.member(), name_of);
                vote(format!("remove {member} as unreachable"))
            }
            Act::MoveShares(change) => vote(format!("set the {}", shares(&change))),
            Act::MoveInvitation(invitation) => {
                let words = vote(motion(
                    &invitation.motion(),
                    Some(&invitation.name),
                    name_of,
                ));
                match invitation.address {
                    Some(address) => format!("{words}, at the address {address:?}"),
                    None => words,
                }
            }
        });
    }

    Some(match Operation::from_bytes(bytes).ok()? {
        Operation::Move(moved) => vote(motion(&moved, None, name_of)),
        Operation::Join(request) => format!("ask to join as {:?}", request.name),
        Operation::Approve(ballot) => format!("approve the ballot {ballot}"),
        Operation::Reject(ballot) => format!("reject the ballot {ballot}"),
        Operation::Leave => "leave the ledger".into(),
        Operation::Convict(_) => "remove a member on evidence of misbehaviour".into(),
        Operation::Address(address) => format!("announce the address {address:?}"),
        Operation::Identity(key, _) => format!("change the identity key to {key}"),
        Operation::CaughtUp(height, _) => format!("report having caught up to block {height}"),
        Operation::Rejoin(_) => "rejoin with a new consensus key".into(),
        Operation::Renew => "request new consensus keys".into(),
        Operation::Threshold(..) => "contribute to the committee's threshold key".into(),
        Operation::Snapshot => "request a snapshot".into(),
    })
}

/// Describes an audit entry. `proposal` describes the ballot that it is about, if that is known.
pub fn entry(entry: &Entry, proposal: Option<String>, name_of: NameOf<'_>) -> String {
    let member = entry.member.map(|id| name(&id, name_of));
    let member = member.as_deref().unwrap_or("a member");
    match &entry.deed {
        Deed::Ballot(id, say) => {
            // A ballot's id is the digest of its motion, so a guess can be checked.
            let removal = entry.member.map(Motion::Exclude);
            let removal = removal.filter(|removal| removal.ballot() == *id);
            let proposal = proposal.or_else(|| Some(motion(&removal?, None, name_of)));
            let proposal = proposal.unwrap_or_else(|| match entry.member {
                Some(_) => format!("ballot {id} about {member}"),
                None => format!("ballot {id}"),
            });

            let verb = match say {
                Say::Opened => "proposed",
                Say::Approved => "approved",
                Say::Rejected => "rejected",
                Say::Passed => "ballot passed",
                Say::Fell => "ballot failed",
            };
            format!("{verb}: {proposal}")
        }
        Deed::Requested => format!("{member} asked to join"),
        Deed::Status(Status::Invited) => format!("{member} is invited"),
        Deed::Status(Status::Joining) => format!("{member} is joining"),
        Deed::Status(Status::CaughtUp) => format!("{member} has caught up"),
        Deed::Status(Status::Seated) => format!("{member} is on the committee"),
        Deed::Status(Status::Leaving) => format!("{member} is leaving"),
        Deed::Status(Status::Excluded) => format!("{member} is excluded"),
        Deed::Convicted(kind) => format!("{member} is excluded on evidence of {}", kind.name()),
        Deed::Dropped => format!("{member} is no longer on the list of members"),
        Deed::Renewal => format!("{member} requested new consensus keys"),
        Deed::Weight(weight) => format!("{member} has the weight {weight}"),
        Deed::Address => format!("{member} has a new address"),
        Deed::Identity(id) => format!("{member} has a new identity key, with the id {id}"),
        Deed::Key(key) => format!("{member} has the consensus key {key}"),
        Deed::Client(Clients::MEMBERS, true) => "the members' named clients may submit".into(),
        Deed::Client(Clients::MEMBERS, false) => {
            "the members' named clients may no longer submit".into()
        }
        Deed::Client(key, true) => format!("the key {key} may submit"),
        Deed::Client(key, false) => format!("the key {key} may no longer submit"),
        Deed::Rules => "the rules for views changed".into(),
        Deed::Partner(PartnerEvent::Admitted) => format!("{member} is admitted as a partner"),
        Deed::Partner(PartnerEvent::Sponsored) => format!("the partner {member} is sponsored"),
        Deed::Partner(PartnerEvent::Suspended) => format!("the partner {member} is suspended"),
        Deed::Partner(PartnerEvent::KeyReplaced) => {
            format!("the partner {member} has a new identity key")
        }
        Deed::View(view) => format!("view {view} began"),
    }
}
