//! `member confirm-date`, with which an operator confirms that a long time has really passed.
//!
//! The operator types the date, because reading it from the clock would confirm a wrong clock too.

use std::time::{Duration, SystemTime};

use consortium_blocks::time;
use consortium_datadir::member_dir;
use consortium_machine::Time;
use consortium_node::clock::trusted_time::{self, CLOCK_FILE};

use crate::shared::membership::folders;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};

/// A date means midnight in UTC, from which today in any time zone is less than two days away.
const DIFFERENCE_MAX: Duration = Duration::from_hours(48);

pub(super) fn parse(text: &str) -> Result<u64, &'static str> {
    time::read(text).ok_or("expected today's date, in the form 2027-06-30")
}

pub(super) fn run(common: &Common, date_us: u64) -> Result<(), Failure> {
    let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    if clock.abs_diff(Duration::from_micros(date_us)) > DIFFERENCE_MAX {
        let shown = time::write(u64::try_from(clock.as_micros()).unwrap_or(u64::MAX));
        return Err(Failure::refused(
            ErrorName::NotConfirmed,
            format!("nothing was confirmed, because this machine's clock shows {shown}"),
            "check the date that you typed. If it is right, correct the clock",
        ));
    }

    for dir in folders(common)? {
        if !member_dir::has_keys(&dir) {
            let what = format!("{} is not a member's directory", dir.display());
            return Err(Failure::usage(
                ErrorName::NotAMemberDir,
                what,
                "add --dir MEMBER_DIR",
            ));
        }
        let saved = trusted_time::save(&dir, Time(date_us));
        saved.map_err(|error| Failure::file(&dir.join(CLOCK_FILE), &error))?;
    }

    let document = serde_json::json!({ "confirmed": time::write(date_us) });
    Output::new(common).document(&document, |_| "the date is confirmed".into())?;
    say("note: the ledger resumes when a quorum of its members runs and has confirmed the date");
    Ok(())
}
