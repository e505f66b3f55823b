//! Carries forgettable (erasable) values over to a successor, which is a new ledger that continues
//! an earlier one.
//!
//! The `restore` command copies the values that the successor inherits into a directory next to the
//! new genesis file. At its first start, a member moves the values into its own data directory and
//! erases the directory that `restore` created. Otherwise a later `forget` operation would leave
//! that copy behind.

use std::{fs, io};

use consortium_datadir::forgettable::files::{Files, Name};

use super::holdings::Holdings;

/// Moves the inherited values from the directory `carried` into the member's own stores, skipping
/// those that no version or open agreement refers to. Then erases everything in that directory.
pub(super) fn take_over(carried: &Files, holdings: &Holdings) -> io::Result<()> {
    for place in carried.places() {
        let Ok(place) = place? else {
            continue;
        };

        for name in carried.names(&place)? {
            if let Name::Value(number, digest) = name {
                match carried.read(&place, number, digest) {
                    Ok(Some(salted)) => _ = holdings.take_any(&salted)?,
                    Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                    Ok(None) | Err(_) => {} // Another founder may have an intact copy.
                }
            }
            carried.erase(&place, name)?;
        }

        // Remove the directories that are now empty. Unrecognised files are left alone.
        for folder in carried.path(&place, Name::Work).ancestors().skip(1).take(3) {
            fs::remove_dir(folder).ok();
        }
    }

    Ok(())
}
