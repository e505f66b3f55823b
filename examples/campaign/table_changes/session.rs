//! A database session that stays open, because starting `psql` costs more than most statements.

use tokio::net::UnixStream;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::postgres::Server;

pub(super) struct Session {
    client: Client,
    runtime: Runtime,
}

impl Session {
    pub(super) fn open(server: &Server, database: &str) -> Self {
        let runtime = Builder::new_current_thread().enable_io().build();
        let runtime = runtime.expect("a runtime");
        let path = server.socket().join(format!(".s.PGSQL.{}", server.port));
        let mut config = Config::new();
        config.user("postgres").dbname(database);
        let client = runtime.block_on(async {
            let socket = UnixStream::connect(path).await.expect("the server listens");
            let opened = config.connect_raw(socket, NoTls).await;
            let (client, connection) = opened.expect("the server accepts the session");
            tokio::spawn(connection);
            client
        });
        Self { client, runtime }
    }

    /// Runs `statements` and returns their rows as `psql -At` prints them. They form one
    /// transaction unless they contain `COMMIT`.
    pub(super) fn try_run(&self, statements: &str) -> Result<String, String> {
        let run = |statements| self.runtime.block_on(self.client.simple_query(statements));
        let messages = run(statements).map_err(|error| {
            run("ROLLBACK").expect("the session is still open");
            let reported = error.as_db_error();
            reported.map_or_else(|| error.to_string(), ToString::to_string)
        })?;
        let mut lines = Vec::new();
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                let values = (0..row.len()).map(|index| row.get(index).unwrap_or_default());
                lines.push(Vec::from_iter(values).join("|"));
            }
        }
        Ok(lines.join("\n"))
    }

    pub(super) fn run(&self, statements: &str) -> String {
        let rows = self.try_run(statements);
        rows.unwrap_or_else(|why| panic!("{statements}: {why}"))
    }
}
