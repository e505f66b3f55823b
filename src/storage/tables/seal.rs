//! The seal: checksums of all table files, written after a clean shutdown.
//!
//! Comparing the files with the seal detects a flipped bit anywhere, even in space that the engine
//! would not read. The seal is durably removed before the engine opens the files. After a crash
//! there is no seal, and the per-value checksums (`checked`) are used instead.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use consortium_util::fs::{draft_path, replace_file, sync_dir};

use super::checked::bytes_below;
use super::damage::REMADE_FILE;
use super::marker::MARKER_FILE;
use super::page_file::PAGE_FILE;
use crate::{remove_if_present, unless_absent};

pub(super) const SEAL_FILE: &str = "SEAL";
const HEAD: &str = "consortium seal 1";
/// The number of bytes that one checksum covers. Damage can be located to within this many bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// No checksums are recorded for a directory that is larger than this.
const SEALED_BYTES_MAX: u64 = 4 << 30;

/// The description of a file that is not listed in the seal.
const UNSEALED: &str = "the file was not there when the tables were closed, so it has no checksum";

/// The size and checksums of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sums {
    bytes: u64,
    sums: Vec<u32>,
}

/// A difference from the seal: the file, the offset and a description.
pub(super) type Difference = (String, u64, String);

/// Returns whether the tables in `dir` have a seal.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(SEAL_FILE).exists()
}

/// Durably removes the seal (the recorded checksums), after which the files may be modified.
pub(super) fn unseal(dir: &Path) -> io::Result<()> {
    if remove_if_present(&dir.join(SEAL_FILE))? {
        sync_dir(dir)
    } else {
        Ok(())
    }
}

/// Records the checksums of the files in `dir`, which must not be open. It does nothing if they are
/// too large.
pub(super) fn write(dir: &Path) -> io::Result<()> {
    // Remove a temporary file left by a failed attempt. Otherwise the checksums would include that
    // file, which disappears when the seal is written.
    remove_if_present(&draft_path(&dir.join(SEAL_FILE)))?;
    if bytes_below(dir)? > SEALED_BYTES_MAX {
        return Ok(());
    }

    // Pages that no commit refers to may not have been synced, and the checksums cover them too.
    if let Some(pages) = unless_absent(File::open(dir.join(PAGE_FILE)))? {
        pages.sync_data()?;
    }

    let mut files = BTreeMap::new();
    sum_folder(dir, "", &mut files)?;
    replace_file(&dir.join(SEAL_FILE), text(&files).as_bytes())
}

/// Returns the differences between the files in `dir` and the seal, or `None` if there is no seal.
pub(super) fn compare(dir: &Path) -> io::Result<Option<Vec<Difference>>> {
    let Some(sealed) = unless_absent(fs::read(dir.join(SEAL_FILE)))? else {
        return Ok(None);
    };
    let Some(sealed) = parse(&sealed) else {
        let what = "the seal (the list of file checksums) does not match its checksum";
        return Ok(Some(vec![(SEAL_FILE.into(), 0, what.into())]));
    };

    let mut found = BTreeMap::new();
    sum_folder(dir, "", &mut found)?;

    let mut differences = Vec::new();
    for (name, sums) in &sealed {
        match found.remove(name) {
            None => differences.push((name.clone(), 0, "the file is missing".into())),
            Some(now) => differences.extend(difference(name, sums, &now)),
        }
    }
    for name in found.into_keys() {
        differences.push((name, 0, UNSEALED.into()));
    }

    Ok(Some(differences))
}

/// Compares the database files with the checksums from the last clean shutdown (the seal), and
/// returns the first difference. The outer `None` means that there is no readable seal, and the
/// inner `None` that the files are intact.
///
/// Extra files and the rebuild history are ignored, because the engine does not read them. The file
/// that names the engine is also ignored, because it has its own checksum.
pub(super) fn changed(dir: &Path) -> io::Result<Option<Option<Difference>>> {
    let Some(differences) = compare(dir)? else {
        return Ok(None);
    };
    if differences.iter().any(|(name, ..)| name == SEAL_FILE) {
        return Ok(None);
    }

    let is_engine_file = |name: &str| ![MARKER_FILE, REMADE_FILE].contains(&name);
    let counts = |(name, _, what): &Difference| is_engine_file(name) && what != UNSEALED;
    Ok(Some(differences.into_iter().find(counts)))
}

fn difference(name: &str, sealed: &Sums, now: &Sums) -> Option<Difference> {
    let both = sealed.sums.iter().zip(&now.sums);
    let at = both.take_while(|(sealed, now)| sealed == now).count();
    let offset = at as u64 * CHUNK_BYTES as u64;

    if sealed.bytes != now.bytes {
        let what = format!(
            "the file is {} bytes long, but had {} when the tables were closed",
            now.bytes, sealed.bytes
        );
        return Some((name.into(), offset.min(now.bytes), what));
    }

    let what = format!("the {CHUNK_BYTES} bytes at this offset differ from their checksum");
    (at < sealed.sums.len()).then_some((name.into(), offset, what))
}

fn sum_folder(dir: &Path, below: &str, files: &mut BTreeMap<String, Sums>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = format!("{below}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            sum_folder(&entry.path(), &format!("{name}/"), files)?;
        } else if name != SEAL_FILE {
            files.insert(name, sum_file(&entry.path())?);
        }
    }
    Ok(())
}

fn sum_file(path: &Path) -> io::Result<Sums> {
    let mut file = File::open(path)?;
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    let mut sums = Sums::default();
    loop {
        chunk.clear();
        Read::by_ref(&mut file)
            .take(CHUNK_BYTES as u64)
            .read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Ok(sums);
        }

        sums.bytes += chunk.len() as u64;
        sums.sums.push(crc32c::crc32c(&chunk));
    }
}

fn text(files: &BTreeMap<String, Sums>) -> String {
    let mut text = format!("{HEAD}\n");
    for (name, Sums { bytes, sums }) in files {
        let sums: String = sums.iter().map(|sum| format!("{sum:08x}")).collect();
        text.push_str(&format!("{bytes} {sums} {name}\n"));
    }

    let sum = crc32c::crc32c(text.as_bytes());
    text.push_str(&format!("{sum:08x}\n"));
    text
}

fn parse(bytes: &[u8]) -> Option<BTreeMap<String, Sums>> {
    let sealed = std::str::from_utf8(bytes).ok()?;
    let (_, lines) = sealed.split_once('\n')?;

    let mut files = BTreeMap::new();
    for line in lines.lines() {
        let Some((bytes, rest)) = line.split_once(' ') else {
            break; // The last line is the checksum of the others.
        };
        let Some((sums, name)) = rest.split_once(' ') else {
            break;
        };

        let (sums, _) = sums.as_bytes().as_chunks::<8>();
        let sums = sums
            .iter()
            .map(|sum| u32::from_str_radix(std::str::from_utf8(sum).ok()?, 16).ok());
        let sums = Sums {
            bytes: bytes.parse().ok()?,
            sums: sums.collect::<Option<_>>()?,
        };
        files.insert(name.to_owned(), sums);
    }

    // Comparing the whole text detects any flipped bit in it.
    (text(&files) == sealed).then_some(files)
}
