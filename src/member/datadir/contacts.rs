//! Remembers the members of the ledger in the file `members.json`.
//!
//! A member without data knows only the founders, which may all have moved or left. `member join`
//! and `rejoin` therefore save the list that a current member reports. The member dials these
//! *contacts* until its own chain is as recent as the list. From then on it keeps the file up to
//! date, because it has no membership register while it fetches a checkpoint.
//!
//! The list is not verified. It decides only who is connected, and every block is still verified
//! from the genesis file. A false list can delay a member, or show its blocks to a stranger, which
//! the member that supplied the list could also do directly. That must end before the supplier is
//! removed, so a list also expires at the first block that is clearly newer than the list.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use consortium_api::Membership;
use consortium_blocks::Genesis;
use consortium_committee::{Height, MEMBERS_MAX, MemberId, Sizes};
use consortium_crypto::{Digest, PublicKey};
use consortium_membership::register::{Register, Status};
use consortium_replica::SKEW_MAX;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use crate::init::now_us;

/// The name of the file in the member's directory.
pub const CONTACTS_FILE: &str = "members.json";

/// A contact that stays silent is asked about this often before we give up on its blocks.
const ROUNDS_MAX: usize = 2;

/// A member's identity and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The member's name.
    pub name: String,
    /// Its identity key.
    pub identity: PublicKey,
    /// The address at which other members reach it.
    pub address: String,
}

impl Contact {
    /// Returns the id that follows from the identity key.
    pub fn id(&self) -> MemberId {
        MemberId::of(&self.identity)
    }
}

/// The members of a ledger at one height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contacts {
    chain: Digest,
    /// The height at which the list was current.
    pub height: Height,
    /// The members that had joined by that height.
    pub members: Vec<Contact>,
    /// When another member reported the list, by this machine's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reported_at_us: Option<u64>,
}

impl Contacts {
    /// Returns the members in a response from another member of `chain`.
    pub fn reported(chain: Digest, list: &Membership) -> Self {
        let members = list.members.iter().take(MEMBERS_MAX);
        let joined = members.filter(|member| member.status != Status::Invited.name());
        let members = joined.map(|member| Contact {
            name: member.name.clone(),
            identity: member.identity,
            address: member.addresses.first().cloned().unwrap_or_default(),
        });

        Self {
            chain,
            height: list.height,
            members: members.collect(),
            reported_at_us: Some(now_us()),
        }
    }

    /// Returns the members that have joined according to `register`, which is at `height`.
    pub fn of(register: &Register, height: Height) -> Self {
        let joined = register
            .members()
            .filter(|(_, member)| member.status != Status::Invited);
        let members = joined.map(|(_, member)| Contact {
            name: member.name.clone(),
            identity: member.identity,
            address: member.address.clone(),
        });

        Self {
            chain: *register.chain(),
            height,
            members: members.collect(),
            reported_at_us: None,
        }
    }

    /// Reads the file in `dir`, unless it is missing, damaged or from another ledger.
    pub fn load(dir: &Path, chain: &Digest) -> Option<Self> {
        let bytes = fs::read(dir.join(CONTACTS_FILE)).ok()?;
        let contacts = serde_json::from_slice::<Self>(&bytes)
            .inspect_err(|error| tracing::warn!(%error, "ignoring the damaged {CONTACTS_FILE}"));
        contacts.ok().filter(|contacts| contacts.chain == *chain)
    }

    /// Returns the members that are saved in `dir`, or else the founders.
    pub fn last_known(dir: &Path, genesis: &Genesis) -> Vec<Contact> {
        let founders = || Self::of(&Register::genesis(genesis), Height(0));
        Self::load(dir, &genesis.chain())
            .unwrap_or_else(founders)
            .members
    }

    /// Replaces the file in `dir`.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        replace_file(&dir.join(CONTACTS_FILE), &serde_json::to_vec_pretty(self)?)
    }
}

/// Returns whether the member in `dir` has asked to join `chain`, or has followed it. A damaged
/// file counts too, because a running member writes it again.
pub fn has_joined(dir: &Path, chain: &Digest) -> bool {
    fs::read(dir.join(CONTACTS_FILE)).is_ok_and(|bytes| {
        let contacts = serde_json::from_slice::<Contacts>(&bytes).ok();
        contacts.is_none_or(|contacts| contacts.chain == *chain)
    })
}

/// The contacts of a running member.
pub struct ContactStore {
    dir: PathBuf,
    saved: Contacts,
    /// Whether the saved list is newer than our chain.
    is_ahead: bool,
    pruned: PrunedReports,
}

/// The contacts' reports that they no longer have the block after `height`.
#[derive(Default)]
struct PrunedReports {
    height: Height,
    senders: BTreeSet<MemberId>,
    count: usize,
}

