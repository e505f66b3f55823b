//! Compares the local database with the rows that replaying the log would produce.
//!
//! It works on a copy of the database, because opening one can modify it. Each table is compared in
//! both directions, so missing, extra and differing rows are all found. `store::table_writer`
//! defines which rows should exist.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use consortium_application::Application;
use consortium_blocks::receipts::Frontier;
use consortium_blocks::{BatchRef, Body, codec};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::audit_notes::AUDIT_NOTES;
use consortium_datadir::store::index::{
    BATCHES, BLOCKS, CERTIFICATES, LONG_RESULTS, META, RESULTS, RUNS, SEQUENCES, row,
};
use consortium_datadir::store::receipt_tiles::TILES;
use consortium_datadir::store::result_rows::result_rows;
use consortium_datadir::store::saved_state::{PAGED, is_paged};
use consortium_datadir::store::state_runs::{self, NAMED};
use consortium_datadir::store::table_writer::{Boundary, REMEMBERED, STANDING, Standing};
use consortium_datadir::store::{self, ids};
use consortium_membership::register::Register;
use consortium_replica::ledger::{IdChunk, IdScope, Parts, remembered};
use consortium_replica::log_records::Name;
use consortium_replica::{Applied, Ledger};
use consortium_storage::{
    PAGE_FILE, Position, Range, TableError, TableOptions, Tables, copy_tables, open_tables,
    verify_tables,
};

use super::files::Scratch;
use super::findings::{Findings, Place, log_file};
use super::meter::OnBytes;
use super::receipt_tiles::{self, Span};
use super::replay::Replay;
use super::row_differences::{Cursor, Difference};
use super::saved_image::Summary;
use super::{VerifyError, long_results};

const CACHE_BYTES: u64 = 16 << 20;
/// The path that findings use if they do not concern a particular database file.
const FOLDER: &str = "tables";

/// The result of checking the database's files.
pub(super) enum Opened {
    /// The files are intact, so the rows can be compared.
    Ready(Box<Compare>),
    /// The files are damaged, and the findings say where.
    Damaged,
    /// There is no database.
    Absent,
    /// The database has no metadata, because restoring it from a snapshot was interrupted.
    Unfilled,
}

/// Checks the database's files, and opens a copy of them. Fails only if they cannot be read or
/// copied.
pub(super) fn open(
    dir: &Path,
    has_snapshot: bool,
    make: fn() -> Box<dyn Application>,
    scratch: &Scratch,
    findings: &mut Findings,
    on_bytes: OnBytes<'_>,
) -> Result<Opened, VerifyError> {
    if !dir.is_dir() {
        return Ok(Opened::Absent);
    }

    let report = verify_tables(dir, &scratch.folder("check"))?;
    let mut damaged = |file: String, what: String| {
        findings.add(format!("{FOLDER}/{file}"), Place::Tip, what);
        Ok(Opened::Damaged)
    };
    let Some(engine) = report.engine else {
        let Some(problem) = report.problems.into_iter().next() else {
            return damaged("ENGINE".into(), "the file is missing".into());
        };
        return damaged(problem.file, problem.what);
    };
    if !report.problems.is_empty() {
        for problem in report.problems {
            // If a problem names only the engine, attribute it to that engine's file.
            let file = match &problem.file[..] {
                "redb" => "tables.redb".into(),
                _ => problem.file,
            };
            let what = format!("byte {}: {}", problem.offset, problem.what);
            damaged(file, what)?;
        }
        return Ok(Opened::Damaged);
    }

    let target = scratch.folder(FOLDER);
    copy_tables(dir, &target).map_err(|source| VerifyError::Io {
        path: target.clone(),
        source,
    })?;

    let options = TableOptions {
        tables: store::TABLES.map(str::to_owned).to_vec(),
        cache_bytes: CACHE_BYTES,
    };
    let mut compare = match open_tables(&target, &engine, &options).and_then(Compare::new) {
        Ok(Ok(compare)) => compare,
        Ok(Err(what)) => return damaged(engine, what),
        Err(error) => return damaged(engine, error.to_string()),
    };
    if compare.standing.is_none() && has_snapshot {
        return Ok(Opened::Unfilled);
    }

    if is_paged(&*compare.tables).unwrap_or(false) {
        match Summary::of_image(make(), &*compare.tables, dir, compare.height, on_bytes) {
            Ok(image) => compare.image = Some(image),
            Err(what) => return damaged(PAGE_FILE.into(), what),
        }
    }

    if !report.is_sealed {
        findings.note(
            "the local database was not closed cleanly: every row was checked, but its \
             unused space was not",
        );
    }
    Ok(Opened::Ready(Box::new(compare)))
}

