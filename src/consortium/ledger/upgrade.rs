//! Finds the consents and the switch in a block, and pauses a ledger whose rules are too new.
//!
//! `membership::register::upgrade` defines the transactions. A valid switch succeeds, seals its
//! block, and changes the rules after everything else in that block. Every other transaction that
//! claims to concern an upgrade fails as invalid evidence, as in a program without upgrades.
//!
//! Invariants:
//! - A switch is judged against the register at the start of its block. Enforced by `find`.
//! - The table of consents is local. No result, digest or snapshot depends on it. Tested by
//!   `consents_are_collected_outside_the_state`.
//! - No block executes under rules that this program does not support. Asserted in `begin`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::{LedgerRules, Outcome};
use consortium_committee::{Height, MemberId};
use consortium_crypto::Signature;
use consortium_machine::mutants::{self, Mutant};
use consortium_membership::register::upgrade::{Payload, Signatures, Upgrade};
use consortium_membership::register::{Done, Operation, Register};

use super::Ledger;
use super::courses::Own;
use super::verdicts::Fresh;

/// The ledger has moved to rules that this program does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the ledger uses {needed} from block {since}, but this program supports only {supported}. \
     Install a release that supports the new rules, and run it on the same data, which is intact"
)]
pub struct Unsupported {
    /// The rules in effect.
    pub needed: LedgerRules,
    /// The first block under those rules.
    pub since: Height,
    /// The newest rules that this program supports.
    pub supported: LedgerRules,
}

impl Unsupported {
    /// Returns the error if a program that supports `supported` cannot execute the block `since`,
    /// which is the first one under the rules `needed`.
    pub fn of(needed: LedgerRules, since: Height, supported: LedgerRules) -> Option<Self> {
        (!supported.covers(needed)).then_some(Self {
            needed,
            since,
            supported,
        })
    }
}

/// A verified consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Consent {
    upgrade: Upgrade,
    /// The admission height of its member, which the signature covers.
    admitted: Height,
    signature: Signature,
}

/// The newest consent of each member in the blocks that this process has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consents(BTreeMap<MemberId, Consent>);

impl Consents {
    /// Returns the consents that count in `register` for the step to the rules `to`.
    pub fn to(&self, to: LedgerRules, register: &Register) -> Signatures {
        let from = register.rules_in_effect();
        let counts = |(id, consent): &(&MemberId, &Consent)| {
            consent.upgrade == Upgrade { from, to } && consent.is_current(id, register)
        };
        let counted = self.0.iter().filter(counts);
        counted
            .map(|(id, consent)| (*id, consent.signature))
            .collect()
    }
}

impl Consent {
    fn is_current(&self, id: &MemberId, register: &Register) -> bool {
        let member = register.consenter(id);
        member.is_some_and(|member| member.admitted == self.admitted)
    }
}

/// The valid consents and the valid switch of one block.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    consents: Vec<(MemberId, Consent)>,
    switch: Option<Upgrade>,
    /// The members that asked to rejoin.
    rejoining: Vec<MemberId>,
}

impl Found {
    /// Returns the rules to which the block switches, if it does.
    pub(super) fn new_rules(&self) -> Option<LedgerRules> {
        self.switch.map(|upgrade| upgrade.to)
    }
}

