//! Repeatedly fills one member's disk.
//!
//! The member must exit with an error that names the cause, and the others must continue. Once
//! there is space again, it must catch up without having lost an acknowledged transaction.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::members::log_tail;
use super::{Lacking, Plan, report, temporary_dir, tool};

/// The size of the file system, which has little more room than the log and the local database
/// need.
const DISK_BYTES: u64 = 1 << 30;
/// The size of the writes that fill the disk.
const PIECE_BYTES: usize = 1 << 20;

#[derive(Args)]
pub(crate) struct Words {
    /// Number of times to fill the disk
    #[arg(long, default_value_t = 5)]
    cycles: usize,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = temporary_dir();
    let disk = Disk::make(folder.path())?;
    let victim = plan.members - 1;
    let mut run = plan.start("full", |members, _| {
        members.keep_data_in(victim, &disk.mounted.join("data"));
    });
    let mut wrong = Vec::new();
    let mut ends = Vec::new();
    for cycle in 0..words.cycles {
        run.load.wait_for(plan.enough());
        disk.fill();
        let ended = run.members.ended_in_time(victim);
        let said = log_tail(&run.members.at(victim).dir);
        match ended {
            Some(status) if !status.success() => ends.push(status.to_string()),
            Some(status) => wrong.push(format!("cycle {cycle}: unexpected {status}: {said}")),
            None => wrong.push(format!("cycle {cycle}: the member did not exit: {said}")),
        }
        if !said.contains("No space left") {
            wrong.push(format!(
                "cycle {cycle}: the full disk was not logged: {said}"
            ));
        }
        run.load.wait_for(plan.enough()); // The other members must continue without it.
        disk.make_room();
        run.members.start(victim);
        run.load.wait_for(plan.enough());
        eprintln!("cycle {cycle}: recovered");
    }
    let facts = json!({ "cycles": words.cycles, "ends": ends });
    let mut verdict = run.finish();
    verdict.violations.extend(wrong);
    Ok(report("full", &verdict, facts))
}

/// A small tmpfs, which is unmounted when this is dropped.
struct Disk {
    mounted: PathBuf,
}

impl Disk {
    fn make(folder: &Path) -> Result<Self, Lacking> {
        let mounted = folder.join("mounted");
        std::fs::create_dir(&mounted).map_err(|error| Lacking(error.to_string()))?;
        let size = format!("size={DISK_BYTES}");
        let at = mounted.to_string_lossy().into_owned();
        tool(&["mount", "-t", "tmpfs", "-o", &size, "tmpfs", &at])?;
        Ok(Self { mounted })
    }

    fn filler(&self) -> PathBuf {
        self.mounted.join("filler")
    }

    /// Uses up all remaining space.
    fn fill(&self) {
        let mut file = std::fs::File::create(self.filler()).expect("a file can be made");
        for length in [PIECE_BYTES, 4096, 1] {
            while file.write_all(&vec![1; length]).is_ok() {}
        }
    }

    fn make_room(&self) {
        std::fs::remove_file(self.filler()).expect("the filler is there");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(Lacking(what)) = tool(&["umount", &self.mounted.to_string_lossy()]) {
            eprintln!("still mounted: {what}");
        }
    }
}
