//! A real PostgreSQL server with the table `parts`, for `share`.

use super::database::server::{LOGICAL, Server};
use crate::Result;

const NAME: &str = "source";

pub(crate) struct Source(Server);

impl Source {
    pub(crate) fn start() -> Result<Self> {
        let server = Server::new(LOGICAL, &[NAME]).ok_or("PostgreSQL is not installed")?;
        server.try_sql(NAME, "create table parts (id serial primary key)")?;
        Ok(Self(server))
    }

    pub(crate) fn url(&self) -> String {
        self.0.url(NAME)
    }

    /// Adds a row, without waiting for a standby.
    pub(crate) fn insert(&self) -> Result<()> {
        let insert = "set synchronous_commit = local; insert into parts default values";
        self.0.try_sql(NAME, insert)?;
        Ok(())
    }

    /// Makes commits count only once the standby `name` has them, unless that is empty.
    pub(crate) fn require_standby(&self, name: &str) -> Result<()> {
        let setting = format!("alter system set synchronous_standby_names = '{name}'");
        self.0.try_sql(NAME, &setting)?;
        self.0.try_sql(NAME, "select pg_reload_conf()")?;
        Ok(())
    }
}
