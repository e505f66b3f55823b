//! Checks every byte of a log directory without modifying it.
//!
//! A flipped bit is detected anywhere in a log file or a ready spare: in headers, records, padding,
//! marks or preallocated zeros. Only `spare-*.stale` files are skipped, because they contain pruned
//! data that is about to be zeroed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::error::{LogError, failed};
use super::frame::{self, FILE_HEADER_BYTES, FileHeader, FrameDamage, Salt, Scan, is_zero};
use super::log::{Position, Record, log_name, log_numbers};
use super::medium::{Directory, Medium, MediumFile};
use super::recovery::{TRUNCATED, is_truncated, read_header};
use super::store::StoreId;

/// A corrupt or missing part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The name of the file within the directory.
    pub file: String,
    /// The byte offset in the file.
    pub offset: u64,
    /// A description of the problem.
    pub what: String,
    /// Whether this may be an unfinished write rather than damage. That is possible at the end of
    /// the last log file, beyond the records that are known to be durable. It is also possible in
    /// the header of a preallocated spare file. A running writer causes such problems briefly, and
    /// opening the log removes them.
    pub is_tail: bool,
}

/// The result of verifying a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The number of readable records.
    pub records: u64,
    /// The number of log files.
    pub files: u64,
    /// All problems, ordered by file and offset.
    pub problems: Vec<Problem>,
    /// The kind of damage behind each unreadable record.
    pub damage: BTreeMap<Position, FrameDamage>,
}

/// Verifies the log in `dir` and passes every readable record to `visit`, in order.
///
/// The log may be written concurrently. The records are then a consistent prefix of it, and the
/// writer can only cause problems with [`Problem::is_tail`] set.
///
/// # Errors
///
/// Fails only if the directory cannot be listed.
pub fn verify_log(
    dir: &Path,
    store: StoreId,
    mut visit: impl FnMut(Record<'_>),
) -> Result<Report, LogError> {
    let medium = Directory::read_only(dir);
    verify_on(&medium, store, &mut visit)
}

/// Like [`verify_log`], but on any medium.
pub(super) fn verify_on<M: Medium>(
    medium: &M,
    store: StoreId,
    visit: &mut dyn FnMut(Record<'_>),
) -> Result<Report, LogError> {
    let mut names = medium.names().map_err(failed("directory", "list"))?;
    names.sort_unstable();
    let numbers = log_numbers(&names);

    let mut check = Check {
        store,
        visit,
        report: Report::default(),
    };

    for (index, file) in numbers.iter().enumerate() {
        let before = check.report.problems.len();
        let next = numbers.get(index + 1).copied();
        check.log_file(medium, *file, next);
        if next.is_some_and(|next| next != file + 1) {
            check.problem(log_name(file + 1), 0, "the file is missing".into(), false);
        }
        check.discard_if_gone(medium, &log_name(*file), before);
    }

    for name in names.iter().filter(|name| name.ends_with(".ready")) {
        let before = check.report.problems.len();
        check.spare(medium, name);
        check.discard_if_gone(medium, name, before);
    }

    Ok(check.report)
}

struct Check<'a> {
    store: StoreId,
    visit: &'a mut dyn FnMut(Record<'_>),
    report: Report,
}

