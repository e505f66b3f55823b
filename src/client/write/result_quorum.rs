//! Collects members' responses to one signed group of transactions until each outcome can be
//! trusted.
//!
//! A single member may lie, so the client accepts:
//! - a result if a Merkle path links it to a valid certificate, or if f + 1 members report it;
//! - a rejection if f + 1 members give the same code, or if the client knows fewer members and all
//!   of them do. Only all members together can say that an erasable value is missing;
//! - a single member's report that the transaction is ordered, in which case the caller gets no
//!   result.
//!
//! A transaction with an id must also have reached f + 1 members, unless a proof shows that the
//! ledger remembers it until it expires. The module `ids` explains why.

use std::collections::BTreeMap;

use consortium_api::{Answers, Problem, ProblemCode, Settled, Submitted, Wait};
use consortium_blocks::proof::TransactionProof;
use consortium_blocks::{SignedGroup, receipts};
use consortium_committee::{Certificate, Height};
use consortium_crypto::Digest;

use super::missing_proofs::AnswersWithProofs;
use super::route::Submission;
use crate::ClientError;
use crate::error::unproved;
use crate::verify::trust_root::{Claim, TrustRoot, shown_digest};

/// The final outcome of one transaction.
pub type TransactionResult = Result<Box<Submitted>, ClientError>;

/// The assessment of one member's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Assessment {
    /// The response is valid and was counted.
    Counted,
    /// The member cannot help yet. Contains the retry delay that it requested, and the reason.
    Deferred(Option<u64>, String),
    /// The response failed verification.
    Invalid(ClientError),
}

/// The members' responses so far to one signed group of transactions.
pub(crate) struct ResultQuorum<'a> {
    rules: &'a TrustRoot,
    submission: &'a Submission,
    /// The digest of each signed group, which the receipts of its transactions contain.
    groups: Vec<Digest>,
    members_count: usize,
    /// The number of those members that deny access.
    excluded_count: usize,
    pending: Vec<Pending>,
}

struct Pending {
    sequence: u64,
    reports: Vec<Report>,
    /// Each member's last rejection of the transaction.
    refused: BTreeMap<usize, Problem>,
    /// The members that accepted this attempt of a transaction with an id, and their results.
    receivers: BTreeMap<usize, Submitted>,
    outcome: Option<TransactionResult>,
}

/// A result that one member reported without a Merkle proof.
struct Report {
    member: usize,
    claim: Claim,
    /// The certificate that the member sent with the result. It covers the block in which the
    /// transaction executed.
    certificate: Option<Certificate>,
    submitted: Submitted,
}

/// One member's response about one transaction.
struct Answer<'b> {
    member: usize,
    submitted: &'b Submitted,
    certificate: Option<&'b Certificate>,
    /// A separate proof of this transaction.
    proof: Option<&'b TransactionProof>,
}

impl<'a> ResultQuorum<'a> {
    pub(crate) fn new(
        rules: &'a TrustRoot,
        submission: &'a Submission,
        sequences: impl Iterator<Item = u64>,
        members_count: usize,
    ) -> Self {
        let pending = sequences.map(|sequence| Pending {
            sequence,
            reports: Vec::new(),
            refused: BTreeMap::new(),
            receivers: BTreeMap::new(),
            outcome: None,
        });
        Self {
            rules,
            submission,
            groups: submission.groups.iter().map(SignedGroup::digest).collect(),
            members_count,
            excluded_count: 0,
            pending: pending.collect(),
        }
    }

    /// Returns the stage that a transaction must reach before members respond. A result can be
    /// confirmed by signed replies from f + 1 members. If the client knows fewer members than that,
    /// it asks for a block certificate instead.
    pub(crate) fn wait(&self) -> Wait {
        let are_few = self.members_count < self.excluded_count + self.faults_and_one();
        match self.submission.wait {
            Wait::Executed if are_few => Wait::Durable,
            Wait::Ordered if self.needs_proof_of_order() => Wait::Durable,
            Wait::Ordered | Wait::Executed | Wait::Durable => self.submission.wait,
        }
    }

