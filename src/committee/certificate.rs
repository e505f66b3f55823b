//! Quorum certificates: proof that a quorum of the committee signed the same vote.
//!
//! A WRITE certificate is a lock, an ACCEPT certificate is a decision, and a PERSIST certificate is
//! a block certificate. In some views, a WRITE certificate with the signatures of all members is a
//! decision too. The signers are stored as a bitmap, so no member can be counted twice.

use consortium_crypto::internal::vouch;
use consortium_crypto::{
    Check, Digest, Domain, Hasher, SIGN_VERSION, Signature, Verified, Verifier,
};
use consortium_machine::mutants::{self, Mutant};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Ballot, Kind, SEATS_MAX, Seat, View, Vote};

/// A set of seats (committee indexes), stored as a bitmap with the least significant bit first.
/// Text formats encode it as hex.
///
/// Deserialization rejects trailing zero bytes and indexes beyond the maximum committee size, so
/// each set has one encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeatSet(Vec<u8>);

impl SeatSet {
    /// Adds `seat` and returns whether it was absent.
    pub fn insert(&mut self, seat: Seat) -> bool {
        let byte = seat.index() / 8;
        let bit = 1u8 << (seat.index() % 8);
        if self.0.len() <= byte {
            self.0.resize(byte + 1, 0);
        }

        let is_new = self.0[byte] & bit == 0;
        self.0[byte] |= bit;
        is_new
    }

    /// Returns whether the set contains `seat`.
    pub fn contains(&self, seat: Seat) -> bool {
        self.0
            .get(seat.index() / 8)
            .is_some_and(|byte| byte & (1 << (seat.index() % 8)) != 0)
    }

    /// Returns the number of committee members in the set.
    pub fn count(&self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    /// Returns the committee indexes in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Seat> + '_ {
        let seats = (0..self.0.len() * 8).filter_map(|index| u16::try_from(index).ok());
        seats.map(Seat).filter(|seat| self.contains(*seat))
    }

    /// Returns the bitmap.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the bitmap has no trailing zero byte and fits the maximum committee size.
    pub fn is_canonical(&self) -> bool {
        self.0.last() != Some(&0) && self.0.len() <= SEATS_MAX.div_ceil(8)
    }
}

impl Serialize for SeatSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&hex::encode(&self.0))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for SeatSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            hex::decode(&text).map_err(serde::de::Error::custom)?
        } else {
            Vec::deserialize(deserializer)?
        };

        let set = Self(bytes);
        if !set.is_canonical() {
            return Err(serde::de::Error::custom(
                "the bitmap of signers is not canonical",
            ));
        }
        Ok(set)
    }
}

impl FromIterator<Seat> for SeatSet {
    fn from_iter<I: IntoIterator<Item = Seat>>(seats: I) -> Self {
        let mut set = Self::default();
        for seat in seats {
            set.insert(seat);
        }
        set
    }
}

/// The reason why a certificate is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate belongs to another view.
    #[error("the certificate belongs to view {got}, expected view {want}")]
    OtherView {
        /// The view in the certificate.
        got: super::ViewId,
        /// The view against which it was checked.
        want: super::ViewId,
    },
    /// Fewer than a quorum of committee members signed.
    #[error("the certificate has {have} signatures, but a quorum is {need}")]
    NoQuorum {
        /// The number of distinct signers.
        have: usize,
        /// The quorum size.
        need: usize,
    },
    /// The numbers of signers and signatures differ, or the bitmap or ballot is not canonical.
    #[error("the certificate is malformed ({signers} signers, {signatures} signatures)")]
    Malformed {
        /// The number of signers in the bitmap.
        signers: usize,
        /// The number of signatures.
        signatures: usize,
    },
    /// A signer is not on the view's committee, or has no consensus key.
    #[error("the signer at committee position {seat} has no key in this view")]
    NoSeat {
        /// The signer's index in the committee.
        seat: Seat,
    },
    /// A signature is invalid.
    #[error("a signature is invalid")]
    BadSignature,
}

/// A quorum certificate: the signatures of a quorum of committee members on the same vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The ballot that all signers signed.
    pub ballot: Ballot,
    /// The committee members that signed.
    pub signers: SeatSet,
    /// One signature for each signer, in committee order.
    pub signatures: Vec<Signature>,
}

