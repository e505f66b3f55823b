//! The voter: the only code that signs votes.
//!
//! Like the safety rules of DiemBFT v4 (2021), this small module enforces the local safety rules
//! separately from the protocol logic in `fsm`, so that a bug there cannot make a member
//! equivocate. Each signing method returns the vote together with log records. The driver must make
//! those records durable before it sends the vote, so the rules also hold across crashes. Only a
//! PROPOSE may be sent earlier, by a leader that gives up its term if it restarts
//! ([`Voter::may_have_proposed`]).
//!
//! Invariants:
//! - At most one digest is signed for each of PROPOSE, WRITE and ACCEPT per view, regency (leader
//!   term) and height. At most one digest is signed for PERSIST per view and height. Enforced by
//!   `Voter`.
//! - ACCEPT is signed only for the digest of a WRITE certificate, which becomes the lock. Asserted
//!   in `sign`.
//! - A lock is replaced only by a lock from a higher regency. Enforced by `accept`.
//! - The current regency never decreases. No PROPOSE, WRITE, ACCEPT or STOP-DATA (the report to a
//!   new leader) is signed for an earlier regency. Asserted in `sign`.
//! - No vote is signed at a height whose recorded votes and locks have been discarded. Asserted in
//!   `sign`.
//! - No vote or STOP-DATA is signed after the log has been found to be rolled back. Enforced by
//!   `check_floor`. Tested by
//!   `a_voter_whose_log_was_rolled_back_signs_nothing_and_its_record_says_so_for_good`. Asserted in
//!   `sign`.

use bytes::Bytes;
use consortium_crypto::internal::vouch;
use consortium_crypto::threshold::{Party, Terms};
use consortium_crypto::{Check, Digest, PublicKey, SecretKey, SignBytes, Signature, Tag, Verified};
use consortium_machine::mutants::{self, Mutant};
use serde::{Deserialize, Serialize};

use super::{
    AnchorVote, Ballot, Certificate, CheckpointVote, Height, Kind, Lapse, Nonce, Promise, Promises,
    Regency, Seat, Taken, View, ViewId, Vote,
};

/// A proposal digest and the leader term in which it was voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The leader term of the vote.
    pub regency: Regency,
    /// The digest of the proposal.
    pub digest: Digest,
}

/// The maximum number of locks and decisions in one report to a new leader, and also that of its
/// WRITEs. It exceeds `ahead_max + window` for all valid genesis parameters. The limit matters
/// because each lock or decision makes the receiver verify a certificate.
pub const CLAIMS_MAX: usize = 512;

/// What a member claims about a proposal. It is encoded as one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum ClaimKind {
    /// The member has a quorum of WRITEs as its lock.
    Locked = 0,
    /// The member has the certificate of a decision.
    Decided = 1,
    /// The member's latest WRITE is for the proposal. This claim has no certificate, and is made
    /// only in a view with unanimous decisions.
    Written = 2,
}

impl From<ClaimKind> for u8 {
    fn from(kind: ClaimKind) -> u8 {
        kind as u8
    }
}

impl TryFrom<u8> for ClaimKind {
    type Error = &'static str;

    fn try_from(code: u8) -> Result<Self, Self::Error> {
        match code {
            0 => Ok(Self::Locked),
            1 => Ok(Self::Decided),
            2 => Ok(Self::Written),
            _ => Err("unknown kind of claim"),
        }
    }
}

/// What a member tells a new leader about one height: the proposal that it has decided, is locked
/// on, or has last voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The height to which the claim applies.
    pub height: Height,
    /// Whether this is a decision, a lock or a WRITE.
    pub kind: ClaimKind,
    /// The leader term and digest of the decision, lock or WRITE.
    pub lock: Lock,
}

impl Claim {
    /// Returns the key by which the claims of a report are sorted. At each height, a lock or
    /// decision comes before a WRITE.
    pub fn place(&self) -> (Height, bool) {
        (self.height, self.kind == ClaimKind::Written)
    }
}