/// The database, and how far the comparison has got.
pub(super) struct Compare {
    tables: Box<dyn Tables>,
    /// The saved state, if the database contains an image of it.
    image: Option<Summary>,
    /// `None` if nothing has been committed yet.
    standing: Option<Standing>,
    /// The snapshot from which the database was restored, or height 0.
    restored: Boundary,
    /// How far the database has been pruned.
    pruned: Boundary,
    saved: Position,
    height: Height,
    blocks: Cursor,
    certificates: Cursor,
    certified: BTreeMap<Height, Position>,
    results: Cursor,
    long_results: long_results::Expected,
    sequences: Cursor,
    batches: Batches,
    found: Vec<Difference>,
    /// The blocks up to this height are not replayed. The database rows that their execution
    /// produced therefore cannot be compared.
    base: Option<Height>,
    /// Maps each log file to the height of the last block that needs a record in that file.
    needed: BTreeMap<u64, Height>,
    /// The membership list, and the Merkle frontier of the receipts, at the database's height. It
    /// is `None` until the replay has reached that height.
    reached: Option<(Arc<Register>, Frontier)>,
    /// The agreed ids at the same height.
    ids: Vec<Arc<IdChunk>>,
}

/// The batches in the part of the log that the database covers.
#[derive(Default)]
struct Batches {
    logged: BTreeMap<Digest, Position>,
    /// The batches that were logged twice, or were logged after a block had already included them.
    /// We do not check whether the database lists such a batch as waiting for a block, because that
    /// depends on timing.
    late: BTreeSet<Digest>,
    /// The batches that were included inline in a block before they got a log record of their own.
    inlined: BTreeSet<Digest>,
    /// The logged batches that were still waiting for a block at the database's height.
    open: BTreeSet<Digest>,
    /// The batches of retained blocks.
    needed: BTreeSet<Digest>,
}

impl Batches {
    fn logged(&mut self, digest: Digest, position: Position) {
        let is_repeated = self.logged.insert(digest, position).is_some();
        if is_repeated || self.inlined.contains(&digest) {
            self.late.insert(digest);
        }
        self.open.insert(digest);
    }

    /// Records that a block refers to this batch. Returns its position if it was logged and no
    /// earlier block referred to it.
    fn named(&mut self, digest: Digest) -> Option<Position> {
        let was_open = self.open.remove(&digest);
        let Some(position) = self.logged.get(&digest).copied() else {
            self.inlined.insert(digest);
            return None;
        };
        was_open.then_some(position)
    }
}

impl Compare {
    /// Starts a comparison. The inner error says why the database's metadata is unusable.
    fn new(tables: Box<dyn Tables>) -> Result<Result<Self, String>, TableError> {
        let standing: Option<Standing> = match tables.get(META, STANDING)? {
            None => None,
            Some(row) => match codec::decode(&row, codec::ENCODED_BYTES_MAX) {
                Ok(standing) => Some(standing),
                Err(error) => return Ok(Err(format!("table {META}, metadata: {error}"))),
            },
        };

        let start = Position { file: 0, offset: 0 };
        let tip = standing.as_ref().map(|standing| standing.parts.tip.height);
        let cursor = |table| Cursor::new(table, Range::all());
        let pruned = standing
            .as_ref()
            .map(|standing| standing.pruned)
            .unwrap_or_default();
        let floor = pruned.height;

        let mut compare = Self {
            saved: standing.as_ref().map_or(start, Standing::saved),
            height: tip.unwrap_or(Height(0)),
            restored: standing
                .as_ref()
                .map(|standing| standing.base)
                .unwrap_or_default(),
            pruned,
            standing,
            tables,
            image: None,
            blocks: cursor(BLOCKS),
            certificates: cursor(CERTIFICATES),
            certified: BTreeMap::new(),
            results: cursor(RESULTS),
            long_results: long_results::Expected::default(),
            sequences: cursor(SEQUENCES),
            batches: Batches::default(),
            found: Vec::new(),
            needed: BTreeMap::new(),
            base: None,
            reached: None,
            ids: Vec::new(),
        };

        if floor > Height(0) {
            // Skip the pruned heights, because leftovers there are harmless. The log may still
            // contain their records, and a crash may have left their rows. Also, the certificate
            // that started the current view is copied to newer log files, so it remains after its
            // block is pruned.
            let above = floor.next().0.to_be_bytes();
            compare.blocks.start_at(&above);
            compare.certificates.start_at(&above);
            compare.skip(floor, pruned.receipts);
        }
        Ok(Ok(compare))
    }

