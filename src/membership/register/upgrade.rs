//! The consents and the switch by which a running ledger moves to new rules.
//!
//! Each member signs its consent to one step, and a *switch* carries enough consents to take that
//! step. Both travel as the evidence of [`Operation::Convict`], because programs that know nothing
//! of upgrades already admit any bytes there and reject them without changing anything. Only a
//! valid switch is treated differently, so old and new programs agree on every block before it.
//!
//! The encodings and the conditions here never change, because a program must recognise a switch
//! to rules that it does not know. They are specified in `docs/reference/ledger-operations.md`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::{Feature, LedgerRules};
use consortium_committee::{Height, MemberId};
use consortium_crypto::{SecretKey, SignBytes, Signature, Verifier};
use consortium_machine::mutants::{self, Mutant};
use consortium_util::{Malformed, Reader};

use super::operation::{OWN, Writer, read_member};
use super::{Majority, Member, Operation, Register, Status};

/// The first bytes of a payload. No real evidence begins with them.
const PREFIX: &[u8] = b"upgrade";
/// The bytes of an operation before its evidence: its two-byte code and a length.
const CARRIER_BYTES: usize = 6;

/// The signatures of a switch, by member.
pub type Signatures = BTreeMap<MemberId, Signature>;

/// A move from the rules in effect to the next ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upgrade {
    /// The rules in effect before the switch.
    pub from: LedgerRules,
    /// The rules in effect after it.
    pub to: LedgerRules,
}

/// The content of a transaction that concerns an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The consent of the member that signs the transaction.
    Consent(Upgrade, Signature),
    /// The consents with which the upgrade takes effect.
    Switch(Upgrade, Signatures),
}

impl Payload {
    /// Returns whether `operation` claims to carry a payload. It may still be malformed.
    pub fn is_claimed_by(operation: &[u8]) -> bool {
        let evidence = operation.get(CARRIER_BYTES..).unwrap_or_default();
        operation.starts_with(&[OWN, 7]) && evidence.starts_with(PREFIX)
    }

    /// Returns how many consents fit in a switch whose operation has at most `bytes_max` bytes.
    pub const fn consents_max(bytes_max: usize) -> usize {
        bytes_max.saturating_sub(CARRIER_BYTES + PREFIX.len() + 1 + 2 * 5 + 4) / (32 + 64)
    }

    /// Returns the operation that carries this payload.
    pub fn to_operation(&self) -> Operation {
        let mut out = Writer(PREFIX.to_vec());
        let (kind, upgrade) = match self {
            Self::Consent(upgrade, _) => (1, upgrade),
            Self::Switch(upgrade, _) => (2, upgrade),
        };
        write_rules(write_rules(out.u8(kind), upgrade.from), upgrade.to);

        match self {
            Self::Consent(_, signature) => {
                out.raw(&signature.0);
            }
            Self::Switch(_, signatures) => {
                out.u32(u32::try_from(signatures.len()).unwrap_or(u32::MAX));
                for (member, signature) in signatures {
                    out.digest(&member.0).raw(&signature.0);
                }
            }
        }
        Operation::Convict(out.0)
    }

    /// Decodes the payload of an encoded operation, or returns `None` if it has no valid one.
    pub fn from_operation(operation: &[u8]) -> Option<Self> {
        let Ok(Operation::Convict(evidence)) = Operation::from_bytes(operation) else {
            return None;
        };
        Self::read(&mut Reader::new(evidence.strip_prefix(PREFIX)?)).ok()
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let kind = reader.u8()?;
        let from = read_rules(reader)?;
        let to = read_rules(reader)?;
        let upgrade = Upgrade { from, to };

        let payload = match kind {
            1 => Self::Consent(upgrade, Signature(reader.array()?)),
            2 => {
                let mut signatures = Signatures::new();
                for _ in 0..reader.u32()? {
                    let member = read_member(reader)?;
                    let last = signatures.last_key_value();
                    Malformed::unless(last.is_none_or(|(last, _)| *last < member))?;
                    signatures.insert(member, Signature(reader.array()?));
                }
                Self::Switch(upgrade, signatures)
            }
            _ => return Err(Malformed),
        };

        Malformed::unless(reader.is_empty())?;
        Ok(payload)
    }
}

fn write_rules(out: &mut Writer, rules: LedgerRules) -> &mut Writer {
    out.u8(rules.format()).u32(rules.revision())
}