/// A member's signed report of its locks and decisions to a new leader (PBFT's view-change
/// message). The certificates that prove the claims are sent with it, but are not covered by the
/// signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopData {
    /// The view in which the leader changes.
    pub view: ViewId,
    /// The new leader term. The report is valid only for that term.
    pub regency: Regency,
    /// The height of the signer's latest block certificate, or of the block that started the view.
    pub base: Height,
    /// The header digest of the block at height `base`, or zero if that block is genesis.
    pub base_digest: Digest,
    /// The signer's current progress timeout in microseconds.
    pub timeout_us: u64,
    /// The claims for the heights above `base`, in the order of [`Claim::place`].
    pub claims: Vec<Claim>,
    /// The signer's index in the committee.
    pub seat: Seat,
    /// The signature by the signer's consensus key.
    pub signature: Signature,
}

impl StopData {
    fn sign_bytes(&self, chain: &Digest) -> SignBytes {
        let count = u32::try_from(self.claims.len()).unwrap_or(u32::MAX);
        let head = SignBytes::new(Tag::StopData, chain)
            .u64(self.view.0)
            .u64(self.regency.0)
            .u64(self.base.0)
            .digest(&self.base_digest)
            .u64(self.timeout_us)
            .u32(count);

        self.claims.iter().fold(head, |bytes, claim| {
            bytes
                .u64(claim.height.0)
                .u8(claim.kind.into())
                .u64(claim.lock.regency.0)
                .digest(&claim.lock.digest)
        })
    }

    /// Returns whether this report is for the given leader term.
    pub fn is_for(&self, regency: Regency) -> bool {
        self.regency == regency || (mutants::is(Mutant::StopDataReused) && self.regency < regency)
    }

    /// Returns the number of claims that report a WRITE.
    pub fn writes_count(&self) -> usize {
        let is_write = |claim: &&Claim| claim.kind == ClaimKind::Written;
        self.claims.iter().filter(is_write).count()
    }

    /// Returns whether the claims are well formed. They must be within [`CLAIMS_MAX`], in strictly
    /// ascending order, above `base`, and from earlier leader terms.
    pub fn is_canonical(&self) -> bool {
        let writes = self.writes_count();
        let is_ascending = |one: &Claim, next: &Claim| one.place() < next.place();
        let is_open = |claim: &Claim| claim.height > self.base && claim.lock.regency < self.regency;

        writes <= CLAIMS_MAX
            && self.claims.len() - writes <= CLAIMS_MAX
            && self.claims.is_sorted_by(is_ascending)
            && self.claims.iter().all(is_open)
    }

    /// Returns the signature to verify, or `None` if the claims are malformed, the view differs or
    /// the signer has no key.
    pub fn check(&self, view: &View) -> Option<Check> {
        if self.view != view.id() || !self.is_canonical() {
            return None;
        }

        let key = view.key(self.seat)?;
        let statement = self.sign_bytes(view.chain());
        Some(Check {
            key,
            statement,
            signature: self.signature,
        })
    }
}

/// A change to the voter's state, which must be durable before the associated vote is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterRecord {
    /// The member entered a new leader term, so it signs nothing more for earlier terms.
    Installed(Regency),
    /// A PROPOSE was signed.
    Proposed(Height, Lock),
    /// A WRITE was signed.
    Written(Height, Lock),
    /// A WRITE certificate became the lock, and an ACCEPT was signed for it.
    Locked(Certificate),
    /// A PERSIST was signed for a header digest.
    Persisted(Height, Digest),
    /// The member signed a report to a new leader (STOP-DATA). The record includes the report's
    /// certificates, because the member may have replaced them with newer ones before it has to
    /// resend the report.
    Stopped(StopData, Vec<Certificate>),
    /// The recorded votes and locks below this height were discarded, so nothing more is signed
    /// there.
    Forgotten(Height),
    /// The log was found to be rolled back, so nothing more is signed.
    Lapsed(Lapse),
}