    /// Continues the comparison after the replay has jumped to a snapshot.
    pub(super) fn rebase(&mut self, replay: &Replay, findings: &mut Findings) {
        let tip = replay.ledger().tip();
        self.skip(tip.height, tip.receipts.size);
        self.compare_state(tip.height, replay, findings);
        self.report(tip.height, findings);
    }

    /// Skips the rows that result from executing the blocks up to `height`. `receipts` is the
    /// number of receipts up to that block.
    fn skip(&mut self, height: Height, receipts: u64) {
        if self.base.is_some_and(|base| base >= height) {
            return;
        }

        self.base = Some(height);
        self.results.start_at(&height.next().0.to_be_bytes());
        self.sequences.start_at(&receipts.to_be_bytes());
    }

    /// Returns the height of the snapshot that the database was restored from.
    pub(super) fn filled(&self) -> Height {
        self.restored.height
    }

    /// Notes which database row should point to this log record. A block's row is compared now, and
    /// the rows of certificates and batches are compared later.
    pub(super) fn record(&mut self, name: Name, position: Position) {
        if position > self.saved {
            return;
        }

        let value = row(position);
        if let Name::Block(height) | Name::Certificate(height) = name {
            self.need(position.file, height);
        }
        match name {
            Name::Block(height) => {
                let key = height.0.to_be_bytes();
                self.blocks
                    .expect(&*self.tables, &key, &value, &mut self.found);
            }
            // A certificate may be copied to a newer log file before pruning, and the database
            // points to the last copy.
            Name::Certificate(height) => {
                self.certified.insert(height, position);
            }
            Name::Batch(digest) => self.batches.logged(digest, position),
            Name::Nameless => {}
        }
    }

    /// Compares the database's rows for the next block with the results of replaying that block.
    /// The replay must have just executed the block.
    pub(super) fn applied(&mut self, applied: &Applied, replay: &Replay, findings: &mut Findings) {
        let height = applied.block.header.height;
        if height > self.height {
            return;
        }

        for digest in applied.block.body.batches().map(BatchRef::digest) {
            if height > self.pruned.height {
                self.batches.needed.insert(digest);
            }
            if let Some(position) = self.batches.named(digest) {
                self.need(position.file, height);
            }
        }

        // The log can reach further back than a database that was rebuilt from a snapshot.
        let results = if height > self.pruned.height {
            self.long_results.note(&*self.tables, applied)
        } else {
            Vec::new()
        };
        for (key, value) in result_rows(height, &results) {
            self.results
                .expect(&*self.tables, &key, &value, &mut self.found);
        }

        if let Some(first) = applied.receipts.first() {
            let key = first.sequence.to_be_bytes();
            let value = height.0.to_be_bytes();
            self.sequences
                .expect(&*self.tables, &key, &value, &mut self.found);
        }

        self.compare_state(height, replay, findings);
        self.report(height, findings);
    }

    /// Compares the database's state with the replayed state, if the replay's `height` equals the
    /// database's height.
    fn compare_state(&mut self, height: Height, replay: &Replay, findings: &mut Findings) {
        if height != self.height {
            return;
        }

        let ledger = replay.ledger();
        self.state(replay, findings);
        self.parts(ledger, findings);
        self.memory(ledger, findings);

        let edge = ledger.parts().frontier.clone();
        self.reached = Some((Arc::clone(ledger.register()), edge));
        self.ids = ledger.id_chunks();
    }

    /// Notes the batches of a block that the replay skips because it starts from a later snapshot.
    /// The database must still have rows for those batches.
    pub(super) fn passed(&mut self, height: Height, body: &Body) {
        if height > self.height || height <= self.pruned.height {
            return;
        }

        for digest in body.batches().map(BatchRef::digest) {
            self.batches.needed.insert(digest);
            self.batches.named(digest);
        }
    }

