//! Collects members' responses to one signed group of transactions until each outcome can be
//! trusted.
//!
//! A single member may lie, so the client accepts:
//! - a result if a Merkle path links it to a valid certificate, or if f + 1 members report it;
//! - a rejection if f + 1 members reject the transaction, or if the client knows fewer members and
//!   all of them reject it;
//! - a single member's report that the transaction is ordered, in which case the caller gets no
//!   result.

use std::collections::BTreeSet;

use consortium_api::{Problem, ProvedAnswers, Settled, Submitted, Wait};
use consortium_blocks::proof::TransactionProof;
use consortium_blocks::receipts::Told as Stated;
use consortium_committee::Certificate;
use consortium_crypto::Digest;

use super::ClientError;
use super::missing_proofs::AnswersWithProofs;
use super::route::Parcel;
use super::rules::{Rules, Voice, shown_digest, unproved};

/// The final outcome of one transaction.
pub(crate) type Told = Result<Box<Submitted>, ClientError>;

/// The assessment of one member's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// The response is valid and was counted.
    Helps,
    /// The member cannot help yet. Contains the retry delay that it requested, and the reason.
    Later(Option<u64>, String),
    /// The response failed verification.
    Lies(ClientError),
}

/// The members' responses so far to one signed group of transactions.
pub(crate) struct ResultQuorum<'a> {
    rules: &'a Rules,
    parcel: &'a Parcel,
    /// The digest of the signed transactions. Each transaction's receipt on the ledger contains
    /// this digest.
    group: Digest,
    members_count: usize,
    open: Vec<Open>,
}

struct Open {
    sequence: u64,
    words: Vec<Word>,
    refused: Vec<usize>,
    told: Option<Told>,
}

/// A result that one member reported without a Merkle proof.
struct Word {
    door: usize,
    voice: Voice,
    /// The certificate that the member sent with the result. It covers the block in which the
    /// transaction executed.
    certificate: Option<Certificate>,
    submitted: Submitted,
}

/// One member's response about one transaction.
struct Answer<'b> {
    door: usize,
    submitted: &'b Submitted,
    certificate: Option<&'b Certificate>,
    /// Whether the response's shared Merkle proof covers this result.
    is_bound: bool,
    /// A separate proof of this transaction.
    proof: Option<&'b TransactionProof>,
}

impl<'a> ResultQuorum<'a> {
    pub(crate) fn new(
        rules: &'a Rules,
        parcel: &'a Parcel,
        sequences: impl Iterator<Item = u64>,
        members_count: usize,
    ) -> Self {
        let open = sequences.map(|sequence| Open {
            sequence,
            words: Vec::new(),
            refused: Vec::new(),
            told: None,
        });
        Self {
            rules,
            parcel,
            group: parcel.group.digest(),
            members_count,
            open: open.collect(),
        }
    }

    /// Returns the stage that a transaction must reach before members respond. A result can be
    /// confirmed by signed replies from f + 1 members. If the client knows fewer members than that,
    /// it asks for a block certificate instead.
    pub(crate) fn wait(&self) -> Wait {
        let are_few = self.members_count < self.faults_and_one();
        match self.parcel.wait {
            Wait::Executed if are_few => Wait::Durable,
            Wait::Ordered | Wait::Executed | Wait::Durable => self.parcel.wait,
        }
    }

    /// Returns the number of members to ask at the start.
    pub(crate) fn members_want(&self) -> usize {
        match self.wait() {
            Wait::Executed => self.faults_and_one(),
            Wait::Ordered | Wait::Durable => 1,
        }
    }

    /// Returns the number of members that must reject a transaction.
    fn refusals_need(&self) -> usize {
        self.faults_and_one().min(self.members_count.max(1))
    }