/// The reason why the voter refused to sign. Its state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The request is for a leader term before the current one.
    #[error("leader term {regency} is older than the current term {installed}")]
    OldRegency {
        /// The requested leader term.
        regency: Regency,
        /// The current leader term.
        installed: Regency,
    },
    /// The vote would conflict with one that was already signed.
    #[error("a vote for another digest was already signed at height {height}")]
    Contradiction {
        /// The height of the conflict.
        height: Height,
    },
    /// A block certificate covers the height, and the votes and locks recorded for it have been
    /// discarded.
    #[error("height {height} is already certified; votes are only kept from height {floor}")]
    Forgotten {
        /// The requested height.
        height: Height,
        /// The lowest height for which votes and locks are retained.
        floor: Height,
    },
    /// The claims fail [`StopData::is_canonical`], which is a bug in the caller.
    #[error("the claims in the leader-change message (STOP-DATA) are not canonical")]
    BadClaims,
    /// The log was rolled back, so the voter does not know what it has promised.
    #[error(
        "this member cannot vote, because the log was rolled back and may lack its earlier \
         votes"
    )]
    Lapsed,
    /// The certificate is not a WRITE certificate of this view.
    #[error("an ACCEPT needs a WRITE certificate")]
    NoWriteCertificate,
}

/// The consensus key of one committee member in one view, together with the record of the votes
/// signed with that key.
#[derive(Debug)]
pub struct Voter {
    chain: Digest,
    view: ViewId,
    seat: Seat,
    secret: SecretKey,
    kept: Promises,
}

/// The records that must be made durable, and the vote that may be sent afterwards.
type Signed = (Vec<VoterRecord>, Verified<Vote>);

impl Voter {
    /// Creates a voter that has signed nothing, or returns `None` if `secret` is not the key of a
    /// committee member in `view`.
    pub fn new(view: &View, secret: SecretKey) -> Option<Self> {
        let public = secret.public();
        let index = view
            .seats()
            .iter()
            .position(|seat| seat.key == Some(public))?;

        Some(Self {
            chain: *view.chain(),
            view: view.id(),
            seat: Seat(u16::try_from(index).ok()?),
            secret,
            kept: Promises::default(),
        })
    }

    /// Returns the voter with the votes and locks that were replayed from the log.
    pub fn resumed(self, kept: Promises) -> Self {
        Self { kept, ..self }
    }

    /// Returns the voter's index in the committee.
    pub fn seat(&self) -> Seat {
        self.seat
    }

    /// Returns the voter's public consensus key.
    pub fn public(&self) -> PublicKey {
        self.secret.public()
    }

    /// Returns this committee member's threshold signature share for `statement`. `place` is the
    /// member's index among the participants of the distributed key generation. Returns `None` if a
    /// dealer's contribution to that key generation is malformed.
    pub fn share<'d>(
        &self,
        terms: &Terms<'_>,
        dealings: impl IntoIterator<Item = (u16, &'d [u8])>,
        place: usize,
        statement: &SignBytes,
    ) -> Option<Bytes> {
        let share = Party::new(&self.secret, terms.context).share(terms, dealings, place)?;
        Some(share.sign(statement.as_slice()))
    }

    /// Returns the current leader term.
    pub fn installed(&self) -> Regency {
        self.kept.installed
    }

    /// Returns the votes signed at `height`.
    pub fn promise(&self, height: Height) -> Option<&Promise> {
        self.kept.heights.get(&height)
    }

    /// Returns the retained votes for all heights, in ascending order.
    pub fn promises(&self) -> impl Iterator<Item = (Height, &Promise)> {
        self.kept
            .heights
            .iter()
            .map(|(height, promise)| (*height, promise))
    }

