//! Opens database sessions with fixed settings.
//!
//! Rows are shared as text, so the text of a value must not depend on the configuration of a server
//! or a role. The search path is also fixed, so that a user's objects cannot shadow those in
//! `pg_catalog`.

mod address;
mod pooler;
mod siblings;
mod stream;
mod tls;
mod watchdog;

use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::FutureExt;
use postgres_protocol::escape::escape_identifier;
use tokio::sync::{Notify, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres::{AsyncMessage, Client, Config, SimpleQueryMessage};

pub use self::address::Address;
pub(super) use self::stream::ServerStream;
use super::halt::Halt;
use crate::statements::Statements;

/// The statements that start every session. The keepalives let the server notice a client that has
/// disappeared, and release its locks. A trigger of the application may read a copy that is not
/// current, which would otherwise keep `apply` from making it so.
pub(super) const SETTINGS: &str = "\
    SET search_path = pg_catalog, pg_temp; SET datestyle = 'ISO, YMD'; SET timezone = 'UTC';
    SET intervalstyle = postgres; SET extra_float_digits = 3; SET bytea_output = hex;
    SET xmloption = content; SET array_nulls = on; SET standard_conforming_strings = on;
    SET quote_all_identifiers = off; SET row_security = off; SET jit = off;
    SET default_transaction_isolation = 'read committed'; SET statement_timeout = 0;
    SET idle_in_transaction_session_timeout = 0; SET client_min_messages = error;
    SET lc_monetary = 'C'; SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 10;
    SET consortium.allow_old = on; SET consortium.allow_partial = on;
    SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'transaction_timeout')";

/// How long a dropped connection may wait for outstanding responses, which may never arrive.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The kind of access that a session needs from its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// A single check, which can also run on a standby.
    Read,
    /// Lasting work on the primary.
    Write,
}

/// An SQL session, which ends when it is dropped.
pub(super) struct Session {
    connection: Arc<Connection>,
    /// The address, with only the host that was chosen.
    pub(super) address: Address,
    /// Whether the connection goes through a pooler in session mode or a similar proxy.
    pub(super) is_proxied: bool,
    _watchdog: JoinSet<()>,
}

/// An authenticated connection.
struct Connection {
    client: Client,
    /// The task that owns the socket.
    task: AbortHandle,
    /// See [`ServerStream::transfers`].
    transfers: Arc<AtomicU64>,
    /// Signalled when a notification arrives on a channel that the session listens to.
    notified: Arc<Notify>,
    /// Dropping this starts [`CLOSE_WITHIN`].
    _closing: oneshot::Sender<()>,
}

impl Session {
    /// Waits until a notification has arrived since the previous call returned.
    pub(super) async fn notified(&self) {
        self.connection.notified.notified().await;
    }
}

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.connection.client
    }
}

/// Returns the name under which our sessions appear in `pg_stat_activity`.
pub(super) fn application(address: &Address) -> &str {
    address.get("application_name").unwrap_or("consortium")
}

/// Runs `opening` with the address's connection timeout.
pub(super) async fn in_time<T>(
    address: &Address,
    opening: impl Future<Output = Result<T, Halt>>,
) -> Result<T, Halt> {
    let opened = timeout(address.limit, opening).await;
    opened.unwrap_or_else(|_| Err(Halt::passing("timed out while connecting to the database")))
}

/// Opens a session with the first of the address's hosts that is available and has the right role.
pub(super) async fn session(address: &Address, access: Access) -> Result<Session, Halt> {
    let wanted = address.get("target_session_attrs");
    if access == Access::Write && matches!(wanted, Some("standby" | "read-only")) {
        return Err(Halt::stop(
            "target_session_attrs excludes the primary server, which this command needs",
            "set it to primary or read-write, or omit it",
        ));
    }

    let mut reasons = Vec::new();
    for server in address.servers() {
        match session_with(server, access).await {
            Err(Halt::Passing(why)) => reasons.push(why),
            outcome => return outcome,
        }
    }
    Err(Halt::Passing(reasons.join("; ")))
}

async fn session_with(address: Address, access: Access) -> Result<Session, Halt> {
    let opening = in_time(&address, async {
        let connection = connect(&address).await??;
        let role = "SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'standby' \
            WHEN pg_catalog.current_setting('transaction_read_only')::bool THEN 'read-only' END";
        let role = match &text_of(&connection.client, role).await?[..] {
            "standby" => Role::Standby,
            "read-only" => Role::ReadOnlyPrimary,
            _ => Role::Primary,
        };

        if let Some(why) = role.objection(access, address.get("target_session_attrs")) {
            let host = address.host();
            let port = address.port;
            return Err(Halt::passing(format!("the server at {host}:{port} {why}")));
        }

        Ok((pooler::process_id(&connection.client).await?, connection))
    });
    let (process, connection) = opening.await?;
    let is_proxied = pooler::check(&address, &connection.client, process).await?;

    let backend = watchdog::BACKEND;
    let set_up =
        format!("{SETTINGS}; SELECT {backend} FROM pg_stat_activity WHERE pid = {process}");
    let backend = in_time(&address, text_of(&connection.client, &set_up)).await?;

    let connection = Arc::new(connection);
    address.siblings.add(&address, &connection);
    let mut watchdog = JoinSet::new();
    // A check reads its rows only as fast as the ledger responds, which would look like silence.
    if access == Access::Write {
        watchdog.spawn(watchdog::watch(
            address.clone(),
            connection.clone(),
            backend,
        ));
    }

    Ok(Session {
        connection,
        address,
        is_proxied,
        _watchdog: watchdog,
    })
}