    /// Returns the rules by which responses are verified.
    pub(crate) fn rules(&self) -> &'a Rules {
        self.rules
    }

    /// Returns f + 1, the smallest number of members that must include a correct one.
    pub(crate) fn faults_and_one(&self) -> usize {
        self.rules.faults() + 1
    }

    /// Returns whether every transaction has an outcome.
    pub(crate) fn is_settled(&self) -> bool {
        self.open.iter().all(|open| open.told.is_some())
    }

    /// Returns the sequence numbers of all submitted transactions if they have probably executed,
    /// and otherwise `None`. We assume that they have executed if each one is either settled or has
    /// a result from at least one member. We can then ask other members to look them up, instead of
    /// submitting them again.
    pub(crate) fn known(&self) -> Option<Vec<u64>> {
        let mut open = self.open.iter().filter(|open| open.told.is_none());
        let is_known = open.all(|open| !open.words.is_empty());
        is_known.then(|| self.open.iter().map(|open| open.sequence).collect())
    }

    /// Returns the outcome of each transaction, in the order in which they were signed. Undecided
    /// transactions get the error `otherwise`.
    pub(crate) fn into_told(self, otherwise: &ClientError) -> Vec<Told> {
        let told = self.open.into_iter().map(|open| open.told);
        told.map(|told| told.unwrap_or_else(|| Err(otherwise.clone())))
            .collect()
    }

    /// Verifies and counts the response of the member with the index `door`.
    pub(crate) fn hear(&mut self, door: usize, evidence: &AnswersWithProofs) -> Heard {
        let AnswersWithProofs { answers, singles } = evidence;
        if answers.transactions.len() != self.open.len() {
            return Heard::Lies(unproved(
                "the response has the wrong number of transactions",
            ));
        }
        let bound = match self.bound(answers) {
            Ok(bound) => bound,
            Err(error) => return Heard::Lies(error),
        };
        let mut heard = Heard::Helps;
        // One certificate covers many transactions, so verify it only once.
        let mut holds: Option<&Certificate> = None;
        for (index, settled) in answers.transactions.iter().enumerate() {
            let result = match settled {
                Settled::Done(submitted) => {
                    let answer = Answer {
                        door,
                        submitted,
                        certificate: submitted
                            .certificate
                            .as_ref()
                            .or(answers.certificate.as_ref()),
                        is_bound: bound.contains(&index),
                        proof: singles.get(&index),
                    };
                    self.count(index, &answer, &mut holds)
                }
                Settled::Refused(refused) if refused.sequence == self.open[index].sequence => {
                    self.refuse(index, door, &refused.error)
                }
                Settled::Refused(_) => Heard::Lies(other_transaction()),
            };
            if !matches!(result, Heard::Helps) {
                heard = result;
            }
        }
        heard
    }

    /// Verifies the Merkle proof that the response's results share, if it has one. Returns the
    /// positions of the results that it proves.
    fn bound(&self, answers: &ProvedAnswers) -> Result<BTreeSet<usize>, ClientError> {
        let (Some(proof), Some(certificate)) = (&answers.proof, &answers.certificate) else {
            return Ok(BTreeSet::new());
        };
        if !self.rules.is_checked() {
            return Ok(BTreeSet::new());
        }
        if proof.others.len() > self.open.len() {
            return Err(unproved(
                "the response's proof leaves out more results than there are pending \
                 transactions",
            ));
        }
        let (mut stated, mut blocks) = (Vec::new(), Vec::new());
        for ((place, settled), open) in (0..).zip(&answers.transactions).zip(&self.open) {
            if let Settled::Done(submitted) = settled
                && let (Some(index), Some(result)) = (submitted.index, &submitted.result)
                && !proof.others.contains(&place)
            {
                let cut = || unproved("the response's result is not in the stated encoding");
                stated.push(Stated {
                    place,
                    sequence: open.sequence,
                    height: submitted.height,
                    index,
                    outcome: shown_digest(result).ok_or_else(cut)?,
                });
                blocks.push(submitted.block);
            }
        }
        let Some(highest) = stated.iter().map(|one| one.height).max() else {
            return Ok(BTreeSet::new());
        };
        self.rules.certifies(certificate, highest)?;
        let group = (&self.parcel.group.client, &self.group);
        let proved = proof.check(group, &stated, &certificate.ballot.digest);
        let proved = proved.map_err(unproved)?;
        if !blocks.iter().eq(proved
            .iter()
            .map(|block| Some(*block))
            .collect::<Vec<_>>()
            .iter())
        {
            return Err(unproved(
                "the response and its proof name different blocks for the same result",
            ));
        }
        Ok(stated.iter().map(|one| one.place as usize).collect())
    }

    /// Counts a rejection that applies to all of the submitted transactions.
    pub(crate) fn hear_problem(&mut self, door: usize, problem: &Problem) -> Heard {
        let mut heard = Heard::Helps;
        for index in 0..self.open.len() {
            heard = self.refuse(index, door, problem);
        }
        heard
    }

    fn refuse(&mut self, index: usize, door: usize, problem: &Problem) -> Heard {
        if is_temporary(problem) {
            return Heard::Later(problem.retry_after_ms, problem.message.clone());
        }
        let need = self.refusals_need();
        let open = &mut self.open[index];
        if !open.refused.contains(&door) {
            open.refused.push(door);
        }
        if open.refused.len() >= need && open.told.is_none() {
            open.told = Some(Err(if problem.status == 409 {
                ClientError::Conflict
            } else {
                ClientError::Refused {
                    problem: problem.clone(),
                }
            }));
            return Heard::Helps;
        }
        Heard::Later(None, problem.message.clone())
    }

    fn count<'b>(
        &mut self,
        index: usize,
        answer: &Answer<'b>,
        holds: &mut Option<&'b Certificate>,
    ) -> Heard {
        let (submitted, open) = (answer.submitted, &mut self.open[index]);
        if open.told.is_some() {
            return Heard::Helps;
        }
        if submitted.client != self.parcel.group.client || submitted.sequence != open.sequence {
            return Heard::Lies(other_transaction());
        }
        if answer.is_bound {
            open.told = Some(Ok(Box::new(Submitted {
                persistence: Wait::Durable,
                certificate: answer.certificate.cloned(),
                ..submitted.clone()
            })));
            return Heard::Helps;
        }
        if let Some(proof) = answer.proof.filter(|_| self.rules.is_checked()) {
            return match self.rules.shows(proof, self.parcel, submitted) {
                Ok(proved) => {
                    open.told = Some(Ok(Box::new(proved)));
                    Heard::Helps
                }
                Err(error) => Heard::Lies(error),
            };
        }
        if self.parcel.wait == Wait::Ordered {
            open.told = Some(Ok(Box::new(ordered(submitted))));
            return Heard::Helps;
        }
        let certificate = answer.certificate.filter(|_| submitted.result.is_some());
        match certificate {
            Some(certificate) if *holds != Some(certificate) => {
                if let Err(error) = self.rules.certifies(certificate, submitted.height) {
                    return Heard::Lies(error);
                }
                *holds = Some(certificate);
            }
            Some(certificate) if certificate.ballot.height < submitted.height => {
                return Heard::Lies(unproved(
                    "the response's certificate is for a block before the one that contains the \
                     transaction",
                ));
            }
            None if self.parcel.wait == Wait::Durable => {
                return Heard::Later(None, "executed, but not certified yet".into());
            }
            Some(_) | None => {}
        }
        self.count_word(index, answer, certificate)
    }

    fn count_word(
        &mut self,
        index: usize,
        answer: &Answer<'_>,
        certificate: Option<&Certificate>,
    ) -> Heard {
        let door = answer.door;
        let voice = match self
            .rules
            .replier(answer.submitted, door, certificate.is_some())
        {
            Ok(voice) => voice,
            Err(error) => return Heard::Lies(error),
        };
        let (rules, need) = (self.rules, self.faults_and_one());
        let open = &mut self.open[index];
        // Keep only the newest claim per address and per member, so that no member is counted
        // twice.
        let is_other = |word: &Word| word.door != door && word.voice.who != voice.who;
        open.words.retain(is_other);
        open.words.push(Word {
            door,
            voice,
            certificate: certificate.cloned(),
            submitted: answer.submitted.clone(),
        });
        // Do not count the reply of a member that has left the committee in the meantime.
        let counts = |word: &&Word| {
            word.voice.says == voice.says && (!word.voice.is_signed || rules.sits(&word.voice.who))
        };
        let equal: Vec<&Word> = open.words.iter().filter(counts).collect();
        if let Some(told) = agreed(&equal, need, rules.is_checked()) {
            if self.parcel.wait == Wait::Durable && told.persistence != Wait::Durable {
                return Heard::Later(None, "executed, but not certified yet".into());
            }
            open.told = Some(Ok(Box::new(told)));
        }
        Heard::Helps
    }
}