    /// Returns whether the caller waits for a transaction with an id to be ordered, but f failures
    /// would leave too few members to confirm that. One member's proof can replace their reports.
    fn needs_proof_of_order(&self) -> bool {
        let needed = self.members_needed();
        self.submission.wait == Wait::Ordered
            && self.submission.id_expiry.is_some()
            && needed > 1
            && self.members_count < self.excluded_count + self.rules.faults() + needed
    }

    /// Returns the number of members to ask at the start.
    pub(crate) fn members_wanted(&self) -> usize {
        match self.wait() {
            Wait::Executed => self.faults_and_one(),
            Wait::Ordered | Wait::Durable => 1,
        }
    }

    /// Stops counting on one member for a result, because it denies access. A rejection needs as
    /// many members as before, because the members that remain may be the faulty ones.
    pub(crate) fn exclude_member(&mut self) {
        self.excluded_count += 1;
    }

    /// Returns whether `member` has rejected every transaction that has no outcome yet.
    pub(crate) fn is_rejected_by(&self, member: usize) -> bool {
        let is_done =
            |pending: &Pending| pending.outcome.is_some() || pending.refused.contains_key(&member);
        self.pending.iter().all(is_done)
    }

    /// Returns the number of members whose word is enough: f + 1, or all if fewer are listed.
    fn members_needed(&self) -> usize {
        self.faults_and_one().min(self.members_count.max(1))
    }

