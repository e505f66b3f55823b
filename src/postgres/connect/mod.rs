//! Opens database sessions with fixed settings.
//!
//! Rows are shared as text, so the text of a value must not depend on the configuration of a server
//! or a role. The search path is also fixed, so that a user's objects cannot shadow those in
//! `pg_catalog`.

mod address;
mod link;
mod tls;

use postgres_protocol::escape::escape_identifier;
use tokio::time::timeout;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config};

pub use self::address::Address;
pub(super) use self::link::Link;
use super::halt::Halt;

/// The statements that start every session. The keepalives let the server notice a client that has
/// disappeared, and release its locks.
pub(super) const SETTINGS: &str = "\
    SET search_path = pg_catalog, pg_temp; SET datestyle = 'ISO, YMD'; SET timezone = 'UTC';
    SET intervalstyle = postgres; SET extra_float_digits = 3; SET bytea_output = hex;
    SET xmloption = content; SET array_nulls = on; SET standard_conforming_strings = on;
    SET quote_all_identifiers = off; SET row_security = off; SET jit = off;
    SET default_transaction_isolation = 'read committed'; SET statement_timeout = 0;
    SET idle_in_transaction_session_timeout = 0; SET client_min_messages = error;
    SET lc_monetary = 'C'; SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 10;
    SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'transaction_timeout')";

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

/// Opens an SQL session, which ends when the client is dropped.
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
        // If the connection fails, the next use of the client reports an error.
        tokio::spawn(connection);
        client.batch_execute(SETTINGS).await?;
        Ok(client)
    })
    .await
}

/// Takes an advisory lock named after `what` for the rest of the session. Fails with a transient
/// error if another session holds it.
pub(super) async fn alone(client: &Client, what: &str) -> Result<(), Halt> {
    let take = "SELECT pg_try_advisory_lock(hashtextextended('consortium ' || $1, 0))";
    let taken = client.query_typed_one(take, &[(&what, Type::TEXT)]).await?;
    let verb = what.split(' ').next().unwrap_or(what);
    let other = || {
        Halt::passing(format!(
            "another {verb} is already running in this database"
        ))
    };
    taken.get::<_, bool>(0).then_some(()).ok_or_else(other)
}

/// Quotes an SQL identifier.
pub(super) fn quoted(name: &str) -> String {
    escape_identifier(name)
}

/// Returns the quoted, schema-qualified name of a table.
pub(super) fn qualified(schema: &str, table: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(table))
}
