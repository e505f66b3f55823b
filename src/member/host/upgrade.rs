//! Decides when a member submits its consent to an upgrade, and when it submits the switch.
//!
//! Consents cannot be stored in the ledger's state, because a program without upgrades would not
//! store them. Each process collects them from the blocks that it applies, and forgets them when it
//! stops. A member therefore repeats its consent when it starts and after a peer has connected.
//!
//! Invariants:
//! - A member consents only to rules that its running program supports. Enforced by `step`.
//! - Before a consent exists, the data directory excludes every program that lacks those rules.
//!   Enforced by `tend` in the `node` crate.

use consortium_blocks::LedgerRules;
use consortium_committee::MemberId;
use consortium_crypto::SecretKey;
use consortium_machine::{Span, Time};
use consortium_membership::register::Operation;
use consortium_membership::register::upgrade::{Payload, Upgrade};
use consortium_replica::Ledger;

/// The minimum time between two consents or two switches of one member, for each member of the
/// ledger. All members together thus submit at most one of each per second.
const REST_PER_MEMBER_MS: u64 = 1_000;
/// The interval at which a consent is repeated even if no peer has connected.
const REPEAT_AFTER: Span = Span::from_ms(3_600_000);
/// How much later than the previous member in the list a member submits the switch, so that usually
/// only one does.
const TURN_MS: u64 = 500;

/// The state that a member keeps in order to take part in an upgrade.
#[derive(Debug)]
pub struct Upgrader {
    me: MemberId,
    identity: SecretKey,
    /// The step of our last consent, and the time at which we submitted it.
    last_consent: Option<(Upgrade, Time)>,
    /// The same for our last switch.
    last_switch: Option<(Upgrade, Time)>,
    /// Whether a peer may have missed our last consent.
    is_repeat_due: bool,
    /// The time since which we have held the consents of all members.
    complete_since: Option<Time>,
}

impl Upgrader {
    /// Creates the state for the member with this identity key.
    pub fn new(identity: SecretKey) -> Self {
        Self {
            me: MemberId::of(&identity.public()),
            identity,
            last_consent: None,
            last_switch: None,
            is_repeat_due: false,
            complete_since: None,
        }
    }

    /// Records that a peer has connected. It may have restarted and forgotten our consent.
    pub fn on_connected(&mut self) {
        self.is_repeat_due = true;
    }

    /// Returns the step to which a member consents if its operator wants the rules `wanted`.
    pub fn step(ledger: &Ledger, wanted: LedgerRules) -> Option<Upgrade> {
        let from = ledger.rules_in_effect();
        let to = from.step_towards(wanted)?;
        let is_supported = ledger.supported().covers(to);
        is_supported.then_some(Upgrade { from, to })
    }

    /// Returns the consent or the switch for `upgrade`, if one is due. `upgrade` must come from
    /// [`Upgrader::step`], and the data directory must already require its rules.
    pub fn poll(&mut self, now: Time, ledger: &Ledger, upgrade: Upgrade) -> Option<Operation> {
        let register = ledger.register();
        let member = register.consenter(&self.me)?;

        let consents = ledger.consents().to(upgrade.to, register);
        let count = register.consenters().count();
        let bytes_max = ledger.parameters().transaction_bytes_max as usize;
        let may_switch = consents.len() == count
            && member.has_vote()
            && count <= Payload::consents_max(bytes_max);
        if may_switch {
            self.complete_since.get_or_insert(now);
        } else {
            self.complete_since = None;
        }

        let last = if may_switch {
            &mut self.last_switch
        } else {
            &mut self.last_consent
        };
        let waited = match *last {
            Some((step, at)) if step == upgrade => Some(now - at),
            _ => None,
        };
        let rest = Span::from_ms(REST_PER_MEMBER_MS * count as u64);
        if waited.is_some_and(|waited| waited < rest) {
            return None;
        }

        let payload = if let Some(since) = self.complete_since {
            let turn = consents.range(..self.me).count() as u64;
            if now - since < Span::from_ms(TURN_MS * turn) {
                return None;
            }
            Payload::Switch(upgrade, consents)
        } else if self.is_repeat_due
            || !consents.contains_key(&self.me)
            || waited.is_none_or(|waited| waited >= REPEAT_AFTER)
        {
            self.is_repeat_due = false;
            Payload::Consent(upgrade, register.sign_consent(upgrade, &self.identity)?)
        } else {
            return None;
        };

        *last = Some((upgrade, now));
        Some(payload.to_operation())
    }
}
