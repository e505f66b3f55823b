//! Checks and raises the process's limit on open file descriptors.
//!
//! A member does not start unless the limit covers its own files and its connections to the other
//! members. It warns if clients could exhaust the rest.

use std::io;

use consortium_datadir::error::NodeError;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors for a member's own log files, local database and snapshots.
const OWN: u64 = 96;
/// The descriptors for each peer: two connections in each direction, and connection attempts.
const PER_MEMBER: u64 = 8;
/// The number of file descriptors for clients. It equals the number of client connections that are
/// served at once.
const CLIENTS: u64 = 256;

/// Whether a limit is high enough.
#[derive(Debug, PartialEq, Eq)]
enum Room {
    Enough,
    /// Clients could exhaust the limit. The value is the recommended limit.
    Tight(u64),
    /// The member cannot work. The value is the minimum limit.
    TooLittle(u64),
}

fn judge(limit: u64, members: usize) -> Room {
    let least = OWN + PER_MEMBER * members as u64;
    match limit {
        limit if limit < least => Room::TooLittle(least),
        limit if limit < least + CLIENTS => Room::Tight(least + CLIENTS),
        _ => Room::Enough,
    }
}

/// Raises the soft limit to what a ledger of `members` needs, as far as the hard limit allows.
/// Fails if the result is too low to run.
pub(crate) fn make_room(members: usize) -> Result<(), NodeError> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let mut limit = current.unwrap_or(u64::MAX);
    if let Room::Tight(wanted) | Room::TooLittle(wanted) = judge(limit, members) {
        let raised = maximum.map_or(wanted, |most| most.min(wanted));
        let current = Some(raised);
        // If raising fails, the current limit is checked below.
        if raised > limit && setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            limit = raised;
        }
    }

    match judge(limit, members) {
        Room::Enough => Ok(()),
        Room::Tight(wanted) => {
            tracing::warn!(
                limit,
                wanted,
                "the limit on open files is low, and many clients could exhaust it. Raise it with \
                 ulimit -n, or with LimitNOFILE in a systemd service"
            );
            Ok(())
        }
        Room::TooLittle(least) => Err(NodeError::System {
            what: format!("the limit on open files is {limit}, but this member needs {least}"),
            source: io::Error::from(Errno::MFILE),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_open_files_do_for_few_members() {
        for (limit, members, room) in [
            (64, 4, Room::TooLittle(128)),
            (256, 4, Room::Tight(384)),
            (1024, 4, Room::Enough),
            (1024, 100, Room::Tight(1152)),
            (u64::MAX, 100, Room::Enough),
        ] {
            assert_eq!(judge(limit, members), room, "{limit} for {members}");
        }
    }
}