/// Looks for consents and a switch among the ledger's own transactions, and gives a valid switch
/// its outcome in `own`.
pub(super) fn find(ledger: &Ledger, fresh: &[Fresh], own: &mut Own) -> Found {
    let register = &ledger.register;
    let verifier = &ledger.verifier;
    let mut found = Found::default();

    // These two sets limit a block to two verifications for each member, plus one for each
    // distinct valid consent in it.
    let mut signers = BTreeSet::new();
    let mut verified = BTreeSet::new();

    for (place, outcome) in &mut own.places {
        if outcome.is_some() {
            continue;
        }

        let Fresh {
            name, operation, ..
        } = &fresh[*place];
        if !Payload::is_claimed_by(operation) {
            if !ledger.consents.0.is_empty()
                && matches!(Operation::from_bytes(operation), Ok(Operation::Rejoin(_)))
            {
                found.rejoining.push(MemberId::of(&name.0));
            }
            continue;
        }

        let id = MemberId::of(&name.0);
        let Some(member) = register.consenter(&id) else {
            continue;
        };
        if !signers.insert(id) {
            continue;
        }

        match Payload::from_operation(operation) {
            Some(Payload::Consent(upgrade, signature))
                if register.is_next(upgrade)
                    && register.is_consent(verifier, upgrade, &id, &signature) =>
            {
                let consent = Consent {
                    upgrade,
                    admitted: member.admitted,
                    signature,
                };
                found.consents.push((id, consent));
            }
            Some(Payload::Switch(upgrade, signatures))
                if member.has_vote()
                    && register.is_next(upgrade)
                    && ledger.has_enough_consents(&signatures) =>
            {
                let is_valid = |(id, signature): (&MemberId, &Signature)| {
                    // Of the two possible steps, the new format tells which one this is.
                    let name = (*id, upgrade.to.format(), *signature);
                    if register.consenter(id).is_none() || verified.contains(&name) {
                        return true;
                    }

                    let is_consent = register.is_consent(verifier, upgrade, id, signature);
                    if is_consent {
                        verified.insert(name);
                    }
                    is_consent
                };

                if signatures.iter().all(is_valid) || mutants::is(Mutant::ForgedConsent) {
                    let bytes = Done::Effective.to_bytes();
                    *outcome = Some(Outcome { code: 0, bytes });
                    found.switch = Some(upgrade);
                    break;
                }
            }
            Some(Payload::Consent(..) | Payload::Switch(..)) | None => {}
        }
    }
    found
}

impl Ledger {
    /// Sets the newest rules that this program can execute. The default is the newest format with
    /// revision 0 of the application.
    pub fn supporting(mut self, supported: LedgerRules) -> Self {
        self.supported = supported;
        self
    }

    /// Returns the rules under which the next block executes.
    pub fn rules_in_effect(&self) -> LedgerRules {
        self.register.rules_in_effect()
    }

    /// Returns the newest rules that this program can execute.
    pub fn supported(&self) -> LedgerRules {
        self.supported
    }

    /// Returns the reason why this program cannot execute the next block, if there is one.
    pub fn unsupported(&self) -> Option<Unsupported> {
        let since = self.register.rules_since();
        Unsupported::of(self.rules_in_effect(), since, self.supported)
    }

    /// Returns whether the next block needs rules that this program does not support.
    pub fn is_paused(&self) -> bool {
        !self.supported.covers(self.rules_in_effect())
    }

    /// Returns the consents in the blocks that this process has applied since the last switch.
    pub fn consents(&self) -> &Arc<Consents> {
        &self.consents
    }

    /// Returns whether a switch with these consents would take effect in the next block, provided
    /// that the signatures are valid.
    pub fn has_enough_consents(&self, signatures: &Signatures) -> bool {
        let next_committee = match &self.parts.views.announced {
            Some(announced) => &announced.committee[..],
            None => &[],
        };
        self.register
            .has_enough_consents(signatures, next_committee)
    }

    /// Applies what [`find`] found in the block at `height`, after all its transactions.
    pub(super) fn apply_upgrades(&mut self, height: Height, found: Found) {
        if let Some(upgrade) = found.switch {
            Arc::make_mut(&mut self.register).switch_to(upgrade.to, height.next());
            self.consents = Arc::default();
        } else if !found.consents.is_empty() || !found.rejoining.is_empty() {
            let consents = &mut Arc::make_mut(&mut self.consents).0;
            consents.extend(found.consents);

            // A member that rejoins may have lost the data directory that kept older programs out.
            // Wait until it consents again, which shows that the right program is still running.
            for id in &found.rejoining {
                consents.remove(id);
            }
            consents.retain(|id, consent| consent.is_current(id, &self.register));
        }
    }
}
