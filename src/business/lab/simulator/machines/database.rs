//! A company's real PostgreSQL server, and the ways in which its administrator can block `apply`.

#[allow(
    dead_code,
    clippy::all,
    clippy::unwrap_used,
    reason = "this is test code, of which we use a part"
)]
#[path = "../../../../../tests/support/postgres.rs"]
pub(super) mod server;

use tokio::net::UnixStream;
use tokio_postgres::{Client, Config, NoTls};

use self::server::Server;
use crate::Result;

/// The name of the database, and of the role of `apply`.
const NAME: &str = "company";

/// A way to block `apply`. The wide ones keep it from starting again, whereas the narrow ones let
/// every retry begin and then fail.
#[derive(Clone, Copy)]
enum Stall {
    LockSchema(&'static str),
    RevokeSchema(&'static str),
    LockCopies,
    /// Writes to the copies fail, as they do if their tablespace is full.
    FullDisk,
}

const STALLS: [Stall; 6] = [
    Stall::LockSchema("ledger"),
    Stall::LockSchema("consortium"),
    Stall::RevokeSchema("ledger"),
    Stall::RevokeSchema("consortium"),
    Stall::LockCopies,
    Stall::FullDisk,
];

pub(crate) struct Database {
    /// The application's connection.
    pub(crate) client: Client,
    administrator: Client,
    /// The statement that ends the present stall.
    remedy: Option<String>,
    server: Server,
}

impl Database {
    pub(crate) async fn start() -> Result<Self> {
        let server = Server::new("", &[NAME]).ok_or("PostgreSQL is not installed")?;
        let administrator = connect(&server).await?;
        let role = format!("create role {NAME} login; grant create on database {NAME} to {NAME}");
        administrator.batch_execute(&role).await?;

        // The application must not wait for the administrator's lock indefinitely.
        let client = connect(&server).await?;
        client.batch_execute("set lock_timeout = '1s'").await?;
        // The records outside a closed prefix must still be right.
        client
            .batch_execute("set consortium.allow_partial = on")
            .await?;
        Ok(Self {
            client,
            administrator,
            remedy: None,
            server,
        })
    }

    pub(crate) fn url(&self) -> String {
        self.server
            .url(NAME)
            .replace("postgres@", &format!("{NAME}@"))
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.remedy.is_some()
    }

    /// Blocks `apply` in the way that `choice` selects.
    pub(crate) async fn stall(&mut self, choice: usize) -> Result<()> {
        self.resume().await?;

        // Each of these queries returns the statements that take the locks.
        let query = match STALLS[choice % STALLS.len()] {
            Stall::RevokeSchema(schema) => {
                let revoke = format!("revoke all on schema {schema} from {NAME}");
                self.administrator.batch_execute(&revoke).await?;
                self.remedy = Some(format!("grant all on schema {schema} to {NAME}"));
                return Ok(());
            }
            Stall::LockSchema(schema) => &format!(
                "select format('lock {schema}.%I in exclusive mode', tablename) \
                 from pg_tables where schemaname = '{schema}'"
            ),
            Stall::LockCopies => {
                "select format('lock ledger.%I in share mode', name || '/rows') \
                 from ledger.spaces"
            }
            Stall::FullDisk => return self.fill_disk().await,
        };

        // If this deadlocks with `apply`, the long timeout makes `apply` the one that fails.
        let begin = "begin; set local deadlock_timeout = '1h'";
        self.administrator.batch_execute(begin).await?;
        self.remedy = Some("rollback".into());
        for row in self.administrator.query(query, &[]).await? {
            self.administrator.batch_execute(row.get(0)).await?;
        }
        Ok(())
    }

    async fn fill_disk(&mut self) -> Result<()> {
        let function = "create function public.fail() returns trigger language plpgsql \
                        as 'begin raise disk_full; end'";
        self.administrator.batch_execute(function).await?;
        self.remedy = Some("drop function public.fail cascade".into());

        let triggers = "select format('create trigger fail before insert or update on ledger.%I \
                        for each row execute function public.fail()', name || '/rows') \
                        from ledger.spaces";
        for row in self.administrator.query(triggers, &[]).await? {
            self.administrator.batch_execute(row.get(0)).await?;
        }
        Ok(())
    }

    pub(crate) async fn resume(&mut self) -> Result<()> {
        if let Some(remedy) = self.remedy.take() {
            self.administrator.batch_execute(&remedy).await?;
        }
        Ok(())
    }
}

async fn connect(server: &Server) -> Result<Client> {
    let socket = server.socket().join(format!(".s.PGSQL.{}", server.port));
    let stream = UnixStream::connect(socket).await?;
    let (client, connection) = Config::new()
        .user("postgres")
        .dbname(NAME)
        .connect_raw(stream, NoTls)
        .await?;
    tokio::spawn(connection);
    Ok(client)
}
