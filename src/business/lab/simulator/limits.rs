//! The limits that no design could prevent, which are the only lasting excuses for a finding.
//!
//! A sentence in the manual does not make something a limit. If any change of the product could
//! remove it, it is a fault.

#[derive(Clone, Copy)]
#[expect(dead_code, reason = "the simulator does not reach most limits")]
pub(crate) enum Limit {
    ReadersKeepValues,
    SecretInPublicPlace,
    VisibleTraffic,
    CopiesOutOfReach,
    AllKeysOrBooksLost,
    StoredBreach,
    TooManyFaultyMembers,
    ProofIsNotTruth,
    UnknownOutcome,
    StolenDesk,
    UnprovenEncryption,
}

impl Limit {
    /// Returns why nothing can prevent it.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::ReadersKeepValues => {
                "Anybody who can read a value can keep it or pass it on. That includes a removed \
                 reader, a thief of its key, and a company that a rejected write names."
            }
            Self::SecretInPublicPlace => {
                "No program can tell that the text in an ordinary field, a key or a title is \
                 secret."
            }
            Self::VisibleTraffic => {
                "Members order all writes, so they see who trades with whom, when, and roughly how \
                 much data."
            }
            Self::CopiesOutOfReach => {
                "An erasure cannot reach a dishonest member, a backup or a saved proof, and an \
                 older archive cannot have later erasures and writes."
            }
            Self::AllKeysOrBooksLost => {
                "Nothing is left to recover a value from if all its readers lose their keys, or if \
                 all copies of its book are lost."
            }
            Self::StoredBreach => {
                "Members cannot check a rule about values that they cannot see, so a dishonest \
                 party can store a breach. Readers can only refuse to act on it."
            }
            Self::TooManyFaultyMembers => {
                "No consensus survives more than f faulty members, or the theft of a quorum's old \
                 keys. With two or three members, f is 0."
            }
            Self::ProofIsNotTruth => {
                "A proof shows who wrote a value, and not that it is true or still the newest. Its \
                 time is only as exact as the leader's clock."
            }
            Self::UnknownOutcome => {
                "A sender cannot tell a lost request from a lost response. A write that timed out \
                 must be repeated with its id, and emails and webhooks can arrive twice."
            }
            Self::StolenDesk => {
                "A desk signs for its company, so whoever controls the desk or its identity \
                 provider acts for that company."
            }
            Self::UnprovenEncryption => {
                "The encryption has had no audit, and would not resist a quantum computer."
            }
        }
    }
}
