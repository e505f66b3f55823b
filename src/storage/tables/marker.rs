//! The marker file, which records the engine, the format version and the table names of a
//! directory.
//!
//! It prevents a different engine or an older program from opening the files. Names are only ever
//! appended, because a name's index is the key prefix of its table (see `checked`).

use std::fs;
use std::io;
use std::path::Path;

use consortium_util::fs::replace_file;

use super::{TableError, failed};
use crate::unless_absent;

/// The name of the marker file.
pub(super) const MARKER_FILE: &str = "ENGINE";
const HEAD: &str = "consortium tables";
const TABLES_MAX: usize = 255;

/// Checks or creates the marker in `dir` and adds any new names from `tables`. Returns all table
/// names in prefix order.
pub(super) fn check(
    dir: &Path,
    engine: &'static str,
    version: u32,
    tables: &[String],
) -> Result<Vec<String>, TableError> {
    fs::create_dir_all(dir).map_err(failed(engine, "create the directory"))?;
    let (known, made_by) = match Marker::load(dir, failed(engine, "read the marker"))? {
        Some(marker) => marker.admit(dir, engine, version)?,
        None => (Vec::new(), version),
    };

    let mut names = known.clone();
    for name in tables.iter().filter(|name| !known.contains(name)) {
        assert!(
            !name.is_empty() && !name.contains('\n'),
            "a table name must be one non-empty line"
        );
        names.push(name.clone());
    }
    if names.len() > TABLES_MAX {
        return Err(TableError::TooLarge {
            what: "number of tables",
            bytes: names.len(),
            bytes_max: TABLES_MAX,
        });
    }

    if names != known || known.is_empty() || made_by < version {
        let marker = Marker {
            engine: engine.into(),
            version,
            names: names.clone(),
        };
        replace_file(&dir.join(MARKER_FILE), marker.text().as_bytes())
            .map_err(failed(engine, "write the marker"))?;
    }

    Ok(names)
}

/// Fails if an intact marker in `dir` names another engine or a newer version.
pub(super) fn check_engine(
    dir: &Path,
    engine: &'static str,
    version: u32,
) -> Result<(), TableError> {
    let text = fs::read(dir.join(MARKER_FILE)).unwrap_or_default();
    if let Some(marker) = Marker::parse(&text) {
        marker.admit(dir, engine, version)?;
    }
    Ok(())
}

/// Returns the name of the engine that created `dir`, or `None` if there is no marker.
pub(super) fn read(dir: &Path) -> Result<Option<String>, TableError> {
    let marker = Marker::load(dir, failed("marker", "read"))?;
    Ok(marker.map(|marker| marker.engine))
}

#[derive(Debug, PartialEq, Eq)]
struct Marker {
    engine: String,
    version: u32,
    names: Vec<String>,
}

impl Marker {
    /// Reads the marker in `dir`, if there is one. `unreadable` describes a failure of the disk.
    fn load(
        dir: &Path,
        unreadable: impl FnOnce(io::Error) -> TableError,
    ) -> Result<Option<Self>, TableError> {
        let path = dir.join(MARKER_FILE);
        let Some(text) = unless_absent(fs::read(&path)).map_err(unreadable)? else {
            return Ok(None);
        };

        Self::parse(&text)
            .map(Some)
            .ok_or_else(|| TableError::Damaged {
                place: path.display().to_string(),
                what: "the marker file does not match its checksum".into(),
            })
    }

    fn text(&self) -> String {
        let mut text = format!("{HEAD} {}\nengine {}\n", self.version, self.engine);
        for name in &self.names {
            text.push_str(&format!("table {name}\n"));
        }

        let sum = crc32c::crc32c(text.as_bytes());
        text.push_str(&format!("sum {sum:08x}\n"));
        text
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let mut lines = text.lines();
        let version = lines
            .next()?
            .strip_prefix(HEAD)?
            .trim_start()
            .parse()
            .ok()?;
        let engine = lines.next()?.strip_prefix("engine ")?.to_owned();
        let names = lines
            .map_while(|line| line.strip_prefix("table "))
            .map(str::to_owned);

        let marker = Self {
            engine,
            version,
            names: names.collect(),
        };
        (marker.text() == text).then_some(marker)
    }

    fn admit(
        self,
        dir: &Path,
        engine: &'static str,
        version: u32,
    ) -> Result<(Vec<String>, u32), TableError> {
        let dir = dir.display().to_string();
        if self.engine != engine {
            let asked = engine.into();
            return Err(TableError::OtherEngine {
                dir,
                found: self.engine,
                asked,
            });
        }
        if self.version > version {
            return Err(TableError::Newer {
                dir,
                engine: self.engine,
                found: self.version,
                known: version,
            });
        }

        Ok((self.names, self.version))
    }
}