    fn need(&mut self, file: u64, height: Height) {
        let needed = self.needed.entry(file).or_default();
        *needed = height.max(*needed);
    }

    /// Reports a fault of the database at its own height.
    fn fault(&self, findings: &mut Findings, what: String) {
        findings.add(FOLDER, Place::Height(self.height), what);
    }

    /// Compares the application's entries in the database with those in the replayed state.
    fn state(&mut self, replay: &Replay, findings: &mut Findings) {
        if let Some(saved) = &self.image {
            if let Some(part) = saved.difference(&Summary::of(replay.application(), &|_| ())) {
                let what = format!("table {RUNS}: the replay gives a different {part}");
                self.fault(findings, what);
            }
            return;
        }

        let found = match state_runs::entries(&*self.tables) {
            Ok(found) => found,
            Err(error) => return self.found.push(Difference::unreadable(RUNS, &error)),
        };

        let entries: BTreeMap<_, _> = replay.application().entries().collect();
        let mut cursor = Cursor::over(RUNS, found);
        for (key, value) in &entries {
            cursor.expect(&*self.tables, key, value, &mut self.found);
        }
        cursor.finish(&*self.tables, &mut self.found);
    }

    /// Compares the ledger state in the database's metadata with the replayed `ledger`.
    fn parts(&self, ledger: &Ledger, findings: &mut Findings) {
        let Some(Standing { parts, .. }) = &self.standing else {
            return;
        };
        let Parts {
            tip,
            checkpoint,
            reconfiguration,
            frontier,
            views,
            marks,
            snapshots,
        } = ledger.parts();

        let fields = [
            ("tip", *tip == parts.tip),
            ("last checkpoint", *checkpoint == parts.checkpoint),
            (
                "last reconfiguration",
                *reconfiguration == parts.reconfiguration,
            ),
            (
                "right edge of the receipt log's Merkle tree",
                *frontier == parts.frontier,
            ),
            ("view", *views == parts.views),
            ("set of recent blocks", *marks == parts.marks),
            ("snapshot that is due", *snapshots == parts.snapshots),
        ];

        for (field, _) in fields.iter().filter(|(_, is_same)| !is_same) {
            let what = format!("table {META}, metadata: the replay gives a different {field}");
            self.fault(findings, what);
        }
    }

    /// Checks that the database and the replay agree on which executed transactions have not
    /// expired yet. The database is read in the same way as at startup.
    fn memory(&self, ledger: &Ledger, findings: &mut Findings) {
        let mut add = |what: String| {
            let what = format!("table {RESULTS}, remembered transactions: {what}");
            self.fault(findings, what);
        };

        let found = store::remembered(&*self.tables, self.height, ledger.parameters(), &|| true);
        let found = match found {
            Ok(Ok((found, _))) => found,
            Ok(Err(what)) => return add(what),
            Err(error) => return add(error.to_string()),
        };

        for ((client, number), executed) in found.iter() {
            let is_same = ledger
                .executed(&client, number)
                .is_some_and(|ours| ours == remembered(&executed));
            if !is_same {
                add(format!(
                    "a different result for transaction {number} of client {client}"
                ));
            }
        }

        let have = found.len();
        let want = ledger.remembered();
        if have != want {
            add(format!(
                "{have} results are stored, but replaying the log gives {want}"
            ));
        }
    }

    /// Reports the differences found so far, at `height` unless a row's key gives its own height.
    fn report(&mut self, height: Height, findings: &mut Findings) {
        for difference in self.found.drain(..) {
            let named = match (difference.table, &difference.key) {
                (BLOCKS | CERTIFICATES | RESULTS, Some(key)) => key.first_chunk(),
                _ => None,
            };
            let place = named.map_or(height, |bytes| Height(u64::from_be_bytes(*bytes)));
            findings.add(FOLDER, Place::Height(place), difference.to_string());
        }
    }

