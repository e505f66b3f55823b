//! A replication connection, which creates slots and receives the change stream.
//!
//! `tokio-postgres` does not support the streaming replication protocol, so this file implements
//! it, together with the startup and authentication messages that precede it. `pgoutput` parses the
//! stream.
//!
//! Invariants:
//! - Reading is cancellation safe, because partial messages stay in the buffer.
//!   Enforced by `message`.
//! - If the server requests SCRAM authentication, it must also prove that it knows the password.
//!   Enforced by `scram`.

use bytes::{Buf, Bytes, BytesMut};
use consortium_util::Reader;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::escape::escape_literal;
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::types::PgLsn;

use super::connect::{Address, SETTINGS, ServerStream, application, in_time, quoted};
use super::halt::Halt;
use super::lag::LOOK_EVERY;
use super::pgoutput;

/// The number of bytes that are reserved for each read from the socket.
const READ_BYTES: usize = 64 << 10;
/// The maximum size of a PostgreSQL message.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The codes of the server's authentication messages, starting with AuthenticationOk.
const LET_IN: u32 = 0;
const PASSWORD: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_GOES_ON: u32 = 11;
const SASL_ENDS: u32 = 12;

/// An authenticated replication connection.
pub(super) struct Replication {
    stream: ServerStream,
    read: BytesMut,
    reads_count: u64,
}

impl Replication {
    pub(super) async fn open(address: &Address) -> Result<Self, Halt> {
        in_time(address, async {
            let mut session = Self {
                stream: ServerStream::open(address).await?,
                read: BytesMut::new(),
                reads_count: 0,
            };

            let parameters = [
                ("user", &address.user[..]),
                ("database", address.database()),
                ("replication", "database"),
                ("client_encoding", "UTF8"),
                ("application_name", application(address)),
                ("options", address.get("options").unwrap_or_default()),
            ];
            let start = |out: &mut _| frontend::startup_message(parameters, out);
            session.send(start).await?;

            session.log_in(address).await?;
            while session.message().await?.0 != b'Z' {}
            session.command(SETTINGS, b'Z').await?;
            Ok(session)
        })
        .await
    }

    /// Creates a replication slot, and returns the WAL position at which its stream starts. The
    /// server first waits for open transactions that have written something.
    pub(super) async fn make_slot(&mut self, name: &str) -> Result<u64, Halt> {
        let name = quoted(name);
        let make = format!("CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput NOEXPORT_SNAPSHOT");
        let row = self.command(&make, b'Z').await?;

        let lsn = row.and_then(|row| field(&row, 1)?.parse::<PgLsn>().ok());
        lsn.map(u64::from)
            .ok_or_else(|| odd("a new replication slot"))
    }

    /// Fails unless the other end understands replication commands.
    pub(super) async fn identify(&mut self) -> Result<(), Halt> {
        self.command("IDENTIFY_SYSTEM", b'Z').await.map(drop)
    }

    /// Returns the history file of `timeline`, which must not be the first one.
    pub(super) async fn history(&mut self, timeline: u32) -> Result<String, Halt> {
        let ask = format!("TIMELINE_HISTORY {timeline}");
        let row = self.command(&ask, b'Z').await?;
        let history = row.and_then(|row| field(&row, 1).map(str::to_owned));
        history.ok_or_else(|| odd("the history of a timeline"))
    }

    /// Lets standbys keep a copy of the slot, which needs PostgreSQL 17.
    pub(super) async fn enable_failover(&mut self, slot: &str) -> Result<(), Halt> {
        let alter = format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", quoted(slot));
        self.command(&alter, b'Z').await.map(drop)
    }

    /// Returns a number that grows whenever more bytes have been received.
    pub(super) fn reads_count(&self) -> u64 {
        self.reads_count
    }

