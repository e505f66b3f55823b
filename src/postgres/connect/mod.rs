//! Sessions with a database, all of which write and read values as the same text.
//!
//! Source: `docs/reference/tables.md`. In: an address. Out: a client for SQL.
//! Holds: no setting of a server or role changes a value's text, and no name is looked for outside
//! the system's catalog. Elsewhere: the session of the change stream (`replication`).

mod address;
mod link;
mod tls;

use postgres_protocol::escape::escape_identifier;
use tokio::time::timeout;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config};

pub(crate) use self::address::Address;
pub(super) use self::link::Link;
use super::halt::Halt;

/// What every session begins with. A server misses a client that vanished, and frees its locks.
pub(super) const SETTINGS: &str = "\
    SET search_path = pg_catalog, pg_temp; SET datestyle = 'ISO, YMD'; SET timezone = 'UTC';
    SET intervalstyle = postgres; SET extra_float_digits = 3; SET bytea_output = hex;
    SET xmloption = content; SET array_nulls = on; SET standard_conforming_strings = on;
    SET quote_all_identifiers = off; SET row_security = off; SET jit = off;
    SET default_transaction_isolation = 'read committed'; SET statement_timeout = 0;
    SET idle_in_transaction_session_timeout = 0; SET client_min_messages = error;
    SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 10;
    SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'transaction_timeout')";

/// What the server's list of sessions calls ours.
pub(super) fn application(address: &Address) -> &str {
    address.get("application_name").unwrap_or("consortium")
}

/// What `opening` gives, unless it takes longer than the address allows.
pub(super) async fn in_time<T>(
    address: &Address,
    opening: impl Future<Output = Result<T, Halt>>,
) -> Result<T, Halt> {
    let opened = timeout(address.limit, opening).await;
    opened.unwrap_or_else(|_| Err(Halt::passing("the database does not answer in time")))
}

/// A session for SQL; it ends when the client is dropped.
pub(super) async fn session(address: &Address) -> Result<Client, Halt> {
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
    in_time(address, async {
        let link = Link::open(address).await?;
        let (client, connection) = config.connect_raw(link, link::Opened).await?;
        // Why it ended is told to whoever uses the client next.
        tokio::spawn(connection);
        client.batch_execute(SETTINGS).await?;
        Ok(client)
    })
    .await
}

/// Makes this session the only one of the database that does `what`, for as long as it lasts.
pub(super) async fn alone(client: &Client, what: &str) -> Result<(), Halt> {
    let take = "SELECT pg_try_advisory_lock(hashtextextended('consortium ' || $1, 0))";
    let taken = client.query_typed_one(take, &[(&what, Type::TEXT)]).await?;
    let verb = what.split(' ').next().unwrap_or(what);
    let other = || Halt::passing(format!("another {verb} is at work in this database"));
    taken.get::<_, bool>(0).then_some(()).ok_or_else(other)
}

/// A name as SQL takes it.
pub(super) fn quoted(name: &str) -> String {
    escape_identifier(name)
}

/// A table's name as SQL takes it.
pub(super) fn qualified(schema: &str, table: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(table))
}