impl Certificate {
    /// Builds a certificate from verified votes, or returns `None` if they do not form a quorum of
    /// `view`.
    ///
    /// All votes must be for the same ballot.
    pub fn assemble<'a>(
        view: &View,
        votes: impl IntoIterator<Item = &'a Verified<Vote>>,
    ) -> Option<Verified<Certificate>> {
        Self::assemble_from(view, view.sizes().q, votes)
    }

    /// Like [`Certificate::assemble`], but needs and keeps the votes of all members.
    pub fn assemble_unanimous<'a>(
        view: &View,
        votes: impl IntoIterator<Item = &'a Verified<Vote>>,
    ) -> Option<Verified<Certificate>> {
        Self::assemble_from(view, view.sizes().n, votes)
    }

    fn assemble_from<'a>(
        view: &View,
        need: usize,
        votes: impl IntoIterator<Item = &'a Verified<Vote>>,
    ) -> Option<Verified<Certificate>> {
        let mut votes: Vec<&Vote> = votes.into_iter().map(|vote| &**vote).collect();

        // Sorting gives the signatures the order of the bitmap, and a member must count only once.
        votes.sort_by_key(|vote| vote.seat);
        votes.dedup_by_key(|vote| vote.seat);

        let ballot = votes.first()?.ballot;
        if ballot.view != view.id() {
            return None;
        }
        assert!(
            votes.iter().all(|vote| vote.ballot == ballot),
            "all votes of a certificate must be for the same ballot"
        );

        // Further signatures prove nothing more, and every receiver would have to verify them.
        votes.truncate(need);
        let is_blind = mutants::is(Mutant::BlindAccept) && ballot.kind == Kind::Write;
        if votes.len() < need && !is_blind {
            return None;
        }

        let signers: SeatSet = votes.iter().map(|vote| vote.seat).collect();
        let signatures: Vec<Signature> = votes.iter().map(|vote| vote.signature).collect();
        assert_eq!(
            signers.count(),
            signatures.len(),
            "each signer must have exactly one signature"
        );

        Some(vouch(Self {
            ballot,
            signers,
            signatures,
        }))
    }

    /// Checks the view, the structure and the quorum, and returns the signatures that the caller
    /// must verify.
    pub fn checks(&self, view: &View) -> Result<Vec<Check>, CertificateError> {
        if self.ballot.view != view.id() {
            return Err(CertificateError::OtherView {
                got: self.ballot.view,
                want: view.id(),
            });
        }

        let signers = self.signers.count();
        let signatures = self.signatures.len();
        let is_canonical = self.signers.is_canonical() && self.ballot.is_canonical();
        if signers != signatures || !is_canonical {
            return Err(CertificateError::Malformed {
                signers,
                signatures,
            });
        }

        let need = view.sizes().q;
        if signers < need {
            return Err(CertificateError::NoQuorum {
                have: signers,
                need,
            });
        }

        let statement = self.ballot.sign_bytes(view.chain());
        let mut checks = Vec::with_capacity(signers);
        for (seat, signature) in self.signers.iter().zip(&self.signatures) {
            let key = view.key(seat).ok_or(CertificateError::NoSeat { seat })?;
            checks.push(Check {
                key,
                statement: statement.clone(),
                signature: *signature,
            });
        }
        Ok(checks)
    }

    /// Returns whether this is a WRITE certificate that all members of `view` have signed.
    pub fn is_unanimous(&self, view: &View) -> bool {
        let has_all = self.signers.count() == view.sizes().n || mutants::is(Mutant::QuorumDecides);
        self.ballot.kind == Kind::Write && has_all
    }

    /// Returns whether this certificate, if it is valid, decides its height in `view`.
    pub fn is_decision(&self, view: &View) -> bool {
        self.ballot.kind == Kind::Accept || (view.is_unanimous() && self.is_unanimous(view))
    }

    /// Returns the vote of the committee member at index `seat`, if that member signed.
    pub fn vote_of(&self, seat: Seat) -> Option<Vote> {
        let place = self.signers.iter().position(|signer| signer == seat)?;
        Some(Vote {
            ballot: self.ballot,
            seat,
            signature: *self.signatures.get(place)?,
        })
    }

    /// Fully verifies the certificate against `view`.
    pub fn verify(
        self,
        view: &View,
        verifier: &Verifier,
    ) -> Result<Verified<Certificate>, CertificateError> {
        let checks = self.checks(view)?;
        if !verifier.all_valid(&checks) {
            return Err(CertificateError::BadSignature);
        }
        Ok(vouch(self))
    }

    /// Returns a digest of the certificate's vote, signers and signatures. A proposal that carries
    /// a certificate includes this digest, so that the certificate cannot be swapped.
    pub fn digest(&self) -> Digest {
        let count = |len: usize| u32::try_from(len).expect("a length must fit in a u32");
        let bitmap = self.signers.as_bytes();

        let mut hasher = Hasher::new(Domain::Certificate);
        hasher.update(&[SIGN_VERSION, self.ballot.kind.code()]);
        hasher.update(&self.ballot.view.0.to_le_bytes());
        hasher.update(&self.ballot.regency.0.to_le_bytes());
        hasher.update(&self.ballot.height.0.to_le_bytes());
        hasher.update(self.ballot.digest.as_bytes());
        hasher.update(&count(bitmap.len()).to_le_bytes());
        hasher.update(bitmap);
        hasher.update(&count(self.signatures.len()).to_le_bytes());
        for signature in &self.signatures {
            hasher.update(&signature.0);
        }

        hasher.finish()
    }
}