impl Check<'_> {
    fn problem(&mut self, file: String, offset: u64, what: String, is_tail: bool) {
        self.report.problems.push(Problem {
            file,
            offset,
            what,
            is_tail,
        });
    }

    /// If the file no longer exists, discards the problems that were found in it, which start at
    /// index `before`. They are not real, because a running writer pruned or renamed the file while
    /// we read it.
    fn discard_if_gone<M: Medium>(&mut self, medium: &M, name: &str, before: usize) {
        if medium.open(name).is_err_and(|error| is_gone(&error)) {
            self.report.problems.truncate(before);
        }
    }

    fn log_file<M: Medium>(&mut self, medium: &M, file: u64, next: Option<u64>) {
        self.report.files += 1;
        let is_last = next.is_none();
        let known_end = match next {
            Some(next) if next == file + 1 => {
                let header = read_header(medium, next, Some(self.store)).ok();
                header.map(|header| header.previous_end)
            }
            _ => None,
        };

        let name = log_name(file);
        let header = read_header(medium, file, Some(self.store));
        if let Err(error) = &header {
            let offset = if let LogError::Damaged { offset, .. } = error {
                u64::from(*offset)
            } else {
                0
            };
            self.problem(name.clone(), offset, error.to_string(), false);
        }

        let Some(mut data) = self.read(medium, &name, is_last) else {
            return;
        };
        if data.len() < FILE_HEADER_BYTES as usize {
            return;
        }
        let actual_size = data.len() as u64;
        if let Ok(header) = &header {
            // Restore any trailing zeros that a copy omitted.
            data.resize((header.capacity as usize).max(data.len()), 0);
        }

        let mut scan = self.scan_from(file, &data, FILE_HEADER_BYTES, is_last);
        while let Some(resume) = scan.flaw.and_then(|flaw| flaw.resume) {
            scan = self.scan_from(file, &data, resume, is_last);
        }

        if is_last && header.is_ok_and(|header| is_truncated(actual_size, &header, &scan)) {
            self.problem(name.clone(), actual_size, TRUNCATED.into(), false);
        }

        // If a flaw was reported, do not also report the records after it as missing.
        if scan.flaw.is_none() && known_end.is_some_and(|known| known > scan.end) {
            let what = "records are missing at the end of this file";
            self.problem(name, u64::from(scan.end), what.into(), false);
        }
    }

    /// Visits the records from `start` up to the next flaw, and reports that flaw.
    fn scan_from(&mut self, file: u64, data: &[u8], start: u32, is_last: bool) -> Scan {
        let salt = Salt::new(self.store, file);
        let Self { visit, report, .. } = self;
        let scan = frame::scan(salt, data, start, &mut |offset, kind, payload| {
            report.records += 1;
            visit(Record {
                position: Position { file, offset },
                kind,
                payload,
            });
        });

        if let Some(flaw) = scan.flaw {
            let is_tail = is_last && !flaw.was_durable;
            let offset = flaw.offset;
            let what = flaw.what.text().into();
            self.report
                .damage
                .insert(Position { file, offset }, flaw.what);
            self.problem(log_name(file), offset.into(), what, is_tail);
        }
        scan
    }

    fn spare<M: Medium>(&mut self, medium: &M, name: &str) {
        let Some(data) = self.read(medium, name, false) else {
            return;
        };

        let mut head = [0; FILE_HEADER_BYTES as usize];
        let body = data.get(head.len()..).unwrap_or_default();
        if let Some(bytes) = data.get(..head.len()) {
            head.copy_from_slice(bytes);
        }

        // A crash between writing the header and renaming the file leaves a valid header in a
        // spare.
        let has_header = FileHeader::decode(&head).is_some_and(|header| header.store == self.store);
        let flaw = if is_zero(&head) || has_header {
            frame::first_non_zero(body).map(|at| at + head.len())
        } else {
            frame::first_non_zero(&head)
        };

        if let Some(offset) = flaw {
            let what = "a spare file contains non-zero bytes, but it should be zero-filled";
            let is_tail = offset < head.len();
            self.problem(name.into(), offset as u64, what.into(), is_tail);
        }
    }

    fn read<M: Medium>(&mut self, medium: &M, name: &str, may_grow: bool) -> Option<Vec<u8>> {
        match read_prefix(medium, name, may_grow) {
            Ok(data) => Some(data),
            // A running writer pruned or renamed the file after we listed the directory.
            Err(error) if is_gone(&error) => None,
            Err(error) => {
                self.problem(name.into(), 0, error.to_string(), false);
                None
            }
        }
    }
}

fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Reads a whole file. If it `may_grow`, the result is still a prefix of what its writer appends.
fn read_prefix<M: Medium>(medium: &M, name: &str, may_grow: bool) -> io::Result<Vec<u8>> {
    let file = medium.open(name)?;
    let mut data = vec![0; file.size()?.min(u64::from(super::FILE_BYTES_MAX)) as usize];
    file.read_at(0, &mut data)?;

    // A read is not atomic, so the writer can overtake it and leave a hole of zeros before later
    // frames. Everything before the last byte that we saw is complete by now.
    if may_grow && let Some(last) = frame::last_non_zero(&data) {
        file.read_at(0, &mut data[..=last])?;
    }
    Ok(data)
}
