//! Advice for errors of the operating system: permissions, disk space, limits and failing disks.
//!
//! These errors do not mean that a member's data is damaged, so the advice never discards data.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rustix::io::Errno;

use crate::shell::next_step::{NextStep, Piece, next};

/// If `error` was caused by an operating system error, returns advice for that error. Returns
/// `None` if there is no specific advice.
pub(crate) fn of(error: &(dyn Error + 'static)) -> Option<NextStep> {
    let error = cause(error)?;
    if error.kind() == io::ErrorKind::InvalidData {
        return Some("save the file as UTF-8 text".into());
    }

    Some(match Errno::from_io_error(error)? {
        Errno::ACCESS | Errno::PERM => next![
            "run the command as the user who owns the files (see `ls -ld ",
            Piece::Path,
            "`). If no member runs there as another user, you can take them over with `sudo chown \
             -R \"$(id -u)\" ",
            Piece::Path,
            " && chmod -R u+rwX ",
            Piece::Path,
            "`",
        ],
        Errno::ROFS => "remount the file system for writing; if it was writable before, check \
                        `dmesg` for disk errors"
            .into(),
        Errno::NOSPC | Errno::DQUOT => next![
            "free some disk space (see `df -h ",
            Piece::Path,
            "`) and try again. No acknowledged transaction was lost",
        ],
        Errno::FBIG => "raise the limit on file sizes with `ulimit -f unlimited`".into(),
        Errno::MFILE => "raise the limit on open files with `ulimit -n 65536`, or with \
                         LimitNOFILE=65536 in the systemd unit, and try again"
            .into(),
        Errno::NFILE => {
            "raise the system's limit on open files with `sudo sysctl fs.file-max=1000000`".into()
        }
        Errno::AGAIN => {
            "raise the limit on threads (`ulimit -u`, or TasksMax in the systemd unit)".into()
        }
        Errno::NOMEM => "free some memory (see `free -m`) and try again".into(),
        Errno::IO => next![
            "check `dmesg` for disk errors, copy ",
            Piece::Path,
            " to a healthy disk, and continue from the copy",
        ],
        _ => return None,
    })
}

/// Returns the first [`io::Error`] in the chain of sources of `error`.
pub(crate) fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|error| {
        let shared = error.downcast_ref::<Arc<io::Error>>();
        shared.map(|error| &**error).or(error.downcast_ref())
    })
}