    /// Returns the rules by which responses are verified.
    pub(crate) fn rules(&self) -> &'a TrustRoot {
        self.rules
    }

    /// Returns f + 1, the smallest number of members that must include a correct one.
    pub(crate) fn faults_and_one(&self) -> usize {
        self.rules.faults() + 1
    }

    /// Returns whether every transaction has an outcome.
    pub(crate) fn is_settled(&self) -> bool {
        self.pending.iter().all(|pending| pending.outcome.is_some())
    }

    /// Returns whether some transactions of a bundle have an outcome, and no member has accepted
    /// any of the others.
    pub(crate) fn is_partly_accepted(&self) -> bool {
        let is_decided = |pending: &Pending| pending.outcome.is_some();
        let is_untouched =
            |pending: &Pending| pending.reports.is_empty() && pending.receivers.is_empty();
        let mut all = self.pending.iter();
        self.groups.len() > 1
            && self.pending.iter().any(is_decided)
            && all.all(|pending| is_decided(pending) || is_untouched(pending))
    }

    /// Returns the sequence numbers of all submitted transactions if they have probably executed,
    /// and otherwise `None`. We assume that they have executed if each one is either settled or has
    /// a result from at least one member. We can then look up the transactions on other members,
    /// instead of submitting the transactions again.
    pub(crate) fn probably_executed(&self) -> Option<Vec<u64>> {
        let is_known = |pending: &Pending| pending.outcome.is_some() || !pending.reports.is_empty();
        if !self.pending.iter().all(is_known) {
            return None;
        }
        Some(
            self.pending
                .iter()
                .map(|pending| pending.sequence)
                .collect(),
        )
    }

    /// Returns the outcome of each transaction, in the order in which they were signed. Undecided
    /// transactions get the error `fallback_error`.
    pub(crate) fn into_results(self, fallback_error: &ClientError) -> Vec<TransactionResult> {
        // The form of a result must not depend on the number of listed members.
        let is_stripped = self.needs_proof_of_order();
        let result = |pending: Pending| match pending.outcome {
            Some(Ok(submitted)) if is_stripped => Ok(Box::new(ordered(&submitted))),
            Some(outcome) => outcome,
            None => Err(fallback_error.clone()),
        };
        self.pending.into_iter().map(result).collect()
    }

    /// Verifies and counts the response of the member with the index `member`.
    pub(crate) fn on_response(&mut self, member: usize, evidence: AnswersWithProofs) -> Assessment {
        let AnswersWithProofs { answers, singles } = evidence;
        if answers.transactions.len() != self.pending.len() {
            return Assessment::Invalid(unproved(
                "the response has the wrong number of transactions",
            ));
        }
        let proved = match self.proved_positions(&answers) {
            Ok(proved) => proved,
            Err(error) => return Assessment::Invalid(error),
        };

        let mut others = Vec::new();
        for (index, settled) in answers.transactions.into_iter().enumerate() {
            match settled {
                Settled::Done(mut submitted)
                    if proved.binary_search(&index).is_ok() && self.is_about(index, &submitted) =>
                {
                    submitted.persistence = Wait::Durable;
                    submitted.certificate.clone_from(&answers.certificate);
                    self.pending[index].outcome.get_or_insert(Ok(submitted));
                }
                Settled::Done(_) | Settled::Refused(_) => others.push((index, settled)),
            }
        }

        let mut assessment = Assessment::Counted;
        // One certificate covers many transactions, so verify it only once.
        let mut verified: Option<&Certificate> = None;
        for &(index, ref settled) in &others {
            let result = match settled {
                Settled::Done(submitted) => {
                    let answer = Answer {
                        member,
                        submitted,
                        certificate: submitted
                            .certificate
                            .as_ref()
                            .or(answers.certificate.as_ref()),
                        proof: singles.get(&index),
                    };
                    self.count(index, &answer, &mut verified)
                }
                Settled::Refused(refused) if refused.sequence == self.pending[index].sequence => {
                    self.refuse(index, member, &refused.error)
                }
                Settled::Refused(_) => Assessment::Invalid(other_transaction()),
            };
            if !matches!(result, Assessment::Counted) {
                assessment = result;
            }
        }

        assessment
    }

    /// Verifies the Merkle proof that the response's results share, if it has one. Returns the
    /// positions of the results that it proves, in ascending order.
    fn proved_positions(&self, answers: &Answers) -> Result<Vec<usize>, ClientError> {
        let Some(proof) = &answers.proof else {
            return Ok(Vec::new());
        };
        let Some(certificate) = &answers.certificate else {
            return Ok(Vec::new());
        };
        if !self.rules.is_checked() {
            return Ok(Vec::new());
        }
        if proof.others.len() > self.pending.len() {
            return Err(unproved(
                "the response's proof leaves out more results than there are pending \
                 transactions",
            ));
        }

        let mut stated = Vec::with_capacity(self.pending.len());
        let mut blocks = Vec::with_capacity(self.pending.len());
        // Most transactions of a group have the same result, which is hashed only once.
        let mut previous = None;
        for ((place, settled), pending) in (0..).zip(&answers.transactions).zip(&self.pending) {
            if let Settled::Done(submitted) = settled
                && let Some(index) = submitted.index
                && let Some(result) = &submitted.result
                && !proof.others.contains(&place)
            {
                let cut = || unproved("the response's result is not in the stated encoding");
                let outcome = match previous {
                    Some((same, digest)) if same == result => digest,
                    Some(_) | None => shown_digest(result).ok_or_else(cut)?,
                };
                previous = Some((result, outcome));
                stated.push(receipts::Told {
                    place,
                    sequence: pending.sequence,
                    height: submitted.height,
                    index,
                    outcome,
                });
                blocks.push(submitted.block);
            }
        }

        let Some(highest) = stated.iter().map(|one| one.height).max() else {
            return Ok(Vec::new());
        };
        self.rules.certifies(certificate, highest)?;

        let origin = |place: u32| {
            let (group, index) = self.submission.origin(place as usize);
            (self.groups[group], index as u32)
        };
        let client = self.submission.client();
        let proved = proof.check_each(&client, origin, &stated, &certificate.ballot.digest);
        let proved = proved.map_err(unproved)?;
        if !blocks.into_iter().eq(proved.iter().copied().map(Some)) {
            return Err(unproved(
                "the response and its proof name different blocks for the same result",
            ));
        }

        Ok(stated.iter().map(|one| one.place as usize).collect())
    }

    /// Counts a rejection that applies to all of the submitted transactions.
    pub(crate) fn on_problem(&mut self, member: usize, problem: &Problem) -> Assessment {
        let mut assessment = Assessment::Counted;
        for index in 0..self.pending.len() {
            assessment = self.refuse(index, member, problem);
        }
        assessment
    }

    fn refuse(&mut self, index: usize, member: usize, problem: &Problem) -> Assessment {
        if problem.passes() {
            return Assessment::Deferred(problem.retry_after_ms, problem.message.clone());
        }

        // A correct member may lack a value that a slow one holds, and is about to pass on.
        let need = if problem.code == ProblemCode::ValueMissing {
            self.members_count
        } else {
            self.members_needed()
        };
        let pending = &mut self.pending[index];
        pending.refused.insert(member, problem.clone());

        let is_alike =
            |other: &&Problem| other.code == problem.code && other.status == problem.status;
        let alike = pending.refused.values().filter(is_alike);
        if alike.count() >= need && pending.outcome.is_none() {
            pending.outcome = Some(Err(if problem.status == 409 {
                ClientError::Conflict
            } else {
                ClientError::Refused {
                    problem: problem.clone(),
                }
            }));
            return Assessment::Counted;
        }

        Assessment::Deferred(None, problem.message.clone())
    }

    /// Returns whether `submitted` names the transaction at `index`.
    fn is_about(&self, index: usize, submitted: &Submitted) -> bool {
        submitted.client == self.submission.client()
            && submitted.sequence == self.pending[index].sequence
    }

    fn count<'b>(
        &mut self,
        index: usize,
        answer: &Answer<'b>,
        verified: &mut Option<&'b Certificate>,
    ) -> Assessment {
        if self.pending[index].outcome.is_some() {
            return Assessment::Counted;
        }
        if !self.is_about(index, answer.submitted) {
            return Assessment::Invalid(other_transaction());
        }

        let submitted = answer.submitted;
        if let Some(proof) = answer.proof
            && self.rules.is_checked()
        {
            let (group, _) = self.submission.origin(index);
            return match self.rules.check_transaction(
                proof,
                &self.submission.groups[group],
                &self.submission.bounds,
                submitted,
            ) {
                Ok(proved) => {
                    let expiry = self.expiry_in(proof, proved.sequence);
                    self.accept(index, answer.member, proved, expiry)
                }
                Err(error) => Assessment::Invalid(error),
            };
        }

        if self.submission.wait == Wait::Ordered {
            return self.accept(index, answer.member, ordered(submitted), None);
        }

        let certificate = if submitted.result.is_some() {
            answer.certificate
        } else {
            None
        };
        match certificate {
            Some(certificate) if *verified != Some(certificate) => {
                if let Err(error) = self.rules.certifies(certificate, submitted.height) {
                    return Assessment::Invalid(error);
                }
                *verified = Some(certificate);
            }
            Some(certificate) if certificate.ballot.height < submitted.height => {
                return Assessment::Invalid(unproved(
                    "the response's certificate is for a block before the one that contains the \
                     transaction",
                ));
            }
            None if self.submission.wait == Wait::Durable => {
                return Assessment::Deferred(None, "executed, but not certified yet".into());
            }
            Some(_) | None => {}
        }

        self.count_report(index, answer, certificate)
    }

    /// Returns the expiry of the attempt that executed, according to a verified `proof`.
    fn expiry_in(&self, proof: &TransactionProof, sequence: u64) -> Option<Height> {
        let transactions = proof.group.transactions(&self.submission.bounds).ok()?;
        let attempts = transactions
            .iter()
            .filter(|attempt| attempt.sequence == sequence);
        attempts.map(|attempt| attempt.expiry).min()
    }

    /// Accepts the result that one member gave, unless the ledger could forget the transaction
    /// while our attempt is still valid and only faulty members may have received that attempt.
    fn accept(
        &mut self,
        index: usize,
        member: usize,
        result: Submitted,
        remembered_until: Option<Height>,
    ) -> Assessment {
        let need = self.members_needed();
        let pending = &mut self.pending[index];
        if remembered_until >= self.submission.id_expiry {
            pending.outcome = Some(Ok(Box::new(result)));
            return Assessment::Counted;
        }

        pending.receivers.insert(member, result);
        if pending.receivers.len() >= need {
            // A faulty member can prove an earlier use of the id, which the ledger has forgotten.
            let newest = pending
                .receivers
                .values()
                .max_by_key(|submitted| submitted.height);
            pending.outcome = newest.map(|submitted| Ok(Box::new(submitted.clone())));
        }
        Assessment::Counted
    }

    fn count_report(
        &mut self,
        index: usize,
        answer: &Answer<'_>,
        certificate: Option<&Certificate>,
    ) -> Assessment {
        let member = answer.member;
        let claim = match self
            .rules
            .check_reply(answer.submitted, member, certificate.is_some())
        {
            Ok(claim) => claim,
            Err(error) => return Assessment::Invalid(error),
        };

        let rules = self.rules;
        let need = self.faults_and_one();
        let pending = &mut self.pending[index];
        // Keep only the newest claim per address and per member, so that no member is counted
        // twice.
        let is_other = |report: &Report| report.member != member && report.claim.who != claim.who;
        pending.reports.retain(is_other);
        pending.reports.push(Report {
            member,
            claim,
            certificate: certificate.cloned(),
            submitted: answer.submitted.clone(),
        });

        // Do not count the reply of a member that has left the committee in the meantime.
        let counts = |report: &&Report| {
            report.claim.statement == claim.statement
                && (!report.claim.is_signed || rules.is_on_committee(&report.claim.who))
        };
        let equal: Vec<&Report> = pending.reports.iter().filter(counts).collect();
        if let Some(result) = agreed(&equal, need, rules.is_checked()) {
            if self.submission.wait == Wait::Durable && result.persistence != Wait::Durable {
                return Assessment::Deferred(None, "executed, but not certified yet".into());
            }
            pending.outcome = Some(Ok(Box::new(result)));
        }

        Assessment::Counted
    }
}

