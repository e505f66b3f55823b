//! Reads the log once, and checks each record.
//!
//! A block is valid if it links to the previous one, its body matches its header, and all of its
//! batches were logged before it. After a fault, execution stops but reading continues, so that one
//! run reports as many faults as possible.

use std::path::{Path, PathBuf};
use std::thread;

use bytes::Bytes;
use consortium_blocks::{BatchRef, Body, CheckedBatch, Group, Header};
use consortium_committee::{Certificate, Height, Kind, Opening};
use consortium_crypto::Digest;
use consortium_datadir::Tip;
use consortium_replica::log_records::{self, Name};
use consortium_replica::{Block, Record};
use consortium_storage::{
    self as storage, FrameDamage, LogError, Position, Report, StoreId, verify_log,
};

use super::batches::Batches;
use super::checkpoints::VerifiedSnapshots;
use super::compare::Compare;
use super::context::Context;
use super::findings::{Findings, Place, log_file};
use super::group::GroupSeen;
use super::locate;
use super::meter::OnBytes;
use super::replay::Replay;
use super::signatures::{Checker, Subject};
use super::views::Views;
use super::votes::{self, Checked, Votes};
use crate::archive::MissingBlocks;

/// The member's votes are remembered for this many blocks below the latest certified height, so
/// that a late conflicting vote in the log is still detected.
const PROMISES_KEPT: u64 = 4096;

/// The log to verify.
pub(super) struct Log {
    pub(super) dir: PathBuf,
    pub(super) store: StoreId,
    /// Whether a member is writing to it.
    pub(super) is_running: bool,
}

/// The result of verifying a log: the last valid block, and counts of what the log contained.
pub(super) struct Walked {
    pub(super) height: Height,
    pub(super) digest: Digest,
    pub(super) gaps: Vec<MissingBlocks>,
    pub(super) blocks: u64,
    pub(super) views: u64,
    pub(super) checkpoints: u64,
    pub(super) signatures: u64,
    pub(super) group: GroupSeen,
    pub(super) certified: Option<Height>,
    /// Whether a member was running on the directory.
    pub(super) is_running: bool,
    /// The state of the ledger and the application after the last valid block.
    pub(super) replay: Replay,
}

impl Walked {
    /// Returns the result for an empty chain.
    pub(super) fn nothing(context: &Context) -> Self {
        let replay = Replay::new(context);
        let (height, digest) = replay.good();
        Self {
            height,
            digest,
            gaps: Vec::new(),
            blocks: 0,
            views: 1,
            checkpoints: 0,
            signatures: 0,
            group: GroupSeen::new(&Views::of(context), 0),
            certified: None,
            is_running: false,
            replay,
        }
    }
}

/// Verifies the log. Fails only if its directory cannot be read.
pub(super) fn walk(
    context: &Context,
    log: &Log,
    compare: Option<Compare>,
    kept: &VerifiedSnapshots,
    findings: &mut Findings,
    on_bytes: OnBytes<'_>,
) -> Result<Walked, LogError> {
    if !log.dir.is_dir() {
        return Ok(Walked::nothing(context));
    }

    let is_pruned = is_pruned(&log.dir);
    let (walked, is_foreign, wrong, report) = thread::scope(|scope| {
        let (checker, workers) = Checker::start(scope);
        let mut walk = Walk::new(context, log, compare, checker, kept, findings, on_bytes);
        if is_pruned {
            walk.begin();
        }
        let report = verify_log(&log.dir, log.store, |record| {
            on_bytes(record.payload.len() as u64);
            walk.visit(record);
        });
        let (walked, is_foreign) = walk.finish();
        (walked, is_foreign, workers.join(), report)
    });

    let report = report?;
    if is_foreign {
        return Ok(walked);
    }

    if is_pruned && kept.bases.is_empty() {
        let what = "the file is missing: the log starts at a later one, and no valid snapshot \
                    covers the earlier blocks";
        findings.add(log_file(1), Place::Height(Height(1)), what);
    }
    report_damage(log, report, findings);
    for subject in wrong {
        report_signature(subject, findings);
    }
    Ok(walked)
}

/// Returns whether the first file of the log in `dir` is missing.
pub(super) fn is_pruned(dir: &Path) -> bool {
    crate::log_files::oldest(dir) > Some(1)
}

