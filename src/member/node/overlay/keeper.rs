//! The `overlay` thread, which reloads the keyring and the tags, saves the overlay's state, and
//! logs statistics.
//!
//! `cli` changes the keyring and the tags by rewriting their files, which this thread polls. If a
//! file is invalid, it logs one warning and keeps the previous contents.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_datadir::config::Config;
use consortium_datadir::error::NodeError;
use consortium_datadir::keys::keyring_file;
use consortium_net::keyring::Keyring;
use consortium_net::{DatagramStats, Net};
use consortium_overlays::{Notice, Tags};

use super::board::{Board, OverlayState};
use super::files;
use crate::status::SharedStatus;
use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;

/// The interval at which the files are read.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The state of the `overlay` thread.
pub(crate) struct Keeper {
    dir: PathBuf,
    keyring: Keyring,
    tags: Tags,
    /// The errors from the last poll, which are not logged again.
    complaints: Vec<String>,
    /// The interval between lines of statistics, or zero for none.
    statistics_every: Duration,
}

impl Keeper {
    /// Creates the state for the member in `dir`, which starts with `keyring` and `tags`.
    pub(super) fn new(dir: &Path, settings: &Config, keyring: Keyring, tags: Tags) -> Self {
        Self {
            dir: dir.into(),
            keyring,
            tags,
            complaints: Vec::new(),
            statistics_every: Duration::from_secs(settings.statistics_seconds.into()),
        }
    }

    /// Runs until the replica's thread has stopped and its last state has been saved.
    pub(crate) fn run(
        mut self,
        kept: &Receiver<Bytes>,
        net: &Net,
        board: &Board,
        to_replica: &WakingSender<ToReplica>,
        status: &SharedStatus,
    ) {
        let mut logged_at = Instant::now();
        loop {
            match kept
                .recv_timeout(READ_EVERY)
                .map(|bytes| files::write_kept(&self.dir, &bytes))
            {
                Ok(saved) => {
                    let action = "save the overlay's state";
                    status
                        .findings
                        .set_failure("overlay_state", action, saved.err());
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }

            let followed = [self.follow_keyring(net), self.follow_tags(to_replica)];
            let errors = followed.into_iter().filter_map(Result::err);
            let complaints: Vec<String> = errors.map(|error| error.to_string()).collect();
            for new in complaints
                .iter()
                .filter(|one| !self.complaints.contains(one))
            {
                tracing::warn!("{new}; this member keeps using the file's previous contents");
            }

            status
                .findings
                .set("overlay_files", complaints.first().cloned());
            self.complaints = complaints;

            if !self.statistics_every.is_zero() && logged_at.elapsed() >= self.statistics_every {
                logged_at = Instant::now();
                tracing::info!("{}", statistics(&board.published(), net.datagram_stats()));
            }
        }
    }

    fn follow_keyring(&mut self, net: &Net) -> Result<(), NodeError> {
        let keyring = keyring_file::read(&self.dir)?;
        if keyring != self.keyring {
            tracing::info!(keys = ?keyring.keys(), "the keyring has changed");
            net.set_keyring(&keyring);
            self.keyring = keyring;
        }
        Ok(())
    }

    fn follow_tags(&mut self, to_replica: &WakingSender<ToReplica>) -> Result<(), NodeError> {
        let tags = files::read_tags(&self.dir)?;
        let notice = || ToReplica::Notice(Notice::Tags(tags.clone()));
        // If the replica's queue is full, the next poll tries again.
        if tags != self.tags && to_replica.try_send(notice()).is_ok() {
            self.tags = tags;
        }
        Ok(())
    }
}

/// Formats the statistics as one line with groups of `name=number`.
fn statistics(published: &OverlayState, datagrams: Option<DatagramStats>) -> String {
    let fates = datagrams.into_iter().flat_map(|stats| stats.fates);
    let fates = fates.filter(|(_, count)| *count > 0);
    let groups = [
        ("members", published.states()),
        ("messages", published.messages().into()),
        (
            "datagrams",
            fates.map(|(fate, count)| (fate.name(), count)).collect(),
        ),
        (
            "own",
            [&published.report.counters[..], &published.report.gauges].concat(),
        ),
    ];

    let mut line = format!("overlay {}", published.name);
    for (group, numbers) in groups.iter().filter(|(_, numbers)| !numbers.is_empty()) {
        line += &format!("; {group}");
        line.extend(
            numbers
                .iter()
                .map(|(name, number)| format!(" {name}={number}")),
        );
    }
    line
}