    /// Returns the header digest for which PERSIST was signed at `height`.
    pub fn persisted(&self, height: Height) -> Option<Digest> {
        self.kept.sealed.get(&height).copied()
    }

    /// Returns the height and header digest of each retained PERSIST, in ascending order.
    pub fn seals(&self) -> impl Iterator<Item = (Height, Digest)> {
        self.kept
            .sealed
            .iter()
            .map(|(height, digest)| (*height, *digest))
    }

    /// Returns the lowest height for which votes and locks are retained.
    pub fn floor(&self) -> Height {
        self.kept.floor
    }

    /// Returns whether a PROPOSE may have been recorded in the current leader term. Once a height
    /// has been forgotten, that cannot be ruled out.
    pub fn may_have_proposed(&self) -> bool {
        let mut proposed = self.promises().filter_map(|(_, promise)| promise.proposed);
        self.floor() > Height(0) || proposed.any(|lock| lock.regency == self.installed())
    }

    /// Returns the evidence that the log was rolled back, if any was found.
    pub fn lapse(&self) -> Option<Lapse> {
        self.kept.lapse
    }

    /// Returns the latest report that was signed for a new leader (STOP-DATA), and its
    /// certificates.
    pub fn stop_data(&self) -> Option<&(StopData, Vec<Certificate>)> {
        self.kept.stopped.as_ref()
    }

    /// Replays a record from the log after a restart.
    pub fn resume(&mut self, record: &VoterRecord) {
        self.kept.resume(record);
    }

    /// Discards the recorded votes and locks below `height`. The caller must have a block
    /// certificate that covers those heights. The voter never signs at those heights again.
    pub fn forget_below(&mut self, height: Height) {
        self.kept.forget_below(height);
    }

    /// Returns records that reproduce the current state, so that older log files can be pruned.
    pub fn records(&self) -> Vec<VoterRecord> {
        self.kept.records()
    }

    /// Signs PROPOSE and enters the leader term `regency`. Repeating a call returns the same vote
    /// without new records.
    pub fn propose(
        &mut self,
        regency: Regency,
        height: Height,
        digest: Digest,
    ) -> Result<Signed, Refused> {
        let earlier = self.promise(height).and_then(|promise| promise.proposed);
        self.vote_once(Kind::Propose, regency, height, digest, earlier)
    }

    /// Signs WRITE and enters the leader term `regency`. Repeating a call returns the same vote
    /// without new records.
    pub fn write(
        &mut self,
        regency: Regency,
        height: Height,
        digest: Digest,
    ) -> Result<Signed, Refused> {
        let earlier = self.promise(height).and_then(|promise| promise.written);
        self.vote_once(Kind::Write, regency, height, digest, earlier)
    }

    /// Signs a PROPOSE or WRITE. `earlier` is our latest vote of that kind at this height.
    fn vote_once(
        &mut self,
        kind: Kind,
        regency: Regency,
        height: Height,
        digest: Digest,
        earlier: Option<Lock>,
    ) -> Result<Signed, Refused> {
        self.check_floor(height)?;
        let mut records = self.install_records(regency)?;

        let lock = Lock { regency, digest };
        match earlier {
            // Repeating a vote promises nothing new, so it needs no record.
            Some(earlier) if earlier == lock => {}
            // A second digest in the same leader term would be equivocation.
            Some(earlier) if earlier.regency >= regency => {
                return Err(Refused::Contradiction { height });
            }
            Some(_) | None => records.push(match kind {
                Kind::Propose => VoterRecord::Proposed(height, lock),
                Kind::Write | Kind::Accept | Kind::Persist => VoterRecord::Written(height, lock),
            }),
        }

        Ok(self.sign(records, kind, regency, height, digest))
    }