    /// Checks the database's metadata: the snapshot that it was restored from, the pruning
    /// boundary, and the first log file that startup reads. `newest` is the height of the newest
    /// trusted snapshot.
    fn check_boundaries(&self, newest: Height, findings: &mut Findings) {
        let base = self.restored.height;
        if base > newest || (base == Height(0) && self.restored.receipts != 0) {
            let what = format!(
                "table {META}: the database says that it was restored from a snapshot at \
                 height {base}, but this member has no such snapshot"
            );
            self.fault(findings, what);
        }

        let floor = self.pruned.height;
        let gone = self.pruned.receipts;
        if floor < base || (floor == Height(0) && gone != 0) {
            let what = format!(
                "table {META}: the database says that it was pruned up to block {floor} \
                 ({gone} receipts), which contradicts its other metadata"
            );
            self.fault(findings, what);
        }

        if let Some(standing) = &self.standing
            && standing.settled > standing.saved.0
        {
            let settled = standing.settled;
            let what = format!(
                "table {META}: the next start would skip the log files before file {settled}, \
                 but the database has not applied all of them"
            );
            self.fault(findings, what);
        }

        if let Some(floor) = self.base
            && floor > newest
        {
            let what = format!(
                "table {BLOCKS}: the blocks up to {floor} are pruned, but no snapshot covers them"
            );
            findings.add(FOLDER, Place::Height(floor), what);
        }
    }

    /// Finishes the comparison. `end` is the position of the log's last record, and `newest` is the
    /// height of the newest trusted snapshot.
    pub(super) fn finish(
        mut self,
        end: Position,
        replay: &Replay,
        newest: Height,
        findings: &mut Findings,
    ) {
        let tip = replay.good().0;
        self.check_boundaries(newest, findings);
        self.report(tip, findings);

        if self.saved > end {
            let saved = self.saved;
            let place = Place::Height(tip.next());
            let what = format!(
                "the local database has applied the log record at {saved}, but the log ends at \
                 {end}"
            );
            return findings.add(log_file(saved.file), place, what);
        }

        if self.height > tip {
            if !replay.is_stopped() {
                let what = format!(
                    "the local database is at height {}, but the log ends below that",
                    self.height
                );
                self.fault(findings, what);
            }
            findings.note(format!(
                "the local database is at height {}, but was compared with the log only up to \
                 height {tip}",
                self.height
            ));
            return;
        }

        let tables = &*self.tables;
        let found = &mut self.found;
        for (height, position) in &self.certified {
            let key = height.0.to_be_bytes();
            let value = row(*position);
            self.certificates.expect(tables, &key, &value, found);
        }
        for cursor in [
            &mut self.blocks,
            &mut self.certificates,
            &mut self.results,
            &mut self.sequences,
        ] {
            cursor.finish(tables, found);
        }

        let was_replayed = |height| Some(height) > self.base && height <= self.height;
        if let Err(error) = self.long_results.compare(tables, was_replayed, found) {
            found.push(Difference::unreadable(LONG_RESULTS, &error));
        }

        if let Some(base) = self.base {
            findings.note(format!(
                "the blocks up to {base} are pruned, so their rows in {RESULTS} and {SEQUENCES} \
                 were checked only against their checksums, and their leftover rows in {BLOCKS} \
                 and {CERTIFICATES} were ignored"
            ));
        }

        if let Some((register, edge)) = self.reached.take() {
            self.tiles(&edge, findings);
            self.meta(&register);
        } else if self.standing.is_some() && !replay.is_stopped() {
            findings.note(format!(
                "the local database is at height {}, below the snapshot from which the log can be \
                 replayed, so its state was not compared",
                self.height
            ));
        }

        self.batch_rows(findings);
        self.report(self.height, findings);
    }

    /// Compares the stored Merkle tree of receipts with `edge`, the Merkle frontier that the replay
    /// produced.
    fn tiles(&mut self, edge: &Frontier, findings: &mut Findings) {
        let span = Span {
            edge,
            base: self.restored.receipts,
            has_grown: self.height > self.restored.height,
            pruned: self.pruned.receipts,
        };

        match receipt_tiles::compare(&*self.tables, &span, &mut self.found) {
            Ok(false) => {}
            Ok(true) => findings.note(
                "a stored row of the receipts' Merkle tree differs from the log replay, so it \
                 was not used to check the lower levels of the tree",
            ),
            Err(error) => self.found.push(Difference::unreadable(TILES, &error)),
        }
    }

