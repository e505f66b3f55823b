//! Byzantine members that attack the leader change (the synchronization phase of Mod-SMaRt).
//!
//! They send false STOP-DATA, withhold the SYNC, or send different SYNCs to different members. They
//! cannot alter the signed STOP-DATA of other members.

use std::collections::BTreeMap;

use consortium_committee::{
    Certificate, Claim, ClaimKind, Height, Lock, MemberId, Regency, Seat, StopData,
};
use consortium_fsm as fsm;
use consortium_replica::Message;

use super::toolbox::{Half, Misbehaviour, Toolbox, say};
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// Sends each member a different false leader-change report (STOP-DATA). The report omits or
/// invents locks, starts from a block that does not exist, or states an extreme timeout.
pub(super) struct StopLiar;

impl StopLiar {
    fn claims(tools: &mut Toolbox<'_>, data: &StopData) -> (Vec<Claim>, u64) {
        let lock = |tools: &mut Toolbox<'_>| Lock {
            regency: Regency(data.regency.0.saturating_sub(tools.rng.within(1, 2))),
            digest: tools.digest(),
        };
        let claims = match tools.rng.below(4) {
            0 => Vec::new(),
            1 => {
                let mut claims = data.claims.clone();
                for claim in &mut claims {
                    claim.lock = lock(tools);
                }
                claims
            }
            2 => vec![Claim {
                height: data.base.plus(tools.rng.within(1, 20)),
                kind: if tools.rng.per_mille(500) {
                    ClaimKind::Decided
                } else {
                    ClaimKind::Locked
                },
                lock: lock(tools),
            }],
            _ => data.claims.clone(),
        };

        let timeout_us = [0, data.timeout_us, u64::MAX][tools.rng.index(3)];
        (claims, timeout_us)
    }
}

impl Misbehaviour for StopLiar {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let Message::Order(fsm::Message::StopData(data, proofs)) = message else {
            return vec![say(to, message.clone())];
        };

        let (claims, timeout_us) = Self::claims(tools, data);
        let base = match tools.rng.below(3) {
            0 => (Height(0), Default::default()),
            1 => (
                data.base.plus(tools.rng.within(1, 1_000_000)),
                tools.digest(),
            ),
            _ => (data.base, data.base_digest),
        };
        let lied = tools.stop_data(data.regency, base, timeout_us, claims);
        let lied = lied.unwrap_or_else(|| data.clone());

        let proofs = if tools.rng.per_mille(300) {
            Vec::new()
        } else {
            proofs.clone()
        };
        let lied = Message::Order(fsm::Message::StopData(lied, proofs));

        // Also send it to a member that may not be the leader.
        let stray = tools.other();
        vec![say(to, lied.clone()), say(stray, lied)]
    }
}

/// As the new leader, sends the message that starts its term (SYNC) to no member or to only half of
/// them.
pub(super) struct SyncHider {
    shows: Option<Half>,
}

impl SyncHider {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let half = Half::new(rng);
        let shows = rng.per_mille(500).then_some(half);
        Self { shows }
    }
}

impl Misbehaviour for SyncHider {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let is_sync = matches!(message, Message::Order(fsm::Message::Sync(_)));
        let is_shown = !is_sync || self.shows.is_some_and(|half| half.has(tools.view, to));
        if !is_shown {
            return Vec::new();
        }
        vec![say(to, message.clone())]
    }
}

/// As the new leader, sends half of the members a second version of the message that starts its
/// term (SYNC). That version is built from a different set of n − f leader-change reports
/// (STOP-DATA). It omits this member's own locks, and sometimes lacks its proofs.
pub(super) struct TwoFacedSync {
    half: Half,
    /// The latest leader-change report (STOP-DATA) from each other committee member.
    claims: BTreeMap<Seat, (StopData, Vec<Certificate>)>,
}

impl TwoFacedSync {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            half: Half::new(rng),
            claims: BTreeMap::new(),
        }
    }

    fn second(&self, tools: &mut Toolbox<'_>, sync: &fsm::Sync) -> fsm::Sync {
        let mut set: BTreeMap<Seat, StopData> = BTreeMap::new();
        let mut proofs = sync.proofs.clone();

        // Prefer the reports of the members with the highest committee indexes. The correct SYNC
        // uses the lowest indexes, so the two SYNCs will differ.
        for (seat, (data, proved)) in self.claims.iter().rev() {
            if data.regency == sync.regency && set.len() + 1 < sync.set.len() {
                set.insert(*seat, data.clone());
                proofs.extend(proved.iter().cloned());
            }
        }

        let own = sync.set.iter().find(|data| data.seat == tools.seat());
        let timeout_us = own.map_or(0, |data| data.timeout_us);
        let none = (Height(0), Default::default());
        let forgotten = tools.stop_data(sync.regency, none, timeout_us, Vec::new());
        set.extend(forgotten.map(|data| (data.seat, data)));

        let is_whole = set.len() == sync.set.len();
        if tools.rng.per_mille(100) {
            proofs.clear();
        }
        fsm::Sync {
            set: if is_whole {
                set.into_values().collect()
            } else {
                sync.set.clone()
            },
            proofs,
            ..sync.clone()
        }
    }
}

impl Misbehaviour for TwoFacedSync {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        match message {
            Message::Order(fsm::Message::Sync(sync)) if self.half.has(tools.view, to) => {
                let second = self.second(tools, sync);
                vec![say(to, Message::Order(fsm::Message::Sync(second)))]
            }
            other => vec![say(to, other.clone())],
        }
    }

    fn on_message(&mut self, _: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        if let Message::Order(fsm::Message::StopData(data, proofs)) = message {
            let claims = (data.clone(), proofs.clone());
            self.claims.insert(data.seat, claims);
        }
        Vec::new()
    }
}