    /// Locks on the WRITE certificate `writes` and signs ACCEPT for its digest.
    pub fn accept(&mut self, writes: &Verified<Certificate>) -> Result<Signed, Refused> {
        let ballot = writes.ballot;
        if ballot.kind != Kind::Write || ballot.view != self.view {
            return Err(Refused::NoWriteCertificate);
        }
        self.check_floor(ballot.height)?;

        // Once we have entered a later leader term, we may have reported our locks to its leader.
        // That report would not mention a lock taken now, so an older certificate is refused.
        let mut records = if mutants::is(Mutant::LockLowered) {
            Vec::new()
        } else {
            self.install_records(ballot.regency)?
        };

        // A leader change preserves a decision by following the lock from the latest term, so a
        // lock must never be replaced by an older one.
        let held = self
            .promise(ballot.height)
            .and_then(|promise| promise.lock.as_ref());
        match held {
            Some(lock) if lock.ballot == ballot => {}
            Some(lock)
                if lock.ballot.regency >= ballot.regency && !mutants::is(Mutant::LockLowered) =>
            {
                return Err(Refused::Contradiction {
                    height: ballot.height,
                });
            }
            Some(_) | None => records.push(VoterRecord::Locked((**writes).clone())),
        }

        Ok(self.sign(
            records,
            Kind::Accept,
            ballot.regency,
            ballot.height,
            ballot.digest,
        ))
    }

    /// Signs PERSIST for a header. The block must be durable before the vote is sent.
    ///
    /// # Errors
    ///
    /// [`Refused::Contradiction`] means that execution produced a different header than before, and
    /// the caller must halt. [`Refused::Forgotten`] means that the height is already certified and
    /// needs no vote.
    pub fn persist(&mut self, height: Height, header: Digest) -> Result<Signed, Refused> {
        self.check_floor(height)?;

        let records = match self.kept.sealed.get(&height) {
            Some(earlier) if *earlier == header => Vec::new(),
            Some(_) => return Err(Refused::Contradiction { height }),
            None => vec![VoterRecord::Persisted(height, header)],
        };

        Ok(self.sign(records, Kind::Persist, Regency(0), height, header))
    }

    /// Enters the leader term `regency` after a valid SYNC (the new leader's new-view message).
    /// Returns no records if we are already in that term or a later one.
    pub fn install(&mut self, regency: Regency) -> Vec<VoterRecord> {
        let records = self.install_records(regency).unwrap_or_default();
        records.iter().for_each(|record| self.kept.apply(record));
        records
    }

    /// Signs our report to the new leader (STOP-DATA) and enters the leader term `regency`.
    /// `proofs` contains the certificates for our latest certified block and for each claimed lock
    /// or decision. A second call for the same term returns the original report.
    pub fn stop(
        &mut self,
        regency: Regency,
        base: (Height, Digest),
        timeout_us: u64,
        claims: Vec<Claim>,
        proofs: Vec<Certificate>,
    ) -> Result<(Vec<VoterRecord>, StopData), Refused> {
        if self.kept.lapse.is_some() {
            return Err(Refused::Lapsed);
        }

        // Two different reports for one leader term would be equivocation, so we repeat the first
        // even if our locks or decisions have changed since then.
        if let Some((data, _)) = &self.kept.stopped
            && data.regency == regency
        {
            return Ok((Vec::new(), data.clone()));
        }

        if regency < self.kept.installed {
            return Err(Refused::OldRegency {
                regency,
                installed: self.kept.installed,
            });
        }

        let (base, base_digest) = base;
        let mut data = StopData {
            view: self.view,
            regency,
            base,
            base_digest,
            timeout_us,
            claims,
            seat: self.seat,
            signature: Signature([0; 64]),
        };
        if !data.is_canonical() {
            return Err(Refused::BadClaims);
        }

        data.signature = self.secret.sign(&data.sign_bytes(&self.chain));

        // This record also enters the new leader term, so no later vote can contradict the report.
        let record = VoterRecord::Stopped(data.clone(), proofs);
        self.kept.apply(&record);
        Ok((vec![record], data))
    }