/// Reports damaged frames. A torn write at the end of the log is only a note.
fn report_damage(log: &Log, report: Report, findings: &mut Findings) {
    for problem in report.problems {
        let file = format!("log/{}", problem.file);
        let what = format!("byte {}: {}", problem.offset, problem.what);
        let number = problem.file.strip_suffix(".log");
        let number = number.and_then(|number| number.parse().ok());
        let offset = u32::try_from(problem.offset).unwrap_or(u32::MAX);
        let position = number.map(|file| Position { file, offset });
        let damage = position.and_then(|position| report.damage.get(&position));

        let is_torn = || {
            let path = log.dir.join(&problem.file);
            damage == Some(&FrameDamage::Checksum) && locate::is_torn(&path, problem.offset)
        };
        if problem.is_tail && (log.is_running || is_torn()) {
            findings.note(format!(
                "{file}, {what}: this is an unfinished write that was never durable"
            ));
            continue;
        }
        findings.add(file, position.map_or(Place::Tip, Place::At), what);
    }
}

/// Reports an invalid signature.
fn report_signature(subject: Subject, findings: &mut Findings) {
    let position = subject.position();
    let mut what = subject.fault().to_owned();
    let place = match subject {
        Subject::Batch(digest, _) => {
            what = format!("batch {digest}: {what}");
            Place::Batch(digest, position)
        }
        Subject::Inline(height, _) | Subject::Votes(height, _) => Place::Height(height),
    };
    let what = format!("record at byte {}: {what}", position.offset);
    findings.add(log_file(position.file), place, what);
}

/// The state of one pass over the log.
pub(super) struct Walk<'a> {
    pub(super) context: &'a Context,
    pub(super) findings: &'a mut Findings,
    pub(super) on_bytes: OnBytes<'a>,
    checker: Checker,
    pub(super) compare: Option<Compare>,
    pub(super) kept: &'a VerifiedSnapshots,
    /// The height of the snapshot from which the replay started. Blocks up to it are not executed.
    pub(super) base: Height,
    /// The last block that was checked without being executed.
    pub(super) passed: Option<(Header, Digest)>,
    pub(super) batches: Batches,
    pub(super) views: Views,
    pub(super) votes: Votes,
    pub(super) replay: Replay,
    /// The last block read.
    pub(super) last: Tip,
    counts: Counts,
    /// The position of the last record.
    end: Position,
    /// Whether the log belongs to another chain, which makes all other checks meaningless.
    is_foreign: bool,
}

#[derive(Default)]
struct Counts {
    blocks: u64,
    checkpoints: u64,
    rounds: u64,
    round_signatures: u64,
    certified: Option<Height>,
}

impl<'a> Walk<'a> {
    fn new(
        context: &'a Context,
        log: &Log,
        compare: Option<Compare>,
        checker: Checker,
        kept: &'a VerifiedSnapshots,
        findings: &'a mut Findings,
        on_bytes: OnBytes<'a>,
    ) -> Self {
        let header = context.genesis.header();
        let digest = header.digest();
        Self {
            context,
            findings,
            on_bytes,
            checker,
            compare,
            kept,
            base: Height(0),
            passed: None,
            batches: Batches::new(log),
            views: Views::of(context),
            votes: Votes::default(),
            replay: Replay::new(context),
            last: Tip { header, digest },
            counts: Counts::default(),
            end: Position { file: 0, offset: 0 },
            is_foreign: false,
        }
    }

    fn visit(&mut self, record: storage::Record<'_>) {
        self.end = record.position;
        if self.is_foreign {
            return;
        }

        match log_records::decode(record.kind, record.payload) {
            Ok(decoded) => self.take(decoded, record.position),
            Err(error) => {
                let height = self.last.header.height.next();
                self.findings.at(record.position, height, error);
            }
        }
    }

    fn take(&mut self, record: Record, position: Position) {
        self.meet(&record);
        let name = log_records::name(&record);
        match record {
            Record::Batch(bytes) => self.batch(name, bytes, position),
            Record::Block(block) => self.block(block, position),
            Record::Certificate(certificate) => self.certificate(&certificate, position),
            Record::Voter(view, promise) => {
                let checked = self.votes.promise(&self.views, view, &promise);
                self.on_checked(checked, position);
            }
            Record::Payload(height, payload) => {
                let checked = self
                    .votes
                    .payload(self.context, &self.views, height, &payload);
                self.on_checked(checked, position);
            }
            Record::Decision(decision) => {
                let checked = self.votes.decision(&self.views, &decision);
                self.on_checked(checked, position);
            }
            Record::Engine(_, bytes) => {
                if let Some(round) = self.finished_round(&bytes, position) {
                    self.counts.rounds += 1;
                    self.counts.round_signatures += round.signatures.len() as u64;
                }
            }
            Record::Fault(fault) => {
                let checked = votes::fault(self.context, &self.views, &fault);
                self.on_checked(checked, position);
            }
        }
    }