    /// Starts streaming the transactions whose commit record starts at or after `lsn`.
    pub(super) async fn start(
        &mut self,
        slot: &str,
        publications: &[String],
        lsn: u64,
    ) -> Result<(), Halt> {
        let names: Vec<String> = publications.iter().map(|name| quoted(name)).collect();
        // Replication commands do not support the backslash escapes that `escape_literal` produces.
        let names = names.join(",").replace('\'', "''");

        let slot = quoted(slot);
        let lsn = PgLsn::from(lsn);
        let version = escape_literal("1");
        let start = format!(
            "START_REPLICATION SLOT {slot} LOGICAL {lsn} \
             (proto_version {version}, publication_names '{names}')"
        );
        self.command(&start, b'W').await.map(drop)
    }

    /// Returns the next message of the stream.
    pub(super) async fn next(&mut self) -> Result<Bytes, Halt> {
        loop {
            match self.message().await? {
                (b'd', body) => return Ok(body),
                (b'c' | b'C', _) => {
                    return Err(Halt::passing("the database ended the replication stream"));
                }
                _ => {}
            }
        }
    }

    /// Discards the rest of a stream that the server has stopped sending, and returns the reason.
    pub(super) async fn last_error(mut self) -> Halt {
        loop {
            match tokio::time::timeout(LOOK_EVERY, self.next()).await {
                Ok(Ok(_)) => {}
                Ok(Err(halt)) => return halt,
                Err(_) => return Halt::passing("the replication connection has gone silent"),
            }
        }
    }

    /// Returns the messages that have arrived in full, and that [`Self::next`] will return next.
    pub(super) fn buffered(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.read[..];
        std::iter::from_fn(move || {
            let [kind, length @ ..] = *rest.first_chunk::<5>()?;
            let message = rest.split_off(..u32::from_be_bytes(length) as usize + 1)?;
            if kind == b'd' { message.get(5..) } else { None }
        })
    }

    /// Tells the server that it may discard the WAL below `lsn`.
    ///
    /// The server counts a connection as a synchronous standby only while its last status update
    /// has a flush position, so we withdraw that position at once. The slot keeps it.
    pub(super) async fn confirm(&mut self, lsn: u64) -> Result<(), Halt> {
        self.send_status(pgoutput::status(lsn, lsn, false)).await?;
        self.acknowledge(lsn, false).await
    }

    /// Tells the server that everything below `lsn` has arrived, without releasing any WAL. That is
    /// enough for a server that is shutting down.
    pub(super) async fn acknowledge(&mut self, lsn: u64, wants_answer: bool) -> Result<(), Halt> {
        self.send_status(pgoutput::status(lsn, 0, wants_answer))
            .await
    }

    async fn send_status(&mut self, status: Vec<u8>) -> Result<(), Halt> {
        self.send(|out| frontend::CopyData::new(&status[..]).map(|data| data.write(out)))
            .await
    }

    async fn log_in(&mut self, address: &Address) -> Result<(), Halt> {
        let wanted = address.get("channel_binding");
        let end_point = if wanted == Some("disable") {
            None
        } else {
            self.stream.end_point.clone()
        };

        let (kind, body) = self.request().await?;
        let mut mechanisms = body.split(|byte| *byte == 0);
        let offers_binding = mechanisms.any(|name| name == SCRAM_SHA_256_PLUS.as_bytes());
        let is_bound = kind == SASL && offers_binding && end_point.is_some();

        let password = address.password().unwrap_or_default();
        match (kind, end_point) {
            _ if wanted == Some("require") && !is_bound => return Err(odd("channel binding")),
            (LET_IN, _) => return Ok(()),
            (PASSWORD, _) => self.answer(password.as_bytes()).await?,
            (MD5, _) => {
                let salt = body[..].try_into().or(Err(odd("a salt")))?;
                let hash = md5_hash(address.user.as_bytes(), password.as_bytes(), salt);
                self.answer(hash.as_bytes()).await?;
            }
            (SASL, Some(end_point)) if is_bound => {
                let binding = ChannelBinding::tls_server_end_point(end_point);
                self.scram(SCRAM_SHA_256_PLUS, &password, binding).await?;
            }
            (SASL, end_point) => {
                let binding = match end_point {
                    Some(_) => ChannelBinding::unrequested(),
                    None => ChannelBinding::unsupported(),
                };
                self.scram(SCRAM_SHA_256, &password, binding).await?;
            }
            _ => return Err(odd("password, certificate or trust authentication")),
        }

        self.expect(LET_IN).await.map(drop)
    }