    /// Signs a CHECKPOINT vote, or returns `None` if the log was rolled back.
    pub fn vouch_snapshot(&self, taken: Taken) -> Option<Verified<CheckpointVote>> {
        if self.kept.lapse.is_some() {
            return None;
        }

        let statement = taken.statement(&self.chain, self.view);
        Some(vouch(CheckpointVote {
            view: self.view,
            taken,
            seat: self.seat,
            signature: self.secret.sign(&statement),
        }))
    }

    /// Signs a report of our latest block for a bootstrapping member. The height and digest must be
    /// those of the latest durable block certificate. Signing is allowed even after the log was
    /// rolled back, because the report does not constrain later votes.
    pub fn vouch_anchor(&self, nonce: Nonce, block: (Height, Digest)) -> AnchorVote {
        let (height, digest) = block;
        let mut vote = AnchorVote {
            view: self.view,
            nonce,
            height,
            digest,
            seat: self.seat,
            signature: Signature([0; 64]),
        };

        vote.signature = self.secret.sign(&vote.statement(&self.chain));
        vote
    }

    /// Checks that we still know everything that we have signed at `height`. If we do not, any new
    /// vote could contradict a forgotten one.
    fn check_floor(&self, height: Height) -> Result<(), Refused> {
        if self.kept.lapse.is_some() {
            return Err(Refused::Lapsed);
        }

        let floor = self.kept.floor;
        if height < floor {
            return Err(Refused::Forgotten { height, floor });
        }

        Ok(())
    }

    /// Returns the record that enters the leader term `regency`, unless we are already in it.
    fn install_records(&self, regency: Regency) -> Result<Vec<VoterRecord>, Refused> {
        if regency < self.kept.installed {
            return Err(Refused::OldRegency {
                regency,
                installed: self.kept.installed,
            });
        }

        if regency == self.kept.installed {
            return Ok(Vec::new());
        }
        Ok(vec![VoterRecord::Installed(regency)])
    }

    /// Returns the digest of our latest recorded vote of the given kind at `height`.
    fn recorded_digest(&self, kind: Kind, height: Height) -> Option<Digest> {
        match kind {
            Kind::Propose => Some(self.promise(height)?.proposed?.digest),
            Kind::Write => Some(self.promise(height)?.written?.digest),
            Kind::Accept => Some(self.promise(height)?.lock.as_ref()?.ballot.digest),
            Kind::Persist => self.persisted(height),
        }
    }

    /// Applies `records` and signs the vote that they describe. Every vote is signed here, so the
    /// safety rules that the callers have checked are asserted once more.
    fn sign(
        &mut self,
        records: Vec<VoterRecord>,
        kind: Kind,
        regency: Regency,
        height: Height,
        digest: Digest,
    ) -> Signed {
        let before = self.kept.installed;
        records.iter().for_each(|record| self.kept.apply(record));
        assert!(
            self.kept.installed >= before,
            "the leader term must never decrease"
        );

        assert!(self.kept.lapse.is_none(), "a rolled-back log must not vote");
        assert!(
            height >= self.kept.floor,
            "a forgotten height must not get a vote"
        );
        assert_eq!(
            self.recorded_digest(kind, height),
            Some(digest),
            "a vote must be recorded before it is signed"
        );
        // PERSIST does not belong to a leader term.
        if kind != Kind::Persist && !mutants::is(Mutant::LockLowered) {
            assert_eq!(
                regency, self.kept.installed,
                "a vote must be for the current leader term"
            );
        }

        let ballot = Ballot {
            kind,
            view: self.view,
            regency,
            height,
            digest,
        };
        let signature = self.secret.sign(&ballot.sign_bytes(&self.chain));
        let vote = Vote {
            ballot,
            seat: self.seat,
            signature,
        };
        (records, vouch(vote))
    }
}