    fn on_checked(&mut self, checked: Checked, position: Position) {
        match checked {
            Ok((_, checks)) if checks.is_empty() => {}
            Ok((height, checks)) => self.checker.add(Subject::Votes(height, position), checks),
            Err((height, what)) => self.findings.at(position, height, what),
        }
    }

    pub(super) fn known(&mut self, name: Name, position: Position) {
        if let Some(compare) = &mut self.compare {
            compare.record(name, position);
        }
    }

    fn batch(&mut self, name: Name, bytes: Bytes, position: Position) {
        self.known(name, position);

        let chain = self.context.founders.chain();
        match CheckedBatch::decode(bytes.clone(), chain, &self.context.bounds) {
            Err(error) => {
                let height = self.last.header.height.next();
                let what = format!("batch: {error}");
                self.findings.at(position, height, what);
            }
            Ok((batch, checks)) => {
                if self.batches.take(batch.digest, &bytes, position) {
                    let subject = Subject::Batch(batch.digest, position);
                    self.checker.add(subject, checks);
                }
            }
        }
    }

    fn block(&mut self, block: Block, position: Position) {
        let height = block.header.height;
        let ours = *self.context.founders.chain();
        if block.header.chain != ours {
            let found = block.header.chain;
            let what = format!(
                "found a block of chain {found}, but the genesis file defines chain {ours}"
            );

            self.findings.clear();
            self.findings.at(position, height, what);
            self.is_foreign = true;
            self.compare = None;
            self.replay.stop();
            return;
        }

        self.counts.blocks += 1;
        self.counts.checkpoints += u64::from(matches!(block.body, Body::Checkpoint(_)));

        if height > self.last.header.height.next() {
            // If there is no snapshot, the gap is reported below.
            self.rebase(height);
        }
        if height <= self.base {
            return self.pass(&block, position);
        }

        let tip = self.last.header.height;
        if height <= tip {
            let what = format!("block {height} appears after block {tip}");
            return self.findings.at(position, height, what);
        }

        let digest = block.header.digest();
        let linked = self.check_parent(&block, digest);
        // Record the committee change even if this block does not link to the previous one, because
        // later blocks are signed by the new committee.
        let next_view = self.record_next_view(&block, digest, position);
        if let Err((at, what)) = linked.and(next_view) {
            self.findings.at(position, at, what);
            self.replay.stop();
        }

        self.last = Tip {
            header: block.header.clone(),
            digest,
        };
        self.known(Name::Block(height), position);

        match self.groups(&block, position) {
            Err(what) => {
                self.findings.at(position, height, what);
                self.replay.stop();
            }
            Ok(groups) if !self.replay.is_stopped() => self.apply(block, groups, position),
            Ok(_) => {}
        }
    }

    /// Checks that the block follows the previous one. The error gives the faulty height.
    fn check_parent(&mut self, block: &Block, digest: Digest) -> Result<(), (Height, String)> {
        let height = block.header.height;
        let want = self.last.header.height.next();

        self.votes
            .block(block, digest)
            .map_err(|what| (height, what))?;
        if height != want {
            let what = format!("block {want} is missing: block {height} is in its place");
            return Err((want, what));
        }

        let checked = self.views.check_next(&self.last, block);
        checked.map_err(|what| (height, what))
    }

    /// Records the view that the block starts, if it is a reconfiguration block.
    fn record_next_view(
        &mut self,
        block: &Block,
        digest: Digest,
        position: Position,
    ) -> Result<(), (Height, String)> {
        let Body::Reconfiguration(body) = &block.body else {
            return Ok(());
        };

        let height = block.header.height;
        let made = self.views.make(body, Opening { height, digest });
        let checks =
            made.map_err(|what| (height, format!("it does not define a valid view: {what}")))?;
        self.checker.add(Subject::Votes(height, position), checks);
        Ok(())
    }