    fn meta(&mut self, register: &Register) {
        let mut cursor = Cursor::new(META, Range::all());

        // The rows of the membership list sort first. They exist only if the list has changed since
        // genesis or was restored from a snapshot.
        if register.is_touched() || self.filled() > Height(0) {
            for (key, value) in register.to_table_rows() {
                cursor.expect(&*self.tables, key, &value, &mut self.found);
            }
        }

        // The notes on the audit trail are only for display. The other rows were already checked
        // indirectly, by comparing the data that they point to.
        for name in [AUDIT_NOTES, REMEMBERED, NAMED, PAGED] {
            match self.tables.get(META, name) {
                Ok(None) => {}
                Ok(Some(value)) => cursor.expect(&*self.tables, name, &value, &mut self.found),
                Err(error) => self.found.push(Difference::unreadable(META, &error)),
            }
        }

        if let Some(standing) = &self.standing {
            // The fields of this metadata row have already been compared, so here we only look for
            // extra rows.
            let value = codec::encode(standing);
            cursor.expect(&*self.tables, STANDING, &value, &mut self.found);
        }

        for chunk in &self.ids {
            let key = ids::key(IdScope::Agreed, chunk.number());
            cursor.expect(&*self.tables, &key, &chunk.to_bytes(), &mut self.found);
        }

        // The local ids depend on when the member started, so a replay cannot reproduce them. The
        // cursor itself reports a table that cannot be read.
        let local = ids::rows(&*self.tables, IdScope::Local).map_while(Result::ok);
        for (key, value) in local.flatten() {
            cursor.expect(&*self.tables, &key, &value, &mut self.found);
        }
        cursor.finish(&*self.tables, &mut self.found);
    }

    fn batch_rows(&mut self, findings: &mut Findings) {
        let mut cursor = Cursor::new(BATCHES, Range::all());
        let kept = self.kept_from();
        let open = self.standing.iter().flat_map(|standing| &standing.open);
        let open: BTreeSet<Digest> = open.map(|(digest, _)| *digest).collect();

        for (digest, position) in &self.batches.logged {
            let value = row(*position);
            // If the database was restored from a snapshot, a batch must have a row only if a
            // retained block needs it or it is still waiting for a block.
            let is_named = self.batches.needed.contains(digest) || open.contains(digest);
            let is_due = self.filled() == Height(0) || is_named;
            if position.file >= kept && is_due {
                cursor.expect(&*self.tables, digest.as_bytes(), &value, &mut self.found);
            } else {
                cursor.meets(&*self.tables, digest.as_bytes(), &value, &mut self.found);
            }
        }
        cursor.finish(&*self.tables, &mut self.found);

        let Some(standing) = &self.standing else {
            return;
        };

        let is_whole = standing.pruned.height == Height(0);
        let needed: Vec<(u64, Height)> = self
            .needed
            .iter()
            .map(|(file, height)| (*file, *height))
            .collect();
        if is_whole && self.batches.late.is_empty() && needed != standing.needed {
            let what = format!(
                "table {META}, log files: the stored list of needed files differs from the one \
                 that the replay produces"
            );
            self.fault(findings, what);
        }

        let open: BTreeMap<Digest, (u64, u32)> = standing.open.iter().copied().collect();
        let Batches { logged, late, .. } = &self.batches;
        // A batch that is not in any block may be missing from the database, because pruning
        // drops batches that will never be ordered.
        let missing = self
            .batches
            .open
            .iter()
            .filter(|digest| is_whole && !open.contains_key(digest));
        let extra = open.iter().filter(|(digest, (file, offset))| {
            let position = Position {
                file: *file,
                offset: *offset,
            };
            !self.batches.open.contains(digest) || logged.get(digest) != Some(&position)
        });
        let wrong = missing.chain(extra.map(|(digest, _)| digest));
        for digest in wrong.filter(|digest| !late.contains(digest)) {
            let what = format!(
                "table {META}, open batches: the database and the log replay disagree about \
                 batch {digest}"
            );
            self.fault(findings, what);
        }
    }

    /// Returns the number of a log file. Every batch in this file or a later file must have a
    /// database row. Earlier log files may still exist although pruning has already deleted the
    /// rows of their batches.
    fn kept_from(&self) -> u64 {
        let Some(standing) = &self.standing else {
            return 0;
        };
        let floor = standing.pruned.height;
        if floor == Height(0) {
            return 0;
        }

        let used = standing.needed.iter().filter(|(_, height)| *height > floor);
        let files = used.map(|(file, _)| *file);
        let open = standing.open.iter().map(|(_, (file, _))| *file);
        files.chain(open).fold(standing.settled, u64::min)
    }
}