/// Returns a transaction's result if at least `need` members report it. The caller must pass only
/// reports (`words`) that agree on the position in the chain and on the result digest.
///
/// If the client verifies certificates (`is_checked`), one report with a certificate is enough to
/// mark the agreed result as durable.
fn agreed(words: &[&Word], need: usize, is_checked: bool) -> Option<Submitted> {
    if words.len() < need {
        return None;
    }
    let say = |says: &dyn Fn(&Submitted) -> bool| {
        let saying = words.iter().filter(|word| says(&word.submitted));
        saying.count() >= need
    };
    // Members may truncate a long result, which then cannot be checked against its digest. In that
    // case `need` members must also agree on its text.
    let is_told =
        |word: &&&Word| word.voice.is_whole || say(&|other| other.result == word.submitted.result);
    let best = words.iter().find(is_told)?;
    let block = best.submitted.block;
    let certified = words.iter().filter(|word| word.certificate.is_some());
    let is_durable = certified.clone().count() >= if is_checked { 1 } else { need };
    let certificate = certified.filter_map(|word| word.certificate.clone()).next();
    Some(Submitted {
        block: block.filter(|_| say(&|other| other.block == block)),
        persistence: if is_durable {
            Wait::Durable
        } else {
            Wait::Executed
        },
        certificate: certificate.filter(|_| is_durable),
        ..best.submitted.clone()
    })
}

/// Strips a response down to the height, because one member's claim does not prove a result.
fn ordered(submitted: &Submitted) -> Submitted {
    Submitted {
        index: None,
        block: None,
        result: None,
        persistence: Wait::Ordered,
        certificate: None,
        reply: None,
        ..submitted.clone()
    }
}

/// Returns whether the same request may succeed later or on another member.
pub(super) fn is_temporary(problem: &Problem) -> bool {
    matches!(problem.status, 408 | 429 | 500..=599)
}

fn other_transaction() -> ClientError {
    unproved("the response is about a different transaction than the one submitted")
}
