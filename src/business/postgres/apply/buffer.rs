//! Buffers the parts of an incomplete source transaction in the database, so that a member that
//! stops halfway uses no memory and does not block the other members. A stored part may combine the
//! rows of several ledger operations.

use consortium_tables::{Change, LargeRow, Piece, ROW_BYTES_MAX, Stamp};
use tokio_postgres::{Client, Error, Row};

use super::fault::{FILL_AGAIN, Trouble};
use super::migrate;
use crate::Halt;
use crate::statements::Statements;

/// The first byte of a part in which each change is a JSON [`Header`] followed by its row, so that
/// the row need not be escaped.
const RAW_ROWS: u8 = 1;

/// The fields of a [`Change`] in the order of their declaration, with the length of the row in
/// place of the row.
type Header<T> = (T, T, Option<usize>, bool, u64, Option<Stamp>);

/// A part as it was read from the database.
pub(super) struct StoredPart(Row);

impl StoredPart {
    pub(super) fn bytes(&self) -> &[u8] {
        self.0.get(0)
    }
}

/// The buffered parts and pieces of one member.
pub(super) struct Buffer<'a> {
    pub(super) client: &'a Client,
    pub(super) owner: &'a str,
}

impl Buffer<'_> {
    pub(super) async fn add_part(&self, number: i64, changes: &[Change]) -> Result<u64, Error> {
        let changes = encode(changes);
        let insert = "INSERT INTO consortium.parts VALUES ($1, $2, $3)";
        self.client
            .run(insert, &[&self.owner, &number, &changes])
            .await
    }

    pub(super) async fn part(&self, number: i64) -> Result<StoredPart, Trouble> {
        let select = "SELECT changes FROM consortium.parts WHERE owner = $1 AND number = $2";
        let part = self
            .client
            .optional_row(select, &[&self.owner, &number])
            .await?;
        part.map(StoredPart).ok_or_else(lost_part)
    }

    /// Stores a piece. `share` may write it a second time after a crash.
    pub(super) async fn add_piece(&self, piece: &Piece) -> Result<u64, Error> {
        let index = i64::from(piece.index);
        let bytes = &piece.bytes[..];

        let insert = "INSERT INTO consortium.pieces VALUES ($1, $2, $3, $4)
            ON CONFLICT (owner, id, index) DO UPDATE SET bytes = excluded.bytes";
        self.client
            .run(insert, &[&self.owner, &piece.id, &index, &bytes])
            .await
    }

    /// Returns the pieces of a row in order, or none if they are too large. They are deleted, so
    /// that many small heads cannot each make us process the same large row.
    pub(super) async fn take_pieces(&self, head: &LargeRow) -> Result<Vec<Vec<u8>>, Error> {
        let take = format!(
            "WITH taken AS (
                DELETE FROM consortium.pieces WHERE owner = $1 AND id = $2 RETURNING index, bytes
            ), used AS (SELECT * FROM taken WHERE index < $3)
            SELECT bytes FROM used
            WHERE (SELECT sum(octet_length(bytes)) FROM used) <= {ROW_BYTES_MAX} ORDER BY index"
        );
        let count = i64::from(head.pieces);

        self.client
            .column(&take, &[&self.owner, &head.id, &count])
            .await
    }

    pub(super) async fn clear(&self) -> Result<u64, Error> {
        let delete = "WITH pieces AS (DELETE FROM consortium.pieces WHERE owner = $1) \
                      DELETE FROM consortium.parts WHERE owner = $1";
        self.client.run(delete, &[&self.owner]).await
    }
}

fn lost_part() -> Trouble {
    let what = "a part is missing from consortium.parts";
    Trouble::Halt(Halt::stop(what, FILL_AGAIN))
}

/// Returns the changes of `parts` in order.
pub(super) fn decode_all(parts: &[StoredPart]) -> Result<Vec<Change>, Trouble> {
    let mut changes = Vec::new();
    for part in parts {
        changes.append(&mut decode(part.bytes()).ok_or_else(lost_part)?);
    }
    Ok(changes)
}

fn encode(changes: &[Change]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(changes.iter().map(Change::bytes).sum());
    bytes.push(RAW_ROWS);

    for change in changes {
        let length = change.row.as_ref().map(String::len);
        let header: Header<&str> = (
            &change.table,
            &change.key,
            length,
            change.existed,
            change.version,
            change.stamp.clone(),
        );
        serde_json::to_writer(&mut bytes, &header).expect("a header must serialise to JSON");
        bytes.extend_from_slice(change.row.as_deref().unwrap_or_default().as_bytes());
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<Change>> {
    let Some(mut rest) = bytes.strip_prefix(&[RAW_ROWS]) else {
        return migrate::json_part(bytes);
    };

    let mut changes = Vec::new();
    while !rest.is_empty() {
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<Header<String>>();
        let (table, key, length, existed, version, stamp) = values.next()?.ok()?;
        let (row, after) = rest[values.byte_offset()..].split_at_checked(length.unwrap_or(0))?;
        let row = str::from_utf8(row).ok()?;

        let mut change = Change::new(&table, &key, length.map(|_| row));
        change.existed = existed;
        change.version = version;
        change.stamp = stamp;
        changes.push(change);
        rest = after;
    }
    Some(changes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_part_is_read_back_in_both_encodings(rows: Vec<(String, Option<String>, u64)>) {
            let change = |(key, row, version): &(String, Option<String>, u64)| {
                let mut change = Change::new("t", key, row.as_deref());
                (change.existed, change.version) = (version.is_multiple_of(2), *version);
                change.stamp = version.is_multiple_of(3).then(|| Stamp {
                    height: *version,
                    time_us: 1,
                    signer: key.clone(),
                });
                change
            };
            let changes: Vec<Change> = rows.iter().map(change).collect();
            let earlier = serde_json::to_vec(&changes).unwrap();
            prop_assert_eq!(decode(&earlier), Some(changes.clone()));
            prop_assert_eq!(decode(&encode(&changes)), Some(changes));
        }
    }
}
