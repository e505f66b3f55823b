//! The oracle `closing`, which checks that closed data is never changed or lost.
//!
//! When a correct member has first sealed a closing, the oracle copies its pages and notes its
//! entries. From then on, each correct member must prove exactly those entries with the copy, and
//! must never prove one absent. No member may drop rows before f + 1 copies have been confirmed.
//! From format 5, nothing is frozen without its writers' consent, and a cancelled closing drops
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::{Reader, Signer, Signers, kv};
use consortium_blocks::Feature;
use consortium_crypto::Digest;
use consortium_records::closed::{PageId, Source};
use consortium_records::{Closing, Entry, Operation, Phase, Query, Range, Version};
use consortium_replica::Execute;
use consortium_sim::{ExecutedBlock, Findings};

/// The result of a check, with the end of a sentence about the prefix if it has failed.
type Verdict = Result<(), String>;

/// What the oracle knows about one closing.
struct Book {
    content: Option<Digest>,
    entries: Vec<Entry>,
    /// Whether any member has begun to drop it.
    is_dropped: bool,
    /// Whether any member has removed its closing.
    is_cancelled: bool,
}

/// The closings by their prefixes and the heights at which they began, and a copy of their pages.
#[derive(Default)]
pub(crate) struct Books {
    books: BTreeMap<(Bytes, u64), Book>,
    pages: BTreeMap<Digest, Bytes>,
    /// The heights at which each company has sent a consent for a prefix, from format 7.
    consents: BTreeMap<Bytes, BTreeSet<(u64, String)>>,
}

impl Books {
    /// Checks the closings of a member that has just executed a block.
    pub(crate) fn judge_block(&mut self, executed: &ExecutedBlock<'_>, findings: &mut Findings) {
        let index = executed.member;
        let block = executed.block;
        let reader = executed.application.reader();
        let source = Source::of(&*reader).expect("the application must be records");

        let all = source.answer(&Query::Closings(Range::of("")), &|_| None);
        let all = all.expect("the records of closings are never dropped");

        let height = block.height;
        let mut verdicts = self.judge_cancelled(&source, block);
        if !verdicts.is_empty() {
            findings.count("closings cancelled");
        }

        self.note_consents(block);
        let needs_consent = block.signers.rules().has(Feature::AgreedClosings);
        for closing in &all.closings {
            if needs_consent && closing.closed_by.height == height.0 {
                let consenting = self.consenting(closing);
                if !consenting.is_empty() {
                    findings.count("closings frozen by agreement");
                }
                let verdict = judge_consent(&source, closing, &consenting, &block.signers);
                verdicts.push((closing.prefix.clone(), verdict));
            }
        }

        // Finished closings take turns.
        let turn = (block.height.0 as usize).checked_rem(all.closings.len());
        for (place, closing) in all.closings.iter().enumerate() {
            let is_due = match closing.phase {
                Phase::Sealing => false,
                Phase::Closed => Some(place) == turn || self.is_waiting(closing),
                Phase::Copying | Phase::Dropping | _ => true,
            };
            if closing.phase == Phase::Dropping {
                findings.count("blocks that leave a closing partly dropped");
            }
            if !is_due {
                continue;
            }

            match self.judge(&*reader, &source, closing, &block.signers) {
                Ok(true) => findings.count("closings dropped"),
                Ok(false) => {}
                Err(why) => verdicts.push((closing.prefix.clone(), Err(why))),
            }
        }

        for (prefix, verdict) in verdicts {
            if let Err(why) = verdict {
                let what = format!("{prefix:?} {why} at member {index} in block {height}");
                findings.breaks("closing", what);
            }
        }
    }

    /// Checks one sealed closing in the state of `reader`. Returns whether it is the first state in
    /// which that closing drops rows.
    fn judge(
        &mut self,
        reader: &dyn Reader,
        source: &Source,
        closing: &Closing,
        signers: &Signers,
    ) -> Result<bool, String> {
        let name = (closing.prefix.clone(), closing.closed_by.height);
        if !self.books.contains_key(&name) {
            let batch = source.pages(&closing.prefix, &[], usize::MAX, &|_| None);
            let pages = batch.map_err(|error| format!("cannot be copied: {error}"))?;
            let pages = pages.pages.into_iter();
            self.pages
                .extend(pages.map(|page| (page.id.digest, page.bytes)));
        }

        let fetch = |id: &PageId| self.pages.get(&id.digest).cloned();
        let answer = source.answer(&Query::List(Range::of(name.0.clone()), None), &fetch);
        let entries = answer.map_err(|error| format!("is lost: {error}"))?.entries;

        let book = self.books.entry(name).or_insert_with(|| Book {
            content: closing.content,
            entries: entries.clone(),
            is_dropped: false,
            is_cancelled: false,
        });
        if book.content != closing.content || book.entries != entries {
            return Err("has changed".into());
        }

        for entry in &entries {
            let read = kv::Operation::Get { key: &entry.key }.to_bytes();
            let read = read.expect("a stored key must be within the size limit");
            if reader.query(&read).is_ok_and(|value| value == [0]) {
                return Err(format!("lets {:?} read as absent", entry.key));
            }
        }

        if closing.phase < Phase::Dropping || book.is_dropped {
            return Ok(false);
        }
        book.is_dropped = true;
        if book.is_cancelled {
            return Err("is dropped although it was cancelled".into());
        }

        let confirmed = closing.confirmations.iter();
        let confirmed = Vec::from_iter(
            confirmed.filter(|confirmation| signers.is_member(&confirmation.member)),
        );
        let copies = BTreeSet::from_iter(
            confirmed
                .iter()
                .flat_map(|confirmation| &confirmation.location),
        );
        // No run lasts long enough for a closing to stop waiting for a member.
        let voters = signers.members().len();
        if copies.len() <= (voters - 1) / 3 || confirmed.len() < voters {
            return Err(format!("is dropped after only {confirmed:?}"));
        }
        Ok(true)
    }

