//! Evidence that a member is gone: the signed accusations of several others.
//!
//! Source: `docs/reference/formats.md`, 'Operations of the ledger'. In: accusations that overlays
//! hold. Out: a ballot to exclude the member. Holds: evidence opens or approves that ballot and
//! never excludes by itself, since silence proves nothing and an accusation has no date.
//! Elsewhere: who accuses (the overlays), the ballot (`vote`).

use std::collections::BTreeMap;

use super::operation::{Motion, Reader, Writer};
use super::{Done, Place, Refusal, Register};
use crate::committee::MemberId;
use crate::crypto::{Digest, PublicKey, Signature};
use crate::membership::Accusation;

/// Accusers in one piece of evidence, at least.
pub const ACCUSERS_MIN: usize = 2;
/// Accusers in one piece of evidence, at most: every member checks each signature.
pub const ACCUSERS_MAX: usize = 64;

/// Accusations of several members against one incarnation of another; not checked yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absence {
    member: MemberId,
    incarnation: u64,
    signatures: BTreeMap<MemberId, Signature>,
}

impl Absence {
    /// The evidence among `accusations` against the newest incarnation of `member` that
    /// [`ACCUSERS_MIN`] others accuse: one alone may have made its number up.
    pub fn of(member: MemberId, accusations: &[Accusation]) -> Option<Self> {
        let mut by_incarnation: BTreeMap<u64, BTreeMap<MemberId, Signature>> = BTreeMap::new();
        let is_against = |one: &&Accusation| one.accused == member && one.accuser != member;
        for one in accusations.iter().filter(is_against) {
            let signatures = by_incarnation.entry(one.incarnation).or_default();
            signatures.insert(one.accuser, one.signature);
        }
        let mut all = by_incarnation.into_iter();
        let (incarnation, signatures) = all.rfind(|(_, them)| them.len() >= ACCUSERS_MIN)?;
        Some(Self {
            member,
            incarnation,
            signatures: signatures.into_iter().take(ACCUSERS_MAX).collect(),
        })
    }

    /// Who is said to be gone.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Its accusations, by ascending accuser.
    pub fn accusations(&self) -> impl Iterator<Item = Accusation> + '_ {
        let accusation = |(accuser, signature): (&MemberId, &Signature)| Accusation {
            accuser: *accuser,
            accused: self.member,
            incarnation: self.incarnation,
            signature: *signature,
        };
        self.signatures.iter().map(accusation)
    }

    pub(super) fn write<'a>(&self, out: &'a mut Writer) -> &'a mut Writer {
        let count = u8::try_from(self.signatures.len()).expect("accusers are bounded");
        out.digest(&self.member.0);
        out.raw(&self.incarnation.to_le_bytes()).u8(count);
        for (accuser, signature) in &self.signatures {
            out.digest(&accuser.0).raw(&signature.0);
        }
        out
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let member = MemberId(Digest(reader.array()?));
        let incarnation = u64::from_le_bytes(reader.array()?);
        let [count] = reader.array()?;
        let mut signatures = BTreeMap::new();
        for _ in 0..count {
            let accuser = MemberId(Digest(reader.array()?));
            if accuser == member || signatures.keys().next_back() >= Some(&accuser) {
                return None;
            }
            signatures.insert(accuser, Signature(reader.array()?));
        }
        let is_bounded = (ACCUSERS_MIN..=ACCUSERS_MAX).contains(&signatures.len());
        is_bounded.then_some(Self {
            member,
            incarnation,
            signatures,
        })
    }
}

impl Register {
    /// A member moves to exclude another, with evidence of which every accuser has a vote.
    pub(super) fn move_absence(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        absence: &Absence,
    ) -> Result<Done, Refusal> {
        self.voter(signer)?;
        for accusation in absence.accusations() {
            let accuser = self.having_vote(&accusation.accuser, Refusal::BadEvidence);
            let key = accuser.map_err(|_| Refusal::BadEvidence)?.identity;
            if !accusation.holds(&self.chain, &key, *place.verifier) {
                return Err(Refusal::BadEvidence);
            }
        }
        self.propose(place, signer, Motion::Exclude(absence.member))
    }
}
