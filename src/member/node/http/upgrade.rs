//! Builds the response to `GET /v1/upgrade` from the newest block and the consents seen so far.

use consortium_api::{UpgradeConsent, UpgradeMember, UpgradeStatus, UpgradeStep};
use consortium_application::newest_rules;
use consortium_blocks::LedgerRules;
use consortium_membership::register::upgrade::Payload;

use crate::handle::Parts;

/// Returns the rules in effect, and the consents to each possible next step.
pub(super) fn status(parts: &Parts) -> UpgradeStatus {
    let (height, register) = parts.shared_status.register();
    let (overview, _) = parts.shared_status.overview();
    let rules = register.rules_in_effect();
    let bytes_max = parts.who.genesis.parameters.transaction_bytes_max as usize;

    let targets = [
        LedgerRules::new(u8::MAX, rules.revision()),
        LedgerRules::new(rules.format(), u32::MAX),
    ];
    let step = |target| {
        let to = rules.step_towards(target)?;
        let signatures = overview.consents.to(to, &register);
        let is_enough = register.has_enough_consents(&signatures, &overview.announced);
        let consents = signatures.into_iter();
        let consents = consents.map(|(member, signature)| UpgradeConsent::new(member, signature));
        Some(UpgradeStep::new(to, consents.collect(), is_enough))
    };

    let supported = newest_rules(&*parts.application);
    let mut status = UpgradeStatus::new(parts.who.me, rules, supported);
    status.height = height;
    status.since = register.rules_since();
    status.consents_max = Payload::consents_max(bytes_max) as u64;
    status.steps = targets.into_iter().filter_map(step).collect();

    let members = register.consenters();
    let members =
        members.map(|(id, member)| UpgradeMember::new(*id, &member.name, member.status.name()));
    status.members = members.collect();
    status
}