impl ContactStore {
    /// Loads the contacts of the member in `dir`, which has `register` at `height`.
    pub fn open(dir: &Path, genesis: &Genesis, register: &Register, height: Height) -> Self {
        let founders = || Contacts::of(&Register::genesis(genesis), Height(0));
        let saved = Contacts::load(dir, register.chain()).unwrap_or_else(founders);

        let mut store = Self {
            dir: dir.into(),
            is_ahead: saved.height > height,
            saved,
            pruned: PrunedReports::default(),
        };

        store.update(register, height);
        store
    }

    /// Returns the contacts if they are newer than our chain, and otherwise none.
    pub fn ahead(&self) -> &[Contact] {
        if self.is_ahead {
            &self.saved.members
        } else {
            &[]
        }
    }

    /// Stops using the saved list once our chain has reached it, and returns whether that has just
    /// happened. The list may claim a false height, so our chain has also reached it if we `vote`,
    /// or if the time of our newest block is later than the report.
    pub fn expire(
        &mut self,
        height: Height,
        block_time_us: u64,
        vote: impl FnOnce() -> bool,
    ) -> bool {
        let reported_at_us = self.saved.reported_at_us;
        let is_outdated =
            reported_at_us.is_some_and(|at| block_time_us.saturating_sub(at) > SKEW_MAX.0);

        let expires = self.is_ahead && (height >= self.saved.height || is_outdated || vote());
        self.is_ahead &= !expires;
        expires
    }

    /// Saves the members in `register` if they have changed, unless the saved list is newer.
    pub fn update(&mut self, register: &Register, height: Height) {
        if self.is_ahead {
            return;
        }

        let current = Contacts::of(register, height);
        if current.members != self.saved.members || height < self.saved.height {
            if let Err(error) = current.save(&self.dir) {
                tracing::warn!(%error, "cannot save the members' addresses in {CONTACTS_FILE}");
            }
            self.saved = current;
        }
    }

    /// Counts a report that `from` has pruned the block after `height`, and returns whether to
    /// fetch a checkpoint. More than f contacts must say so, and the other connected ones must have
    /// had their turns.
    pub fn on_pruned(
        &mut self,
        from: MemberId,
        height: Height,
        is_connected: impl Fn(&MemberId) -> bool,
    ) -> bool {
        let contacts: Vec<MemberId> = self.ahead().iter().map(Contact::id).collect();
        if !contacts.contains(&from) {
            return false;
        }

        let pruned = &mut self.pruned;
        if pruned.height != height {
            *pruned = PrunedReports {
                height,
                ..PrunedReports::default()
            };
        }
        pruned.senders.insert(from);
        pruned.count += 1;

        let may_help = |id: &MemberId| is_connected(id) && !pruned.senders.contains(id);
        let has_enough_reports = pruned.senders.len() > Sizes::of(contacts.len()).f;
        let has_asked_enough = pruned.count > ROUNDS_MAX * contacts.len();
        has_enough_reports && (!contacts.iter().any(may_help) || has_asked_enough)
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;

    use super::*;
    use crate::testing::World;

    const REPORTED_AT_US: u64 = 1_800_000_000_000_000;

    /// Returns the contacts of an empty member that was told of four strangers at height 100.
    fn told(world: &World) -> (ContactStore, Register) {
        let register = Register::genesis(&world.genesis);
        let mut contacts = Contacts::of(&register, Height(100));
        contacts.members = Vec::from_iter((1..=4).map(|seed| Contact {
            name: String::new(),
            identity: SecretKey::from_seed([seed; 32]).public(),
            address: String::new(),
        }));
        contacts.reported_at_us = Some(REPORTED_AT_US);
        contacts.save(&world.member()).expect("written");
        (
            ContactStore::open(&world.member(), &world.genesis, &register, Height(0)),
            register,
        )
    }

    #[test]
    fn a_reported_list_is_replaced_when_the_member_reaches_its_height_or_time_or_votes() {
        let world = World::new();
        let latest_us = REPORTED_AT_US + SKEW_MAX.0;
        for (height, time_us, votes, ahead) in [
            (99, latest_us, false, 4),
            (100, 0, false, 0),
            (7, 0, true, 0),
            (7, latest_us + 1, false, 0),
        ] {
            let ((mut store, register), height) = (told(&world), Height(height));
            assert_eq!(store.expire(height, time_us, || votes), ahead == 0);
            store.update(&register, height);
            let restarted = ContactStore::open(&world.member(), &world.genesis, &register, height);
            assert_eq!(restarted.ahead().len(), ahead);
        }
        assert!(!has_joined(&world.member(), &Digest::ZERO));
    }

    #[test]
    fn one_contact_can_neither_cause_nor_prevent_the_download_of_a_checkpoint() {
        let world = World::new();
        for (senders, first) in [(1, None), (3, Some(8)), (4, Some(3))] {
            let (mut store, _) = told(&world);
            let ids: Vec<MemberId> = store.ahead()[..senders].iter().map(Contact::id).collect();
            let mut reports = ids.iter().cycle().take(50);
            assert_eq!(
                reports.position(|id| store.on_pruned(*id, Height(0), |_| true)),
                first
            );
        }
    }
}