fn read_rules(reader: &mut Reader<'_>) -> Result<LedgerRules, Malformed> {
    Ok(LedgerRules::new(reader.u8()?, reader.u32()?))
}

impl Register {
    /// Returns the first block under the rules in effect, or 0 if the ledger was founded with them.
    pub fn rules_since(&self) -> Height {
        self.since
    }

    /// Returns whether `upgrade` is one step from the rules in effect.
    pub fn is_next(&self, upgrade: Upgrade) -> bool {
        let Upgrade { from, to } = upgrade;
        from == self.rules_in_effect && from.step_towards(to) == Some(to)
    }

    /// Iterates over the members whose consent counts. Members that are leaving or excluded are
    /// among them, because they take part in consensus until the view changes. Newcomers are not.
    pub fn consenters(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.members.iter().filter(|(_, member)| counts(member))
    }

    /// Returns the entry of the member `id`, if its consent counts.
    pub fn consenter(&self, id: &MemberId) -> Option<&Member> {
        self.members.get(id).filter(|member| counts(member))
    }

    /// Returns the statement by which the member `id` consents. It covers the height of the
    /// member's admission, so that a consent does not outlast the membership.
    fn consent_statement(&self, upgrade: Upgrade, id: &MemberId, member: &Member) -> SignBytes {
        let Upgrade { from, to } = upgrade;
        SignBytes::of_upgrade(&self.chain)
            .u8(from.format())
            .u32(from.revision())
            .u8(to.format())
            .u32(to.revision())
            .digest(&id.0)
            .u64(member.admitted.0)
    }

    /// Signs the consent of the member with this identity key, if its consent counts.
    pub fn sign_consent(&self, upgrade: Upgrade, identity: &SecretKey) -> Option<Signature> {
        let id = MemberId::of(&identity.public());
        let statement = self.consent_statement(upgrade, &id, self.consenter(&id)?);
        Some(identity.sign(&statement))
    }

    /// Returns whether `signature` is the consent of the member `id` to `upgrade`.
    pub fn is_consent(
        &self,
        verifier: &Verifier,
        upgrade: Upgrade,
        id: &MemberId,
        signature: &Signature,
    ) -> bool {
        self.consenter(id).is_some_and(|member| {
            let statement = self.consent_statement(upgrade, id, member);
            verifier.is_valid(&member.identity, &statement, signature)
        })
    }

    /// Returns whether the consents of the members in `signatures` would suffice. `announced` is
    /// the next committee, if one has been selected. This verifies no signature.
    ///
    /// Format 2 needs everybody, because its oldest programs cannot stop cleanly. Later formats
    /// need n − f of each group that must be able to form a quorum after the switch. There, a
    /// member that has changed its identity key counts once, and can consent with either key.
    /// Otherwise it could raise the threshold by adding entries, which needs no vote.
    pub fn has_enough_consents(&self, signatures: &Signatures, announced: &[MemberId]) -> bool {
        let voters = self.members.iter().filter(|(_, member)| member.has_vote());
        let groups: [BTreeSet<&MemberId>; 4] = [
            self.consenters().map(|(id, _)| id).collect(),
            voters.map(|(id, _)| id).collect(),
            self.seats.iter().map(|seat| &seat.member).collect(),
            announced.iter().collect(),
        ];
        let consents = |id: &MemberId| signatures.contains_key(id) && self.consenter(id).is_some();

        if !self.rules_in_effect.has(Feature::QuorumUpgrades) {
            return groups.iter().flatten().all(|id| consents(id));
        }

        // An id without an entry stands for a member of its own, which cannot consent.
        let member = |id: &MemberId| self.members.get(id).map(|member| member.number).ok_or(*id);
        let consenting: BTreeSet<_> = signatures
            .keys()
            .filter(|id| consents(id))
            .map(member)
            .collect();

        groups.iter().all(|group| {
            let group: BTreeSet<_> = group.iter().map(|id| member(id)).collect();
            let needed = Majority::of(group.len()).needed.min(group.len());
            let spared = usize::from(mutants::is(Mutant::FewConsents));
            group.intersection(&consenting).count() + spared >= needed
        })
    }
}

fn counts(member: &Member) -> bool {
    member.status != Status::Invited && !member.is_newcomer
}
