//! Decides whether a write ends a dispute. Writers ask before they sign, and readers afterwards.
//!
//! A breach must gain its writer nothing. A correction is therefore a version that could have
//! followed the last sound one directly, or else one that all the record's parties have signed. It
//! must also have a new part, so that no program corrects a record without having seen it.

use consortium_rulebook::{PrivateRule, Space};
use consortium_rules::names_signer;

use super::breach::Dispute;
use super::open::Opening;
use super::rules::{Finding, Write};
use super::seen::Seen;
use crate::entries::Error;

/// A write of a record that is in dispute.
pub(super) struct Attempt<'a> {
    pub(super) space: &'a Space,
    /// The write, as a change from the disputed version.
    pub(super) write: Write<'a>,
    pub(super) dispute: &'a Dispute,
}

/// Returns whether a version of `space` can meet its private rules although the previous one has
/// broken them and its private fields are unchanged. That cannot happen with types alone.
pub(super) fn needs_history(space: &Space) -> bool {
    let mut rules = space.private_rules.iter();
    rules.any(PrivateRule::is_by_author) || space.has_private_change_rules()
}

/// Returns whether `signers` include every company that can read a part of `old` or of `new`.
pub(super) fn is_agreed(old: &Seen, new: &Seen, signers: &[String]) -> bool {
    let parties = &old.parties() | &new.parties();
    !parties.is_empty() && parties.iter().all(|party| has_signed(party, signers))
}

pub(super) fn has_signed(company: &str, signers: &[String]) -> bool {
    signers.iter().any(|signer| names_signer(company, signer))
}

impl Opening {
    /// Returns whether a version that has been written ends its dispute.
    pub(super) async fn is_correction(&self, attempt: &Attempt<'_>) -> Result<bool, Error> {
        let Attempt {
            space,
            write,
            dispute,
        } = attempt;
        if *write.new != Seen::Absent && !write.new.has_part_beyond(write.old) {
            return Ok(false);
        }
        if !dispute.breach.is_unchecked {
            return Ok(self.flaw_of_correction(attempt).await?.is_none());
        }

        // The lost version may never be readable again, so the write cannot be compared with it.
        // A partner could arrange that in order to change a fixed field, so the reader's own
        // company must have signed if a rule compares versions.
        let own = self.ledger.own_company().await;
        let is_vouched = !space.has_private_change_rules()
            || is_agreed(write.old, write.new, write.signers)
            || own.is_some_and(|own| has_signed(&own, write.signers));
        if !is_vouched {
            return Ok(false);
        }

        let old = write.old.unless_lost();
        let write = Write {
            old: &old,
            ..*write
        };
        let finding = self.check_rules(&space.private_rules, &write).await?;
        Ok(finding.is_none())
    }

    /// Returns the rule that keeps a write from correcting a proved breach, if there is one.
    pub(super) async fn flaw_of_correction(
        &self,
        attempt: &Attempt<'_>,
    ) -> Result<Option<Finding>, Error> {
        let Attempt {
            space,
            write,
            dispute,
        } = attempt;

        // The ledger has compared the write only with the disputed version.
        let direct = Write {
            old: &dispute.last_sound,
            ..*write
        };
        let mut flaw = self.check_rules(&space.private_rules, &direct).await?;
        if flaw.is_none() {
            flaw = self.check_rules(&space.change_rules, &direct).await?;
        }
        if flaw.is_none() || !is_agreed(write.old, write.new, write.signers) {
            return Ok(flaw);
        }

        let old = write.old.unless_lost();
        let agreed = Write {
            old: &old,
            ..*write
        };
        self.check_rules(&space.private_rules, &agreed).await
    }
}