/// Returns a transaction's result if at least `need` members report it. The caller must pass only
/// reports that agree on the position in the chain and on the result digest.
///
/// If the client verifies certificates (`is_checked`), one report with a certificate is enough to
/// mark the agreed result as durable.
fn agreed(reports: &[&Report], need: usize, is_checked: bool) -> Option<Submitted> {
    if reports.len() < need {
        return None;
    }

    let is_agreed = |is_same: &dyn Fn(&Submitted) -> bool| {
        let agreeing = reports.iter().filter(|report| is_same(&report.submitted));
        agreeing.count() >= need
    };
    // Members may truncate a long result, which then cannot be checked against its digest. In that
    // case the required number of members must also agree on the result's text.
    let is_confirmed = |report: &&&Report| {
        report.claim.is_whole || is_agreed(&|other| other.result == report.submitted.result)
    };
    let best = reports.iter().find(is_confirmed)?;

    let block = best.submitted.block;
    let is_block_agreed = block.is_some() && is_agreed(&|other| other.block == block);
    let certified = reports.iter().filter(|report| report.certificate.is_some());
    let is_durable = certified.clone().count() >= if is_checked { 1 } else { need };
    let certificate = certified
        .filter_map(|report| report.certificate.clone())
        .next();

    Some(Submitted {
        block: if is_block_agreed { block } else { None },
        persistence: if is_durable {
            Wait::Durable
        } else {
            Wait::Executed
        },
        certificate: if is_durable { certificate } else { None },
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

fn other_transaction() -> ClientError {
    unproved("the response is about a different transaction than the one submitted")
}
