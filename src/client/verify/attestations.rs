//! Decides whether a read is current, by counting the members' signed attestations.
//!
//! A member attests a height only after it has a certified state that includes every header which
//! it had signed when the read arrived. A durable block has a quorum of signers, and two quorums
//! share a correct member. If a quorum attests heights up to that of a proof, no later block was
//! therefore durable when the read began.
//!
//! The quorum must be one of the committee that orders the block after the proof. If that committee
//! has been replaced, a correct member among its signers names the later view, and does not count.
//!
//! Invariants:
//! - A seat counts once, whichever addresses deliver its attestations. Tested by
//!   `two_addresses_of_one_member_count_as_one_seat`.
//! - An attestation counts only for the read whose nonce it has. Tested by
//!   `repeated_attestations_make_no_read_current`.

use std::collections::BTreeSet;

use consortium_api::statements::{Attestation, Unverified};
use consortium_blocks::Header;
use consortium_committee::{Height, MemberId, SEATS_MAX, View};
use consortium_crypto::Digest;

use super::trust_root::TrustRoot;

/// The attestations that the members have sent in response to one read.
#[derive(Debug)]
pub struct Attestations {
    rules: TrustRoot,
    nonce: Digest,
    /// The block that opened the newest view which the client knew when the read began. It was
    /// durable then, so retired committees cannot make an earlier state current, even all together.
    opened: Height,
    received: Vec<Received>,
}

#[derive(Debug)]
struct Received {
    member: MemberId,
    claims: Attestation,
    text: String,
    /// Whether the signature is valid, or `None` if that has not mattered yet.
    is_valid: Option<bool>,
}

impl Attestations {
    /// Starts a read. `nonce` must be random, and must not have been sent to any member yet.
    pub fn new(rules: &TrustRoot, nonce: Digest) -> Self {
        Self {
            rules: rules.clone(),
            nonce,
            opened: rules.opened(),
            received: Vec::new(),
        }
    }

    /// Adds the attestations of one answer, up to one for each seat of the largest committee. Those
    /// for another read or ledger are ignored.
    pub fn add(&mut self, attestations: &[String]) {
        for text in attestations.iter().take(SEATS_MAX) {
            let Ok(parsed) = Unverified::<Attestation>::parse(text, self.rules.chain()) else {
                continue;
            };
            if parsed.claims.nonce == self.nonce {
                self.received.push(Received {
                    member: MemberId::of(&parsed.issuer),
                    claims: parsed.claims,
                    text: text.clone(),
                    is_valid: None,
                });
            }
        }
    }

    /// Returns whether the state at `header` includes every block that was durable when the read
    /// began. The caller must have verified `header`, and the root of trust must know its view.
    pub fn is_current(&mut self, header: &Header) -> bool {
        self.missing(header) == 0
    }

    /// Returns how many further seats must attest before the state at `header` is current.
    pub(crate) fn missing(&mut self, header: &Header) -> usize {
        match self.rules.view_after(header) {
            Some(view) if header.height >= self.opened => {
                view.sizes().q - self.seats(&view, header.height)
            }
            Some(_) | None => self.rules.sizes().q,
        }
    }

    /// Counts the seats of `view` that attest at most `height`, up to a quorum.
    fn seats(&mut self, view: &View, height: Height) -> usize {
        let quorum = view.sizes().q;
        let mut seats = BTreeSet::new();

        for received in &mut self.received {
            let Some(seat) = view.seat_of(&received.member) else {
                continue;
            };
            let is_covered = received.claims.view <= view.id() && received.claims.height <= height;
            let is_needed = seats.len() < quorum && !seats.contains(&seat);
            if is_covered && is_needed && received.verify(self.rules.chain()) {
                seats.insert(seat);
            }
        }
        seats.len()
    }
}

/// Returns whether one of the unverified `attestations` says that `header` has ended its view.
pub(crate) fn claims_end_of_view(attestations: &[String], header: &Header) -> bool {
    attestations.iter().any(|text| {
        let parsed = Unverified::<Attestation>::parse(text, &header.chain);
        parsed.is_ok_and(|Unverified { claims, .. }| {
            claims.view > header.view && claims.height <= header.height
        })
    })
}

impl Received {
    /// Returns whether the signature is valid. It is checked only once.
    fn verify(&mut self, chain: &Digest) -> bool {
        *self.is_valid.get_or_insert_with(|| {
            let parsed = Unverified::<Attestation>::parse(&self.text, chain);
            parsed.is_ok_and(|statement| statement.verify().is_ok())
        })
    }
}