    async fn scram(
        &mut self,
        mechanism: &str,
        password: &str,
        binding: ChannelBinding,
    ) -> Result<(), Halt> {
        let mut scram = ScramSha256::new(password.as_bytes(), binding);
        self.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))
            .await?;
        scram.update(&self.expect(SASL_GOES_ON).await?)?;

        self.send(|out| frontend::sasl_response(scram.message(), out))
            .await?;

        Ok(scram.finish(&self.expect(SASL_ENDS).await?)?)
    }

    async fn answer(&mut self, password: &[u8]) -> Result<(), Halt> {
        self.send(|out| frontend::password_message(password, out))
            .await
    }

    async fn expect(&mut self, due: u32) -> Result<Bytes, Halt> {
        let (kind, body) = self.request().await?;
        if kind != due {
            return Err(odd("an authentication message"));
        }
        Ok(body)
    }

    async fn request(&mut self) -> Result<(u32, Bytes), Halt> {
        match self.message().await? {
            (b'R', mut body) if body.len() >= 4 => Ok((body.get_u32(), body)),
            _ => Err(odd("an authentication message")),
        }
    }

    /// Sends the command `text` and reads until a message of type `last`. Returns the last data
    /// row.
    async fn command(&mut self, text: &str, last: u8) -> Result<Option<Bytes>, Halt> {
        self.send(|out| frontend::query(text, out)).await?;

        let mut row = None;
        loop {
            match self.message().await? {
                (kind, _) if kind == last => return Ok(row),
                (b'D', body) => row = Some(body),
                _ => {}
            }
        }
    }

    async fn send(
        &mut self,
        write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>,
    ) -> Result<(), Halt> {
        let mut out = BytesMut::new();
        write(&mut out)?;
        self.stream.write_all(&out).await?;
        Ok(self.stream.flush().await?)
    }

    /// Returns the type and body of the next message. An ErrorResponse becomes an error.
    async fn message(&mut self) -> Result<(u8, Bytes), Halt> {
        loop {
            if let Some([kind, length @ ..]) = self.read.first_chunk::<5>().copied() {
                let length = u32::from_be_bytes(length) as usize;
                if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
                    return Err(odd("a valid message length"));
                }
                if self.read.len() > length {
                    let body = self.read.split_to(length + 1).freeze().slice(5..);
                    return match kind {
                        b'E' => Err(refusal(&body)),
                        _ => Ok((kind, body)),
                    };
                }
            }

            self.read.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.read).await? == 0 {
                return Err(Halt::passing(
                    "the database closed the replication connection",
                ));
            }
            self.reads_count += 1;
        }
    }
}

/// Returns the text of the column at index `place` in a DataRow.
fn field(row: &[u8], place: usize) -> Option<&str> {
    let mut reader = Reader::new(row.get(2..)?);
    let mut field = &[][..];
    for _ in 0..=place {
        let length = reader.u32_be().ok()?;
        field = reader.take(length as usize).ok()?;
    }
    str::from_utf8(field).ok()
}

/// Converts an ErrorResponse into an error.
fn refusal(body: &[u8]) -> Halt {
    let field = |kind: u8| {
        let mut fields = body.split(|byte| *byte == 0);
        let found = fields.find_map(|field| field.strip_prefix(&[kind]));
        String::from_utf8_lossy(found.unwrap_or_default())
    };
    Halt::of_server(&field(b'C'), &field(b'M'))
}

fn odd(wanted: &str) -> Halt {
    Halt::stop(
        format!("unexpected response from the database: expected {wanted}"),
        "connect directly to a server with PostgreSQL 13 or later, not through a connection pooler",
    )
}
