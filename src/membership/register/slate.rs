//! A snapshot of the membership list from which a committee is drawn.
//!
//! The committee depends only on this snapshot and a seed, so later changes to the register wait
//! for the following view.

use std::collections::BTreeMap;

use consortium_blocks::ViewRules;
use consortium_blocks::body::Listed;
use consortium_committee::{Candidate, Candidates, DrawError, Height, MemberId, RiskError};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};
use serde::{Deserialize, Serialize};

/// The format version of a list's digest.
const LIST_VERSION: u8 = 1;

/// A candidate's weight and key in a committee draw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stake {
    /// The candidate's weight, which is greater than zero.
    pub weight: u32,
    /// The candidate's certified consensus key.
    pub key: PublicKey,
}

/// The candidates and rules for a committee draw. A change to either makes a new view due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footing {
    /// The members that are eligible for the committee.
    pub members: BTreeMap<MemberId, Stake>,
    /// The rules that determine the committee's size and rotation.
    pub rules: ViewRules,
}

/// The register's member list, frozen at one height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slate {
    /// The height at which the list was frozen.
    pub height: Height,
    /// Every member with a vote and a key, in order of id, as a reconfiguration block lists them.
    pub listed: Vec<Listed>,
    /// The candidates and rules for the draw.
    pub footing: Footing,
}

/// No committee can be drawn from this list under these rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommitteeError {
    /// The candidates are not valid for a draw, for example because there are none.
    #[error("{0}")]
    Draw(#[from] DrawError),
    /// No permitted committee size keeps the risk of drawing too many faulty members within the
    /// configured limit.
    #[error("{0}")]
    Risk(#[from] RiskError),
}

impl Footing {
    /// Returns the candidates in the form that the draw takes.
    pub fn candidates(&self) -> Vec<Candidate> {
        let candidate = |(member, stake): (&MemberId, &Stake)| Candidate {
            member: *member,
            weight: stake.weight,
        };
        self.members.iter().map(candidate).collect()
    }

    /// Returns the size of the next committee.
    ///
    /// # Errors
    ///
    /// Returns a [`CommitteeError`] if no committee can be drawn.
    pub fn seats(&self) -> Result<usize, CommitteeError> {
        let candidates = Candidates::new(&self.candidates())?;
        Ok(self.size(&candidates)?)
    }

    fn size(&self, candidates: &Candidates) -> Result<usize, RiskError> {
        let ViewRules {
            risk,
            everyone_below,
            ..
        } = &self.rules;
        risk.seats(candidates, *everyone_below)
    }

    /// Returns whether every candidate is on the committee, in which case no random sample is
    /// needed.
    ///
    /// # Errors
    ///
    /// Returns a [`CommitteeError`] if no committee can be drawn.
    pub fn is_everyone(&self) -> Result<bool, CommitteeError> {
        Ok(self.seats()? == self.members.len())
    }

    /// Draws the committee for `seed`, in committee order. If there are few candidates, all of them
    /// are selected.
    ///
    /// # Errors
    ///
    /// Returns a [`CommitteeError`] if no committee can be drawn.
    pub fn committee(&self, seed: &Digest) -> Result<Vec<MemberId>, CommitteeError> {
        let candidates = Candidates::new(&self.candidates())?;
        let seats = self.size(&candidates)?;
        Ok(candidates.draw(seed, seats)?)
    }
}

impl Slate {
    /// Returns the digest of this snapshot. A block includes the digest to fix the list from which
    /// the next committee is drawn. It covers the list, each member's eligibility and the rules
    /// (see `src/consortium/FORMATS.md`).
    pub fn digest(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::List);
        hasher.update(&[LIST_VERSION]);

        hasher.update(&(self.listed.len() as u64).to_le_bytes());
        for member in &self.listed {
            hasher.update(member.identity.as_bytes());
            for text in [&member.name, &member.address] {
                hasher.update(&(text.len() as u64).to_le_bytes());
                hasher.update(text.as_bytes());
            }
            hasher.update(&u64::from(member.weight).to_le_bytes());

            let proof = &member.admitted;
            hasher.update(proof.key.as_bytes());
            hasher
                .update(&proof.possession.0)
                .update(&proof.certified.0);

            let id = MemberId::of(&member.identity);
            hasher.update(&[self.footing.members.contains_key(&id).into()]);
        }

        let ViewRules {
            rotation_blocks,
            assemble_blocks,
            risk,
            everyone_below,
        } = self.footing.rules;
        for number in [
            rotation_blocks,
            assemble_blocks,
            risk.byzantine_ppm,
            risk.crashed_ppm,
        ] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(&risk.one_in.get().to_le_bytes());
        hasher.update(&everyone_below.to_le_bytes());
        hasher.finish()
    }
}