#[derive(Clone, Copy, Debug)]
enum Role {
    Primary,
    /// The sessions of this primary are read-only by default.
    ReadOnlyPrimary,
    Standby,
}

impl Role {
    /// Returns why such a server is unsuitable. `wanted` is the value of `target_session_attrs`.
    fn objection(self, access: Access, wanted: Option<&str>) -> Option<&'static str> {
        match (self, access, wanted) {
            (Self::Standby, Access::Write, _)
            | (Self::Standby, _, Some("primary" | "read-write")) => Some("is a standby"),
            (Self::ReadOnlyPrimary, _, Some("read-write")) => Some("is read-only"),
            (Self::Primary | Self::ReadOnlyPrimary, _, Some("standby")) => Some("is not a standby"),
            (Self::Primary, _, Some("read-only")) => Some("is not read-only"),
            _ => None,
        }
    }
}

/// Returns the first value of the last row that `statements` select, or else an empty text.
async fn text_of(client: &Client, statements: &str) -> Result<String, Halt> {
    for message in client.simple_query(statements).await?.iter().rev() {
        if let SimpleQueryMessage::Row(row) = message {
            return Ok(row.get(0).unwrap_or_default().into());
        }
    }
    Ok(String::new())
}

/// Connects to a single host. The inner error is that of the login.
async fn connect(address: &Address) -> Result<Result<Connection, tokio_postgres::Error>, Halt> {
    let mut config = Config::new();
    config.user(&address.user).dbname(address.database());
    config.application_name(application(address));
    config.ssl_mode(SslMode::Require);
    config.ssl_negotiation(SslNegotiation::Direct);
    config.channel_binding(match address.get("channel_binding") {
        Some("disable") => ChannelBinding::Disable,
        Some("require") => ChannelBinding::Require,
        Some(_) | None => ChannelBinding::Prefer,
    });
    if let Some(password) = address.password() {
        config.password(password);
    }
    if let Some(options) = address.get("options") {
        config.options(options);
    }

    let stream = ServerStream::open(address).await?;
    let transfers = stream.transfers.clone();
    let connected = config.connect_raw(stream, stream::Opened).await;
    Ok(connected.map(|(client, mut socket)| {
        let (closing, closed) = oneshot::channel();
        let notified = Arc::new(Notify::new());
        let notify = Arc::clone(&notified);
        let socket = async move {
            while let Some(Ok(message)) = poll_fn(|context| socket.poll_message(context)).await {
                if matches!(message, AsyncMessage::Notification(_)) {
                    notify.notify_one();
                }
            }
        };

        // If the connection fails, the next use of the client reports an error.
        let task = tokio::spawn(async {
            tokio::select! {
                () = socket => {}
                () = closed.then(|_| sleep(CLOSE_WITHIN)) => {}
            }
        });

        Connection {
            client,
            task: task.abort_handle(),
            transfers,
            notified,
            _closing: closing,
        }
    }))
}

/// Takes an advisory lock named after `what` for the rest of the session. Fails with a transient
/// error if another session holds it.
pub(super) async fn alone(client: &Client, what: &str) -> Result<(), Halt> {
    let take = "SELECT pg_try_advisory_lock(hashtextextended('consortium ' || $1, 0))";
    if client.value(take, &[&what]).await? {
        return Ok(());
    }

    let command = what.split(' ').next().unwrap_or(what);
    Err(Halt::passing(format!(
        "another {command} is already running in this database"
    )))
}

/// Quotes an SQL identifier.
pub(super) fn quoted(name: &str) -> String {
    escape_identifier(name)
}

/// Returns the quoted, schema-qualified name of a table.
pub(super) fn qualified(schema: &str, table: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_must_suit_both_the_command_and_target_session_attrs() {
        let roles = [Role::Primary, Role::ReadOnlyPrimary, Role::Standby];
        for (access, wanted, suitable) in [
            (Access::Write, None, [true, true, false]),
            (Access::Write, Some("any"), [true, true, false]),
            (Access::Write, Some("read-write"), [true, false, false]),
            (Access::Read, None, [true, true, true]),
            (Access::Read, Some("primary"), [true, true, false]),
            (Access::Read, Some("read-only"), [false, true, true]),
            (Access::Read, Some("standby"), [false, false, true]),
        ] {
            let got = roles.map(|role| role.objection(access, wanted).is_none());
            assert_eq!(got, suitable, "{access:?} {wanted:?}");
        }
    }
}