    /// Returns the groups of transactions in a block's batches.
    fn groups(&mut self, block: &Block, position: Position) -> Result<Vec<Group>, String> {
        let chain = *self.context.founders.chain();
        let bounds = self.context.bounds;

        let mut groups = Vec::new();
        for batch in block.body.batches() {
            let digest = batch.digest();
            let (bytes, is_checked) = match batch {
                BatchRef::Inline(bytes) => {
                    self.batches.release(&digest);
                    (Some(bytes.clone()), self.batches.has(&digest))
                }
                BatchRef::Named(_) => (self.batches.give(&digest), true),
            };
            let bytes = bytes.ok_or_else(|| {
                format!("it refers to batch {digest}, which is not in the log before it")
            })?;

            let decoded = CheckedBatch::decode(bytes, &chain, &bounds);
            let (batch, checks) = decoded.map_err(|error| format!("batch {digest}: {error}"))?;
            if !is_checked {
                let subject = Subject::Inline(block.header.height, position);
                self.checker.add(subject, checks);
            }
            groups.extend(batch.groups);
        }
        Ok(groups)
    }

    fn apply(&mut self, block: Block, groups: Vec<Group>, position: Position) {
        let height = block.header.height;
        if let Err(error) = self.replay.inherit(self.context, self.on_bytes) {
            return self.findings.at(position, height, error);
        }

        match self.replay.apply(block, groups) {
            Err(what) => self.findings.at(position, height, what),
            Ok(applied) => {
                if let Some(compare) = &mut self.compare {
                    compare.applied(&applied, &self.replay, self.findings);
                }
            }
        }
    }

    fn certificate(&mut self, certificate: &Certificate, position: Position) {
        let ballot = certificate.ballot;
        let height = ballot.height;
        self.known(Name::Certificate(height), position);
        if height <= self.base {
            return;
        }

        let checks = self.views.certifier(&ballot).and_then(|view| {
            let checks = certificate.checks(view);
            checks.map_err(|error| error.to_string())
        });

        let checked = match checks {
            Err(what) => Err(format!("a certificate: {what}")),
            Ok(_) if ballot.kind != Kind::Persist => Err(format!(
                "the certificate of block {height} consists of {:?} votes, but only PERSIST \
                     votes can certify a block",
                ballot.kind
            )),
            Ok(checks) => match self.votes.header(height) {
                Some((_, header)) if header == ballot.digest => Ok(checks),
                Some((_, header)) => Err(format!(
                    "a certificate is for header {}, but the stored one is {header}",
                    ballot.digest
                )),
                // This certificate is for a block that started a view. The member copies such
                // certificates to newer log files, so the block itself need not appear earlier in
                // the log.
                None if self.views.is_opening(&ballot) => Ok(checks),
                None => Err(format!(
                    "the log has a certificate for block {height}, but not the block itself, \
                     which a member always writes before its certificate"
                )),
            },
        };

        let checks = match checked {
            Ok(checks) => checks,
            Err(what) => return self.findings.at(position, height, what),
        };

        self.checker.add(Subject::Votes(height, position), checks);
        self.counts.certified = self.counts.certified.max(Some(height));
        self.views.certified(&ballot);
        self.votes.forget_below(height.minus(PROMISES_KEPT));
    }

    /// Runs the checks that need the end of the log. Also returns whether the log belongs to
    /// another chain.
    fn finish(mut self) -> (Walked, bool) {
        let filled = self.compare.as_ref().map_or(Height(0), Compare::filled);
        if filled > self.last.header.height && !self.is_foreign {
            // The log has no blocks above the snapshot yet.
            self.rebase(filled.next());
        }

        if let Some(compare) = self.compare.take() {
            let newest = self.kept.bases.last().map(|held| held.taken.height);
            compare.finish(
                self.end,
                &self.replay,
                newest.unwrap_or_default(),
                self.findings,
            );
        }

        let (height, digest) = self.replay.good();
        let last = self.last.header.height;
        if self.replay.is_stopped() && !self.is_foreign {
            self.findings.note(format!(
                "blocks were executed up to height {height}, and their hash links were checked up \
                 to {last}"
            ));
        }

        let walked = Walked {
            height,
            digest,
            gaps: Vec::new(),
            blocks: self.counts.blocks,
            views: self.views.count(),
            checkpoints: self.counts.checkpoints,
            signatures: self.checker.finish() + self.kept.signatures + self.counts.round_signatures,
            group: GroupSeen::new(&self.views, self.counts.rounds),
            certified: self.counts.certified,
            is_running: false,
            replay: self.replay,
        };
        (walked, self.is_foreign)
    }
}