    /// Checks the closings that began up to `block`, but are missing from the state `source` after
    /// it. Returns the prefixes of those that no earlier state lacked, with the verdicts.
    fn judge_cancelled(&mut self, source: &Source, block: &Execute) -> Vec<(Bytes, Verdict)> {
        let mut signers = (0..block.operations.len()).map(|index| block.signers.of(index));
        let has_vote = signers.any(|signer| *signer == Signer::Vote);

        let mut verdicts = Vec::new();
        for ((prefix, since), book) in &mut self.books {
            if book.is_cancelled || *since > block.height.0 {
                continue;
            }
            let closing = source.closing_of(prefix);
            if closing.is_some_and(|closing| closing.closed_by.height == *since) {
                continue;
            }
            book.is_cancelled = true;

            // The bookkeepers never delete a key, but a vote can remove its writer's account.
            let is_lost = |entry: &Entry| {
                let answer = source.answer(&Query::Get(entry.key.clone(), None), &|_| None);
                !answer.is_ok_and(|answer| !answer.entries.is_empty())
            };
            let verdict = if book.is_dropped || (!has_vote && book.entries.iter().any(is_lost)) {
                Err("has lost entries although it was cancelled".into())
            } else {
                Ok(())
            };
            verdicts.push((prefix.clone(), verdict));
        }
        verdicts
    }

    fn note_consents(&mut self, block: &Execute) {
        for (index, operation) in block.operations.iter().enumerate() {
            if let Ok(Operation::AdvanceClosing { prefix, consent }) =
                Operation::from_bytes(operation)
                && let Some((company, _)) = block.signers.of(index).member().zip(consent)
            {
                let consents = self.consents.entry(prefix).or_default();
                consents.insert((block.height.0, company.to_owned()));
            }
        }
    }

    /// Returns the companies that have consented to `closing`, each with the height of that.
    /// Before format 7, a consent covered later writes too.
    fn consenting(&self, closing: &Closing) -> Vec<(u64, String)> {
        let height = closing.closed_by.height;
        let sent = self.consents.get(&closing.prefix).into_iter().flatten();
        let sent = sent.filter(|(sent_at, _)| *sent_at <= height).cloned();
        let confirmed = closing.confirmations.iter();
        sent.chain(confirmed.map(|confirmation| (height, confirmation.member.clone())))
            .collect()
    }

    /// Returns whether no member has been seen dropping `closing`.
    fn is_waiting(&self, closing: &Closing) -> bool {
        let name = (closing.prefix.clone(), closing.closed_by.height);
        self.books.get(&name).is_none_or(|book| !book.is_dropped)
    }
}

/// Checks that the members whose entries `closing` has just frozen agreed after the last write.
fn judge_consent(
    source: &Source,
    closing: &Closing,
    consenting: &[(u64, String)],
    signers: &Signers,
) -> Verdict {
    let answer = source.answer(
        &Query::List(Range::of(closing.prefix.clone()), None),
        &|_| None,
    );

    // Dropping can begin in the same block, in which case `judge` reports what is missing.
    let entries = answer.map(|answer| answer.entries).unwrap_or_default();
    let versions = entries.iter().filter_map(|entry| entry.version.as_ref());
    let written_at = versions.clone().map(|version| version.height).max();
    for writer in versions.flat_map(Version::signers) {
        let mut consents = consenting.iter();
        let has_agreed = closing.closed_by.signer.as_deref() == Some(writer)
            || consents.any(|(height, company)| company == writer && Some(*height) >= written_at);
        if signers.is_member(writer) && !has_agreed {
            return Err(format!("is frozen without the consent of {writer}"));
        }
    }
    Ok(())
}
