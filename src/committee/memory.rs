//! Decides whether one of our own votes proves that our log was rolled back.
//!
//! We log each vote durably before we send it. If another member shows us one of our votes and our
//! log lacks it, we must have lost data, for example by restoring an old backup.
//! `fsm::rollback_check` collects such votes at startup.
//!
//! There must be no false alarms. A vote therefore also counts as known if a block certificate
//! covers its height, or if we have cast the same kind of vote in a later leader term (regency).

use std::collections::BTreeMap;
use std::fmt;

use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::{Ballot, Height, Kind, Lock, Promise, Regency, Seat, StopData, Vote, Voter};

/// A vote or report that a member has signed and must never contradict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promised {
    /// A PROPOSE, WRITE, ACCEPT or PERSIST.
    Vote(Ballot),
    /// A report to a new leader (STOP-DATA) for the given leader term.
    StopData(Regency),
}

impl fmt::Display for Promised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Promised::Vote(ballot) => {
                let name = ballot.kind.name();
                let regency = ballot.regency;
                write!(f, "a {name} of ours at height {}", ballot.height)?;
                match ballot.kind {
                    Kind::Persist => Ok(()),
                    Kind::Propose | Kind::Write | Kind::Accept => {
                        write!(f, " in regency {regency}")
                    }
                }
            }
            Promised::StopData(regency) => write!(f, "a STOP-DATA of ours for regency {regency}"),
        }
    }
}

/// Evidence that our log was rolled back: another member holds a statement that we signed, but our
/// log does not contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lapse {
    /// The committee member that showed us our own statement.
    pub holder: Seat,
    /// The statement that the log lacks.
    pub promise: Promised,
}

/// A snapshot of everything that a voter remembers having signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Memory {
    /// Votes below this height are irrelevant, because a block certificate covers them.
    floor: Height,
    installed: Regency,
    heights: BTreeMap<Height, Promise>,
    sealed: BTreeMap<Height, Digest>,
    stopped: Option<StopData>,
}

impl Memory {
    /// Copies what the voter has signed. `certified` is the height of its latest block certificate.
    pub fn of(voter: &Voter, certified: Height) -> Self {
        Self {
            floor: voter.floor().max(certified.next()),
            installed: voter.installed(),
            heights: voter
                .promises()
                .map(|(height, promise)| (height, promise.clone()))
                .collect(),
            sealed: voter.seals().collect(),
            stopped: voter.stop_data().map(|(data, _)| data.clone()),
        }
    }

    /// Returns whether our own `vote` is recorded, superseded or covered by a block certificate.
    pub fn knows(&self, vote: &Vote) -> bool {
        let ballot = vote.ballot;
        if ballot.height < self.floor {
            return true;
        }

        let promise = self.heights.get(&ballot.height);
        let newest = match ballot.kind {
            Kind::Propose => promise.and_then(|promise| promise.proposed),
            Kind::Write => promise.and_then(|promise| promise.written),
            Kind::Accept => promise
                .and_then(|promise| promise.lock.as_ref())
                .map(|certificate| Lock {
                    regency: certificate.ballot.regency,
                    digest: certificate.ballot.digest,
                }),
            Kind::Persist => self.sealed.get(&ballot.height).map(|digest| Lock {
                regency: Regency(0),
                digest: *digest,
            }),
        };

        // Only the latest vote of each kind is retained, so a vote from an earlier leader term
        // cannot be compared and must be given the benefit of the doubt.
        let named = Lock {
            regency: ballot.regency,
            digest: ballot.digest,
        };
        newest.is_some_and(|own| own == named || own.regency > named.regency)
    }

    /// Returns whether our own STOP-DATA is recorded or belongs to a leader term before the current
    /// one.
    pub fn knows_stop_data(&self, data: &StopData) -> bool {
        data.regency < self.installed || self.stopped.as_ref() == Some(data)
    }
}
