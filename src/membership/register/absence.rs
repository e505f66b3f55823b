//! Evidence that a member is unresponsive: signed accusations from several other members.
//!
//! The accusations come from the overlays. The evidence only opens or approves a ballot to exclude
//! the member. It never excludes the member without a vote, because silence cannot be proved and an
//! accusation carries no date. The encoding is in `docs/reference/ledger-operations.md`.

use std::collections::BTreeMap;

use consortium_committee::MemberId;
use consortium_crypto::{PublicKey, Signature};
use consortium_util::{Malformed, Reader};

use super::operation::{Motion, Writer, read_member};
use super::{Done, Place, Refusal, Register};
use crate::Accusation;

/// The minimum number of accusers in an [`Absence`].
pub const ACCUSERS_MIN: usize = 2;
/// The maximum number of accusers in an [`Absence`], because every member verifies each signature.
pub const ACCUSERS_MAX: usize = 64;

/// Evidence that a member is unresponsive. It consists of accusations from several other members,
/// which all refer to the same incarnation number of the accused. The signatures are verified when
/// the operation executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absence {
    member: MemberId,
    incarnation: u64,
    signatures: BTreeMap<MemberId, Signature>,
}

impl Absence {
    /// Builds the evidence against `member` from `accusations`. Each accusation names an
    /// incarnation number of the accused, as in SWIM. The evidence uses the highest number that at
    /// least [`ACCUSERS_MIN`] accusers name, because a single accuser could have invented its
    /// number.
    pub fn of(member: MemberId, accusations: &[Accusation]) -> Option<Self> {
        let mut by_incarnation: BTreeMap<u64, BTreeMap<MemberId, Signature>> = BTreeMap::new();
        let is_against =
            |accusation: &&Accusation| accusation.accused == member && accusation.accuser != member;
        for accusation in accusations.iter().filter(is_against) {
            let signatures = by_incarnation.entry(accusation.incarnation).or_default();
            signatures.insert(accusation.accuser, accusation.signature);
        }

        let (incarnation, signatures) = by_incarnation
            .into_iter()
            .rfind(|(_, signatures)| signatures.len() >= ACCUSERS_MIN)?;
        Some(Self {
            member,
            incarnation,
            signatures: signatures.into_iter().take(ACCUSERS_MAX).collect(),
        })
    }

    /// Returns the accused member.
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Iterates over the accusations in order of accuser.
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
        let count = u8::try_from(self.signatures.len())
            .expect("the number of accusers must fit in one byte");

        out.digest(&self.member.0);
        out.raw(&self.incarnation.to_le_bytes()).u8(count);
        for (accuser, signature) in &self.signatures {
            out.digest(&accuser.0).raw(&signature.0);
        }
        out
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let member = read_member(reader)?;
        let incarnation = reader.u64()?;

        let mut signatures = BTreeMap::new();
        for _ in 0..reader.u8()? {
            let accuser = read_member(reader)?;
            if accuser == member || signatures.keys().next_back() >= Some(&accuser) {
                return Err(Malformed);
            }
            signatures.insert(accuser, Signature(reader.array()?));
        }
        Malformed::unless((ACCUSERS_MIN..=ACCUSERS_MAX).contains(&signatures.len()))?;

        Ok(Self {
            member,
            incarnation,
            signatures,
        })
    }
}

impl Register {
    /// Verifies the evidence and proposes to exclude the member. Every accuser must be a voting
    /// member.
    pub(super) fn move_absence(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        absence: &Absence,
    ) -> Result<Done, Refusal> {
        self.voter(signer)?;

        for accusation in absence.accusations() {
            let accuser = self.having_joined(&accusation.accuser, Refusal::BadEvidence);
            let accuser = accuser.ok().filter(|accuser| accuser.has_vote());
            let key = accuser.ok_or(Refusal::BadEvidence)?.identity;
            if !accusation.holds(&self.chain, &key, *place.verifier) {
                return Err(Refusal::BadEvidence);
            }
        }

        self.propose(place, signer, Motion::Exclude(absence.member))
    }
}
