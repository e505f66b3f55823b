//! Notices that the database was restored from a snapshot of its file system.
//!
//! Such a database keeps its timeline and its slot, and its WAL soon grows past our position with
//! other content. Its slot is behind that position, but so is the slot after an ordinary crash. To
//! tell the two apart, the position names the last transaction that the stream has delivered.
//! Before we continue, the slot must deliver that transaction again, and no other one up to the
//! position.

use std::time::SystemTime;

use consortium_crypto::sha256;
use consortium_tables::Position;
use tokio::time::timeout;

use super::super::Halt;
use super::super::connect::in_time;
use super::super::lag::LOOK_EVERY;
use super::super::pgoutput::Message;
use super::super::replication::Replication;
use super::source::SourceSession;

/// Stands for the transaction if the stream has not delivered one yet.
const NO_COMMIT: u64 = 0;

/// Returns a hash other than [`NO_COMMIT`]. It is short, because every operation contains it.
fn fingerprint(bytes: &[&[u8]]) -> u64 {
    let [a, b, c, ..] = *sha256(bytes).as_bytes();
    u64::from(u32::from_le_bytes([a, b, c, 1]))
}

fn of_commit(xid: u32, time: SystemTime) -> u64 {
    let time = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    fingerprint(&[&xid.to_le_bytes(), &time.as_micros().to_le_bytes()])
}

fn of_stream(publications: &[String]) -> u64 {
    fingerprint(&[publications.join("\0").as_bytes()])
}

/// Records that a stream starts at `lsn`. Other publications deliver other transactions, so their
/// witness is discarded.
pub(super) fn on_start(position: &mut Position, publications: &[String], lsn: u64) {
    let stream = of_stream(publications);
    position.witness.take_if(|[earlier, ..]| *earlier != stream);
    position.witness.get_or_insert([stream, lsn, NO_COMMIT]);
}

/// Records that the stream has delivered the transaction whose commit starts at `lsn`.
pub(super) fn on_begin(position: &mut Position, lsn: u64, xid: u32, time: SystemTime) {
    let [stream, ..] = position.witness.expect("the stream has started");
    position.witness = Some([stream, lsn, of_commit(xid, time)]);
}

/// Returns false if the WAL is known to differ from the one that `position` was read from.
pub(super) async fn is_intact(
    source: &SourceSession,
    position: &Position,
    publications: &[String],
) -> Result<bool, Halt> {
    let witness = position
        .witness
        .filter(|[stream, ..]| *stream == of_stream(publications));
    let Some([_, lsn, commit]) = witness else {
        return Ok(true);
    };

    source.free_slot().await?;
    // We have confirmed this position ourselves, so the WAL below it is the one that we know.
    let from = source.confirmed_lsn().await?.max(lsn);
    let mut expected = (from == lsn && commit != NO_COMMIT).then_some((lsn, commit));
    let until = position
        .lsn
        .max(lsn.saturating_add(expected.is_some().into()));

    if from >= until {
        return Ok(true);
    }

    let address = &source.client.address;
    let mut stream = Replication::open(address).await?;
    in_time(address, stream.start(&source.slot, publications, from)).await?;

    loop {
        let Ok(bytes) = timeout(LOOK_EVERY, stream.next()).await else {
            if !source.is_slot_active().await? {
                return Err(stream.last_error().await);
            }
            stream.acknowledge(from, true).await?;
            continue;
        };

        let reached = match Message::read(&bytes?).map_err(Halt::passing)? {
            Message::Begin { lsn, time, xid } if lsn < until => {
                if expected.take() != Some((lsn, of_commit(xid, time))) {
                    return Ok(false);
                }
                lsn + 1
            }
            Message::Keepalive {
                lsn,
                wants_answer: true,
            } => {
                stream.acknowledge(from, false).await?;
                lsn
            }
            Message::Begin { lsn, .. }
            | Message::Commit { lsn }
            | Message::Keepalive { lsn, .. } => lsn,
            Message::Change(_) | Message::Relation(..) | Message::Other => continue,
        };

        if reached >= until {
            return Ok(expected.is_none());
        }
    }
}
