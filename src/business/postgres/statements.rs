//! Runs statements in one round trip, with parameters whose SQL types follow from their Rust types.

use tokio_postgres::types::{FromSqlOwned, PgLsn, ToSql, Type};
use tokio_postgres::{Client, Error, Row};

/// The values of `$1`, `$2` and so on.
pub(crate) type Values<'a> = &'a [&'a dyn Parameter];

/// A value that a statement can take.
pub(crate) trait Parameter: Sync {
    fn bind(&self) -> (Box<dyn ToSql + Send + Sync + '_>, Type);
}

/// A Rust type that PostgreSQL has too.
trait Typed: ToSql + Sync {
    const ONE: Type;
    const ARRAY: Type = Self::ONE;
}

macro_rules! typed {
    ($($rust:ty: $one:ident $array:ident,)*) => {
        $(impl Typed for $rust {
            const ONE: Type = Type::$one;
            const ARRAY: Type = Type::$array;
        })*
    };
}

typed! {
    &str: TEXT TEXT_ARRAY,
    String: TEXT TEXT_ARRAY,
    &[u8]: BYTEA BYTEA_ARRAY,
    Vec<u8>: BYTEA BYTEA_ARRAY,
    bool: BOOL BOOL_ARRAY,
    i64: INT8 INT8_ARRAY,
    f64: FLOAT8 FLOAT8_ARRAY,
    u32: OID OID_ARRAY,
    PgLsn: PG_LSN PG_LSN_ARRAY,
}

impl<T: Typed> Typed for &T {
    const ONE: Type = T::ONE;
    const ARRAY: Type = T::ARRAY;
}

impl<T: Typed> Typed for Option<T> {
    const ONE: Type = T::ONE;
    const ARRAY: Type = T::ARRAY;
}

impl<T: Typed> Typed for &[T] {
    const ONE: Type = T::ARRAY;
}

impl<T: Typed> Typed for Vec<T> {
    const ONE: Type = T::ARRAY;
}

impl<T: Typed> Parameter for T {
    fn bind(&self) -> (Box<dyn ToSql + Send + Sync + '_>, Type) {
        (Box::new(self), T::ONE)
    }
}

/// PostgreSQL has no unsigned type, so this is a `bigint` with the same bits.
impl Parameter for u64 {
    fn bind(&self) -> (Box<dyn ToSql + Send + Sync + '_>, Type) {
        (Box::new(self.cast_signed()), Type::INT8)
    }
}

/// The ways to run a statement, by what it returns.
pub(crate) trait Statements {
    /// Returns the number of rows that the statement has found or changed.
    async fn run(&self, sql: &str, values: Values<'_>) -> Result<u64, Error>;
    async fn rows(&self, sql: &str, values: Values<'_>) -> Result<Vec<Row>, Error>;
    async fn row(&self, sql: &str, values: Values<'_>) -> Result<Row, Error>;
    async fn optional_row(&self, sql: &str, values: Values<'_>) -> Result<Option<Row>, Error>;

    /// Returns whether the query has a row.
    async fn finds(&self, sql: &str, values: Values<'_>) -> Result<bool, Error> {
        Ok(self.run(sql, values).await? > 0)
    }

    /// Returns the first column of the only row.
    async fn value<T: FromSqlOwned>(&self, sql: &str, values: Values<'_>) -> Result<T, Error> {
        Ok(self.row(sql, values).await?.get(0))
    }

    /// Returns the first column of each row.
    async fn column<T: FromSqlOwned>(
        &self,
        sql: &str,
        values: Values<'_>,
    ) -> Result<Vec<T>, Error> {
        let rows = self.rows(sql, values).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}

macro_rules! forward {
    ($($name:ident: $typed:ident -> $result:ty,)*) => {
        $(async fn $name(&self, sql: &str, values: Values<'_>) -> Result<$result, Error> {
            let bound = Vec::from_iter(values.iter().map(|value| value.bind()));
            let mut typed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
            for (value, sql_type) in &bound {
                typed.push((&**value, sql_type.clone()));
            }
            self.$typed(sql, &typed).await
        })*
    };
}

impl Statements for Client {
    forward! {
        run: execute_typed -> u64,
        rows: query_typed -> Vec<Row>,
        row: query_typed_one -> Row,
        optional_row: query_typed_opt -> Option<Row>,
    }
}
